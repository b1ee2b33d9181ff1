//! Tests the decisions of a migration against random sequences of events.
//!
//! Two rules must hold in every step: at most one ensemble accepts writes, and no acknowledged
//! write is lost. The [crate's overview](crate) describes the switch to Corral and the rollback.
//!
//! Three parts are the real code: the *proof*, by which a member decides to take over, the *record*
//! of its promises, and the *plan*, which chooses the next step of the operator's command. Around
//! them are models of ZooKeeper, of the members' processes, and of an operator who interrupts,
//! repeats and omits commands. A state is modeled as the number of writes in it, so an ensemble
//! that accepts a write must have as many as were acknowledged.
//!
//! The operator starts ZooKeeper's servers only when the plan says so, after they have received
//! Corral's data, or while the old leader is still running. Nothing can protect against a start at
//! any other time; an alarm reports it.

mod member;
mod zookeeper;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use fastrand::Rng;
use member::Member;
use proto::MemberId;
use zookeeper::ZooKeeper;

use super::coordinator::overview::Overview;
use super::coordinator::plan::{self, Step};
use super::report::Request;

/// The simulated time of one step.
const STEP: Duration = Duration::from_millis(10);

struct Model {
    rng: Rng,
    now: Instant,
    zookeeper: ZooKeeper,
    members: BTreeMap<MemberId, Member>,
    /// The number of writes that either ensemble has acknowledged.
    acknowledged: u64,
    /// Whether the operator is rolling back to ZooKeeper, rather than switching to Corral.
    rolls_back: bool,
    /// The cluster id and the number of writes of the Corral ensemble that serves, if any.
    corral: Option<(u64, u64)>,
    /// The situations that have occurred. The test fails unless the seeds cover all of them.
    seen: BTreeSet<&'static str>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let now = Instant::now();
        let [servers, members] = [(); 2].map(|()| if rng.bool() { 3 } else { 5 });
        Self {
            zookeeper: ZooKeeper::new(servers, now),
            members: (1..=members).map(MemberId::new).map(|id| (id, Member::new(id, members))).collect(),
            rng,
            now,
            acknowledged: 0,
            rolls_back: false,
            corral: None,
            seen: BTreeSet::new(),
        }
    }

    /// Returns `true` once in this many steps, on average.
    fn once_in(&mut self, steps: u32) -> bool {
        self.rng.u32(..steps) == 0
    }

    /// Advances time by one step, and checks both rules.
    fn advance(&mut self) -> Result<(), String> {
        self.now += STEP;
        self.zookeeper.advance(self.now, &mut self.rng);

        // The cluster id of each member that has data and answers its peers.
        let holders: BTreeMap<_, _> =
            self.members.iter().filter_map(|(id, member)| Some((*id, member.answer(self.now)?))).collect();
        for member in self.members.values_mut() {
            self.seen.extend(member.advance(self.now, &self.zookeeper, &holders));
        }

        // Corral serves if a majority of the members answers with the same cluster id.
        let has_majority =
            |id: &&_| 2 * holders.values().filter(|other| other == id).count() > self.members.len();
        let serving_cluster = holders.values().find(has_majority).map(|cluster| cluster.get());
        let mut serving: Vec<_> = self
            .members
            .values_mut()
            .filter(|member| member.answer(self.now).is_some_and(|own| Some(own.get()) == serving_cluster))
            .filter_map(|member| member.data.as_mut())
            .collect();
        // A member that has joined is empty until one with the data leads.
        self.corral = serving.iter().filter_map(|data| Some((data.cluster.get(), data.writes?))).max();

        // Whichever ensemble serves must be the only one, and must have all writes. It then accepts
        // another.
        let zookeeper = self.zookeeper.serves().then_some(self.zookeeper.writes);
        match (self.corral.map(|(_, writes)| writes), zookeeper) {
            (Some(_), Some(_)) => return Err("both ensembles accept writes".to_owned()),
            (Some(writes), None) | (None, Some(writes)) if writes != self.acknowledged => {
                return Err(format!("{writes} of {} writes are left", self.acknowledged));
            }
            (Some(_), None) => {
                self.acknowledged += 1;
                serving.iter_mut().for_each(|data| data.writes = Some(self.acknowledged));
                self.seen.insert("Corral serves");
            }
            (None, Some(_)) => {
                self.acknowledged += 1;
                self.zookeeper.writes += 1;
            }
            (None, None) => {}
        }
        Ok(())
    }

    /// Lets one random thing go wrong, or the operator do something unplanned.
    fn inject_fault(&mut self) {
        let now = self.now;
        let server = self.rng.u64(1..=self.zookeeper.voters());
        let id = MemberId::new(self.rng.u64(1..=self.members.len() as u64));
        let until = now + STEP * self.rng.u32(1..300);
        let member = self.members.get_mut(&id).unwrap();

        match self.rng.u8(..13) {
            // Faults of a member and of its connection to ZooKeeper's leader.
            0 => member.crash(),
            1 => member.stalls_until = until,
            2 => member.stall_link(until),
            3 => member.cut_link(now),
            // The operator sends a request to only this member.
            4 => member.handle(&Request::Switch { ignores_digest: false }, now, &self.zookeeper),
            5 => member.handle(&Request::Cancel, now, &self.zookeeper),
            // One of ZooKeeper's servers stops or starts.
            6 => self.zookeeper.stop(MemberId::new(server), now),
            7..=9 if self.zookeeper.last_leader_runs() => self.zookeeper.start(MemberId::new(server), now),
            // The operator begins a rollback, cancels it, or starts ZooKeeper in the middle of it.
            10 => self.rolls_back = self.corral.is_some(),
            11 if self.rolls_back => self.cancel_rollback(),
            12 if self.zookeeper.awaits_start => {
                self.seen.insert("ZooKeeper is started by hand");
                (1..=self.zookeeper.voters()).for_each(|id| self.zookeeper.start(MemberId::new(id), now));
            }
            _ => {}
        }
    }

    fn overview(&self) -> Overview {
        Overview { reports: self.members.iter().map(|(id, member)| (*id, member.report.clone())).collect() }
    }

    fn cancel_rollback(&mut self) {
        let request = if self.overview().can_resume() { Request::Resume } else { Request::Cancel };
        for member in self.members.values_mut().filter(|member| member.data.is_some()) {
            member.handle(&request, self.now, &self.zookeeper);
        }
    }

    /// Takes one step of the plan, as the operator's command would. With `is_flaky`, members may
    /// not answer, and the command may be interrupted between two hosts.
    fn operate(&mut self, is_flaky: bool) {
        let now = self.now;
        let mut reaches = |_: &MemberId| !is_flaky || self.rng.u8(..8) != 0;
        let reachable = self.members.iter().filter(|(id, _)| reaches(id));
        let overview =
            Overview { reports: reachable.map(|(id, member)| (*id, member.report.clone())).collect() };
        let step = if self.rolls_back { plan::rollback(&overview) } else { plan::switch(&overview) };
        let servers: Vec<MemberId> =
            (1..=self.zookeeper.voters()).map(MemberId::new).filter(&mut reaches).collect();

        let (request, members) = match step {
            Step::Ask(request, members) => (request, members),
            Step::Arm => (Request::Switch { ignores_digest: false }, self.members.keys().copied().collect()),
            Step::HandOver(_, export) => {
                if self.zookeeper.installed != export.cluster && !self.zookeeper.serves() {
                    self.zookeeper.install(&export);
                    self.seen.insert("handed over");
                }
                // The command may be interrupted before the members discard their data. The id is
                // irrelevant.
                if self.zookeeper.installed != export.cluster || !reaches(&MemberId::new(0)) {
                    return;
                }
                let holders = overview.reports.values().filter(|report| report.has_data);
                (Request::Discard(Some(export)), holders.map(|report| report.member).collect())
            }
            Step::StopFollowers(leader) => {
                return servers
                    .into_iter()
                    .filter(|id| *id != leader)
                    .for_each(|id| self.zookeeper.stop(id, now));
            }
            Step::StopLeader(leader) => return self.zookeeper.stop(leader, now),
            Step::StartZooKeeper => {
                self.seen.insert("ZooKeeper is started again");
                return servers.into_iter().for_each(|id| self.zookeeper.start(id, now));
            }
            Step::Done if self.zookeeper.serves() => return self.rolls_back = false,
            Step::Wait | Step::Done => return,
        };

        if request == Request::Discard(None) {
            self.seen.insert("an earlier attempt is discarded");
        }
        for id in members.into_iter().filter(reaches) {
            self.members.get_mut(&id).unwrap().handle(&request, now, &self.zookeeper);
        }
    }

    /// Runs 3,000 steps with faults, and then checks that the operator can restore the service.
    fn run(&mut self) -> Result<(), String> {
        for _ in 0..3_000 {
            self.advance()?;
            if self.once_in(25) {
                self.inject_fault();
            }
            if self.once_in(10) {
                self.operate(true);
            }
            if self.once_in(100) {
                // Start a member as after a reboot, which may run `corral serve` without
                // `corral.migrateFrom`.
                let id = MemberId::new(self.rng.u64(1..=self.members.len() as u64));
                let follows = !self.once_in(4);
                self.members.get_mut(&id).unwrap().start(follows);
            }
        }

        // Once all members run and the faults end, the command must lead to an ensemble that
        // serves.
        for member in self.members.values_mut() {
            member.crash();
            member.start(true);
        }

        for step in 0..1_000 {
            self.advance()?;
            if step > 300 && (self.corral.is_some() || self.zookeeper.serves()) {
                return Ok(());
            }
            self.rolls_back = self.overview().is_rolling_back();
            self.operate(false);
        }
        Err(format!(
            "nobody serves: {:#?}",
            self.members.values().map(|member| &member.report).collect::<Vec<_>>()
        ))
    }
}

#[test]
fn at_most_one_ensemble_accepts_writes_and_no_acknowledged_write_is_lost() {
    let seeds = std::env::var("CORRAL_SEEDS").map_or(50, |seeds| seeds.parse::<u64>().unwrap().max(50));
    let mut seen = BTreeSet::new();
    for seed in 0..seeds {
        let mut model = Model::new(seed);
        model.run().unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        seen.append(&mut model.seen);
    }

    let expected = [
        "Corral serves",
        "ZooKeeper is started again",
        "ZooKeeper is started by hand",
        "adopted",
        "an earlier attempt is discarded",
        "handed over",
        "joined",
        "proved",
        "refused",
    ];
    assert_eq!(Vec::from_iter(seen), expected);
}
