//! Sends the server lines of this member's configuration file to the leader.
//!
//! The leader changes the membership once a majority has the same lines. So each member announces
//! them to every new leader, and again when they change.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::Announcement;
use storage::raft::convert;
use tokio::time::{sleep, timeout};

use crate::Status;
use crate::node::RaftNode;
use crate::peer::Peers;

/// Pause after an announcement that no leader has received.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Pause before a delivered announcement is repeated. A delayed message from an earlier process may
/// have overwritten it.
const REPEAT_PAUSE: Duration = Duration::from_secs(10);

/// The task that announces the server lines.
pub(super) struct Announcer {
    pub(super) node: Arc<RaftNode>,
    pub(super) peers: Peers,
}

impl Announcer {
    /// Runs until this member stops.
    pub(super) async fn run(self) {
        let RaftNode { id, addresses, .. } = &*self.node;
        let mut status = self.node.status.clone();
        let mut changes = addresses.changes();
        let leadership = |status: &Status| status.leader.map(|leader| (leader, status.term));

        loop {
            drop(changes.borrow_and_update());
            let known = leadership(&status.borrow());
            let lines = addresses.lines();

            let is_received = match known {
                Some((leader, term)) => self.send(leader, Some(term)).await,
                // This observer may be missing from all other files, and any voter may be the
                // leader.
                None if lines.is_observer(*id) && !addresses.is_managed_by_reconfig(*id) => {
                    join_all(lines.voters().into_iter().map(|voter| self.send(voter, None))).await;
                    false
                }
                None => false,
            };

            tokio::select! {
                biased;
                changed = status.wait_for(|status| leadership(status) != known) => if changed.is_err() { return },
                _ = changes.changed() => {}
                () = sleep(if is_received { REPEAT_PAUSE } else { RETRY_PAUSE }) => {}
            }
        }
    }

    /// Returns whether the peer has received the lines.
    async fn send(&self, to: MemberId, term: Option<u64>) -> bool {
        let RaftNode { id, addresses, announcements, .. } = &*self.node;
        let announcement = Announcement {
            lines: addresses.edits_record().lines,
            term,
            edited: addresses.edited().into_iter().map(MemberId::get).collect(),
            membership: Some(convert::encode_stored_membership(&addresses.membership())),
        };
        if to == *id {
            announcements.record(to, announcement);
            return true;
        }

        let Some(mut peer) = self.peers.recovery_client(to) else { return false };
        let reply = timeout(PEER_REPLY_TIMEOUT, peer.announce(announcement)).await;
        reply.is_ok_and(|reply| reply.is_ok())
    }
}
