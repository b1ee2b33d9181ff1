//! Compares the replies of Corral and Apache ZooKeeper to long series of generated requests.
//!
//! Prints a table of requests and replies at the end. Exits with 1 after a difference that is not
//! intended.
#![allow(clippy::print_stdout, reason = "a program that prints what it found")]

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use checkers::differential::coverage::Coverage;
use checkers::differential::generate::{Area, steps};
use checkers::differential::runner::{ServerPair, server_options};
use checkers::differential::shrink::shorten;
use clap::{Parser, ValueEnum};
use harness::ServerKind;

/// Sends the same requests to ZooKeeper and Corral, and compares their replies.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seed of the first sequence. The following ones use the next numbers. Default: random.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of sequences.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Number of requests in a sequence.
    #[arg(long, default_value_t = 1000)]
    requests: usize,
    /// Start no new sequence after this many seconds.
    #[arg(long)]
    seconds: Option<u64>,
    /// The ZooKeeper version to compare with.
    #[arg(long, value_enum, default_value_t = Reference::Apache39)]
    server: Reference,
    /// Number of members of Corral. The clients are spread over them. With more than one, requests
    /// about the list of members are left out.
    #[arg(long, default_value_t = 1)]
    members: usize,
    /// Number of server pairs that run in parallel.
    #[arg(long, default_value_t = 1)]
    pairs: usize,
    /// Number of the first pair. Pairs with odd numbers allow reconfig and require authentication.
    #[arg(long, default_value_t = 0)]
    first_pair: usize,
    /// Areas of the sequences. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    areas: Vec<Area>,
    /// Areas to leave out.
    #[arg(long, value_enum, value_delimiter = ',')]
    without: Vec<Area>,
    /// Continue after a difference.
    #[arg(long)]
    keep_going: bool,
    /// Time limit for shortening a sequence with a difference, in seconds. 0 prints it unchanged.
    #[arg(long, default_value_t = 60)]
    shrink: u64,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Reference {
    /// Apache ZooKeeper 3.9.
    #[value(name = "apache-3.9")]
    Apache39,
    /// Debian's package, version 3.8. Differences of the older version are reported too.
    Apache,
}

/// State that all pairs share. A pair is one ZooKeeper server and one Corral ensemble, on a thread
/// of its own.
struct Run {
    arguments: Arguments,
    areas: Vec<Area>,
    /// The seed of the first sequence.
    first: u64,
    /// The number of the next sequence, from 0.
    next: AtomicU64,
    stop: AtomicBool,
    started: Instant,
    total: Mutex<Coverage>,
    /// Number of differences by their summary.
    differences: Mutex<BTreeMap<String, u64>>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let first = arguments.seed.unwrap_or_else(|| fastrand::u64(..1 << 40));
    println!("first seed: {first}");

    let mut areas = if arguments.areas.is_empty() { Area::all().to_vec() } else { arguments.areas.clone() };
    areas.retain(|area| !arguments.without.contains(area));
    let run = Run {
        arguments,
        areas,
        first,
        next: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        started: Instant::now(),
        total: Mutex::new(Coverage::default()),
        differences: Mutex::new(BTreeMap::new()),
    };

    std::thread::scope(|scope| {
        for number in 0..run.arguments.pairs {
            let run = &run;
            scope.spawn(move || run_pair(run, run.arguments.first_pair + number));
        }
    });

    let total = run.total.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    let differences = run.differences.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    println!("{total}");
    if !total.unseen().is_empty() {
        println!("intended differences that did not occur: {}", total.unseen().join(", "));
    }
    println!("first seed: {first}, {} s", run.started.elapsed().as_secs());
    println!("unintended differences: {}", differences.values().sum::<u64>());
    for (kind, count) in &differences {
        println!("  {count:>6} {kind}");
    }
    if differences.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_pair(run: &Run, pair_number: usize) {
    let server = match run.arguments.server {
        Reference::Apache39 => ServerKind::Apache39,
        Reference::Apache => ServerKind::Apache,
    };

    let mut pair_options =
        [server_options(server, 1), server_options(ServerKind::Corral, run.arguments.members)];
    if pair_number % 2 == 1 {
        // Servers reject reconfig in two ways, by their configuration and by the ACL.
        let lines = ["reconfigEnabled=true", "enforce.auth.enabled=true", "enforce.auth.schemes=digest"];
        pair_options.iter_mut().for_each(|options| options.config_lines.extend(lines.map(str::to_owned)));
    }

    let mut pair = ServerPair::start_with(&pair_options);
    loop {
        let number = run.next.fetch_add(1, Ordering::Relaxed);
        let is_over =
            run.arguments.seconds.is_some_and(|bound| run.started.elapsed() >= Duration::from_secs(bound));
        if number >= run.arguments.seeds || is_over || run.stop.load(Ordering::Relaxed) {
            break;
        }

        let seed = run.first.wrapping_add(number);
        let steps = steps(seed, run.arguments.requests, &run.areas);
        if let Err(difference) = pair.run(&steps, None) {
            let is_new = {
                let mut differences =
                    run.differences.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                let count = differences.entry(difference.summary.clone()).or_default();
                *count += 1;
                *count == 1
            };

            println!("seed {seed}, pair {pair_number}, step {}: {}", difference.step, difference.summary);
            if is_new && run.arguments.shrink > 0 {
                let time_limit = Duration::from_secs(run.arguments.shrink);
                println!("{}", shorten(&mut pair, &steps, &difference, time_limit));
            } else if is_new {
                println!("  {}\n{}", steps[difference.step], difference.exchange);
            }
            if !run.arguments.keep_going {
                run.stop.store(true, Ordering::Relaxed);
            }
        }

        let mut total = run.total.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        total.merge(&std::mem::take(&mut pair.coverage));
        if number % 20 == 19 {
            println!("{:>6} s: {} requests", run.started.elapsed().as_secs(), total.requests());
        }
    }
}
