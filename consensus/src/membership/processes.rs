//! Distinguishes a member's process from a copy, so that two processes never act as one voter.
//!
//! A copied disk has the member id and the log of the original. Only the address tells them apart:
//! the member is the process that answers there. So each process has a random id, which it sends
//! with its requests and its replies. Two rules follow:
//!
//! * A member rejects a caller while another process answers at the caller's address. An unknown
//!   process is admitted at first, as *unconfirmed*. Its member is then *in doubt*, so
//!   `peer/round_trip.rs` asks which process answers at that address.
//! * A process cannot win an election until a peer has connected to it, which makes it *reachable*.
//!   This also stops a copy while the original is down or partitioned.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proto::{ClusterId, MemberId};
use tokio::sync::Notify;
use tokio::time::Instant;

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};

/// How many unconfirmed processes are remembered per member. Beyond that, the oldest is dropped.
const UNCONFIRMED_MAX: usize = 8;

/// A running member pings every other member at least this often, to measure the round trip.
pub(crate) const CALL_INTERVAL_MAX: Duration = Duration::from_secs(8);

/// The random id of one run of a member.
pub(crate) type ProcessId = NonZeroU64;

/// The processes of this member and its peers. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Processes(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    own: Option<ProcessId>,
    is_reachable: AtomicBool,
    peers: Mutex<BTreeMap<MemberId, PeerProcesses>>,
    new_caller: Notify,
    /// The time of each member's last request, with its ensemble.
    callers: Mutex<BTreeMap<MemberId, (Instant, Option<ClusterId>)>>,
    /// The last request from a member of another ensemble.
    foreign_member: Mutex<Option<(MemberId, Instant)>>,
}

#[derive(Debug, Default)]
struct PeerProcesses {
    /// The process that last answered at the member's address, and when it was asked.
    answering: Option<(ProcessId, Instant)>,
    /// The other processes that claim to be this member, each with the time of its first request.
    unconfirmed: Vec<(ProcessId, Instant)>,
    /// Whether one of them has sent a request since the member was last asked.
    is_in_doubt: bool,
}

impl Processes {
    /// Creates the state of the process with this random number.
    pub(crate) fn new(boot: u64) -> Self {
        Self(Arc::new(Shared {
            own: ProcessId::new(boot),
            is_reachable: AtomicBool::new(false),
            peers: Mutex::default(),
            new_caller: Notify::new(),
            callers: Mutex::default(),
            foreign_member: Mutex::default(),
        }))
    }

    /// The id of this process.
    pub(crate) fn own(&self) -> Option<ProcessId> {
        self.0.own
    }

    /// Records that this member's address leads to this process, or that the peers cannot know it.
    pub(crate) fn set_reachable(&self) {
        self.0.is_reachable.store(true, Ordering::Relaxed);
    }

    /// Records that a peer's address for this member leads to this process.
    pub(crate) fn record_caller(&self, member: MemberId, cluster: Option<ClusterId>) {
        self.0.callers.lock().insert(member, (Instant::now(), cluster));
    }

    /// The members that have recently contacted this process, with their ensembles.
    pub(crate) fn recent_callers(&self) -> BTreeMap<MemberId, Option<ClusterId>> {
        let mut callers = self.0.callers.lock();
        callers.retain(|_, (at, _)| at.elapsed() < CALL_INTERVAL_MAX);
        callers.iter().map(|(member, (_, cluster))| (*member, *cluster)).collect()
    }

    /// Records a request from a member of another ensemble.
    pub(crate) fn record_foreign_member(&self, member: MemberId) {
        *self.0.foreign_member.lock() = Some((member, Instant::now()));
    }

    /// A member of another ensemble that has recently contacted this process, if any.
    pub(crate) fn recent_foreign_member(&self) -> Option<MemberId> {
        self.0
            .foreign_member
            .lock()
            .filter(|(_, at)| at.elapsed() < CALL_INTERVAL_MAX)
            .map(|(member, _)| member)
    }

    /// Whether this process may win an election.
    pub(crate) fn is_reachable(&self) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::CloneAdmitted) {
            return true;
        }

        self.0.is_reachable.load(Ordering::Relaxed)
    }

    /// Records a request, and returns whether to admit it. It is rejected if another process has
    /// answered at the member's address since the caller's first request. An earlier answer may
    /// have come from the caller's predecessor.
    pub(crate) fn admits(&self, member: MemberId, caller: ProcessId) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::CloneAdmitted) {
            return true;
        }

        let mut peers = self.0.peers.lock();
        let peer = peers.entry(member).or_default();
        if peer.answering.is_some_and(|(process, _)| process == caller) {
            return true;
        }

        peer.is_in_doubt = true;
        if let Some((_, first_call)) = peer.unconfirmed.iter().find(|(process, _)| *process == caller) {
            return peer.answering.is_none_or(|(_, asked_at)| asked_at < *first_call);
        }

        // A new process is admitted until an answer from the member's address contradicts it.
        let excess = peer.unconfirmed.len().saturating_sub(UNCONFIRMED_MAX - 1);
        peer.unconfirmed.drain(..excess);
        peer.unconfirmed.push((caller, Instant::now()));
        self.0.new_caller.notify_one();
        true
    }

    /// Waits until a new process sends its first request.
    pub(crate) async fn wait_for_new_caller(&self) {
        self.0.new_caller.notified().await;
    }

    /// Whether a member should be asked for its process id. If so, the caller must ask it.
    pub(crate) fn take_doubt(&self, member: MemberId) -> bool {
        self.0.peers.lock().get_mut(&member).is_some_and(|peer| std::mem::take(&mut peer.is_in_doubt))
    }

    /// Records the answer to a request that was sent at `asked_at`.
    pub(crate) fn record_answer(&self, member: MemberId, process: Option<ProcessId>, asked_at: Instant) {
        let mut peers = self.0.peers.lock();
        let peer = peers.entry(member).or_default();
        if peer.answering.is_none_or(|(_, known_since)| known_since <= asked_at) {
            peer.answering = process.map(|process| (process, asked_at));
            peer.unconfirmed.retain(|(unconfirmed, _)| Some(*unconfirmed) != process);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const PEER: MemberId = MemberId::new(2);
    const FIRST: ProcessId = ProcessId::new(7).unwrap();
    const SECOND: ProcessId = ProcessId::new(8).unwrap();
    const MOMENT: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn restarted_member_is_admitted_despite_a_late_answer_of_its_predecessor() {
        let processes = Processes::new(1);
        let asked_at = Instant::now();
        sleep(MOMENT).await;

        assert!(processes.admits(PEER, SECOND));
        processes.record_answer(PEER, Some(FIRST), asked_at);
        assert!(processes.admits(PEER, SECOND));
        assert!(processes.take_doubt(PEER));

        processes.record_answer(PEER, Some(SECOND), Instant::now());
        assert!(processes.admits(PEER, SECOND) && !processes.take_doubt(PEER));
    }

    #[tokio::test(start_paused = true)]
    async fn copy_is_rejected_until_the_address_leads_to_it() {
        let processes = Processes::new(1);
        assert!(processes.admits(PEER, SECOND));
        processes.record_answer(PEER, Some(FIRST), Instant::now());
        assert!(processes.admits(PEER, FIRST) && !processes.admits(PEER, SECOND));

        sleep(MOMENT).await;
        processes.record_answer(PEER, Some(SECOND), Instant::now());
        assert!(processes.admits(PEER, SECOND));
    }
}
