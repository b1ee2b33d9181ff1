//! Reads the wall clock, for timestamps in the log and for people.

use std::time::{SystemTime, UNIX_EPOCH};

use machine::{Millis, advance_clock};

/// Timestamps for log entries, which go back only if the clock was hours ahead. Each leader has its
/// own.
#[derive(Debug, Default)]
pub(crate) struct LogClock {
    last: Millis,
}

impl LogClock {
    /// Milliseconds since the Unix epoch; the last timestamp again if the clock was set back a
    /// little.
    pub(crate) fn stamp(&mut self) -> Millis {
        self.advance(wall())
    }

    fn advance(&mut self, wall: Millis) -> Millis {
        self.last = advance_clock(self.last, wall);
        self.last
    }
}

/// Wall clock time, in milliseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "this is the one place where wall time is read")]
pub fn wall() -> Millis {
    #[cfg(any(test, simulation))]
    if let Some(process) = crate::runtime::sim_process::current() {
        return process.wall_clock();
    }
    // A clock before 1970 counts as 0. Timestamps in the log then stand still.
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis::try_from(since.as_millis()).unwrap_or(Millis::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_go_back_only_after_hours() {
        let (mut clock, hour) = (LogClock::default(), 3_600_000);
        assert_eq!(clock.advance(9 * hour), 9 * hour);
        assert_eq!(clock.advance(8 * hour), 9 * hour);
        assert_eq!(clock.advance(9 * hour + 1), 9 * hour + 1);
        assert_eq!(clock.advance(8 * hour), 8 * hour);
    }

    #[test]
    fn wall_time_is_milliseconds_since_the_epoch() {
        let year_2024: Millis = 1_704_067_200_000;
        assert!(LogClock::default().stamp() > year_2024);
    }
}
