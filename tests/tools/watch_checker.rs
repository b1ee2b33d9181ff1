//! Checks that every session receives every watch event, while members fail.
//!
//! In each round, many sessions set watches and others write, while members are killed, frozen and
//! cut off. Afterwards, the expected events of each session are computed from the history of writes
//! and compared with the received ones. The program prints a table at the end, and exits with 1
//! after a violation by Corral. For Apache ZooKeeper, it only prints the table.
#![allow(clippy::print_stdout, reason = "a program that prints what it found")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use checkers::watch_checker::counts::EventCounts;
use checkers::watch_checker::explain::explain;
use checkers::watch_checker::history::ReconnectBehavior;
use checkers::watch_checker::round::{self, FAULTS, RoundSettings};
use clap::{Parser, ValueEnum};
use harness::faults::FaultKind;
use harness::{Ensemble, EnsembleOptions, ServerKind};

/// Compares the watch events that sessions receive with the expected ones, while members fail.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seed of all random choices. The timing differs in each run. Default: random.
    #[arg(long)]
    seed: Option<u64>,
    /// Minimum duration in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Minimum number of killed members.
    #[arg(long, default_value_t = 0)]
    kills: usize,
    /// Number of sessions that watch.
    #[arg(long, default_value_t = 45)]
    sessions: usize,
    /// Number of sessions that write.
    #[arg(long, default_value_t = 8)]
    writers: usize,
    /// Mean pause of a writer between two steps, in milliseconds.
    #[arg(long, default_value_t = 5)]
    rest: u64,
    /// Duration of a round in seconds. Each round has new sessions and znodes.
    #[arg(long, default_value_t = 60)]
    round: u64,
    /// Number of members.
    #[arg(long, default_value_t = 3)]
    members: usize,
    /// Kinds of faults: kill, kill-long, freeze, cut. Default: all. Apache ZooKeeper cannot be cut
    /// off.
    #[arg(long, value_delimiter = ',', value_parser = parse_fault)]
    faults: Option<Vec<FaultKind>>,
    /// Behaviour of clients after a reconnect: set-watches2, set-watches, nothing. Default: all.
    #[arg(long, value_delimiter = ',', value_parser = parse_behavior)]
    habits: Vec<ReconnectBehavior>,
    /// Server to test.
    #[arg(long, value_enum, default_value_t = TestedServer::Corral)]
    server: TestedServer,
    /// Maximum number of violations to print.
    #[arg(long, default_value_t = 40)]
    words: usize,
    /// Print the events that led to each violation.
    #[arg(long)]
    timelines: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum TestedServer {
    /// The binary of this workspace, or the one that `CORRAL_BIN` names.
    Corral,
    /// Apache ZooKeeper 3.9.
    Apache,
}

fn parse_fault(word: &str) -> Result<FaultKind, String> {
    let name = if word == "cut" { "cut-off" } else { word };
    let kind = FAULTS.into_iter().find(|kind| kind.to_string() == name);
    kind.ok_or_else(|| "expected kill, kill-long, freeze or cut".into())
}

fn parse_behavior(word: &str) -> Result<ReconnectBehavior, String> {
    match word {
        "set-watches2" => Ok(ReconnectBehavior::SetWatches2),
        "set-watches" => Ok(ReconnectBehavior::SetWatches),
        "nothing" => Ok(ReconnectBehavior::Nothing),
        _ => Err("expected set-watches2, set-watches or nothing".into()),
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = arguments.seed.unwrap_or_else(|| fastrand::u64(..));
    println!("seed {seed}");

    let server = match arguments.server {
        TestedServer::Corral => ServerKind::Corral,
        TestedServer::Apache => ServerKind::Apache39,
    };
    let mut faults = arguments.faults.unwrap_or_else(|| FAULTS.to_vec());
    faults.retain(|fault| !(server.is_apache() && fault.needs_relays()));
    let mut options = EnsembleOptions {
        server,
        uses_relays: !server.is_apache(),
        ..EnsembleOptions::members(arguments.members)
    };
    if !server.is_apache() {
        // Keep a short log, so that members that were down for long receive a snapshot with the
        // watches.
        options = options.with_config_line("corral.snapshotEvery=300").with_config_line("corral.logKeep=100");
    }

    let mut ensemble = Ensemble::start(&options);
    let behaviors =
        if arguments.habits.is_empty() { ReconnectBehavior::ALL.to_vec() } else { arguments.habits };

    let started = Instant::now();
    let mut counts = EventCounts::default();
    let mut kills = 0;
    let mut other_faults = 0;
    let mut left_to_print = arguments.words;

    for number in 0.. {
        if started.elapsed() >= Duration::from_secs(arguments.seconds) && kills >= arguments.kills {
            break;
        }

        let outcome = round::run(
            &mut ensemble,
            &RoundSettings {
                seed: seed.wrapping_add(number),
                watchers: arguments.sessions,
                writers: arguments.writers,
                pause: Duration::from_millis(arguments.rest),
                reconnect_behaviors: behaviors.clone(),
                faults: faults.clone(),
                duration: Duration::from_secs(arguments.round.min(arguments.seconds)),
                injected_bug: None,
            },
        );

        kills += outcome.history.faults.iter().filter(|fault| fault.is_kill).count();
        other_faults += outcome.history.faults.iter().filter(|fault| !fault.is_kill).count();
        counts.merge(&outcome.verdict.counts);
        let total = counts.total();
        println!(
            "{:>5} s: {} events expected, {} received, {} lost; {kills} kills, \
             {other_faults} freezes and partitions",
            started.elapsed().as_secs(),
            total.expected,
            total.received,
            total.missing
        );

        for violation in outcome.verdict.violations.iter().take(left_to_print) {
            println!("  {:?}: {}", violation.kind, violation.text);
            if arguments.timelines {
                print!("{}", explain(&outcome.paths, &outcome.history, violation));
            }
        }
        left_to_print -= left_to_print.min(outcome.verdict.violations.len());
    }

    println!("{counts}");
    println!(
        "seed {seed}: {} s, {kills} kills, {other_faults} freezes and partitions",
        started.elapsed().as_secs()
    );
    if counts.violations.is_empty() || server.is_apache() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
