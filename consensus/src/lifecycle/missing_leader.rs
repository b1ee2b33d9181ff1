//! Logs which peers are reachable while this member has no leader.

use std::sync::Arc;
use std::time::Duration;

use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use runtime::watch_channel;
use tokio::time::sleep;
use tracing::{field, info, warn};

use crate::Status;
use crate::node::RaftNode;
use crate::peer::Peers;

/// Time without a leader before the first report. Most elections take less.
const FIRST_REPORT_AFTER: Duration = Duration::from_secs(5);

/// Time between two reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The task that logs these reports.
pub(super) struct MissingLeaderReport {
    pub(super) node: Arc<RaftNode>,
    pub(super) peers: Peers,
}

impl MissingLeaderReport {
    /// Runs until this member stops.
    pub(super) async fn run(self) {
        let mut status = self.node.status.clone();
        loop {
            if status.wait_for(|status| status.leader.is_none()).await.is_err() {
                return;
            }
            tokio::select! {
                biased;
                found = status.wait_for(|status| status.leader.is_some()) => if found.is_err() { return },
                () = self.report_repeatedly(&self.node.status) => {}
            }
        }
    }

    async fn report_repeatedly(&self, status: &watch_channel::Receiver<Status>) {
        sleep(FIRST_REPORT_AFTER).await;
        loop {
            // A new member learns of its leader only after the snapshot transfer, which logs its
            // own progress.
            while self.peers.snapshot_slot().is_occupied() {
                sleep(FIRST_REPORT_AFTER).await;
            }

            let members = status.borrow().members.clone();
            let voters: Vec<MemberId> =
                members.iter().filter(|(_, (_, votes))| *votes).map(|(id, _)| *id).collect();
            if !voters.is_empty() {
                warn!(
                    ?voters,
                    needed = voters.len() / 2 + 1,
                    "no leader; an election needs a majority of the voters"
                );
            }

            self.report();
            sleep(REPORT_INTERVAL).await;
        }
    }

    fn report(&self) {
        for member in self.node.addresses.other_members() {
            let address = self.node.addresses.address(member).unwrap_or_else(|| "unknown".to_owned());
            let round_trip = self.peers.timeouts().round_trips().get(member);
            match (self.peers.failure(member), round_trip) {
                (Some(failure), _) => warn!(
                    peer = %member, address, failure, round_trip = round_trip.map(field::debug),
                    round_trip_max = ?PEER_REPLY_TIMEOUT,
                    "no leader: peer unreachable"
                ),
                (None, Some(round_trip)) => {
                    info!(peer = %member, address, ?round_trip, "peer is reachable");
                }
                (None, None) => {
                    info!(peer = %member, address, "peer has not been contacted yet");
                }
            }
        }
    }
}
