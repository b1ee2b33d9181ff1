//! Describes the facts about a member's disk that decide who may bootstrap or join an ensemble.

use std::collections::BTreeSet;

use proto::{ClusterId, MemberId};
use storage::incarnations::{Incarnation, IncarnationTable};
use storage::raft::types::LogId;
use storage::raft::types::is_bootstrap_log;

use crate::recovery::PeerLogState;

/// What a member says about its disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    /// Its ensemble, once it knows the cluster id.
    pub(crate) cluster: Option<ClusterId>,
    /// Its term, the end of its log, and whether that log is new.
    pub(crate) log: PeerLogState,
    /// The log id of its newest membership entry; `None` if it has none.
    pub(crate) members_at: Option<LogId>,
    /// The voters and observers in that entry.
    pub(crate) members: BTreeSet<MemberId>,
    /// The sets of voters in its log, or in its file while the log is empty.
    pub(crate) voters: Vec<BTreeSet<MemberId>>,
    /// The newest incarnation that it knows of each member: the number that orders a member's logs.
    pub(crate) incarnations: IncarnationTable,
}

impl Disk {
    /// Whether it has more than the entry that bootstraps an ensemble.
    pub(crate) fn has_data(&self) -> bool {
        !is_bootstrap_log(self.log.last_log_id)
    }

    /// Whether it has data, and its member is not in voter recovery.
    pub(crate) fn is_intact(&self) -> bool {
        self.has_data() && self.log.new_log.is_none()
    }

    pub(crate) fn incarnation(&self, member: MemberId) -> Incarnation {
        self.incarnations.get(&member).copied().unwrap_or_default()
    }

    pub(crate) fn voter_ids(&self) -> impl Iterator<Item = MemberId> {
        self.voters.iter().flatten().copied().collect::<BTreeSet<MemberId>>().into_iter()
    }

    pub(crate) fn has_voter(&self, member: MemberId) -> bool {
        self.voters.iter().any(|voters| voters.contains(&member))
    }

    /// Whether this member is the only voter.
    pub(crate) fn is_alone(&self, member: MemberId) -> bool {
        self.is_quorum(|voter| voter == member)
    }

    /// Whether the voters that satisfy `condition` are a majority of each set.
    pub(crate) fn is_quorum(&self, condition: impl Fn(MemberId) -> bool) -> bool {
        self.voters.iter().all(|voters| 2 * voters.iter().filter(|id| condition(**id)).count() > voters.len())
    }
}
