//! Reads the wall clock, for timestamps in the log and for display.

use std::time::{SystemTime, UNIX_EPOCH};

use machine::Millis;

/// Wall clock time, in milliseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "this is the one place where wall time is read")]
pub fn wall() -> Millis {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(process) = crate::sim_process::current() {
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
    fn wall_time_is_milliseconds_since_the_epoch() {
        let year_2024: Millis = 1_704_067_200_000;
        assert!(wall() > year_2024);
    }
}
