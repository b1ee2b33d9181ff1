//! Turns the state of one ensemble into the first state of another, whose zxids are all new.
//!
//! A backup does not know which zxids were used after it was taken, and it may be restored many
//! times. Only the clock knows. But each member is restored on its own, and all must get the same
//! state. So the work has two steps:
//!
//! 1. [`Machine::start_new_cluster`] leaves a state without sessions, at the start of an *epoch*,
//!    which is the upper half of a zxid.
//! 2. The first command that is applied to such a state moves its zxid up to the leader's time.
//!
//! Clock zxids grow by four billion a second, so no earlier ensemble can have reached them. An
//! import without sessions leaves such a state too, and so may also continue at the clock's zxid.

use proto::{Attachment, ClusterId, SessionId, Zxid};

use crate::command::{Action, Command, Millis};
use crate::config_znode::PendingReconfig;
use crate::{EntryFlags, Machine};

/// The time whose zxid is 0: the start of 2025. Zxids stay positive for 69 years from then.
const CLOCK_ORIGIN: Millis = 1_735_689_600_000;

/// Each millisecond has 2²² zxids, so an epoch lasts about a second.
const ZXID_BITS_PER_MILLISECOND: u32 = 22;

/// A clock that shows a later time, from 2059 on, counts as this. Half of all zxids then remain.
const CLOCK_MILLIS_MAX: Millis = 1 << 40;

impl Machine {
    /// Sets a new cluster id, and starts a new epoch at the newest feature level. Ends every
    /// session, with its ephemeral znodes and watches: a client may have seen transactions that
    /// this state lacks, so it must open a new session. Clears the member list and any pending
    /// reconfiguration.
    ///
    /// Only for the tools that work on a stopped member: a running member never does this.
    pub fn start_new_cluster(&mut self, cluster: ClusterId) {
        let mut sessions: Vec<(SessionId, Attachment)> =
            self.sessions().map(|session| (session.id, session.attachment)).collect();
        sessions.sort_unstable();

        let expiries =
            sessions.into_iter().map(|(session, attachment)| Action::ExpireSession { session, attachment });
        // Older levels would not read the clock.
        let levels = std::iter::successors(self.feature_level().next(), |level| level.next());
        for action in expiries.chain(levels.map(|to| Action::RaiseFeatureLevel { to })) {
            self.apply(&Command { time: self.globals.now, flags: EntryFlags::default(), action });
        }

        // A pending reconfiguration was requested by a session of the old ensemble.
        self.pending_reconfig = PendingReconfig::default();
        // The first leader publishes the new list. Clients connect to the addresses that they read
        // here.
        self.tree.set_config([].into(), Zxid::ZERO, 0);

        self.globals.cluster = Some(cluster);
        self.globals.last_zxid = Zxid::new((self.globals.last_zxid.epoch() + 1) << 32);
    }

    /// Moves the zxid up to the leader's `time`, if this is the first command of a new cluster.
    pub(crate) fn take_epoch_from_clock(&mut self, time: Millis) {
        let last = self.globals.last_zxid;
        let starts_epoch = last != Zxid::ZERO && last.get() == last.epoch() << 32;
        if !starts_epoch || !self.features().takes_epoch_from_clock || self.stats().sessions > 0 {
            return;
        }

        let millis = time.saturating_sub(CLOCK_ORIGIN).clamp(0, CLOCK_MILLIS_MAX).cast_unsigned();
        // The added 1 keeps the next command from moving it again.
        self.globals.last_zxid = last.max(Zxid::new(millis << ZXID_BITS_PER_MILLISECOND)).next();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FeatureLevel;

    const NOW: Millis = 1_800_000_000_000;

    /// Restores a state at this zxid, and returns its zxid after commands at these times.
    fn zxid_after(backup: Zxid, times: &[Millis]) -> Zxid {
        let mut machine = Machine::new();
        machine.globals.last_zxid = backup;
        machine.start_new_cluster(ClusterId::new(7).unwrap());
        assert_eq!(machine.feature_level(), FeatureLevel::NEWEST);

        for &time in times {
            let action = Action::ExpireSession { session: SessionId::NONE, attachment: Attachment::new(0) };
            machine.apply(&Command { time, flags: EntryFlags::default(), action });
        }
        machine.last_zxid()
    }

    #[test]
    fn later_restore_has_higher_zxids_whichever_backup_it_uses() {
        let old = Zxid::new(10);
        let first = zxid_after(old, &[NOW]);
        assert!(zxid_after(old, &[NOW + 1]).get() > first.get() + 1_000_000);

        let of_newer_backup = zxid_after(first, &[NOW + 2_000]);
        assert!(of_newer_backup > first && zxid_after(old, &[NOW + 2_001]) > of_newer_backup);
    }

    #[test]
    fn only_the_first_command_reads_the_clock() {
        assert_eq!(zxid_after(Zxid::ZERO, &[NOW, NOW + 5_000]), zxid_after(Zxid::ZERO, &[NOW]));
    }

    #[test]
    fn wrong_clock_leaves_zxids_above_the_backup_and_positive() {
        for time in [Millis::MIN, 0, CLOCK_ORIGIN, Millis::MAX] {
            let zxid = zxid_after(Zxid::new(0x7_0000_0009), &[time]);
            assert!((8..1 << 31).contains(&zxid.epoch()), "{time}: {zxid}");
        }
    }
}
