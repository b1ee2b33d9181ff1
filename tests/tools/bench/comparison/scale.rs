//! Defines how long and how large the measurements are.

use std::time::Duration;

use bench::BenchOptions;
use clap::Parser;

/// Duration and size of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    /// Duration of the load that is measured.
    pub(crate) seconds: Duration,
    /// Duration of the load before that.
    pub(crate) warmup: Duration,
    /// Whether all sizes are reduced, for tests.
    pub(crate) is_small: bool,
}

#[derive(Parser)]
struct BenchCommand {
    #[command(flatten)]
    options: BenchOptions,
}

impl Scale {
    /// Parses the arguments of `corral bench`, and gives the load this duration and size.
    pub(crate) fn options(self, arguments: &str) -> BenchOptions {
        let mut options = BenchCommand::parse_from(["bench"].into_iter().chain(arguments.split(' '))).options;
        options.warmup = self.warmup;
        options.seconds = self.seconds;
        if self.is_small {
            options.connections = Some(options.connections().min(20));
            options.znodes = options.znodes.div_ceil(20).min(500);
        }
        options
    }

    /// Returns the same scale with another warm-up.
    pub(crate) fn with_warmup(self, warmup: Duration) -> Self {
        Self { warmup, ..self }
    }

    /// Sleeps for this time, or for much less in a small run.
    pub(crate) fn sleep(self, time: Duration) {
        std::thread::sleep(if self.is_small { time / 50 } else { time });
    }
}
