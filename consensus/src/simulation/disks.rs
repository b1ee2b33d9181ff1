//! Loses, damages, slows and repairs the disks of simulated members.

use storage::{log, state};

use super::cluster::SimCluster;
use super::member::SimMember;

impl SimCluster {
    /// Whether the ensemble tolerates the loss of this member's disk. The voters that do not have
    /// to catch up must still form a quorum.
    fn tolerates_disk_loss(&self, member: u64) -> bool {
        let sim_members = self.sim_members.lock();
        let must_catch_up = |other: u64, sim_member: &SimMember| {
            other == member || sim_member.is_damaged || sim_member.log.is_recovering()
        };

        let voters = sim_members.iter().filter(|(other, _)| **other <= self.voters);
        let catching_up =
            voters.filter(|(other, sim_member)| must_catch_up(**other, sim_member)).count() as u64;
        catching_up <= self.voters - (self.voters / 2 + 1)
    }

    /// Crashes a member and wipes its disks, if the ensemble tolerates that.
    pub(crate) fn lose_disk(&self, member: u64) -> bool {
        if !self.tolerates_disk_loss(member) {
            return false;
        }

        self.checker.record_fault("disks lost", &[member]);
        self.crash(member);
        self.wipe_disks(member);
        true
    }

    /// Crashes a member and flips a bit in its log, if the ensemble tolerates that. A log that is
    /// already damaged is left alone, because the same bit might be flipped back.
    pub(crate) fn damage_disk(&self, member: u64) -> bool {
        if !self.tolerates_disk_loss(member) || self.sim_members.lock()[&member].is_damaged {
            return false;
        }

        self.crash(member);
        let mut sim_members = self.sim_members.lock();
        let sim_member = sim_members.get_mut(&member).expect("the member exists");
        sim_member.is_damaged = sim_member.log.flip_bit(&self.rng);
        self.checker.record_fault("disks damaged", &[member, u64::from(sim_member.is_damaged)]);
        true
    }

    /// The disk with the log of a member.
    pub(super) fn log(&self, member: u64) -> log::simulated::SimLogDisk {
        self.sim_members.lock()[&member].log.clone()
    }

    /// The disk with the state of a member.
    pub(super) fn state(&self, member: u64) -> state::simulated::SimStateDisk {
        self.sim_members.lock()[&member].state.clone()
    }

    pub(super) fn wipe_disks(&self, member: u64) {
        let mut sim_members = self.sim_members.lock();
        let sim_member = sim_members.get_mut(&member).expect("the member exists");
        sim_member.is_damaged = false;
        sim_member.log.replace();
        sim_member.state.replace();
    }

    /// Makes all further writes to one of a member's disks fail until the member restarts.
    pub(crate) fn fail_disk(&self, member: u64, is_log: bool) {
        self.checker.record_fault("disks failed", &[member, u64::from(is_log)]);
        let sim_members = self.sim_members.lock();
        if is_log {
            sim_members[&member].log.fail_next_write();
        } else {
            sim_members[&member].state.fail_next_write();
        }
    }

    /// Repairs the disks of a member.
    pub(crate) fn repair_disks(&self, member: u64) {
        self.sim_members.lock()[&member].repair_disks();
    }

    /// Sets how long a write to each disk of a member takes, in milliseconds.
    pub(crate) fn set_disk_latency(
        &self,
        member: u64,
        log: std::ops::Range<u64>,
        state: std::ops::Range<u64>,
    ) {
        let sim_members = self.sim_members.lock();
        let sim_member = &sim_members[&member];
        sim_member.log.set_write_millis(log);
        sim_member.state.set_write_millis(state);
    }

    /// Whether a write to a disk of this member has failed since its start.
    pub(crate) fn has_failed(&self, member: u64) -> bool {
        self.sim_members.lock()[&member].has_failed()
    }
}
