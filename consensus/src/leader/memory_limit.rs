//! Enforces the memory limit of the replicated state.
//!
//! Every member tracks the size of its own state, but only the leader decides whether it is too
//! large. It says so in each entry that it proposes (`EntryFlags::MEMORY_FULL`), and all members
//! obey the entry. It sets the same flag while disks are low, see `disk_limit`. Clients that have
//! added little may still write, from some memory above the limit (`reserve.rs`).
//!
//! This file decides, and `machine/src/txn/memory_limit.rs` obeys: it rejects the writes of a
//! flagged entry that add data.
//!
//! Entries in flight count too, but their effect on the size is unknown until they are applied. So
//! near the limit, the leader proposes one entry at a time, and flags each according to a state
//! that includes all earlier ones. The limit can be exceeded by what one entry adds, or by a few
//! entries that a new leader has inherited and not yet applied.
//!
//! Entries carry a flag and not the limit itself. Otherwise every error in the estimate of the
//! size, and every change of its constants, would make members diverge.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use machine::{Applied, Command, EntryFlags, Machine};
use parking_lot::Mutex;
use proto::limits::{BATCH_BYTES_MAX, BATCHES_IN_FLIGHT_MAX};
use storage::entry::decode_action;
use storage::replica::ApplyHook;
use tracing::{info, warn};

use super::reserve::{Charge, Reserve, may_add_data};

/// Upper bound on the ratio between the memory that a request takes once it is applied and its size
/// in the log. The worst case is a create inside a multi: some fifty bytes become up to six
/// hundred, for an ephemeral znode without data that is its parent's first child.
const GROWTH_FACTOR_MAX: u64 = 12;

/// The distance from the limit below which entries are sent one at a time. It covers the most that
/// all entries in flight and the next one can add.
const MARGIN_BYTES: u64 = GROWTH_FACTOR_MAX * (BATCHES_IN_FLIGHT_MAX as u64 + 1) * BATCH_BYTES_MAX as u64;

/// The estimated memory size of the replicated state, and its limit.
#[derive(Debug)]
pub(crate) struct MemoryLimit {
    /// The limit in bytes; `None` if there is none.
    max: Option<u64>,
    used: AtomicU64,
    reserve: Mutex<Reserve>,
    logged_level: Mutex<LoggedLevel>,
    /// Whether the last entry rejected writes.
    is_rejecting: AtomicBool,
    /// Whether the rejections began although there was enough memory.
    has_low_disks: AtomicBool,
}

/// The writes of one entry that use the reserve. They are charged until this is dropped.
pub(crate) struct Admitted<'a> {
    limit: &'a MemoryLimit,
    charges: Vec<Charge>,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut reserve = self.limit.reserve.lock();
        self.charges.drain(..).for_each(|charge| reserve.release(charge));
    }
}

impl MemoryLimit {
    /// Creates the limit for a state loaded from disk; `None` for no limit.
    pub(crate) fn new(max: Option<u64>, machine: &Machine) -> Self {
        let limit = Self {
            max,
            used: AtomicU64::new(0),
            reserve: Mutex::new(Reserve::new(max.unwrap_or(u64::MAX))),
            logged_level: Mutex::default(),
            is_rejecting: AtomicBool::default(),
            has_low_disks: AtomicBool::default(),
        };
        limit.set_used(machine.state_bytes());
        limit
    }

    /// Whether transactions that add data must be rejected.
    pub(crate) fn is_full(&self) -> bool {
        self.max.is_some_and(|max| self.used() > max)
    }

    /// Returns how many of the next transactions can share an entry while the state is full, and
    /// whether they use the reserve. The flag of an entry applies to all its writes.
    pub(crate) fn admit<'a>(
        &self,
        machine: &Machine,
        next: impl Iterator<Item = &'a Bytes>,
    ) -> (usize, Option<Admitted<'_>>) {
        let mut reserve = self.reserve.lock();
        let mut charges = Vec::new();
        let mut has_refused = false;
        let mut count = 0;

        // Admitted and refused writes need different flags, so the entry ends where they would mix.
        // A transaction that adds no data fits into either kind of entry.
        for transaction in next {
            if let Ok(action) = decode_action(transaction.clone())
                && may_add_data(&action)
            {
                match reserve.claim(machine, &action) {
                    Some(charge) if has_refused => {
                        reserve.release(charge);
                        break;
                    }
                    Some(charge) => charges.push(charge),
                    None if !charges.is_empty() => break,
                    None => has_refused = true,
                }
            }
            count += 1;
        }

        if charges.is_empty() {
            return (count, None);
        }
        (count, Some(Admitted { limit: self, charges }))
    }

    /// How many entries may be in flight.
    pub(crate) fn entries_in_flight_max(&self) -> usize {
        // Above the limit, the reserve must know each writer's session. A follower may have opened
        // that session before this leader has applied the entry.
        let is_near = |max| self.used() + MARGIN_BYTES > max;
        if self.max.is_some_and(is_near) { 1 } else { BATCHES_IN_FLIGHT_MAX }
    }

    fn used(&self) -> u64 {
        self.used.load(Ordering::Acquire)
    }

    pub(crate) fn set_used(&self, bytes: u64) {
        self.used.store(bytes, Ordering::Release);
        let Some(max) = self.max else { return };

        let mut level = self.logged_level.lock();
        let before = *level;
        *level = before.next(bytes, max);

        match (before, *level) {
            (LoggedLevel::Normal, LoggedLevel::Near) => {
                warn!(bytes, max, "memory usage above 90 % of the limit");
            }
            (LoggedLevel::Normal | LoggedLevel::Near, LoggedLevel::Full) => {
                warn!(
                    bytes,
                    max,
                    "memory limit exceeded: the leader rejects writes that add data. Delete znodes, or \
                     raise `corral.memoryMaxMiB`"
                );
            }
            (LoggedLevel::Near | LoggedLevel::Full, LoggedLevel::Normal) => {
                info!(bytes, max, "memory usage below 80 % of the limit again");
            }
            _ => {}
        }
    }

    /// Logs that the leader rejects writes although this member has enough memory. The entry does
    /// not say whether the disks or the leader's own limit are the cause.
    fn log_low_disks(&self, flags: EntryFlags) {
        // Only the first rejection reveals the cause, because entries in flight keep their flag
        // after memory is freed.
        let is_rejecting = flags.contains(EntryFlags::MEMORY_FULL);
        if self.is_rejecting.swap(is_rejecting, Ordering::Relaxed) == is_rejecting {
            return;
        }

        let has_low_disks = is_rejecting && *self.logged_level.lock() == LoggedLevel::Normal;
        let had_low_disks = self.has_low_disks.swap(has_low_disks, Ordering::Relaxed);
        if has_low_disks {
            warn!(
                "the leader rejects writes that add data: too few voters have disk space, or the \
                 leader has a lower memory limit than this member"
            );
        } else if had_low_disks {
            info!("the leader no longer rejects writes for lack of disk space or by a lower limit");
        }
    }
}

impl ApplyHook for MemoryLimit {
    fn applied(&self, machine: &Machine, command: &Command, applied: &Applied) {
        self.reserve.lock().applied(machine, self.used(), &command.action, applied);
        self.log_low_disks(command.flags);
        self.set_used(machine.state_bytes());
    }

    fn replaced(&self, machine: &Machine) {
        self.set_used(machine.state_bytes());
    }
}

/// The level that was logged last. The gaps between the thresholds keep the messages from
/// repeating.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LoggedLevel {
    #[default]
    Normal,
    Near,
    Full,
}

impl LoggedLevel {
    fn next(self, bytes: u64, max: u64) -> Self {
        let tenths = |tenths: u64| max / 10 * tenths;
        match self {
            _ if bytes > max => Self::Full,
            _ if bytes < tenths(8) => Self::Normal,
            Self::Normal if bytes >= tenths(9) => Self::Near,
            current => current,
        }
    }
}

#[cfg(test)]
mod tests {
    use machine::{Action, ConnectionId};
    use proto::{MemberId, Text};

    use super::*;

    fn limit_with(max: Option<u64>, bytes: u64) -> MemoryLimit {
        let limit = MemoryLimit::new(max, &Machine::new());
        limit.set_used(bytes);
        limit
    }

    #[test]
    fn entries_are_sent_singly_near_the_limit_and_flagged_above_it() {
        let max = 1 << 30;
        for (bytes, in_flight_max, is_full) in [
            (0, BATCHES_IN_FLIGHT_MAX, false),
            (max - MARGIN_BYTES, BATCHES_IN_FLIGHT_MAX, false),
            (max - MARGIN_BYTES + 1, 1, false),
            (max, 1, false),
            (max + 1, 1, true),
        ] {
            let limit = limit_with(Some(max), bytes);
            assert_eq!(
                (limit.entries_in_flight_max(), limit.is_full()),
                (in_flight_max, is_full),
                "{bytes} bytes"
            );
        }

        let unbounded = limit_with(None, u64::MAX);
        assert_eq!((unbounded.entries_in_flight_max(), unbounded.is_full()), (BATCHES_IN_FLIGHT_MAX, false));
    }

    #[test]
    fn log_messages_do_not_flap() {
        let mut level = LoggedLevel::Normal;
        for (bytes, expected) in [
            (899, LoggedLevel::Normal),
            (900, LoggedLevel::Near),
            (850, LoggedLevel::Near),
            (950, LoggedLevel::Near),
            (1_000, LoggedLevel::Near),
            (1_001, LoggedLevel::Full),
            (999, LoggedLevel::Full),
            (1_001, LoggedLevel::Full),
            (800, LoggedLevel::Full),
            (799, LoggedLevel::Normal),
            (899, LoggedLevel::Normal),
            (1_001, LoggedLevel::Full),
        ] {
            level = level.next(bytes, 1_000);
            assert_eq!(level, expected, "{bytes} bytes");
        }
    }

    #[test]
    fn usage_follows_applies_and_snapshots() {
        let mut machine = Machine::new();
        let empty = machine.state_bytes();
        let limit = MemoryLimit::new(Some(empty), &machine);
        assert!(!limit.is_full());

        let connection = ConnectionId { member: MemberId::new(1), boot: 1, number: 1 };
        let open = Action::Open {
            connection,
            password: [0; 16],
            timeout_ms: 1_000,
            address: Text::from("10.0.0.1"),
        };

        let command = Command { time: 1, flags: EntryFlags::default(), action: open };
        let applied = machine.apply(&command);
        limit.applied(&machine, &command, &applied);
        assert!(limit.is_full() && limit.used() == machine.state_bytes());

        limit.replaced(&Machine::new());
        assert!(!limit.is_full() && limit.used() == empty);
    }
}
