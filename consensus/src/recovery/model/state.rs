//! Models the members of one ensemble: their disks, their files, and what operators do to them.
//!
//! This is the state of the model checker for `recovery::decision`. It keeps only what the decision
//! can see. A member's id is its index, its whole log is one of a few stages ([`Log`]), and its
//! *file* (`zoo.cfg`) lists either itself or all members. An operator stops a member, gives it a
//! disk ([`Volume`]), and starts it again, or reloads its file.

use std::collections::BTreeSet;

use proto::peer::NewLog;
use proto::{ClusterId, MemberId};
use storage::incarnations::Incarnation;
use storage::raft::types::LogId;

use crate::recovery::{Disk, PeerLogState};

pub(super) const MEMBERS_MAX: usize = 5;

/// How far a log has grown. The logs of one ensemble grow in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Log {
    #[default]
    Empty,
    /// Only the first entry.
    Bootstrapped,
    /// The log of a server that has run without server lines.
    Single,
    /// The log of the only member, for example after a forced new ensemble.
    Alone,
    /// The only voter has added the others as learners.
    Growing,
    /// All members vote.
    Full,
}

/// How far a member that started with an empty log has come in voter recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Trust {
    /// It counts toward no quorum.
    #[default]
    New,
    /// It acknowledges entries.
    Acknowledges,
    /// It acknowledges entries, and lacks no acknowledged write.
    Cleared,
    /// It has recovered its vote, or has never lost it.
    Intact,
}

/// The server lines with which a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum File {
    /// Only its own, so that it can form an ensemble by itself.
    OwnLine,
    /// Those of all members.
    AllLines,
}

/// One member: its disk, and what its process remembers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Member {
    /// `None` while it is stopped.
    pub(super) file: Option<File>,
    pub(super) log: Log,
    pub(super) trust: Trust,
    /// It knows that it had a log before, as after `corral recover`.
    pub(super) has_lost_entries: bool,
    /// A client has written to its tree.
    pub(super) is_written: bool,
    /// It lacks writes that its ensemble has committed.
    pub(super) is_behind: bool,
    /// It neither stands for election nor serves.
    pub(super) refuses: bool,
    /// It accepts entries, but does not count toward a quorum.
    pub(super) learns: bool,
    /// It votes for a candidate with at least this log, although its own log is new.
    pub(super) votes_for: Option<Log>,
    /// The index of the only voter in its log. `None` if all members vote, or the log is empty.
    pub(super) only_voter: Option<u8>,
    /// The cluster id, or 0 for none.
    pub(super) cluster: u8,
    /// The newest incarnation that it knows of each member: the number that orders a member's logs.
    pub(super) incarnations: [u8; MEMBERS_MAX],
}

/// A disk that an operator gives to a stopped member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Volume {
    Empty,
    /// From the main ensemble, whose members have all replaced their logs once: incarnation 1.
    Current,
    /// From the main ensemble, from before that: incarnation 0.
    Outdated,
    /// From a second ensemble with the same lines.
    Foreign,
    /// From a server without server lines, to which no client has written.
    Unused,
    /// From a server without server lines, with client data.
    Single,
    /// From a forced new ensemble.
    Forced,
}

impl Volume {
    pub(super) const ALL: [Self; 7] =
        [Self::Empty, Self::Current, Self::Outdated, Self::Foreign, Self::Unused, Self::Single, Self::Forced];
}

/// One state of the model: all members of the ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ModelState {
    size: u8,
    /// Turns the commit probe off, to show that the search then finds lost writes.
    pub(super) trusts_disks: bool,
    pub(super) members: [Member; MEMBERS_MAX],
}

impl Member {
    pub(super) fn has_data(self) -> bool {
        self.log > Log::Bootstrapped
    }

    /// The end of its log, by which members of one ensemble compare their writes.
    pub(super) fn last_write(self) -> Option<LogId> {
        self.has_data().then(|| LogId::new_term_index(1, (!self.is_behind).into()))
    }

    pub(super) fn has_voter(self, id: usize) -> bool {
        self.only_voter.is_none_or(|only| usize::from(only) == id)
    }

    /// Whether its log has this member, with or without a vote.
    pub(super) fn lists(self, id: usize) -> bool {
        self.log >= Log::Growing || (self.log > Log::Empty && self.has_voter(id))
    }

    /// The member after a stop, or after a start with this file.
    pub(super) fn with(self, file: Option<File>) -> Self {
        let refuses = file == Some(File::AllLines) && self.only_voter.is_some();
        Self { file, refuses, learns: false, votes_for: None, ..self }
    }

    /// The member after a reload of this file. Its process remembers everything.
    pub(super) fn reloaded(self, file: File) -> Self {
        Self { file: self.file.and(Some(file)), ..self }
    }

    /// The member after `corral recover` and a restart.
    pub(super) fn recovered(self) -> Self {
        Self { cluster: self.cluster, has_lost_entries: true, ..self.emptied() }
    }

    pub(super) fn emptied(self) -> Self {
        Self::default().with(self.file)
    }
}

impl ModelState {
    /// Stopped members with these disks. The main ensemble has the cluster id 1, the foreign one 2,
    /// and a member that has run alone has 3 plus its index.
    pub(super) fn new(volumes: &[Volume]) -> Self {
        let mut state = Self { size: volumes.len() as u8, trusts_disks: false, members: Default::default() };
        for (id, volume) in volumes.iter().enumerate() {
            let cluster = match volume {
                Volume::Current | Volume::Outdated => 1,
                Volume::Foreign => 2,
                _ => 3 + id as u8,
            };
            state.members[id] = state.mount(id, *volume, cluster);
        }
        state
    }

    /// A stopped member with this disk.
    pub(super) fn mount(&self, id: usize, volume: Volume, cluster: u8) -> Member {
        let full =
            Member { log: Log::Full, trust: Trust::Intact, is_written: true, cluster, ..Member::default() };
        let alone = Member { only_voter: Some(id as u8), ..full };

        match volume {
            Volume::Empty => Member::default(),
            Volume::Current => {
                Member { incarnations: std::array::from_fn(|id| self.ids().contains(&id).into()), ..full }
            }
            Volume::Outdated | Volume::Foreign => full,
            Volume::Unused => Member { log: Log::Single, is_written: false, ..alone },
            Volume::Single => Member { log: Log::Single, ..alone },
            Volume::Forced => Member { log: Log::Alone, ..alone },
        }
    }

    pub(super) fn ids(&self) -> std::ops::Range<usize> {
        0..self.size.into()
    }

    pub(super) fn set(mut self, id: usize, member: Member) -> Self {
        self.members[id] = member;
        self
    }

    /// A cluster id that no disk has, and that no volume had at the beginning.
    pub(super) fn new_cluster(&self) -> u8 {
        (8..=u8::MAX).find(|cluster| self.members.iter().all(|member| member.cluster != *cluster)).unwrap()
    }

    pub(super) fn file_voters(&self, id: usize) -> BTreeSet<MemberId> {
        let has_all = self.members[id].file == Some(File::AllLines);
        self.ids().filter(|other| has_all || *other == id).map(member_id).collect()
    }

    /// What a member reports about its disk when a peer asks.
    pub(super) fn disk(&self, id: usize) -> Disk {
        let member = self.members[id];
        let ids = |counts: fn(Member, usize) -> bool| {
            self.ids().filter(|id| counts(member, *id)).map(member_id).collect()
        };

        let new_log = match member.trust {
            Trust::Intact => None,
            Trust::Cleared => Some(NewLog::Cleared),
            _ => Some(NewLog::Lost),
        };
        let claimed = self.ids().filter(|id| member.incarnations[*id] > 0);

        Disk {
            cluster: ClusterId::new(member.cluster.into()),
            log: PeerLogState {
                term: (member.log > Log::Empty || member.trust > Trust::New).into(),
                last_log_id: member.log.end(),
                lost_entries: member.has_lost_entries,
                new_log,
                is_origin: false,
            },
            members_at: member.log.end(),
            members: ids(Member::lists),
            voters: vec![if member.log == Log::Empty {
                self.file_voters(id)
            } else {
                ids(Member::has_voter)
            }],
            incarnations: claimed
                .map(|id| (member_id(id), Incarnation(member.incarnations[id].into())))
                .collect(),
        }
    }

    /// The canonical form of this state: members are sorted, and cluster ids are as low as
    /// possible. Of an incarnation, only its order relative to the member's own is kept. This makes
    /// the number of states finite.
    pub(super) fn normalized(mut self) -> Self {
        // Replace each incarnation by its rank: lower than the member's own, equal to it, or
        // higher.
        for id in self.ids() {
            let own = self.members[id].incarnations[id];
            for known in self.members.iter_mut().map(|member| &mut member.incarnations[id]) {
                *known = u8::from(own > 0 && *known >= own) + u8::from(*known > own);
            }
        }

        // Sort the members by a key that depends neither on their ids nor on their cluster ids.
        let mut order = Vec::from_iter(self.ids());
        order.sort_by_cached_key(|id| {
            let member = self.members[*id];
            let cluster = self.members.iter().filter(|other| other.cluster == member.cluster).count() as u8;
            let known = self.members.iter().map(|other| other.incarnations[*id]).sum();
            let incarnations = [member.incarnations[*id], member.incarnations.iter().sum(), known, 0, 0];
            Member {
                only_voter: member.only_voter.map(|_| member.has_voter(*id).into()),
                cluster,
                incarnations,
                ..member
            }
        });

        // Move the members into that order, and renumber all ids that refer to them.
        let old = self.members;
        let place = |matches: &dyn Fn(usize) -> bool| order.iter().position(|id| matches(*id)).unwrap() as u8;
        for (new, member) in self.members.iter_mut().zip(order.iter().map(|id| old[*id])) {
            *new = Member {
                only_voter: member.only_voter.map(|_| place(&|id| member.has_voter(id))),
                cluster: if member.cluster == 0 {
                    0
                } else {
                    1 + place(&|id| old[id].cluster == member.cluster)
                },
                incarnations: std::array::from_fn(|at| {
                    order.get(at).map_or(0, |id| member.incarnations[*id])
                }),
                ..member
            };
        }
        self
    }
}

impl Log {
    /// The last log id: term 0 for the first entry and 1 afterwards, and one index for each stage.
    pub(super) fn end(self) -> Option<LogId> {
        (self > Self::Empty)
            .then(|| LogId::new_term_index((self > Self::Bootstrapped).into(), self as u64 - 1))
    }
}

/// The id of the member at this index of the model's arrays.
pub(super) fn member_id(index: usize) -> MemberId {
    MemberId::new(index as u64)
}

/// The reverse of [`member_id`].
pub(super) fn index_of(member: MemberId) -> usize {
    member.get() as usize
}
