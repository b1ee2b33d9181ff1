//! Decides whether a member bootstraps an ensemble, joins one, waits or refuses to serve.
//!
//! The decision is one pure function. [`decide`] derives the [`Findings`] from a [`Situation`], and
//! then tries the [`RULES`] in order. `docs/internals/membership.md` explains them.
//!
//! In this module, a member's *file* is its configuration file, a *single* server is one that has
//! run without server lines, and a *foreign* member belongs to another ensemble.

use proto::MemberId;
use std::collections::{BTreeMap, BTreeSet};

use proto::ClusterId;

use crate::NotReadyReason;
use crate::membership::incarnations::Incarnation;
use crate::recovery::{Disk, RecoveryAssessment, assess};

/// Everything that the decision depends on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Situation {
    pub(crate) id: MemberId,
    /// The voters in this member's file, or in its log once the files no longer count.
    pub(crate) file: BTreeSet<MemberId>,
    pub(crate) disk: Disk,
    /// Whether this member has the data of a server that has run without server lines.
    pub(crate) is_single: bool,
    /// A voter that has committed more than this member's log contains.
    pub(crate) voter_ahead: Option<MemberId>,
    /// Whether a client may have changed the tree.
    pub(crate) is_written: bool,
    /// The answers of this round.
    pub(crate) answers: BTreeMap<MemberId, Disk>,
    /// The members that have recently connected to this process, with their ensembles.
    pub(crate) callers: BTreeMap<MemberId, Option<ClusterId>>,
    pub(crate) has_leader: bool,
    /// Whether this member refused in the last round, or has just started.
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
    Bootstrap,
    /// Claim a higher incarnation than this one, so that the peers reject its earlier logs.
    Claim(Incarnation),
    /// Follow a leader and serve, but do not count toward a quorum.
    Learn,
    /// Acknowledge and vote as far as this assessment allows.
    Join(RecoveryAssessment),
    /// Change nothing, and leave the rest to Raft.
    Wait,
    /// Neither stand for election nor serve.
    Refuse,
    /// Restart with an empty disk, because this one holds no client data.
    BeginEmpty,
    /// Move an outdated log aside, and restart to receive the others' log.
    Refill,
}

/// The next step, and what keeps the member from serving or voting.
pub(crate) type Decision = (Step, Option<NotReadyReason>);

/// Returns `None` if the rule does not apply.
type Rule = fn(&Situation, &Findings<'_>) -> Option<Decision>;

/// The first three rules keep two trees apart, so they precede all others.
const RULES: [Rule; 7] = [
    discard_unwritten_tree,
    refuse_beside_other_ensemble,
    await_new_voters,
    bootstrap_ensemble,
    refuse_after_removal,
    refill_replaced_log,
    discard_foreign_incarnation,
];

/// Decides by the first rule that applies. If none does, the member joins its ensemble.
pub(crate) fn decide(situation: &Situation) -> Decision {
    let findings = Findings::of(situation);
    for rule in RULES {
        if let Some(decision) = rule(situation, &findings) {
            return decision;
        }
    }
    join(situation, &findings)
}

/// The facts that several rules need.
struct Findings<'a> {
    /// The member has no leader, and could elect itself without the other voters of its file.
    could_lead_alone: bool,
    /// It could do so because it has run without server lines.
    is_former_single: bool,
    /// The members that belong to another ensemble.
    foreign_members: Vec<MemberId>,
    /// A voter of its file belongs to an ensemble to which this member must yield.
    has_rival: bool,
    /// The disk of its ensemble with the newest membership.
    newest: &'a Disk,
    /// A peer of its own ensemble has data.
    has_ensemble: bool,
    /// The newest membership of that ensemble lacks this member, and no leader refutes that.
    is_unlisted: bool,
}

impl<'a> Findings<'a> {
    fn of(situation: &'a Situation) -> Self {
        let Situation { id, disk, file, answers, has_leader, .. } = situation;
        let could_lead_alone = disk.is_alone(*id) && situation.must_ask_first() && !has_leader;
        let is_former_single = situation.is_single && could_lead_alone;

        // The data of a single server may have been created by mistake, so it yields to any other.
        let foreign_members = situation.foreign_members();
        let mut foreign_voters = foreign_members.iter().filter(|member| file.contains(member));
        let has_rival = foreign_voters.any(|voter| is_former_single || situation.yields_to(&answers[voter]));

        let newest = situation.newest();
        let has_ensemble = situation.peers().any(|(_, disk)| disk.has_data());
        let is_unlisted = has_ensemble && !has_leader && !newest.members.contains(id);

        Self {
            could_lead_alone,
            is_former_single,
            foreign_members,
            has_rival,
            newest,
            has_ensemble,
            is_unlisted,
        }
    }
}

/// A tree that no client has written to gives way to the ensemble in the configuration.
fn discard_unwritten_tree(situation: &Situation, findings: &Findings<'_>) -> Option<Decision> {
    let is_dispensable = findings.could_lead_alone && !situation.is_written;
    if is_dispensable && (findings.is_former_single || findings.has_rival) {
        return Some((Step::BeginEmpty, None));
    }
    None
}

/// The voters of one file must not serve two trees.
fn refuse_beside_other_ensemble(situation: &Situation, findings: &Findings<'_>) -> Option<Decision> {
    let cannot_choose = situation.ensemble().is_none() && !findings.foreign_members.is_empty();
    if findings.has_rival || cannot_choose {
        return Some((Step::Refuse, Some(NotReadyReason::OtherEnsemble(findings.foreign_members.clone()))));
    }
    None
}

/// A former single server waits for all voters, because a silent voter may have the real data.
fn await_new_voters(situation: &Situation, findings: &Findings<'_>) -> Option<Decision> {
    let silent = situation.silent(situation.file.iter().copied());
    if findings.is_former_single && !silent.is_empty() {
        return Some((Step::Refuse, Some(NotReadyReason::NewVoters(silent))));
    }
    None
}

/// If no disk has data, the voters bootstrap an ensemble. A majority of them is not enough, because
/// the missing voter may be the only one with data.
fn bootstrap_ensemble(situation: &Situation, _: &Findings<'_>) -> Option<Decision> {
    let Situation { id, disk: own, file, .. } = situation;
    let has_had_data =
        |disk: &Disk| !situation.is_foreign(disk) && (disk.has_data() || disk.log.lost_entries);
    if situation.disks().any(|(_, disk)| has_had_data(disk)) {
        return None;
    }

    let is_initial_voter = own.log.last_log_id.is_none() && file.contains(id);
    if !is_initial_voter && own.cluster.is_none() {
        return None;
    }

    let silent = situation.silent(file.iter().copied());
    if situation.is_misled() {
        return Some((Step::Learn, Some(NotReadyReason::InitialVoters(silent))));
    }
    if !silent.is_empty() {
        return Some((Step::Wait, Some(NotReadyReason::InitialVoters(silent))));
    }

    // The member has promised something to an ensemble that no longer exists.
    if own.cluster.is_some() || own.log.term > 0 {
        return Some((Step::BeginEmpty, None));
    }

    // All initial voters must write the same first entry.
    for (peer, disk) in &situation.answers {
        if file.contains(peer) && disk.voters.iter().any(|voters| voters != file) {
            return Some((Step::Wait, Some(NotReadyReason::OtherVoters(*peer, disk.voter_ids().collect()))));
        }
    }

    match situation.ensemble() {
        None => Some((Step::Bootstrap, None)),
        Some(_) => Some((Step::Wait, None)),
    }
}

/// A member that has data, and is missing from the newest membership, was removed.
fn refuse_after_removal(situation: &Situation, findings: &Findings<'_>) -> Option<Decision> {
    if findings.is_unlisted && situation.disk.has_data() && situation.may_promise {
        return Some((Step::Refuse, Some(NotReadyReason::Removed)));
    }
    None
}

/// A member whose log was replaced by a newer one is refilled from the others.
fn refill_replaced_log(situation: &Situation, findings: &Findings<'_>) -> Option<Decision> {
    if !situation.may_promise || !situation.is_replaced(situation.id, &situation.disk) {
        return None;
    }

    // Of two machines with one id, only one is contacted by a quorum.
    let is_intact = |id| situation.peers().any(|(peer, disk)| peer == id && disk.is_intact());
    let is_wanted = findings.newest.is_quorum(|id| is_intact(id) && situation.callers.contains_key(&id));
    let step = if is_wanted { Step::Refill } else { Step::Wait };
    Some((step, Some(NotReadyReason::Replaced(situation.id))))
}

/// An incarnation that no disk with data knows comes from an earlier ensemble.
fn discard_foreign_incarnation(situation: &Situation, findings: &Findings<'_>) -> Option<Decision> {
    let own = &situation.disk;
    if own.has_data() || !situation.silent(findings.newest.voter_ids()).is_empty() {
        return None;
    }

    let rejects_intact_peer = situation
        .peers()
        .any(|(peer, disk)| disk.is_intact() && disk.incarnation(peer) < own.incarnation(peer));
    if !rejects_intact_peer {
        return None;
    }

    let step = if own.log.lost_entries { Step::Refill } else { Step::BeginEmpty };
    Some((step, None))
}

/// A new log joins by voter recovery. Any other log is left to Raft.
fn join(situation: &Situation, findings: &Findings<'_>) -> Decision {
    let (step, not_ready_reason) = match situation.disk.log.new_log {
        Some(_) => recover(situation, findings.newest),
        None if situation.has_leader => (Step::Wait, None),
        None => (Step::Wait, why_no_leader(situation, findings)),
    };

    if findings.is_unlisted && step != Step::Refuse {
        return (step, Some(NotReadyReason::NotAdded));
    }
    (step, not_ready_reason)
}

fn why_no_leader(situation: &Situation, findings: &Findings<'_>) -> Option<NotReadyReason> {
    let missing = situation.missing(findings.newest, NotReadyReason::NoMajority);
    let has_quorum = findings.newest.is_quorum(|id| id == situation.id || situation.is_peer(id));
    if !has_quorum {
        return missing;
    }

    // After a restore, the others may follow a leader whose log this member rejects.
    if matches!(missing, Some(NotReadyReason::Replaced(_))) {
        return missing;
    }
    if findings.has_ensemble && !situation.is_called() {
        return Some(NotReadyReason::NotCalled);
    }
    situation.voter_ahead.map(NotReadyReason::NewerData)
}

/// The steps of a member with a new log. `docs/internals/voter-recovery.md` has their proof.
fn recover(situation: &Situation, newest: &Disk) -> Decision {
    let id = situation.id;
    let own = situation.disk.incarnation(id);
    let missing = situation.missing(newest, NotReadyReason::NoVote);

    // Assess all answers, and separately those of the peers that accept this incarnation.
    let heard = situation.assess_peers(newest, |_| true);
    let confirmed = situation.assess_peers(newest, |disk| disk.incarnation(id) == own);

    let is_hopeless = heard.is_majority_lost || (missing.is_none() && heard.required_log.is_none());
    if is_hopeless && !situation.has_leader {
        return (Step::Refuse, Some(NotReadyReason::MajorityLost));
    }

    if situation.may_promise {
        let step = if confirmed.required_log.is_some() { Step::Join(confirmed) } else { Step::Wait };
        return (step, missing);
    }

    // With so few answers, a claim would only lock the old log out.
    if !heard.covers_terms {
        let step = if situation.is_misled() { Step::Learn } else { Step::Wait };
        return (step, missing);
    }

    let highest = situation.peers().map(|(_, disk)| disk.incarnation(id)).max().unwrap_or_default();
    let is_required = situation.peers().any(|(_, disk)| disk.requires_incarnation && disk.has_data());

    let must_claim = highest > own || (is_required && own == Incarnation::FIRST);
    // Without this wait, a machine with a wrong `myid` would lock out a healthy member.
    if !situation.is_called() && (must_claim || situation.ensemble() != situation.disk.cluster) {
        return (Step::Wait, Some(NotReadyReason::NotCalled));
    }
    if must_claim {
        return (Step::Claim(highest), missing);
    }

    // A single voter that still accepts the old machine could lead a quorum with it.
    let needs_all = own > Incarnation::FIRST && newest.has_voter(id);
    let may_acknowledge = confirmed.covers_terms && situation.old_votes_expired && !needs_all;
    if confirmed.required_log.is_some() || may_acknowledge {
        return (Step::Join(confirmed), missing);
    }

    let step = if missing.is_some() { Step::Learn } else { Step::Wait };
    (step, missing)
}

impl Situation {
    /// The ensemble of this member. With an empty disk, it is the only one among the answers, or
    /// the majority's.
    pub(crate) fn ensemble(&self) -> Option<ClusterId> {
        if let Some(own) = self.disk.cluster {
            return Some(own);
        }
        if let Some(only) = self.only_ensemble(|_| true) {
            return Some(only);
        }
        self.only_ensemble(|disk| self.is_majority(|other| other.cluster == disk.cluster))
    }

    /// The ensemble that the selected answers name, if they name exactly one.
    fn only_ensemble(&self, selects: impl Fn(&Disk) -> bool) -> Option<ClusterId> {
        let mut clusters = self.answers.values().filter(|disk| selects(disk)).filter_map(|disk| disk.cluster);
        let first = clusters.next()?;
        clusters.all(|other| other == first).then_some(first)
    }

    /// Whether the file lists voters that the log lacks. A quorum of the log may then not be a
    /// majority of the file, so Raft protects nothing, and the member must ask its peers first.
    pub(crate) fn must_ask_first(&self) -> bool {
        self.disk.log.last_log_id.is_some() && !self.file.iter().all(|id| self.disk.has_voter(*id))
    }

    /// Whether a foreign member's ensemble may serve, while this member's is a minority of the
    /// file.
    fn yields_to(&self, foreign: &Disk) -> bool {
        // A minority must not begin to serve because the other ensemble lacks its quorum just now.
        let is_about_to_serve = self.is_excluded && self.must_ask_first();
        let may_serve = self.can_serve(foreign) || (foreign.has_data() && is_about_to_serve);
        let is_own = |disk: &Disk| !self.is_foreign(disk) && (disk.has_data() || disk.cluster.is_some());
        may_serve && !self.is_majority(is_own)
    }

    fn assess_peers(&self, newest: &Disk, selects: impl Fn(&Disk) -> bool) -> RecoveryAssessment {
        let logs = self.peers().filter(|(_, disk)| selects(disk)).map(|(id, disk)| (id, disk.log));
        assess((self.id, self.disk.log), &newest.voters, &logs.collect())
    }

    /// Why some voters do not count, if any. `silence` builds the reason for voters that are
    /// silent.
    fn missing(&self, newest: &Disk, silence: fn(Vec<MemberId>) -> NotReadyReason) -> Option<NotReadyReason> {
        let ignored_voter = self.answers.keys().find(|id| !self.is_peer(**id) && newest.has_voter(**id));
        if let Some(ignored_voter) = ignored_voter {
            let foreign_members =
                Vec::from_iter(self.foreign_members().into_iter().filter(|id| newest.has_voter(*id)));
            if foreign_members.is_empty() {
                return Some(NotReadyReason::Replaced(*ignored_voter));
            }
            return Some(NotReadyReason::OtherEnsemble(foreign_members));
        }

        let silent = self.silent(newest.voter_ids());
        if silent.is_empty() { None } else { Some(silence(silent)) }
    }

    /// The disk of its ensemble with the newest membership. This member's own disk wins a tie.
    fn newest(&self) -> &Disk {
        let disks = self.peers().map(|(_, disk)| disk).chain([&self.disk]);
        disks.max_by_key(|disk| disk.members_at).unwrap_or(&self.disk)
    }

    /// The answers that count: those of its own ensemble, from logs that no other has replaced.
    pub(crate) fn peers(&self) -> impl Iterator<Item = (MemberId, &Disk)> {
        let is_outdated = |id, disk: &Disk| disk.log.new_log.is_none() && self.is_replaced(id, disk);
        self.disks()
            .filter(move |(id, disk)| *id != self.id && !self.is_foreign(disk) && !is_outdated(*id, disk))
    }

    fn is_peer(&self, id: MemberId) -> bool {
        self.peers().any(|(peer, _)| peer == id)
    }

    /// Whether the ensemble knows a newer incarnation of member `id` than its `disk` has. A witness
    /// without data does not overrule a disk with data.
    fn is_replaced(&self, id: MemberId, disk: &Disk) -> bool {
        self.disks().any(|(_, witness)| {
            witness.incarnation(id) > disk.incarnation(id)
                && !self.is_foreign(witness)
                && (witness.has_data() || !disk.has_data())
        })
    }

    /// Whether all addresses in the file seem wrong. A leader that connects has the right ones.
    fn is_misled(&self) -> bool {
        self.answers.is_empty() && self.file.len() > 1 && self.is_called() && self.old_votes_expired
    }

    fn is_called(&self) -> bool {
        self.callers.values().any(|cluster| self.ensemble().is_none_or(|own| *cluster == Some(own)))
    }

    fn is_foreign(&self, disk: &Disk) -> bool {
        disk.cluster.is_some() && disk.cluster != self.ensemble()
    }

    fn foreign_members(&self) -> Vec<MemberId> {
        self.disks().filter(|(_, disk)| self.is_foreign(disk)).map(|(id, _)| id).collect()
    }

    /// Whether the ensemble of a peer has its quorum. Voters outside the file are assumed to be up.
    fn can_serve(&self, peer: &Disk) -> bool {
        let is_with = |id| self.answers.get(&id).is_some_and(|disk| disk.cluster == peer.cluster);
        peer.has_data() && peer.is_quorum(|id| is_with(id) || !self.file.contains(&id))
    }

    fn is_majority(&self, counts: impl Fn(&Disk) -> bool) -> bool {
        2 * self.disks().filter(|(id, disk)| self.file.contains(id) && counts(disk)).count() > self.file.len()
    }

    fn silent(&self, members: impl Iterator<Item = MemberId>) -> Vec<MemberId> {
        members.filter(|id| *id != self.id && !self.answers.contains_key(id)).collect()
    }

    fn disks(&self) -> impl Iterator<Item = (MemberId, &Disk)> {
        self.answers.iter().map(|(id, disk)| (*id, disk)).chain([(self.id, &self.disk)])
    }
}
