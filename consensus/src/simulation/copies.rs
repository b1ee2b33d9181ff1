//! Copies and restores the disks of simulated machines, and checks that no diverged log is served.
//!
//! Restoring an old copy breaks Raft's assumption that a disk never goes back in time, so logs may
//! diverge. The checker therefore suspends Raft's invariants from a restore until all members agree
//! again. In the meantime, members that serve under the same leader must still have the same log.

use std::sync::Arc;
use std::time::Duration;

use proto::MemberId;
use storage::log::simulated::SimLogDisk;
use storage::offline::Restart;
use storage::raft::invariants::lowest_term;
use storage::state::simulated::SimStateDisk;
use tokio::time::sleep;

use super::cluster::{RunningMember, SimCluster};

/// The interval at which the logs of serving members are compared.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A point-in-time copy of the disks of a machine, like a volume snapshot.
pub(super) struct DiskCopy {
    /// The id of the member.
    id: u64,
    /// Whether its log and its state were ever restored from different copies.
    has_unrelated_volumes: bool,
    log: SimLogDisk,
    state: SimStateDisk,
}

impl SimCluster {
    /// Copies the disks of a machine, even while it is running.
    pub(super) fn copy_disks(&self, machine: u64) -> DiskCopy {
        let (id, has_unrelated_volumes) = {
            let member = &self.sim_members.lock()[&machine];
            (member.id, member.has_unrelated_volumes)
        };

        let copy = DiskCopy {
            id,
            has_unrelated_volumes,
            log: SimLogDisk::new(false),
            state: SimStateDisk::default(),
        };
        copy.log.copy_from(&self.log(machine));
        copy.state.copy_from(&self.state(machine));
        copy
    }

    /// Stops a machine, and gives it the disks and the id of a copy.
    pub(super) fn restore_disks(&self, machine: u64, copy: &DiskCopy) {
        self.restore_volumes(machine, copy, copy);
    }

    /// Like `restore_disks`, but takes the log from one copy and the state from another. Both
    /// copies must be of the same member.
    pub(super) fn restore_volumes(&self, machine: u64, log: &DiskCopy, state: &DiskCopy) {
        self.checker.record_fault("disks restored", &[machine, log.id]);
        self.checker.allow_forks();
        self.crash(machine);

        if let Some(member) = self.sim_members.lock().get_mut(&machine) {
            member.id = log.id;
            member.has_unrelated_volumes |= log.has_unrelated_volumes || !std::ptr::eq(log, state);
        }

        self.log(machine).copy_from(&log.log);
        self.log(machine).crash(&self.rng);
        self.state(machine).copy_from(&state.state);
        self.state(machine).crash(&self.rng, None);
    }

    /// Gives a stopped machine the log of a copy, if its state shows that this log is old. The
    /// member can then protect the ensemble, so Raft's invariants stay in force.
    pub(super) fn restore_log_of_earlier_term(&self, machine: u64, copy: &DiskCopy) {
        copy.log.crash(&self.rng);
        let state_term = lowest_term(None, self.state(machine).applied());
        if state_term <= lowest_term(None, copy.log.last_durable()).max(copy.log.term()) {
            return;
        }

        self.checker.record_fault("old logs restored", &[machine]);
        self.crash(machine);
        self.sim_members.lock().get_mut(&machine).expect("the member exists").has_unrelated_volumes = true;
        self.log(machine).copy_from(&copy.log);
        self.log(machine).crash(&self.rng);
    }

    /// Does what `corral recover --even-if-well` and a restart do.
    pub(super) fn recover(self: &Arc<Self>, machine: u64) {
        self.crash(machine);
        self.log(machine).recover();
        self.state(machine).replace();
        self.start_after(machine, Duration::ZERO);
    }

    /// Restarts a member that requests a restart, as its real process would, and returns whether it
    /// did. Unless a disk was restored, any report of diverged logs or of a lost majority is a
    /// false alarm.
    pub(super) fn restart_if_requested(self: &Arc<Self>, machine: u64, running: &RunningMember) -> bool {
        let status = running.consensus.status().borrow().clone();
        let raises_alarm = status.members_differ() || status.is_majority_lost();
        if raises_alarm && self.checker.baseline().is_some() && self.bug.is_none() {
            self.checker.report_violation(&format!("false alarm on member {machine}: {status:?}"));
        }

        match status.restart {
            Some(Restart::Empty) => {
                self.checker.record("empty disks discarded", &[machine]);
                self.crash(machine);
                self.wipe_disks(machine);
                self.start_after(machine, Duration::ZERO);
            }
            Some(cause) => {
                let event =
                    if cause == Restart::Refill { "old logs refilled" } else { "histories set aside" };
                self.checker.record(event, &[machine]);
                self.recover(machine);
            }
            None => {}
        }
        status.restart.is_some()
    }
}

/// Checks that the logs of members that serve under the same leader have not diverged. Once all
/// members and clones serve under one leader, Raft's invariants are checked again until the next
/// restore.
pub(super) async fn check_no_divergence(cluster: Arc<SimCluster>) {
    loop {
        sleep(CHECK_INTERVAL).await;

        // The leader that a member knows, with that leader's address and role, and the term.
        let leadership = |running: &RunningMember| {
            let status = running.consensus.status().borrow().clone();
            status
                .leader
                .zip(status.members.get(&status.leader?).cloned())
                .map(|leader| (leader, status.term))
        };
        let running = cluster.all_running();
        let serving: Vec<_> = running
            .iter()
            .filter(|(_, node)| node.serves())
            .map(|(machine, node)| (*machine, leadership(node)))
            .collect();

        // Compare each pair of members that serve under the same leader.
        for (at, (one, leader)) in serving.iter().enumerate() {
            for (other, _) in serving[..at].iter().filter(|(_, other)| other == leader) {
                cluster.checker.check_same_history(*one, *other);
            }
        }

        // Check whether all members agree again. A member with an empty log must serve too, because
        // the leader reports it until it follows.
        let is_member = |id: u64| {
            running
                .values()
                .any(|node| node.consensus.status().borrow().members.contains_key(&MemberId::new(id)))
        };
        let machines = (1..=cluster.size).filter(|machine| is_member(cluster.sim_members.lock()[machine].id));
        let have_agreed = !serving.is_empty()
            && machines.eq(serving.iter().map(|(machine, _)| *machine))
            && serving.iter().all(|(_, leader)| *leader == serving[0].1)
            && running.values().all(|node| !node.consensus.status().borrow().members_differ());

        if have_agreed && cluster.checker.baseline().is_none() {
            cluster.checker.reset_baseline();
            cluster.forget_acknowledged();
        }
    }
}
