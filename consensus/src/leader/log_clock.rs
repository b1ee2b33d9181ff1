//! Sets the replicated clock back when it is ahead of the leader's clock.
//!
//! The replicated clock follows the timestamps in the log, but moves backward only if the step is
//! larger than an hour ([`advance_clock`](machine::advance_clock)). After a smaller correction it
//! would stand still until real time caught up: znodes would get identical timestamps, and no TTL
//! would expire. That rule is part of released feature levels. So the leader steps back by more
//! than an hour, using an entry with no other effect, and its next entry sets the right time.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use machine::{Applied, Command, Machine, Millis};
use parking_lot::Mutex;
use proto::limits::CLOCK_AHEAD_MAX;
use tokio::time::Instant;
use tracing::warn;

use storage::entry;
use storage::replica::ApplyHook;

/// The time after which a correction is repeated if the clock is still ahead.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// The replicated clock, as far as this member has applied the log.
#[derive(Debug)]
pub(crate) struct LogClock {
    replicated: AtomicI64,
    corrected_at: Mutex<Option<Instant>>,
}

impl LogClock {
    /// Creates the clock of a member that starts with this state.
    pub(crate) fn new(machine: &Machine) -> Self {
        Self { replicated: AtomicI64::new(machine.clock()), corrected_at: Mutex::new(None) }
    }

    /// The entry that must precede an entry with the timestamp `wall`, if the replicated clock is
    /// too far ahead of it.
    pub(super) fn correction(&self, wall: Millis) -> Option<Bytes> {
        let ahead_ms = u64::try_from(self.replicated.load(Ordering::Relaxed).saturating_sub(wall)).ok()?;
        if Duration::from_millis(ahead_ms) <= CLOCK_AHEAD_MAX {
            return None;
        }

        let mut corrected_at = self.corrected_at.lock();
        if corrected_at.is_some_and(|at| at.elapsed() < REPEAT_AFTER) {
            return None;
        }
        *corrected_at = Some(Instant::now());

        warn!(ahead_ms, "the times in the log are ahead of this leader's clock; znode times go back");
        Some(entry::encode_clock_reset(wall))
    }
}

impl ApplyHook for LogClock {
    fn applied(&self, machine: &Machine, _command: &Command, _applied: &Applied) {
        self.replicated.store(machine.clock(), Ordering::Relaxed);
    }

    fn replaced(&self, machine: &Machine) {
        self.replicated.store(machine.clock(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use machine::{Action, EntryFlags};
    use proto::{Attachment, SessionId};

    use super::*;

    const WALL: Millis = 1_700_000_000_000;

    fn apply_at(machine: &mut Machine, time: Millis) {
        let action =
            Action::ExpireSession { session: SessionId::from_wire(9), attachment: Attachment::new(1) };
        machine.apply(&Command { time, flags: EntryFlags::default(), action });
    }

    #[test]
    fn clock_is_held_for_seconds_at_most() {
        let minute = 60_000;
        let rows = [(-minute, 0), (0, 0), (3_000, 3_000), (3_001, 0), (30 * minute, 0), (60 * minute, 0)];
        for (ahead, expected) in rows {
            let mut machine = Machine::new();
            apply_at(&mut machine, WALL + ahead);

            if let Some(correction) = LogClock::new(&machine).correction(WALL) {
                for command in entry::decode(&correction).unwrap() {
                    assert_eq!(machine.apply(&command).outcome, machine::Outcome::Obsolete);
                }
            }

            apply_at(&mut machine, WALL);
            assert_eq!(machine.clock() - WALL, expected, "{ahead} ms ahead");
        }
    }
}
