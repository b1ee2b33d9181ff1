//! Asks the peers whether this member is part of the ensemble, when it finds no leader.
//!
//! There are two cases. A member that was removed while it was away is still listed in its own log,
//! and no leader will ever correct that. A member that is to be added starts with an empty log, and
//! must not bootstrap an ensemble of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::{StandingReply, StandingRequest};
use tokio::time::{sleep, timeout};
use tonic::Code;
use tracing::{info, warn};

use crate::Status;
use crate::apply::Raft;
use crate::election::eligibility::Eligibility;
use crate::election::voter_recovery::had_leader;
use crate::membership::addresses::PeerAddresses;
use crate::peer::Peers;
use crate::raft::convert;
use crate::raft::types::LogId;
use crate::runtime::watch_channel;

/// Pause between two rounds of questions.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Asks the peers whether this member still belongs to the ensemble.
#[derive(Clone, Debug)]
pub(crate) struct MembershipProbe {
    pub(crate) own: MemberId,
    pub(crate) addresses: PeerAddresses,
    pub(crate) peers: Peers,
    pub(crate) eligibility: Eligibility,
}

impl MembershipProbe {
    /// Whether a member answers at this address, `host:port`.
    pub(crate) async fn answers_at(self, member: MemberId, address: String) -> bool {
        let Some(mut peer) = self.peers.ensemble_client_at(member, &address) else { return false };
        matches!(timeout(PEER_REPLY_TIMEOUT, peer.standing(StandingRequest {})).await, Ok(Ok(_)))
    }

    /// Asks all peers, and returns the replies of those that answer in time.
    pub(super) async fn query_peers(&self) -> BTreeMap<MemberId, StandingReply> {
        let requests = self.addresses.other_members(self.own).into_iter().map(|member| async move {
            let mut peer = self.peers.ensemble_client(member)?;
            match timeout(PEER_REPLY_TIMEOUT, peer.standing(StandingRequest {})).await.ok()? {
                Ok(reply) => Some((member, reply.into_inner())),
                // Members that know their cluster id refuse callers that do not.
                Err(status) if status.code() == Code::PermissionDenied => {
                    Some((member, StandingReply { begun: true, led: true, ..StandingReply::default() }))
                }
                Err(_) => None,
            }
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Keeps `excluded` true while the peers have a leader and do not know this member. Meanwhile
    /// it does not stand for election. As soon as a leader contacts it, it is a member again.
    pub(crate) async fn run(
        self,
        raft: Raft,
        mut status: watch_channel::Receiver<Status>,
        excluded: Arc<AtomicBool>,
    ) {
        loop {
            if status.wait_for(|status| status.leader.is_none()).await.is_err() {
                return;
            }
            tokio::select! {
                biased;
                leader = status.wait_for(|status| status.leader.is_some()) => match leader {
                    Ok(_) => {}
                    Err(_) => return,
                },
                () = self.probe(&raft, &excluded) => {}
            }
            if excluded.swap(false, Ordering::AcqRel) {
                self.eligibility.set_excluded(false);
                info!("this member is part of the ensemble");
            }
        }
    }

    async fn probe(&self, raft: &Raft, excluded: &AtomicBool) {
        loop {
            sleep(PROBE_INTERVAL).await;
            let (membership_index, is_listed) = {
                let metrics = raft.metrics();
                let (membership, applied) = {
                    let metrics = metrics.borrow_watched();
                    (metrics.membership_config.clone(), metrics.last_applied)
                };
                // The membership in the configuration file says nothing about an ensemble that
                // started without this member.
                let is_listed =
                    had_leader(applied) && membership.membership().get_node(&self.own.get()).is_some();
                (membership.log_id().as_ref().map(LogId::index), is_listed)
            };
            // This member's own log may hold a newer membership, which lists it, than the peer has.
            let excludes = |reply: &StandingReply| {
                let is_newer = reply.decided.as_ref().map(|at| at.index) > membership_index;
                // Before anything is committed, no peer can know who the members are.
                reply.begun && reply.led && !reply.member && (is_newer || !is_listed)
            };
            let replies = self.query_peers().await;
            let is_excluded = replies.values().any(excludes);
            let memberships = replies.into_values().filter_map(|reply| reply.membership);
            for membership in memberships.flat_map(convert::decode_stored_membership) {
                // That peer cannot call this member, whose election it may need to catch up.
                if self.addresses.is_missed_by(self.own, &membership) {
                    self.peers.identity().processes.set_reachable();
                }
                self.addresses.record_reported(membership);
            }
            if is_excluded && !excluded.swap(true, Ordering::AcqRel) {
                // It could not win, but its vote requests would disturb the others.
                self.eligibility.set_excluded(true);
                if is_listed || membership_index > Some(0) {
                    warn!("this member was removed from the ensemble: it serves no clients");
                } else if !self.peers.snapshot_slot().is_occupied() {
                    info!(
                        "serving no clients until a leader calls. If this member has lost its disk, start all \
                         other voters. If only this member has its server line, add it to the other files and \
                         restart those members one by one, or use `corral member add`"
                    );
                }
            }
        }
    }
}
