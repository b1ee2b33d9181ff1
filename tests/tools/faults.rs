//! Injects faults into real members for a given time, and checks every reply.
//!
//! In rounds of a minute, clients send seeded requests while members are killed, frozen,
//! partitioned and slowed down. After each round, all members are read and their trees compared.
//! The history of requests is checked with the log of an observer that suffers no faults. The
//! program prints a table at the end. It stops with 1 at the first violation, and saves the history
//! so that it can be checked again.
//!
//! Before these rounds, random mixed workloads [`overload`] the members, with and without faults.
#![allow(clippy::print_stdout, reason = "a program that prints what it found")]

mod overload;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use checkers::history_checker::round::{self, RoundResult, RoundSettings};
use checkers::history_checker::violations::OperationCounts;
use checkers::history_checker::{check, history_file};
use clap::{Parser, ValueEnum};
use fastrand::Rng;
use harness::faults::{FaultKind, InjectedFault, RECONFIG_CONFIG_LINES, inject_faults};
use harness::{Ensemble, EnsembleOptions};

/// Checks the replies to clients while members fail.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seed of all random choices. The timing differs in each run. Default: random.
    #[arg(long)]
    seed: Option<u64>,
    /// Duration in minutes.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Number of mixed workloads before those minutes. Each takes about half a minute.
    #[arg(long, default_value_t = 6)]
    workloads: u64,
    /// Kinds of faults. Default: all.
    #[arg(long, value_delimiter = ',')]
    kinds: Vec<FaultKind>,
    /// Number of members. Default: 3 and 5 in turn.
    #[arg(long)]
    members: Option<usize>,
    /// Round trip between the members in milliseconds. Ensembles that are reconfigured have none.
    #[arg(long, default_value_t = 0)]
    round_trip: u64,
    /// What the members and the checker assume of reads without `sync`.
    #[arg(long, value_enum, default_value_t = Reads::Plain)]
    reads: Reads,
    /// Number of clients.
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Mean pause of a client between two bursts, in milliseconds.
    #[arg(long, default_value_t = 10)]
    rest: u64,
    /// Duration of the faults in a round, in seconds.
    #[arg(long, default_value_t = 45)]
    round: u64,
    /// Number of rounds with the same ensemble.
    #[arg(long, default_value_t = 4)]
    rounds: u64,
    /// Number of the first ensemble. It decides the number of members, the length of their logs,
    /// whether their fsyncs overlap, and whether members are reconfigured.
    #[arg(long, default_value_t = 0)]
    first_ensemble: u64,
    /// Print each fault.
    #[arg(long)]
    tell: bool,
    /// Only check a saved history.
    #[arg(long)]
    check_history: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Reads {
    /// They may be stale.
    Plain,
    /// The members have `corral.linearizableReads`, and no read may be stale.
    Linearizable,
    /// No read may be stale, but the members lack that key. This tests the checker, which must
    /// fail.
    KeyOmitted,
}

#[derive(Default)]
struct Summary {
    counts: OperationCounts,
    rounds: u64,
    /// Rounds in which the observer received a snapshot. Without its log, only the order of the
    /// replies and their linearizability are checked.
    rounds_without_log: u64,
    /// Number of snapshots that members received because the log was too short.
    snapshots: usize,
    /// By kind: the number of faults, and the longest time until all members served again.
    faults: BTreeMap<FaultKind, (u64, Duration)>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(path) = &arguments.check_history {
        return check_saved_history(path);
    }

    let seed = arguments.seed.unwrap_or_else(|| fastrand::u64(..));
    let failed_workloads =
        (0..arguments.workloads).filter(|number| !overload::run(seed.wrapping_add(*number))).count();
    if failed_workloads > 0 || arguments.minutes == 0 {
        return u8::from(failed_workloads > 0).into();
    }

    println!("seed {seed}; to repeat: {}", repeat_command(&arguments, seed, arguments.first_ensemble));
    let kinds = if arguments.kinds.is_empty() { FaultKind::ALL.to_vec() } else { arguments.kinds.clone() };
    let started = Instant::now();
    let time = Duration::from_secs(arguments.minutes * 60);
    let mut summary = Summary::default();
    let mut ensemble_number = arguments.first_ensemble;
    let mut is_clean = true;

    while is_clean && started.elapsed() < time {
        let members = arguments.members.unwrap_or(if ensemble_number % 2 == 0 { 3 } else { 5 });
        let kinds = kinds_for_ensemble(&kinds, ensemble_number);
        let key = format!("corral.linearizableReads={}", arguments.reads == Reads::Linearizable);
        let mut ensemble =
            Ensemble::start(&ensemble_options(members, &kinds, ensemble_number).with_config_line(&key));
        set_distance(&ensemble, Duration::from_millis(arguments.round_trip));

        for number in 0..arguments.rounds {
            if started.elapsed() >= time {
                break;
            }
            let seed =
                seed.wrapping_add((ensemble_number - arguments.first_ensemble) * arguments.rounds + number);
            let (clean, has_log) = run_round(&arguments, &kinds, seed, &mut ensemble, &mut summary);
            is_clean = clean;

            println!(
                "{:>6} s, {members} members, round {}: {}",
                started.elapsed().as_secs(),
                summary.rounds,
                summary.counts
            );
            if !is_clean {
                println!("seed {seed}; to repeat: {}", repeat_command(&arguments, seed, ensemble_number));
            }
            if !is_clean || !has_log {
                break;
            }
        }

        summary.snapshots += received_snapshots(&ensemble);
        ensemble_number += 1;
    }

    println!("{:<11} {:>6} {:>14}", "fault", "times", "recovery");
    for (kind, (times, longest)) in &summary.faults {
        println!("{kind:<11} {times:>6} {:>11} ms", longest.as_millis());
    }
    println!(
        "seed {seed}: {} s, {} rounds, {} of them only partly checked for lack of a log; \
         {} snapshots received; {}",
        started.elapsed().as_secs(),
        summary.rounds,
        summary.rounds_without_log,
        summary.snapshots,
        summary.counts
    );

    let is_checked = summary.rounds_without_log < summary.rounds;
    if is_clean && is_checked { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the kinds of faults for one ensemble. Members that are reconfigured reach each other
/// directly, so network faults need other ensembles.
fn kinds_for_ensemble(kinds: &[FaultKind], ensemble_number: u64) -> Vec<FaultKind> {
    let reconfigures = kinds.contains(&FaultKind::Reconfiguration)
        && (ensemble_number % 3 == 2 || kinds.iter().all(|kind| !kind.needs_relays()));
    let applies = |kind: &FaultKind| {
        if reconfigures { !kind.needs_relays() } else { *kind != FaultKind::Reconfiguration }
    };
    kinds.iter().copied().filter(applies).collect()
}

/// Returns the options of an ensemble. The log is compacted every few seconds, or several times a
/// second. Fsyncs overlap in every third ensemble.
fn ensemble_options(members: usize, kinds: &[FaultKind], ensemble_number: u64) -> EnsembleOptions {
    let mut options = EnsembleOptions::members(members)
        .on_disk()
        .with_reference_observer()
        .with_admin()
        .with_clock_shifts()
        .with_disk_faults();
    options = options.with_config_line("znode.container.checkIntervalMs=1000");

    // Keep enough log for the observer, even on a busy machine.
    let retention = if ensemble_number % 4 < 2 { [1_000, 2_000, 1_024] } else { [300, 1_000, 64] };
    for (key, bound) in ["snapshotEvery", "logKeep", "logMaxMiB"].into_iter().zip(retention) {
        options = options.with_config_line(&format!("corral.{key}={bound}"));
    }

    if kinds.contains(&FaultKind::Reconfiguration) {
        RECONFIG_CONFIG_LINES.into_iter().fold(options, EnsembleOptions::with_config_line)
    } else {
        options.with_relays()
    }
}

/// Delays the traffic of each relay between two voters.
fn set_distance(ensemble: &Ensemble, round_trip: Duration) {
    for from in ensemble.ids() {
        let has_relay = |to: &usize| ensemble.relay(from, *to).is_some();
        ensemble.ids().filter(has_relay).for_each(|to| ensemble.set_round_trip(from, to, round_trip));
    }
}

/// Returns how many snapshots the members of an ensemble have received.
fn received_snapshots(ensemble: &Ensemble) -> usize {
    ensemble.ids().map(|id| ensemble.log(id).matches("the state was replaced by a snapshot").count()).sum()
}

/// Runs one round. Returns whether no violation was found, and whether the observer has the
/// complete log.
fn run_round(
    arguments: &Arguments,
    kinds: &[FaultKind],
    seed: u64,
    ensemble: &mut Ensemble,
    summary: &mut Summary,
) -> (bool, bool) {
    let settings = RoundSettings {
        seed,
        clients: arguments.clients,
        pause: Duration::from_millis(arguments.rest),
        has_linearizable_reads: arguments.reads != Reads::Plain,
    };
    let mut rng = Rng::with_seed(seed);
    let time = Duration::from_secs(arguments.round);
    let mut faults: Vec<InjectedFault> = Vec::new();

    let outcome = round::run(ensemble, &settings, |ensemble| {
        faults = inject_faults(ensemble, kinds, &mut rng, time, |fault| {
            if arguments.tell {
                println!("{:>9} ms {:<11} {}", fault.started_at.as_millis(), fault.kind, fault.description);
            }
        });
    });

    for fault in &faults {
        let (times, longest) = summary.faults.entry(fault.kind).or_default();
        *times += 1;
        *longest = fault.recovery_time.max(*longest);
    }
    summary.rounds += 1;
    summary.counts.add(&outcome.verdict.counts);
    if let Some(why) = &outcome.missing_log_reason {
        summary.rounds_without_log += 1;
        println!("only the order and the linearizability of this round's replies are checked: {why}");
    }

    if !outcome.is_clean() {
        println!("{}\n{:#?}", outcome.verdict, outcome.differences);
        for fault in &faults {
            println!(
                "{:>9} ms {:<11} {}, for {} ms",
                fault.started_at.as_millis(),
                fault.kind,
                fault.description,
                fault.recovery_time.as_millis()
            );
        }
        save_history(&outcome, &ensemble.keep_files(), seed);
    }
    (outcome.is_clean(), outcome.missing_log_reason.is_none())
}

fn save_history(outcome: &RoundResult, directory: &Path, seed: u64) {
    let path = directory.join(format!("history-{seed}.json"));
    match history_file::write(&outcome.history, &path) {
        Ok(()) => println!("history saved in {}", path.display()),
        Err(error) => println!("{error:#}"),
    }
}

/// Checks a saved history.
fn check_saved_history(path: &Path) -> ExitCode {
    let history = match history_file::read(path) {
        Ok(history) => history,
        Err(error) => {
            println!("{error:#}");
            return ExitCode::FAILURE;
        }
    };
    let verdict = check(&history);
    println!("{verdict}");
    if verdict.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the `make` command that repeats a round with the same ensemble.
fn repeat_command(arguments: &Arguments, seed: u64, ensemble_number: u64) -> String {
    let Arguments { minutes, clients, rest, round, rounds, round_trip, .. } = arguments;
    let kinds: Vec<String> = arguments.kinds.iter().map(ToString::to_string).collect();
    let kinds = if kinds.is_empty() { String::new() } else { format!(" --kinds {}", kinds.join(",")) };
    let members = arguments.members.map_or_else(String::new, |members| format!(" --members {members}"));
    let reads = arguments.reads.to_possible_value().expect("each variant has a name");
    let reads = reads.get_name();
    format!(
        "make faults ARGS=\"--seed {seed} --first-ensemble {ensemble_number} --minutes {minutes} \
         --workloads 0 --clients {clients} --rest {rest} --round {round} --rounds {rounds} \
         --round-trip {round_trip} --reads {reads}{kinds}{members} --tell\""
    )
}
