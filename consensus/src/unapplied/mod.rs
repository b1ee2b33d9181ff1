//! Holds a read back while a write that concerns it is about to be applied.
//!
//! Applications often write a znode and tell another process, which reads it without `sync`.
//! ZooKeeper answers a write only after it has sent the commit to all members, so the application's
//! message rarely overtakes it. With an early commit, a follower answers as soon as the leader has
//! *announced* its own fsync. The leader, observers and a follower with a slower disk apply that
//! write up to a round trip later.
//!
//! But all of them know of the announcement by then. So it takes the place of ZooKeeper's commit
//! message: a read waits while an entry that is announced or committed, and not yet applied here,
//! touches what it reads.
//!
//! # One read
//!
//! 1. The leader calls [`UnappliedEntries::announce`] before it sends an announcement or a commit
//!    index, and each other member calls it on arrival.
//! 2. A read arrives, and asks for [its barrier](UnappliedEntries::barrier_for). If all announced
//!    entries are applied, that costs one comparison.
//! 3. Otherwise the first such read decodes those entries into their [`Footprint`]s. So a member
//!    without readers decodes nothing twice.
//! 4. If a footprint touches the [`reach`] of the read, it waits until everything that was
//!    announced at its arrival is [applied](UnappliedEntries::applied), but no longer than an
//!    election timeout.
//!
//! No guarantee rests on this wait. A write can still be answered before a distant member has heard
//! of it, which only a read index rules out. Without one, each write would have to wait for every
//! member that serves reads, including a dead one.

mod footprint;
mod reach;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use machine::Machine;
use openraft::LogIdOptionExt;
use parking_lot::Mutex;
use proto::SessionId;
use proto::request::Read;
use runtime::read_barrier::ReadBarrier;
use storage::log::LogView;
use storage::raft::types::{LogId, Payload, term_of};
use storage::replica::Replica;
use tokio::time::Instant;

use self::footprint::Footprint;
use crate::timeouts::AdaptiveTimeouts;

/// The entries whose writes a client of another member may have seen. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct UnappliedEntries(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    log: LogView,
    timeouts: AdaptiveTimeouts,
    /// Whether an announced entry is not applied. It changes only under the lock of `progress`.
    has_any: AtomicBool,
    progress: Mutex<Progress>,
    /// Only readers take this lock, so decoding never blocks Raft.
    decoded: Mutex<DecodedEntries>,
}

#[derive(Debug, Default)]
struct DecodedEntries {
    /// The term of the leader that has announced them. The next leader may replace them.
    term: u64,
    /// Consecutive entries by their index.
    footprints: VecDeque<(u64, Footprint)>,
}

#[derive(Debug, Default)]
struct Progress {
    announced: Option<LogId>,
    applied: Option<LogId>,
    /// The barriers that reads wait at, oldest first, each with the entry that opens it. If a new
    /// leader replaces that entry, its own first entry compares as later.
    barriers: VecDeque<(Option<LogId>, ReadBarrier)>,
}

impl UnappliedEntries {
    pub(crate) fn new(log: LogView, timeouts: AdaptiveTimeouts) -> Self {
        Self(Arc::new(Shared {
            log,
            timeouts,
            has_any: AtomicBool::new(false),
            progress: Mutex::default(),
            decoded: Mutex::default(),
        }))
    }

    /// Records that another member may apply the entries up to this one from now on.
    pub(crate) fn announce(&self, upto: Option<LogId>) {
        let mut progress = self.0.progress.lock();
        progress.announced = progress.announced.max(upto);
        self.0.has_any.store(progress.announced > progress.applied, Ordering::Release);
    }

    /// The last entry that was announced.
    pub(crate) fn announced(&self) -> Option<LogId> {
        self.0.progress.lock().announced
    }

    /// Records that the replica shows the entries up to this one.
    pub(crate) fn applied(&self, upto: Option<LogId>) {
        let mut progress = self.0.progress.lock();
        progress.applied = upto;
        self.0.has_any.store(progress.announced > upto, Ordering::Release);
        while let Some((_, barrier)) = progress.barriers.pop_front_if(|(entry, _)| *entry <= upto) {
            barrier.open();
        }
    }

    /// The barrier for a read of `session` that has just arrived. `None` if it need not wait.
    pub(crate) fn barrier_for(
        &self,
        read: &Read,
        session: SessionId,
        replica: &Replica,
    ) -> Option<ReadBarrier> {
        if !self.0.has_any.load(Ordering::Acquire) {
            return None;
        }

        let (applied, announced) = {
            let progress = self.0.progress.lock();
            // Apply is stuck. Each read would wait for the whole timeout, and be stale anyway.
            if progress.barriers.front().is_some_and(|(_, oldest)| oldest.is_overdue()) {
                return None;
            }
            (progress.applied, progress.announced)
        };

        // Most reads are cleared without the replica's lock. During a long apply, the read must
        // wait anyway, and its connection must not block.
        let is_touched = |replica: Option<&Machine>| {
            self.has_entry(applied, announced, |footprint| footprint.touches(read, session, replica))
        };
        let must_wait = is_touched(None)
            && (replica.read_gate.is_closed() || replica.read_blocking(|machine| is_touched(Some(machine))));
        if must_wait { self.barrier_at(announced) } else { None }
    }

    /// Whether the footprint of an entry after `applied` and up to `announced` meets `condition`.
    /// An entry that has left the log's cache meets any, because a read must not wait for the disk.
    /// That happens only if apply is far behind.
    fn has_entry(
        &self,
        applied: Option<LogId>,
        announced: Option<LogId>,
        condition: impl Fn(&Footprint) -> bool,
    ) -> bool {
        let first = applied.next_index();
        let DecodedEntries { term, footprints } = &mut *self.0.decoded.lock();
        if *term < term_of(announced) {
            *term = term_of(announced);
            footprints.clear();
        }
        while footprints.pop_front_if(|(index, _)| *index < first).is_some() {}

        let undecoded = footprints.back().map_or(first, |(index, _)| index + 1)..announced.next_index();
        if !undecoded.is_empty() {
            let Some(entries) = self.0.log.cached(undecoded) else { return true };
            footprints.extend(entries.into_iter().map(|entry| match entry.payload {
                Payload::Normal(batch) => (entry.log_id.index(), Footprint::of_batch(&batch.0)),
                _ => (entry.log_id.index(), Footprint::default()),
            }));
        }

        footprints.iter().any(|(_, footprint)| condition(footprint))
    }

    /// A barrier that opens when `entry` is applied. `None` if it is applied by now.
    fn barrier_at(&self, entry: Option<LogId>) -> Option<ReadBarrier> {
        let mut progress = self.0.progress.lock();
        if progress.applied >= entry {
            return None;
        }

        if progress.barriers.back().is_none_or(|(newest, _)| *newest < entry) {
            let deadline = Instant::now() + self.0.timeouts.for_quorum().election_max;
            progress.barriers.push_back((entry, ReadBarrier::until(deadline)));
        }
        progress.barriers.back().map(|(_, barrier)| barrier.clone())
    }
}
