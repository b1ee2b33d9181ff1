//! Sends the server lines of this member's configuration file to the leader.
//!
//! The leader changes the membership once a majority has the same lines. So each member announces
//! them to every new leader, and again when they change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::Announcement;
use tokio::time::timeout;
use tonic::Code;
use tracing::warn;

use crate::Status;
use crate::membership::server_list::ServerList;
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
        let mut status = self.node.status.clone();
        let mut configured = self.node.announcements.watch_own();
        let leadership = |status: &Status| status.leader.map(|leader| (leader, status.term));
        let mut has_warned = false;
        let mut address_changes = self.node.addresses.changes();

        loop {
            // The leader and its term, this member's lines, and those among them that override the
            // log.
            let known = leadership(&status.borrow());
            let list = configured.borrow_and_update().clone();
            let edited = self.node.addresses.edited();
            let is_managed = self.node.addresses.is_managed_by_reconfig(self.node.id);
            if is_managed && !has_warned {
                has_warned = warn_if_overruled(&list, &edited, &status.borrow());
            }

            let is_received = match known {
                Some((leader, term)) => leader == self.node.id || self.send(&list, leader, Some(term)).await,
                // This observer may be missing from all other files, and any voter may be the
                // leader.
                None if list.is_observer(self.node.id) && !is_managed => {
                    let voters = list.voters().into_iter();
                    join_all(voters.map(|voter| self.send(&list, voter, None))).await;
                    false
                }
                None => false,
            };

            // A new leader, a reloaded file or an edited address ends the pause.
            let pause = if is_received { REPEAT_PAUSE } else { RETRY_PAUSE };
            let has_stopped = async {
                tokio::select! {
                    biased;
                    changed = status.wait_for(|status| leadership(status) != known) => changed.is_err(),
                    reloaded = configured.changed() => reloaded.is_err(),
                    changed = address_changes.wait_for(|_| self.node.addresses.edited() != edited) => {
                        changed.is_err()
                    }
                }
            };
            if timeout(pause, has_stopped).await == Ok(true) {
                return;
            }
        }
    }

    /// Returns whether the peer has received the lines, or runs a build that ignores them.
    async fn send(&self, list: &ServerList, to: MemberId, term: Option<u64>) -> bool {
        let Some(mut peer) = self.peers.recovery_client(to) else { return false };
        let edited = self.node.addresses.edited().into_iter().map(MemberId::get).collect();
        let call = peer.announce(Announcement { lines: list.lines(), term, edited });

        match timeout(PEER_REPLY_TIMEOUT, call).await {
            Ok(Ok(_)) => true,
            Ok(Err(status)) => status.code() == Code::Unimplemented,
            Err(_elapsed) => false,
        }
    }
}

/// Warns if a reconfiguration has made the file obsolete, and returns whether it has.
fn warn_if_overruled(configured: &ServerList, edited: &BTreeSet<MemberId>, status: &Status) -> bool {
    let logged = ServerList(status.server_lines.clone());
    let has_old_address = |id: &MemberId| {
        let addresses = configured.address(*id).zip(logged.address(*id));
        !edited.contains(id) && addresses.is_some_and(|(configured, logged)| configured != logged)
    };
    let is_overruled = !logged.0.is_empty()
        && (!logged.has_same_members(configured) || logged.0.keys().any(has_old_address));

    if is_overruled {
        warn!(
            configured = configured.lines().join(" "),
            members = logged.lines().join(" "),
            "after a reconfig, the server lines are ignored, except for edited addresses: change members \
             with `corral member add LINE` and `corral member remove ID`"
        );
    }
    is_overruled
}
