//! Sends the leader's heartbeats, even while openraft cannot.
//!
//! openraft's heartbeats carry the commit index, and detect a follower that has lost entries. But
//! openraft sends none while it waits for the disk, and none to a follower whose last reply is
//! late. Then this task sends *bare* heartbeats, which carry nothing but the term.
//!
//! It also sends them as soon as a stream of heartbeats breaks, because the follower then presumes
//! this member dead unless it hears otherwise. And it sends them for each read index, which would
//! otherwise wait for the reply to the heartbeat before.

use std::collections::BTreeMap;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use proto::MemberId;
use proto::limits::HEARTBEATS_IN_FLIGHT_MAX;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::watch_channel;
use storage::raft::types::Vote;
use tokio::task::unconstrained;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::apply::Raft;
use crate::election::leadership::Leadership;
use crate::peer::Peers;
use crate::peer::client::PeerClient;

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

/// Why a round of heartbeats is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    Regular,
    /// A stream of heartbeats has just broken.
    Urgent,
    /// A read index waits for the answers of the voters.
    ReadIndex,
}

/// The bare heartbeats to one member.
#[derive(Default)]
struct Calls {
    in_flight: usize,
    failed_at: Option<Instant>,
}

/// Runs until it is dropped.
async fn send_in_term(raft: &Raft, peers: &Peers, term: u64) {
    let election = peers.election();
    let vote = Vote::new_committed(term, *raft.node_id());
    let period = election.timeouts().near().heartbeat;
    let leads_since = Instant::now();

    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut urgent_rounds = 0;
    let mut replies = FuturesUnordered::new();
    let mut calls: BTreeMap<MemberId, Calls> = BTreeMap::new();

    loop {
        let round = tokio::select! {
            biased;
            Some((member, has_failed)) = replies.next() => {
                let calls = calls.entry(member).or_default();
                calls.in_flight -= 1;
                calls.failed_at = bool::then(has_failed, Instant::now);
                continue;
            }
            () = peers.heartbeat_stream_broke().notified(), if urgent_rounds == 0 => {
                #[cfg(any(test, feature = "simulation"))]
                if is_injected(Bug::BrokenStreamUnanswered) {
                    continue;
                }
                urgent_rounds = URGENT_ROUNDS;
                Round::Urgent
            }
            _ = ticks.tick() => if urgent_rounds > 0 { Round::Urgent } else { Round::Regular },
            () = election.wait_for_heartbeat_request() => Round::ReadIndex,
        };

        if round == Round::Urgent {
            urgent_rounds -= 1;
            ticks.reset_after(period.min(election.timeouts().near().reconnect() / URGENT_ROUNDS));
        }

        if !election.may_send_heartbeats(term, leads_since) {
            continue;
        }

        if round != Round::ReadIndex {
            // The call only queues a command. If the queue is full, bare heartbeats follow.
            let _ = unconstrained(raft.trigger().heartbeat()).now_or_never();
        }

        let members = raft.metrics().borrow_watched().membership_config.clone();
        let others = members.membership().nodes().map(|(id, _)| *id).filter(|id| id != raft.node_id());
        for member in others {
            let calls = calls.entry(member).or_default();
            let is_due = match round {
                // openraft's own heartbeat is half a period late.
                Round::Regular => {
                    let last = peers.heartbeat_times().last(member).unwrap_or(leads_since).max(leads_since);
                    last.elapsed() > period * 3 / 2
                }
                Round::Urgent => true,
                // Thousands of these rounds a second must neither flood a member that is down with
                // connections, nor leave no room for the other rounds.
                Round::ReadIndex => {
                    members.voter_ids().any(|voter| voter == member)
                        && calls.failed_at.is_none_or(|at| at.elapsed() > period)
                        && calls.in_flight < HEARTBEATS_IN_FLIGHT_MAX / 2
                }
            };

            if is_due && calls.in_flight < HEARTBEATS_IN_FLIGHT_MAX {
                calls.in_flight += 1;
                replies.push(send_bare(peers, member, vote));
            }
        }
    }
}

/// Returns the member, and whether the call has failed.
async fn send_bare(peers: &Peers, member: MemberId, vote: Vote) -> (MemberId, bool) {
    let bare = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    // The client records the answer. openraft learns of a later term by itself.
    (member, PeerClient::for_heartbeats(peers, member).heartbeat(bare).await.is_err())
}
