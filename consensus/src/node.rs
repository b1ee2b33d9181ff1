//! Defines [`RaftNode`], the handles that most tasks of a member share.

use std::sync::Arc;

use proto::MemberId;
use runtime::watch_channel;
use storage::disk_space::DiskSpace;
use storage::replica::Replica;
use storage::state::StateStore;
use storage::state::digest::MarkerDigests;

use crate::Status;
use crate::apply::Raft;
use crate::election::Election;
use crate::election::leadership::Leadership;
use crate::membership::addresses::PeerAddresses;
use crate::membership::announcements::Announcements;

/// Raft and the parts that work with it, whether this member leads or not. The tasks of a member
/// share it in an [`Arc`].
///
/// The log is not among these parts. Its files close when its last handle is dropped, and clients
/// may keep the node after a shutdown.
pub(crate) struct RaftNode {
    pub(crate) id: MemberId,
    pub(crate) raft: Raft,
    /// The state machine in memory.
    pub(crate) replica: Arc<Replica>,
    /// The state on disk.
    pub(crate) store: StateStore,
    /// The digests of the state, by which members are compared.
    pub(crate) digests: MarkerDigests,
    pub(crate) disk_space: Arc<DiskSpace>,
    /// The server lines of this member, and the peer address of every member.
    pub(crate) addresses: PeerAddresses,
    /// The server lines in each member's configuration file.
    pub(crate) announcements: Announcements,
    pub(crate) election: Election,
    /// Which member leads.
    pub(crate) leadership: watch_channel::Receiver<Leadership>,
    pub(crate) status: watch_channel::Receiver<Status>,
}
