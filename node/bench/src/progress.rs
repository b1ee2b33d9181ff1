//! Shows the progress of a benchmark on the terminal, and announces the start of its measurement.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::options::BenchOptions;

/// Refresh interval of the display.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// What the threads of a workload report while they run.
pub(crate) struct Progress<'a> {
    replies: AtomicU64,
    on_start: &'a (dyn Fn(Instant) + Sync),
}

impl<'a> Progress<'a> {
    /// Shows the progress while `work` runs. `on_start` learns when the measurement starts.
    pub(crate) fn show<T>(
        options: &BenchOptions,
        on_start: &'a (dyn Fn(Instant) + Sync),
        work: impl FnOnce(&Self) -> T,
    ) -> T {
        let progress = Self { replies: AtomicU64::new(0), on_start };
        let bar = bar("measure");
        bar.set_length((options.warmup + options.seconds).as_millis() as u64);
        let is_finished = AtomicBool::new(false);

        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_finished.load(Ordering::SeqCst) {
                    std::thread::sleep(REFRESH_INTERVAL);
                    let rate =
                        progress.replies.swap(0, Ordering::Relaxed) as f64 / REFRESH_INTERVAL.as_secs_f64();
                    bar.set_position(bar.elapsed().as_millis() as u64);
                    bar.set_message(format!("{rate:.0} replies/s"));
                }
                bar.finish_and_clear();
            });

            let result = work(&progress);
            is_finished.store(true, Ordering::SeqCst);
            result
        })
    }

    /// Begins the warm-up, and returns when the measurement starts.
    pub(crate) fn start_after(&self, warmup: Duration) -> Instant {
        let start = Instant::now() + warmup;
        (self.on_start)(start);
        start
    }

    /// Counts replies or events.
    pub(crate) fn add(&self, replies: u64) {
        self.replies.fetch_add(replies, Ordering::Relaxed);
    }
}

/// Returns a bar without a length, which disappears when it is dropped.
pub(crate) fn bar(what: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix:>10} {wide_bar} {percent:>3} %  {msg}");
    ProgressBar::new(0).with_prefix(what).with_style(style.expect("the template is valid"))
}
