//! Restores and clones members at random. `CORRAL_RESTORES` sets the number of runs.
//!
//! A run writes to three members, and takes a snapshot of each disk at a different time. Then, once
//! or twice, it:
//!
//! 1. Kills all members, and restores some of them from their snapshots.
//! 2. May start a *clone*: a second process with a member's id and snapshot. It must never serve.
//! 3. Starts the members in a random order.
//! 4. Does what their logs advise an operator to do, if they do not all serve.
//!
//! At every step, all members that serve must have the same znodes.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use harness::{Ensemble, EnsembleOptions, accepts_sessions, test_seed, wait};

use super::{copy, create, force_new_ensemble, run_on, take_snapshot, tree, wait_until_served};

/// The longest gap between the starts of two members, during which the first may already serve.
const BOOT_GAP_MAX_MS: u64 = 2_500;

struct Run {
    ensemble: Ensemble,
    rng: Rng,
    /// The number of znodes created so far, which also names the next one.
    written: usize,
}

impl Run {
    fn serving(&self) -> Vec<usize> {
        let runs = |id: &usize| self.ensemble.pid(*id).is_some();
        self.ensemble.ids().filter(runs).filter(|id| accepts_sessions(self.ensemble.address(*id))).collect()
    }

    /// Writes, and checks that all serving members have the same tree. A new session sees all
    /// writes.
    fn write_and_compare(&mut self) {
        let serving = self.serving();
        for id in self.rng.choice(&serving).into_iter().cycle().take(self.rng.usize(0..8)) {
            self.written += 1;
            create(&self.ensemble, *id, &format!("/{}", self.written));
        }
        let trees: BTreeSet<Vec<String>> = serving.iter().map(|id| tree(&self.ensemble, *id)).collect();
        assert!(trees.len() <= 1, "the members {serving:?} serve {trees:?}");
    }

    /// Ends the current term, so that restored copies may reuse the next one.
    fn restart_leader(&mut self) {
        let leader = self.ensemble.wait_for_leader();
        self.ensemble.kill(leader);
        self.ensemble.start_and_wait(leader);
    }

    /// Follows the advice in the logs until all members serve. Returns a label for the outcome.
    /// `log_starts` has the offset in each member's log output from which advice counts.
    fn follow_advice(&mut self, log_starts: &[usize]) -> &'static str {
        let advises = |ensemble: &Ensemble, text: &str| {
            ensemble.ids().find(|id| ensemble.log(*id)[log_starts[id - 1]..].contains(text))
        };

        if wait::within(wait::TIMEOUT / 9, || (self.serving().len() == 3).then_some(())).is_some() {
            return if advises(&self.ensemble, "moved aside").is_some() {
                "served, repaired"
            } else {
                "served"
            };
        }

        if let Some(id) = advises(&self.ensemble, "has an outdated log") {
            self.ensemble.kill(id);
            run_on(&self.ensemble, id, &["recover", "--even-if-well"]);
            let log_starts = self.log_ends();
            self.ensemble.start_member(id);
            self.follow_advice(&log_starts);
            return "recovered as advised";
        }

        let has_advice = advises(&self.ensemble, "--force-new-ensemble").is_some();
        assert!(has_advice && self.serving().is_empty(), "neither service nor advice");
        let has_data = |id: &usize| {
            self.ensemble.four_letter(*id, "iown").is_ok_and(|answer| !answer.contains("lost its logs"))
        };
        let survivor = self.ensemble.ids().find(has_data).unwrap();
        force_new_ensemble(&mut self.ensemble, survivor);
        "forced as advised"
    }

    fn log_ends(&self) -> Vec<usize> {
        self.ensemble.ids().map(|id| self.ensemble.log(id).len()).collect()
    }
}

/// Starts a copy of a member at another address, with the same peers.
fn start_clone(original: &Ensemble, id: usize, snapshot: &std::path::Path) -> Ensemble {
    let mut clone = Ensemble::prepare(&EnsembleOptions::members(3));
    copy(snapshot, &clone.data_dir(id));

    let is_peer = |line: &&str| line.starts_with("server.") && !line.starts_with(&format!("server.{id}="));
    let own = clone.config(id);
    let peers = original.config(id);
    let lines: Vec<&str> =
        own.lines().filter(|line| !is_peer(line)).chain(peers.lines().filter(is_peer)).collect();
    clone.set_config(id, &lines.join("\n"));
    clone.start_member(id);
    clone
}

/// Performs one run. Returns the outcome of each restore.
fn restore_at_random(seed: u64) -> Vec<&'static str> {
    let mut rng = Rng::with_seed(seed);
    let log = if rng.bool() { "snapCount=10\ncorral.logKeep=2" } else { "" };
    let options = EnsembleOptions::members(3).with_admin().with_config_line(log);
    let mut run = Run { ensemble: Ensemble::start(&options), rng, written: 0 };

    let mut order = [1, 2, 3];
    run.rng.shuffle(&mut order);
    let snapshots = order.map(|id| {
        run.write_and_compare();
        if run.rng.u8(..4) == 0 {
            run.restart_leader();
        }
        (id, take_snapshot(&mut run.ensemble, id, "snapshot"))
    });

    // A second restore from the same snapshots repeats the terms of the first.
    let mut outcomes = Vec::new();
    for _ in 0..run.rng.usize(1..=2) {
        run.write_and_compare();
        if run.rng.bool() {
            run.restart_leader();
        }

        run.ensemble.kill_all();
        let first = run.rng.usize(..3);
        let log_starts = run.log_ends();
        for (id, snapshot) in snapshots.iter().cycle().skip(first).take(run.rng.usize(1..=3)) {
            copy(snapshot, &run.ensemble.data_dir(*id));
        }
        let (id, snapshot) = &snapshots[first];
        let clone = run.rng.bool().then(|| start_clone(&run.ensemble, *id, snapshot));

        run.rng.shuffle(&mut order);
        for id in order {
            run.ensemble.start_member(id);
            sleep(Duration::from_millis(run.rng.u64(..BOOT_GAP_MAX_MS)));
            run.write_and_compare();
        }

        outcomes.push(run.follow_advice(&log_starts));
        run.ensemble.ids().for_each(|id| wait_until_served(&run.ensemble, id));
        run.ensemble.wait_until_recovered();
        run.write_and_compare();
        assert_eq!(run.ensemble.compare_digests(), Ok(()));
        assert!(
            clone.is_none_or(|clone| !clone.log(*id).contains("serving clients after")),
            "the clone has served"
        );

        if outcomes.last() == Some(&"forced as advised") {
            break;
        }
    }
    outcomes
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn random_restores_and_clones_leave_one_tree() {
    let runs = std::env::var("CORRAL_RESTORES").map_or(harness::size(1, 3), |runs| runs.parse().unwrap());
    let first = test_seed();
    for seed in (0..runs).map(|run| first.wrapping_add(run)) {
        eprintln!("seed {seed}: {:?}", restore_at_random(seed));
    }
}
