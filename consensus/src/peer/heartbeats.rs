//! Sends the leader's heartbeats, even while openraft cannot.
//!
//! openraft's heartbeats carry the commit index, and detect a follower that has lost entries. But
//! openraft sends none while it waits for the disk, and none to a follower whose last reply is
//! late. Then this task sends *bare* heartbeats, which carry nothing but the term.
//!
//! It also sends them as soon as a stream of heartbeats breaks, because the follower then presumes
//! this member dead unless it hears otherwise.

use std::collections::BTreeMap;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use proto::MemberId;
use proto::limits::HEARTBEATS_IN_FLIGHT_MAX;
use tokio::task::unconstrained;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::apply::Raft;
use crate::election::leadership::Leadership;
use crate::peer::Peers;
use crate::peer::client::PeerClient;
use crate::raft::types::Vote;
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};
use crate::runtime::watch_channel;

/// Rounds of heartbeats after a broken stream. The first can still hit the closed connection, or a
/// proxy that is restarting.
const URGENT_ROUNDS: u32 = 4;

/// Sends heartbeats whenever this member leads.
pub(crate) async fn send(raft: Raft, peers: Peers, mut leadership: watch_channel::Receiver<Leadership>) {
    loop {
        let known = *leadership.borrow_and_update();
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = send_in_term(&raft, &peers, known.term), if known.is_self => {}
        }
    }
}

/// Runs until it is dropped.
async fn send_in_term(raft: &Raft, peers: &Peers, term: u64) {
    let election = peers.election();
    let vote = Vote::new_committed(term, *raft.node_id());
    let period = election.timeouts.near().heartbeat;
    let leads_since = Instant::now();

    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut urgent_rounds = 0;
    let mut calls = FuturesUnordered::new();
    let mut in_flight: BTreeMap<MemberId, usize> = BTreeMap::new();

    loop {
        tokio::select! {
            biased;
            Some(member) = calls.next() => {
                in_flight.entry(member).and_modify(|count| *count -= 1);
                continue;
            }
            () = peers.heartbeat_stream_broke().notified(), if urgent_rounds == 0 => {
                urgent_rounds = URGENT_ROUNDS;
                #[cfg(any(test, feature = "simulation"))]
                if is_injected(Bug::BrokenStreamUnanswered) {
                    urgent_rounds = 0;
                    continue;
                }
            }
            _ = ticks.tick() => {}
        }

        let is_urgent = urgent_rounds > 0;
        if is_urgent {
            urgent_rounds -= 1;
            ticks.reset_after(period.min(election.timeouts.near().reconnect() / URGENT_ROUNDS));
        }

        // openraft's metrics still name this member while openraft saves the vote of a later term.
        let has_left = election.log.vote() != vote || election.leader_contact.is_transferred(term);
        if has_left || !election.leader_lease.may_send_heartbeat(&election.quorum(term), leads_since) {
            continue;
        }

        // The call only queues a command. If the queue is full, bare heartbeats follow.
        let _ = unconstrained(raft.trigger().heartbeat()).now_or_never();

        // A member gets a bare heartbeat if openraft's is half a period late, or a stream broke.
        let members = raft.metrics().borrow_watched().membership_config.clone();
        let others = members.membership().nodes().map(|(id, _)| *id).filter(|id| id != raft.node_id());
        for member in others {
            let last = peers.heartbeat_times().last(member).unwrap_or(leads_since).max(leads_since);
            let is_due = is_urgent || last.elapsed() > period * 3 / 2;
            let count = in_flight.entry(member).or_default();
            if is_due && *count < HEARTBEATS_IN_FLIGHT_MAX {
                *count += 1;
                calls.push(send_bare(peers, member, vote).map(move |()| member));
            }
        }
    }
}

async fn send_bare(peers: &Peers, member: MemberId, vote: Vote) {
    let bare = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    // The client records the answer. openraft learns of a later term by itself.
    let _ = PeerClient::for_heartbeats(peers, member).heartbeat(bare).await;
}
