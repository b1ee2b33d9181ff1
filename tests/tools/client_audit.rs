//! Checks what the applications of real client libraries see, while members and connections fail.
//!
//! The program prints a table at the end, and exits with 1 if Corral has broken a promise. For
//! Apache ZooKeeper, it only prints the table.
#![allow(clippy::print_stdout, reason = "a program that prints what it found")]

use std::process::ExitCode;
use std::time::Instant;

use checkers::client_audit::{Audit, Fault};
use clap::{Parser, ValueEnum};
use harness::{Ensemble, EnsembleOptions, ServerKind};

/// Compares the caches and events of Java, Curator, C, kazoo and Go clients with the tree.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seed of all random choices. The timing differs in each run. Default: random.
    #[arg(long)]
    seed: Option<u64>,
    /// Minimum number of due events.
    #[arg(long, default_value_t = 0)]
    events: u64,
    /// Minimum number of rounds.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// The faults of the rounds, in turn. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Run Apache ZooKeeper 3.9 instead of Corral.
    #[arg(long)]
    apache: bool,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let seed = arguments.seed.unwrap_or_else(|| fastrand::u64(..));
    println!("seed {seed}");

    let server = if arguments.apache { ServerKind::Apache39 } else { ServerKind::Corral };
    let mut ensemble = Ensemble::start(&EnsembleOptions { server, ..EnsembleOptions::members(3) });
    let faults = if arguments.faults.is_empty() { Fault::value_variants() } else { &arguments.faults };

    let started = Instant::now();
    let mut audit = Audit::start(&mut ensemble, seed)?;
    for (round, fault) in (1..).zip(faults.iter().cycle()) {
        let stale = audit.run_round(*fault)?;
        let due = audit.report().due();
        println!("{:>5} s: {fault:?}, {due} events due", started.elapsed().as_secs());
        for line in stale {
            println!("  {line}");
        }
        if round >= arguments.rounds && due >= arguments.events {
            break;
        }
    }

    let report = audit.report();
    drop(audit);
    print!("\n{report}");

    if report.keeps_promise() || arguments.apache {
        return Ok(ExitCode::SUCCESS);
    }
    println!("the logs of members and clients are kept in {}", ensemble.keep_files().display());
    Ok(ExitCode::FAILURE)
}
