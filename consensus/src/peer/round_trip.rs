//! Pings each idle peer once a second, so that its round trip is known when the leader fails.
//!
//! The reply names the process that answers at the peer's address. So the same ping settles a
//! *doubt*: whether an unknown process that claims to be that peer is only a copy of it
//! (`membership/processes.rs`).

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::FitnessRequest;
use tokio::time::{Instant, timeout};

use crate::membership::processes::ProcessId;
use crate::peer::connections::Peers;

/// How often to look for members that have not answered lately.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// Pings the members that have not answered recently, so that their round trips are known when the
/// leader fails. Also pings each member that an unknown process has claimed to be.
pub(crate) async fn measure(peers: Peers) {
    let processes = &peers.identity().processes;
    let mut ticks = peers.election().metronome().ticks(MEASURE_INTERVAL);

    // Each member has at most one call in flight, and a silent one delays no other.
    let mut calls = FuturesUnordered::new();
    let mut called = BTreeSet::new();
    loop {
        let is_due = tokio::select! {
            biased;
            Some(member) = calls.next() => {
                called.remove(&member);
                continue;
            }
            () = processes.wait_for_new_caller() => false,
            _ = ticks.tick() => true,
        };

        for member in peers.addresses().other_members() {
            let is_unmeasured = is_due && !peers.timeouts().round_trips().is_recent(member);
            if !called.contains(&member) && (processes.take_doubt(member) || is_unmeasured) {
                called.insert(member);
                calls.push(ask_for_process(&peers, member).map(move |_| member));
            }
        }
    }
}

/// Asks a member for its process id. The connection itself measures the round trip.
async fn ask_for_process(peers: &Peers, member: MemberId) -> Option<()> {
    let mut peer = peers.ensemble_client(member)?;
    let asked_at = Instant::now();
    let reply = timeout(PEER_REPLY_TIMEOUT, peer.standing(FitnessRequest {})).await.ok()?.ok()?;
    peers.identity().processes.record_answer(member, ProcessId::new(reply.get_ref().process), asked_at);
    Some(())
}
