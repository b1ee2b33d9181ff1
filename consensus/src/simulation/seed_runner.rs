//! Runs many seeds in parallel and summarizes their results.
//!
//! | variable | meaning | default |
//! |---|---|---|
//! | `CORRAL_SEED` | the first seed | 0 |
//! | `CORRAL_SEEDS` | the number of seeds | set by each test |
//! | `CORRAL_SECONDS` | start no seed after this time | no limit |
//! | `CORRAL_FAILURES` | stop after this many failed seeds | 1 |
//! | `CORRAL_THREADS` | the number of threads | 2 |
//! | `CORRAL_BUG` | the bug to inject | none |
//! | `CORRAL_VERBOSE` | if set, print each event | |
#![allow(clippy::print_stdout, reason = "long runs report their progress")]

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use runtime::injected_bugs::Bug;
use runtime::invariant_checker;
use runtime::invariant_checker::EventCounts;
use runtime::lower_priority;

use super::run::SimResult;

/// The interval between two progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The limit on the real time of one seed. A seed that exceeds it hangs: one of its tasks never
/// waits, so simulated time cannot advance.
const SEED_TIMEOUT: Duration = Duration::from_secs(180);

/// Reads a number from an environment variable.
pub(super) fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The bug that `CORRAL_BUG` names, if the variable is set.
///
/// # Panics
/// If the bug is not among the `findable` ones. The seeds would then pass, which proves nothing.
pub fn selected_bug(findable: &[Bug]) -> Option<Bug> {
    let name = std::env::var("CORRAL_BUG").ok()?;
    let bug = findable.iter().copied().find(|bug| format!("{bug:?}") == name);
    assert!(bug.is_some(), "this simulation has no bug {name}: choose one of {findable:?}");
    bug
}

/// Runs one seed, and prints its events if `CORRAL_VERBOSE` is set. `make` is the make target that
/// repeats it.
///
/// # Errors
/// The violation, with the command that repeats it.
pub fn run_seed(seed: u64, make: &str, run: impl FnOnce(bool) -> SimResult) -> Result<SimResult, String> {
    let verbose = std::env::var_os("CORRAL_VERBOSE").is_some();
    let bug = std::env::var("CORRAL_BUG").map(|name| format!(" BUG={name}")).unwrap_or_default();
    let command = || format!("\n\nto repeat it: make {make}{bug} SEED={seed} SEEDS=1 VERBOSE=1\n");
    match catch_unwind(AssertUnwindSafe(|| run(verbose))) {
        Ok(SimResult { violation: Some(violation), .. }) => {
            Err(format!("seed {seed}: {violation}{}", command()))
        }
        Ok(result) => Ok(result),
        Err(_) => Err(format!("seed {seed} panicked{}", command())),
    }
}

/// Runs `CORRAL_SEEDS` seeds, or `seeds` by default, on several threads. Each seed is independent.
///
/// # Panics
/// If a seed fails.
pub fn run_seeds(seeds: u64, attempt: &(dyn Fn(u64) -> Result<SimResult, String> + Sync)) {
    let first = env_number("CORRAL_SEED").unwrap_or(0);
    let seeds = env_number("CORRAL_SEEDS").unwrap_or(seeds);
    let failures = env_number("CORRAL_FAILURES").unwrap_or(1);
    let time_limit = env_number("CORRAL_SECONDS").map_or(Duration::MAX, Duration::from_secs);

    let started = Instant::now();
    let next = AtomicU64::new(first);
    let totals = Mutex::new(Totals::default());
    let running = RunningSeeds::default();
    // Each worker holds a sender, so the channel closes when all workers have finished.
    let (alive, end) = mpsc::channel();

    std::thread::scope(|scope| {
        for _ in 0..env_number("CORRAL_THREADS").unwrap_or(2) {
            let alive = alive.clone();
            let next = &next;
            let totals = &totals;
            let running = &running;
            scope.spawn(move || {
                let _alive = alive;
                // Tests with real processes may run at the same time, and they have timeouts.
                lower_priority();
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let is_over = seed >= first + seeds || started.elapsed() > time_limit;
                    if is_over || totals.lock().failed.len() as u64 >= failures {
                        return;
                    }

                    running.lock().insert(seed, Instant::now());
                    let result = attempt(seed);
                    running.lock().remove(&seed);
                    totals.lock().add(result, started.elapsed());
                }
            });
        }

        drop(alive);
        abort_if_hanging(&running, &end);
    });

    let totals = totals.into_inner();
    totals.report(started.elapsed());
    assert!(totals.failed.is_empty(), "{}", totals.failed.join("\n"));
}

/// The seeds in progress, with their start times.
type RunningSeeds = Mutex<BTreeMap<u64, Instant>>;

/// Aborts the process if a seed hangs, because its thread cannot be stopped. Returns when all
/// senders of `end` are dropped.
fn abort_if_hanging(running: &RunningSeeds, end: &mpsc::Receiver<()>) {
    while end.recv_timeout(Duration::from_secs(1)) == Err(mpsc::RecvTimeoutError::Timeout) {
        let hanging = running
            .lock()
            .iter()
            .find(|(_, started)| started.elapsed() > SEED_TIMEOUT)
            .map(|(seed, _)| *seed);
        if let Some(seed) = hanging {
            println!("seed {seed} hangs");
            std::process::abort();
        }
    }
}

/// The results of many seeds.
#[derive(Default)]
struct Totals {
    seeds: u64,
    millis: u64,
    steps: u64,
    faults: EventCounts,
    counts: EventCounts,
    failed: Vec<String>,
    reported_at: Duration,
}

impl Totals {
    fn add(&mut self, result: Result<SimResult, String>, elapsed: Duration) {
        self.seeds += 1;
        match result {
            Ok(result) => {
                self.millis += result.millis;
                self.steps += result.event_count;
                for (sums, counts) in [(&mut self.faults, result.faults), (&mut self.counts, result.counts)] {
                    for (event, count) in counts {
                        *sums.entry(event).or_default() += count;
                    }
                }
            }
            Err(failure) => {
                println!("{failure}");
                self.failed.push(failure);
            }
        }

        if elapsed > self.reported_at + REPORT_INTERVAL {
            self.reported_at = elapsed;
            self.report(elapsed);
        }
    }

    fn report(&self, elapsed: Duration) {
        println!(
            "{} seeds, {} failed, {:.2} simulated hours, {} steps in {elapsed:.0?}: {:.0} seeds a minute; \
             faults: {}; other events: {}",
            self.seeds,
            self.failed.len(),
            Duration::from_millis(self.millis).as_secs_f64() / 3_600.0,
            self.steps,
            60.0 * self.seeds as f64 / elapsed.as_secs_f64(),
            invariant_checker::format_counts(&self.faults),
            invariant_checker::format_counts(&self.counts)
        );
    }
}
