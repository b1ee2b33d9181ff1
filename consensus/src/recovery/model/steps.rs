//! Models what running members do by themselves: a round of the real decision, or a step of Raft.
//!
//! The model checker explores these two kinds of transitions between the states of `state.rs`:
//!
//! * `round`: a member asks its running peers for their disks, calls the real decision
//!   (`recovery::decision`), and carries out its step.
//! * `lead`: a member that a quorum would elect commits the next stage of its log, or replicates
//!   its log to one follower. Elections and replication are atomic.
//!
//! All running members reach each other. Network faults are left to the simulation. The cluster id
//! 0 means that a member has none.

use proto::ClusterId;
use proto::MemberId;

use super::state::{File, Log, Member, ModelState, Trust};
use super::state::{index_of, member_id};
use crate::recovery::commit_probe::voter_ahead_of;
use crate::recovery::decision::{Decision, Situation, Step};

/// The real decision, or a flawed one that the search must catch.
pub(super) type Rules = fn(&Situation) -> Decision;

impl ModelState {
    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        self.ids().filter(|id| self.members[*id].file.is_some())
    }

    /// Whether `from` sends requests to `to`, because its file or its log lists that member.
    fn calls(&self, from: usize, to: usize) -> bool {
        let caller = self.members[from];
        from != to && (caller.file == Some(File::AllLines) || caller.lists(to))
    }

    /// The result of a member's commit probe: a running peer with writes that this member lacks.
    fn voter_ahead(&self, id: usize) -> Option<MemberId> {
        let member = self.members[id];
        let answers = |peer: &usize| self.calls(id, *peer) && self.members[*peer].cluster == member.cluster;
        let commits =
            self.running().filter(answers).map(|peer| (member_id(peer), self.members[peer].last_write()));
        voter_ahead_of(member.last_write(), commits).filter(|_| !self.trusts_disks)
    }

    /// The input of the real decision for this member.
    pub(super) fn situation(&self, id: usize) -> Situation {
        let member = self.members[id];
        let cluster = |id: usize| self.members[id].cluster;
        let is_admitted = |from| member.cluster == 0 || [0, member.cluster].contains(&cluster(from));
        let callers = self.running().filter(|from| self.calls(*from, id) && is_admitted(*from));
        let configured_voters = self.file_voters(id);

        Situation {
            id: member_id(id),
            is_single: member.log <= Log::Single,
            voter_ahead: self.voter_ahead(id),
            configured_voters,
            disk: self.disk(id),
            is_written: member.is_written,
            answers: self
                .running()
                .filter(|to| self.calls(id, *to))
                .map(|to| (member_id(to), self.disk(to)))
                .collect(),
            callers: callers.map(|from| (member_id(from), ClusterId::new(cluster(from).into()))).collect(),
            has_leader: self.has_leader(id),
            is_excluded: member.refuses,
            may_acknowledge: member.trust > Trust::New,
            old_votes_expired: true,
        }
    }

    /// The state after one round of a member.
    pub(super) fn round(mut self, id: usize, rules: Rules) -> (Self, Decision) {
        let situation = self.situation(id);
        let mut member = self.members[id];

        // As in `JoinTask`, an ordinary member with a leader needs no decision.
        if member.trust == Trust::Intact && situation.has_leader && !situation.must_ask_first() {
            return (self.set(id, Member { refuses: false, ..member }), (Step::Wait, None));
        }

        let (step, not_ready_reason) = rules(&situation);
        let ensemble = situation.ensemble().map_or(0, |cluster| cluster.get() as u8);
        // A member without its vote cannot stand, and a leader ends its refusal.
        member.refuses =
            step == Step::Refuse && (member.trust == Trust::Intact || member.only_voter.is_some());

        // A new log learns the incarnations from each peer that has accepted its claim.
        if member.trust != Trust::Intact && member.incarnations[id] > 0 {
            for (peer, _) in situation.peers().filter(|(_, disk)| disk.has_data()) {
                let known = self.members[index_of(peer)].incarnations;
                if known[id] == member.incarnations[id] {
                    member.incarnations = std::array::from_fn(|at| known[at].max(member.incarnations[at]));
                }
            }
        }

        match step {
            Step::Bootstrap => {
                member.log = Log::Bootstrapped;
                member.only_voter = (member.file == Some(File::OwnLine)).then_some(id as u8);
            }
            // The clock makes a claim higher than all earlier ones.
            Step::Claim(_) => {
                member.incarnations[id] =
                    1 + self.members.iter().map(|other| other.incarnations[id]).max().unwrap();
            }
            Step::Learn => {
                member.learns = true;
                member.cluster = ensemble;
            }
            Step::Join(found) => {
                let logs = self.members.iter().map(|other| other.log).chain([Log::Empty]);
                let required = logs.filter(|log| Some(log.end()) == found.required_log);
                member.votes_for = required.chain(member.votes_for).min();
                member.cluster = ensemble;
                member.learns = false;

                if member.trust == Trust::New {
                    member.trust = if found.lacks_nothing { Trust::Cleared } else { Trust::Acknowledges };
                }
                if member.votes_for.is_some_and(|required| member.log >= required) {
                    member = member.with_vote();
                }
            }
            Step::BeginEmpty => member = member.emptied(),
            Step::Refill => member = member.recovered(),
            Step::Wait | Step::Refuse => {}
        }

        // Its next queries carry its claim, and requests within an ensemble carry its incarnation.
        let is_called = situation.callers.values().any(|cluster| *cluster == situation.ensemble());
        for peer in situation.answers.keys() {
            let peer = &mut self.members[index_of(*peer)];
            if peer.cluster == 0 || peer.cluster == member.cluster || (peer.cluster == ensemble && is_called)
            {
                peer.incarnations[id] = peer.incarnations[id].max(member.incarnations[id]);
            }
        }

        (self.set(id, member), (step, not_ready_reason))
    }

    /// The state after each member has contacted its peers, which store its incarnation. Members do
    /// so all the time, so the search does not distinguish the orders of these requests.
    pub(super) fn after_calls(self) -> Self {
        let mut next = self;
        for (from, to) in self.running().flat_map(|from| self.running().map(move |to| (from, to))) {
            let caller = self.members[from];
            let callee = &mut next.members[to];
            if self.calls(from, to) && [0, caller.cluster].contains(&callee.cluster) {
                callee.incarnations[from] = callee.incarnations[from].max(caller.incarnations[from]);
            }
        }
        next
    }

    /// Whether the calls of a leader or a candidate pass the checks of their receiver.
    fn accepts(&self, from: usize, to: usize) -> bool {
        let caller = self.members[from];
        let callee = self.members[to];
        callee.file.is_some()
            && caller.lists(to)
            && [0, caller.cluster].contains(&callee.cluster)
            && caller.incarnations[from] >= callee.incarnations[from]
            && caller.incarnations[to] <= callee.incarnations[to]
            && caller.log >= callee.log
            && caller.last_write() >= callee.last_write()
    }

    /// The voters that elect a member, if they are a quorum.
    pub(super) fn electors(&self, id: usize) -> Option<Vec<usize>> {
        let candidate = self.members[id];
        let voters = || self.ids().filter(|voter| candidate.has_voter(*voter));
        let votes = |voter: Member| {
            voter.trust == Trust::Intact || voter.votes_for.is_some_and(|log| candidate.log >= log)
        };

        let may_stand = candidate.trust == Trust::Intact && !candidate.refuses && candidate.has_voter(id);
        if !may_stand || candidate.file.is_none() {
            return None;
        }
        if candidate.is_behind && self.voter_ahead(id).is_some() {
            return None;
        }

        let electors =
            Vec::from_iter(voters().filter(|to| self.accepts(id, *to) && votes(self.members[*to])));
        (2 * electors.len() > voters().count()).then_some(electors)
    }

    /// Whether a member is elected, and a quorum has its log.
    fn has_committed(&self, id: usize) -> bool {
        let leader = self.members[id];
        let holders =
            self.electors(id).into_iter().flatten().filter(|to| self.members[*to].log == leader.log);
        2 * holders.count() > self.ids().filter(|voter| leader.has_voter(*voter)).count()
    }

    /// Whether a member accepts the entries of this leader.
    fn follows(&self, leader: usize, id: usize) -> bool {
        self.accepts(leader, id) && (self.members[id].trust > Trust::New || self.members[id].learns)
    }

    fn has_leader(&self, id: usize) -> bool {
        let log = self.members[id].log;
        let leads = |leader: usize| self.members[leader].log == log && self.has_committed(leader);
        log >= Log::Alone && self.running().any(|leader| self.follows(leader, id) && leads(leader))
    }

    pub(super) fn serves(&self, id: usize) -> bool {
        !self.members[id].refuses && self.has_leader(id)
    }

    /// The states after each step that a member can take as the leader.
    pub(super) fn lead(self, id: usize) -> Vec<Self> {
        let (Some(electors), leader) = (self.electors(id), self.members[id]) else { return Vec::new() };
        // Gives the leader its `next` state, and replicates that to the members in `to`.
        let commit =
            |next, to: &[usize]| to.iter().fold(self.set(id, next), |state, to| state.replicate(id, *to));

        let is_ready = |to: usize| self.follows(id, to) && self.members[to].trust == Trust::Intact;
        let agreeing = self.members.iter().filter(|member| member.file == Some(File::AllLines)).count();
        let grows = leader.file == Some(File::AllLines);

        // A new ensemble gets its cluster id. A sole voter with all server lines adds the others as
        // learners, and then makes them voters.
        let next = match leader.log {
            Log::Bootstrapped => {
                let log = leader.only_voter.map_or(Log::Full, |_| Log::Alone);
                commit(Member { log, cluster: self.new_cluster(), ..leader }, &electors)
            }
            Log::Single => commit(Member { log: Log::Alone, ..leader }, &[]),
            Log::Alone if grows => commit(Member { log: Log::Growing, ..leader }, &[]),
            Log::Growing if grows && self.ids().all(is_ready) && 2 * agreeing > self.ids().len() => {
                commit(Member { log: Log::Full, only_voter: None, ..leader }, &Vec::from_iter(self.ids()))
            }
            _ => self,
        };

        let followers = self.ids().filter(|to| leader.has_data() && self.follows(id, *to));
        followers.map(|to| self.replicate(id, to)).chain([next]).collect()
    }

    /// The state after a member has received the leader's whole log.
    fn replicate(self, leader: usize, id: usize) -> Self {
        let Member { log, only_voter, cluster, is_written, is_behind, .. } = self.members[leader];
        // The decision must treat the data of several voters as written.
        let is_written = is_written || log == Log::Full;
        let follower = Member { log, only_voter, cluster, is_written, is_behind, ..self.members[id] };
        self.set(id, if follower.trust > Trust::New { follower.with_vote() } else { follower })
    }

    /// The states after each step of any member that changes something.
    pub(super) fn steps(self, rules: Rules) -> Vec<Self> {
        let steps = self.running().flat_map(|id| self.lead(id).into_iter().chain([self.round(id, rules).0]));
        steps.filter(|next| *next != self).collect()
    }
}

impl Member {
    /// The member after the end of its voter recovery.
    fn with_vote(self) -> Self {
        Self { trust: Trust::Intact, has_lost_entries: false, votes_for: None, ..self }
    }
}
