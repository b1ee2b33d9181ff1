//! Checks that the ensemble keeps a quorum after a requested reconfiguration.
//!
//! A change that loses the quorum cannot be undone. So the leader checks first that a majority of
//! the current voters answers at the new addresses, and later that the new voters are in sync.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use proto::MemberId;
use proto::limits::RECONFIG_SYNC_TIMEOUT;
use proto::server_line::ServerLine;
use storage::raft::types::Membership;
use tokio::time::{Instant, sleep};

use super::{CHECK_INTERVAL, ReconfigError, Reconfigurer};
use crate::raft::progress::is_responding;

impl Reconfigurer {
    /// Whether a majority of the current voters is reachable at the new addresses. The old
    /// addresses are not used after the change, and it cannot be reverted without a quorum. Waits
    /// for members that are merely restarting.
    pub(super) async fn majority_answers_at(
        &self,
        membership: &Membership,
        wanted: &BTreeMap<MemberId, ServerLine>,
    ) -> bool {
        // The id and the new address of a voter, if it is moving.
        let new_address = |id: MemberId| {
            let address =
                wanted.get(&id).map(ServerLine::address).filter(|address| !address.is_wildcard())?;
            let address = address.host_and_port();
            let is_moving = id != self.node.id && self.node.addresses.address(id)? != address;
            is_moving.then_some((id, address))
        };

        let voters: BTreeSet<MemberId> = membership.voter_ids().collect();
        let moving: Vec<_> = voters.iter().filter_map(|id| new_address(*id)).collect();
        if moving.is_empty() {
            return true;
        }

        let stays = |id: &&MemberId| !moving.iter().any(|(member, _)| member == *id);
        let deadline = Instant::now() + RECONFIG_SYNC_TIMEOUT;
        loop {
            let metrics = self.metrics();
            let responds = |id: &&MemberId| {
                is_responding(&metrics, **id, self.silence_max(**id))
                    && !self.node.election.is_abstaining(**id)
            };
            let mut answering = voters.iter().filter(stays).filter(responds).count();

            // A new address may lead to a host with an empty disk, which counts toward no quorum
            // until it has reached all other voters. So moving voters count only if all others
            // answer.
            if answering + moving.len() == voters.len() {
                let probes = moving.iter().map(|(member, address)| (self.probe)(*member, address.clone()));
                answering += join_all(probes).await.into_iter().filter(|answers| *answers).count();
            }

            if 2 * answering > voters.len() {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            sleep(10 * CHECK_INTERVAL).await;
        }
    }

    /// Waits until a majority of the future `voters` is in sync, including all that do not vote yet
    /// (`is_voter`). After `RECONFIG_SYNC_TIMEOUT`, the majority alone suffices.
    pub(super) async fn wait_until_in_sync(
        &self,
        voters: &BTreeSet<MemberId>,
        is_voter: impl Fn(MemberId) -> bool,
    ) -> Result<(), ReconfigError> {
        let deadline = Instant::now() + RECONFIG_SYNC_TIMEOUT;
        loop {
            let metrics = self.metrics();
            let in_sync = |id: &&MemberId| self.node.election.is_in_sync(&metrics, **id);
            let has_majority = 2 * voters.iter().filter(in_sync).count() > voters.len();
            let has_all_new_voters = voters.iter().all(|id| is_voter(*id) || in_sync(&id));
            let is_overdue = Instant::now() >= deadline;

            if has_majority && (has_all_new_voters || is_overdue) {
                return Ok(());
            }
            if is_overdue {
                return Err(ReconfigError::Rejected("a majority of the new voters is not in sync"));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
