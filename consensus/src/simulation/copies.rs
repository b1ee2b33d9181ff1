//! Copies and restores the disks of simulated machines, and checks that one history is served.

use std::sync::Arc;
use std::time::Duration;

use proto::MemberId;
use tokio::time::sleep;

use super::cluster::{RunningMember, SimCluster};
use crate::Restart;
use crate::log::simulated::SimLogDisk;
use crate::state::simulated::SimStateDisk;

/// The interval at which the histories of serving members are compared.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The disks of a machine at one moment, as a snapshot of its volume has them.
pub(super) struct DiskCopy {
    id: u64,
    has_unrelated_volumes: bool,
    log: SimLogDisk,
    state: SimStateDisk,
}

impl SimCluster {
    /// Copies the disks of a machine, which may run.
    pub(super) fn copy_disks(&self, machine: u64) -> DiskCopy {
        let (id, has_unrelated_volumes) = {
            let member = &self.sim_members.lock()[&machine];
            (member.id, member.has_unrelated_volumes)
        };

        let copy =
            DiskCopy { id, has_unrelated_volumes, log: SimLogDisk::new(false), state: SimStateDisk::new() };
        copy.log.copy_from(&self.log(machine));
        copy.state.copy_from(&self.state(machine));
        copy
    }

    /// Stops a machine, and gives it the disks and the id of a copy.
    pub(super) fn restore_disks(&self, machine: u64, copy: &DiskCopy) {
        self.restore_volumes(machine, copy, copy);
    }

    /// The same with the log of one copy and the state of another. Both must be of one member.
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

    /// Does what `corral recover --even-if-well` and a restart do.
    pub(super) fn recover(self: &Arc<Self>, machine: u64) {
        self.crash(machine);
        self.log(machine).recover();
        self.state(machine).replace();
        self.start_after(machine, Duration::ZERO);
    }

    /// Restarts a member that asks for it as its process would, and returns whether it has. Without
    /// a restore, each report of a difference is a false alarm.
    pub(super) fn check_history(self: &Arc<Self>, machine: u64, running: &RunningMember) -> bool {
        let status = running.consensus.status().borrow().clone();
        if (status.members_differ() || status.is_majority_lost())
            && self.checker.baseline().is_some()
            && self.bug.is_none()
        {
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

/// Checks that the members that serve under one leader have one history. When all members and
/// clones serve under the same leader, Raft's guarantees hold again until the next restore.
pub(super) async fn check_one_history(cluster: Arc<SimCluster>) {
    loop {
        sleep(CHECK_INTERVAL).await;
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
            .filter(|(_, it)| it.serves())
            .map(|(machine, it)| (*machine, leadership(it)))
            .collect();
        for (at, (one, leader)) in serving.iter().enumerate() {
            for (other, _) in serving[..at].iter().filter(|(_, other)| other == leader) {
                cluster.checker.check_same_history(*one, *other);
            }
        }
        // A member with an empty log counts too, because the leader reports it until it follows.
        let is_member = |id: u64| {
            running.values().any(|it| it.consensus.status().borrow().members.contains_key(&MemberId::new(id)))
        };
        let machines = (1..=cluster.size).filter(|it| is_member(cluster.sim_members.lock()[it].id));
        let have_agreed = !serving.is_empty()
            && machines.eq(serving.iter().map(|(machine, _)| *machine))
            && serving.iter().all(|(_, leader)| *leader == serving[0].1)
            && running.values().all(|it| !it.consensus.status().borrow().members_differ());
        if have_agreed && cluster.checker.baseline().is_none() {
            cluster.checker.reset_baseline();
            cluster.forget_acknowledged();
        }
    }
}
