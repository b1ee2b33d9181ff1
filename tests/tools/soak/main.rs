//! Runs three real members through a simulated month, and fails if anything grows or gets lost.
//!
//! The members have the settings of the Helm chart, and its memory limit in a [`cgroup`]. The
//! [`workload`] first fills their stores that have a bounded size, such as the history of recent
//! changes. Then the [`calendar`] runs hour by hour, while kazoo clients and long-lived [`caches`]
//! hold their sessions. At the end, [`trends`] compares the last week with the second one.
//!
//! The members' clocks leap over the rest of each hour. A leap looks like minutes of silence, so
//! the timeouts of elections, slow work and sessions must be longer than that. With `--real-clock`
//! nothing leaps and all timeouts have their defaults: each "hour" then simply takes ten seconds.
#![allow(clippy::print_stdout, reason = "a program that prints what it found")]

mod caches;
mod calendar;
mod cgroup;
mod trends;
mod workload;
mod young_ensemble;

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use clap::Parser;
use harness::python::python_with_kazoo;
use harness::{Ensemble, EnsembleOptions, scratch_directory};

use calendar::Calendar;
use cgroup::MemoryGroup;

/// The memory limit of the Helm chart.
const MEMORY_BYTES: u64 = 1 << 30;

/// Timeouts that outlast a leap of the clocks.
const LEAP_TIMEOUTS: [&str; 4] = [
    "corral.electionTimeoutMinMs=400000",
    "corral.electionTimeoutMaxMs=600000",
    "syncLimit=10000",
    "maxSessionTimeout=86400000",
];

/// Runs three members through a month. It needs root, for their memory limit.
#[derive(Debug, Parser)]
struct Arguments {
    /// Days to run. Trends need three weeks.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(21..))]
    days: u32,
    /// Leave the clocks alone. A month of work then takes two hours.
    #[arg(long)]
    real_clock: bool,
    /// File for the plots. Default: target/tmp/soak.svg.
    #[arg(long)]
    plot: Option<PathBuf>,
}

fn main() -> Result<()> {
    let Arguments { days, real_clock, plot } = Arguments::parse();
    let python = python_with_kazoo();

    // Declared before the ensemble, because a group can be removed only after its member has ended.
    let groups = (1..=3).map(|id| MemoryGroup::create(id, MEMORY_BYTES)).collect::<Result<Vec<_>>>()?;
    let mut ensemble = Ensemble::prepare(&options(real_clock));
    for (id, group) in (1..).zip(&groups) {
        ensemble.set_binary(id, Some(group.write_launcher(&ensemble.directory(id))?));
    }

    let mut kazoo = Command::new(python);
    kazoo
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../external/clients/kazoo/soak.py"))
        .arg(ensemble.connect_string());
    let mut calendar = Calendar::start(ensemble, real_clock);
    // The clients exit when their input closes, even if this program fails.
    let mut kazoo = kazoo.stdin(Stdio::piped()).spawn()?;

    let plot = plot.unwrap_or_else(|| scratch_directory().join("soak.svg"));
    println!("the plots are in {}", plot.display());
    for day in 0..days {
        calendar.run_day(day);
        calendar.trends.plot(&plot)?;
        ensure!(kazoo.try_wait()?.is_none(), "a client of kazoo has failed");
    }

    ensure!(kazoo.wait()?.success(), "a client of kazoo has failed");
    calendar.check_data();
    calendar.trends.check(days)
}

fn options(real_clock: bool) -> EnsembleOptions {
    let options = EnsembleOptions { tick_ms: 2_000, ..EnsembleOptions::members(3) }.on_disk().with_admin();
    if real_clock {
        options.with_config_line("syncLimit=5").with_config_line("maxSessionTimeout=-1")
    } else {
        LEAP_TIMEOUTS.into_iter().fold(options.with_clock_shifts(), EnsembleOptions::with_config_line)
    }
}
