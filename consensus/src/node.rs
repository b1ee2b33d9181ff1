//! Holds the handles that most tasks of a member need.

use std::sync::Arc;

use proto::MemberId;

use crate::apply::{ApplyFailure, Raft};
use crate::disk_space::DiskSpace;
use crate::election::Election;
use crate::election::leadership::{Leadership, RoleChanges};
use crate::log::LogStore;
use crate::membership::addresses::PeerAddresses;
use crate::membership::announcements::Announcements;
use crate::peer::Peers;
use crate::recovery::Standing;
use crate::replica::Replica;
use crate::runtime::watch_channel;
use crate::state::StateStore;
use crate::state::digest::MarkerDigests;

/// Raft and the parts that work with it, whether this member leads or not.
pub(crate) struct RaftNode {
    pub(crate) member: MemberId,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) store: StateStore,
    pub(crate) replica: Arc<Replica>,
    pub(crate) digests: MarkerDigests,
    pub(crate) addresses: PeerAddresses,
    pub(crate) announcements: Arc<Announcements>,
    pub(crate) peers: Peers,
    pub(crate) leadership: watch_channel::Receiver<Leadership>,
    pub(crate) role_changes: RoleChanges,
    pub(crate) election: Election,
    pub(crate) apply_failure: ApplyFailure,
    pub(crate) disk_space: Arc<DiskSpace>,
    pub(crate) standing: watch_channel::Sender<Standing>,
}
