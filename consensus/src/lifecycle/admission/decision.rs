//! Decides whether a member founds an ensemble, joins one, waits or refuses, as one pure function.

use std::collections::{BTreeMap, BTreeSet};

use proto::ClusterId;

use crate::Hindrance;
use crate::election::voter_recovery::{Disk, RecoveryAssessment, assess};
use crate::membership::incarnations::Incarnation;

/// All that the decision depends on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Situation {
    pub(crate) id: u64,
    /// The voters in this member's file, or in its log once the files no longer count.
    pub(crate) file: BTreeSet<u64>,
    pub(crate) disk: Disk,
    /// Whether it has the data of a server that has run without server lines.
    pub(crate) is_single: bool,
    /// A voter that has committed more than this member's log contains.
    pub(crate) voter_ahead: Option<u64>,
    /// Whether a client may have changed the tree.
    pub(crate) is_written: bool,
    /// The answers of this round.
    pub(crate) answers: BTreeMap<u64, Disk>,
    /// The members that have called this process lately, with their ensembles.
    pub(crate) callers: BTreeMap<u64, Option<ClusterId>>,
    pub(crate) has_leader: bool,
    /// Whether it has refused in the last round, or has just started.
    pub(crate) is_excluded: bool,
    /// Whether its acknowledgements count.
    pub(crate) may_promise: bool,
    /// Whether the votes of a lost log had expired when the round began.
    pub(crate) old_votes_expired: bool,
}

/// What a member does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Write the first entry of a new ensemble.
    Found,
    /// Claim a higher incarnation than this one, so that the peers reject its earlier logs.
    Claim(Incarnation),
    /// Follow a leader and serve, but count for no quorum.
    Learn,
    /// Acknowledge and vote as far as this assessment allows.
    Join(RecoveryAssessment),
    /// Change nothing, and leave the rest to Raft.
    Wait,
    /// Neither stand for election nor serve.
    Refuse,
    /// Start again with an empty disk, because this one has nothing of any client.
    BeginEmpty,
    /// Set an outdated log aside, and start again to receive that of the others.
    Refill,
}

/// The next step, and what keeps the member from serving or voting.
pub(crate) type Decision = (Step, Option<Hindrance>);

/// Decides by the first rule that applies.
pub(crate) fn decide(it: &Situation) -> Decision {
    it.keep_trees_apart().or_else(|| it.found()).unwrap_or_else(|| it.join())
}

impl Situation {
    /// The ensemble of this member. An empty disk takes the only one, or that of a majority.
    pub(crate) fn ensemble(&self) -> Option<ClusterId> {
        let only = |counts: &dyn Fn(&Disk) -> bool| {
            let mut clusters = self.answers.values().filter(|it| counts(it)).filter_map(|it| it.cluster);
            clusters.next().filter(|first| clusters.all(|other| other == *first))
        };
        let is_majority = |it: &Disk| self.is_majority(|other| other.cluster == it.cluster);
        self.disk.cluster.or_else(|| only(&|_| true)).or_else(|| only(&is_majority))
    }

    /// Whether the quorum of the log may not be a majority of the file, so that Raft protects
    /// nothing.
    pub(crate) fn must_ask_first(&self) -> bool {
        self.disk.log.last_log_id.is_some() && !self.file.iter().all(|id| self.disk.has_voter(*id))
    }

    fn keep_trees_apart(&self) -> Option<Decision> {
        let is_free = self.disk.is_alone(self.id) && self.must_ask_first() && !self.has_leader;
        let is_single = self.is_single && is_free;
        let strangers = self.strangers();
        let is_kin = |it: &Disk| !self.is_stranger(it) && (it.has_data() || it.cluster.is_some());
        // The data of a single server may be an accident, so it yields to any other.
        // And no minority begins to serve because the other ensemble lacks its quorum just now.
        let may_serve =
            |it: &Disk| self.can_serve(it) || (it.has_data() && self.is_excluded && self.must_ask_first());
        let is_rival = |id| is_single || (may_serve(&self.answers[id]) && !self.is_majority(is_kin));
        let has_rival = strangers.iter().any(|id| self.file.contains(id) && is_rival(id));
        if is_free && !self.is_written && (is_single || has_rival) {
            return Some((Step::BeginEmpty, None));
        }
        if has_rival || (self.ensemble().is_none() && !strangers.is_empty()) {
            return Some((Step::Refuse, Some(Hindrance::OtherEnsemble(strangers))));
        }
        // As for a new ensemble, the missing voter may be the only one with the real data.
        let silent = self.silent(self.file.iter().copied());
        (is_single && !silent.is_empty()).then_some((Step::Refuse, Some(Hindrance::NewVoters(silent))))
    }

    /// A majority is not enough here, because the missing voter may be the only one with data.
    fn found(&self) -> Option<Decision> {
        let knows_data = |it: &Disk| !self.is_stranger(it) && (it.has_data() || it.log.lost_entries);
        let is_founder = self.disk.log.last_log_id.is_none() && self.file.contains(&self.id);
        if self.disks().any(|(_, it)| knows_data(it)) || !(is_founder || self.disk.cluster.is_some()) {
            return None;
        }
        let silent = self.silent(self.file.iter().copied());
        let differs = |it: &Disk| it.voters.iter().any(|voters| *voters != self.file);
        let differing = self.answers.iter().find(|(id, it)| self.file.contains(id) && differs(it));
        Some(if self.is_misled() {
            (Step::Learn, Some(Hindrance::Founders(silent)))
        } else if !silent.is_empty() {
            (Step::Wait, Some(Hindrance::Founders(silent)))
        } else if self.disk.cluster.is_some() || self.disk.log.term > 0 {
            // It has promised something to an ensemble of which nothing is left.
            (Step::BeginEmpty, None)
        } else if let Some((id, disk)) = differing {
            (Step::Wait, Some(Hindrance::OtherVoters(*id, disk.voter_ids().collect())))
        } else {
            (if self.ensemble().is_none() { Step::Found } else { Step::Wait }, None)
        })
    }

    fn join(&self) -> Decision {
        let newest = self.newest();
        let has_ensemble = self.peers().any(|(_, it)| it.has_data());
        let is_unlisted = has_ensemble && !self.has_leader && !newest.members.contains(&self.id);
        if is_unlisted && self.disk.has_data() && self.may_promise {
            return (Step::Refuse, Some(Hindrance::Removed));
        }
        if self.may_promise && self.is_replaced(self.id, &self.disk) {
            // Of two machines with one id, only one is called by a quorum.
            let is_intact = |id| self.peers().any(|(peer, it)| peer == id && it.is_intact());
            let is_wanted = newest.is_quorum(|id| is_intact(id) && self.callers.contains_key(&id));
            return (if is_wanted { Step::Refill } else { Step::Wait }, Some(Hindrance::Replaced(self.id)));
        }
        // An incarnation that no disk with data knows is that of an earlier ensemble.
        let is_fenced =
            |(id, it): (u64, &Disk)| it.is_intact() && it.incarnation(id) < self.disk.incarnation(id);
        if !self.disk.has_data() && self.silent(newest.voter_ids()).is_empty() && self.peers().any(is_fenced)
        {
            return (if self.disk.log.lost_entries { Step::Refill } else { Step::BeginEmpty }, None);
        }
        let (step, hindrance) = match self.disk.log.new_log {
            Some(_) => self.recover(newest),
            None if self.has_leader => (Step::Wait, None),
            None if newest.is_quorum(|id| id == self.id || self.peers().any(|(peer, _)| peer == id)) => {
                // After a restore, the others may follow a leader whose log this member rejects.
                let replaced = self
                    .missing(newest, Hindrance::NoMajority)
                    .filter(|it| matches!(it, Hindrance::Replaced(_)));
                let not_called = (has_ensemble && !self.is_called()).then_some(Hindrance::NotCalled);
                (Step::Wait, replaced.or(not_called).or(self.voter_ahead.map(Hindrance::NewerData)))
            }
            None => (Step::Wait, self.missing(newest, Hindrance::NoMajority)),
        };
        (step, if is_unlisted && step != Step::Refuse { Some(Hindrance::NotAdded) } else { hindrance })
    }

    /// The steps of a new log. `docs/internals/voter-recovery.md` has their proof.
    fn recover(&self, newest: &Disk) -> Decision {
        let assess_if = |counts: &dyn Fn(&Disk) -> bool| {
            let logs = self.peers().filter(|(_, it)| counts(it)).map(|(id, it)| (id, it.log));
            assess((self.id, self.disk.log), &newest.voters, &logs.collect())
        };
        let own = self.disk.incarnation(self.id);
        let (heard, confirmed) = (assess_if(&|_| true), assess_if(&|it| it.incarnation(self.id) == own));
        let missing = self.missing(newest, Hindrance::NoVote);
        if (heard.is_majority_lost || (missing.is_none() && heard.required_log.is_none())) && !self.has_leader
        {
            return (Step::Refuse, Some(Hindrance::MajorityLost));
        }
        let highest = self.peers().map(|(_, it)| it.incarnation(self.id)).max().unwrap_or_default();
        let is_required = self.peers().any(|(_, it)| it.requires_incarnation && it.has_data());
        let must_claim = highest > own || (is_required && own == Incarnation::FIRST);
        // A single voter that still accepts the old machine could lead a quorum with it.
        let needs_all = own > Incarnation::FIRST && newest.has_voter(self.id);
        let step = if self.may_promise {
            confirmed.required_log.map_or(Step::Wait, |_| Step::Join(confirmed))
        } else if !heard.covers_terms {
            // A claim would only lock the old log out.
            if self.is_misled() { Step::Learn } else { Step::Wait }
        } else if !self.is_called() && (must_claim || self.ensemble() != self.disk.cluster) {
            // Otherwise a machine with a wrong `myid` would lock out a healthy member.
            return (Step::Wait, Some(Hindrance::NotCalled));
        } else if must_claim {
            Step::Claim(highest)
        } else if confirmed.required_log.is_some()
            || (confirmed.covers_terms && self.old_votes_expired && !needs_all)
        {
            Step::Join(confirmed)
        } else {
            missing.as_ref().map_or(Step::Wait, |_| Step::Learn)
        };
        (step, missing)
    }

    /// Says why not all voters count, if they do not.
    fn missing(&self, newest: &Disk, silence: fn(Vec<u64>) -> Hindrance) -> Option<Hindrance> {
        let strangers = Vec::from_iter(self.strangers().into_iter().filter(|id| newest.has_voter(*id)));
        let mut unheard = self.answers.keys().filter(|id| self.peers().all(|(peer, _)| peer != **id));
        match unheard.find(|id| newest.has_voter(**id)) {
            Some(id) if strangers.is_empty() => Some(Hindrance::Replaced(*id)),
            Some(_) => Some(Hindrance::OtherEnsemble(strangers)),
            None => Some(self.silent(newest.voter_ids())).filter(|it| !it.is_empty()).map(silence),
        }
    }

    /// The disk of its ensemble with the newest membership. Of equals, its own is the last.
    fn newest(&self) -> &Disk {
        let disks = self.peers().map(|(_, it)| it).chain([&self.disk]);
        disks.max_by_key(|it| it.members_at).unwrap_or(&self.disk)
    }

    /// The answers that count: those of its own ensemble, from logs that no other has replaced.
    pub(crate) fn peers(&self) -> impl Iterator<Item = (u64, &Disk)> {
        let is_outdated = |id, it: &Disk| it.log.new_log.is_none() && self.is_replaced(id, it);
        self.disks().filter(move |(id, it)| *id != self.id && !self.is_stranger(it) && !is_outdated(*id, it))
    }

    fn is_replaced(&self, id: u64, disk: &Disk) -> bool {
        let mut newer = self.disks().filter(|(_, it)| it.incarnation(id) > disk.incarnation(id));
        newer.any(|(_, it)| !self.is_stranger(it) && it.has_data() >= disk.has_data())
    }

    /// Whether all addresses in the file seem wrong. A leader that calls has the right ones.
    fn is_misled(&self) -> bool {
        self.answers.is_empty() && self.file.len() > 1 && self.is_called() && self.old_votes_expired
    }

    fn is_called(&self) -> bool {
        self.callers.values().any(|cluster| self.ensemble().is_none_or(|own| *cluster == Some(own)))
    }

    fn is_stranger(&self, disk: &Disk) -> bool {
        disk.cluster.is_some() && disk.cluster != self.ensemble()
    }

    fn strangers(&self) -> Vec<u64> {
        self.disks().filter(|(_, it)| self.is_stranger(it)).map(|(id, _)| id).collect()
    }

    /// Whether the ensemble of a peer has its quorum. Voters outside the file are taken to run.
    fn can_serve(&self, peer: &Disk) -> bool {
        let is_with = |id| self.answers.get(&id).is_some_and(|it| it.cluster == peer.cluster);
        peer.has_data() && peer.is_quorum(|id| is_with(id) || !self.file.contains(&id))
    }

    fn is_majority(&self, counts: impl Fn(&Disk) -> bool) -> bool {
        2 * self.disks().filter(|(id, it)| self.file.contains(id) && counts(it)).count() > self.file.len()
    }

    fn silent(&self, members: impl Iterator<Item = u64>) -> Vec<u64> {
        members.filter(|id| *id != self.id && !self.answers.contains_key(id)).collect()
    }

    fn disks(&self) -> impl Iterator<Item = (u64, &Disk)> {
        self.answers.iter().map(|(id, it)| (*id, it)).chain([(self.id, &self.disk)])
    }
}
