//! Measures how long clients cannot write when the leader is killed, frozen, cut off or stopped.
//!
//! `failover-gap --fault kill --times 20 --tree 0` repeats the fault while sessions write all the
//! time. A gap lasts from the last acknowledged write before the fault to the first one after it.
//! Gaps are printed for clients of the other members and for a client of the leader, which must
//! reconnect. The longest gap while the old leader returns is printed too. At the end, every
//! acknowledged write must exist on all members. `CORRAL_TEST_SERVER=apache-3.9` measures Apache
//! ZooKeeper in the same way.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

use std::time::Duration;

use clap::Parser;
use clap::builder::RangedU64ValueParser;
use failover::{Failover, Fault, fail_leader, percentile, start_background};
use harness::certificates::Certificates;
use harness::load_check::check_load;
use harness::{Ensemble, EnsembleOptions};

/// `tickTime` of a usual deployment.
const TICK_MS: u64 = 2_000;

/// Measures how long clients cannot write when the leader fails.
#[derive(Debug, Parser)]
struct Arguments {
    /// Fault to inject into the leader.
    #[arg(long, value_enum, default_value_t = Fault::Kill)]
    fault: Fault,
    /// Number of faults.
    #[arg(long, default_value_t = 20, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    times: usize,
    /// Number of znodes that exist before the first fault.
    #[arg(long, default_value_t = 0)]
    tree: usize,
    /// Additional time of each disk sync, in milliseconds.
    #[arg(long, default_value_t = 0)]
    sync_delay: u64,
    /// Use TLS between the members.
    #[arg(long)]
    peer_tls: bool,
}

fn main() {
    let Arguments { fault, times, tree, sync_delay, peer_tls } = Arguments::parse();
    let certificates = peer_tls.then(Certificates::new);
    let options = ensemble_options(fault, sync_delay, certificates.as_ref());

    let mut ensemble = Ensemble::start(&options);
    let background = start_background(&ensemble, tree);

    let mut failovers = Vec::new();
    for number in 1..=times {
        let failover = fail_leader(&mut ensemble, &background, fault);
        print_failover(number, &failover);
        failovers.push(failover);
    }

    let znodes = check_load(&ensemble.addresses(), &background.pause());
    println!(
        "{fault:?} of the leader, {times} times, tickTime {TICK_MS} ms, {tree} znodes, \
         syncs {sync_delay} ms slower; gaps in ms"
    );
    println!("{:<32} {:>6} {:>8} {:>8} {:>8}", "clients", "gaps", "median", "p99", "max");
    print_row("of other members", failovers.iter().flat_map(|failover| &failover.other_gaps));
    print_row("of the leader", failovers.iter().map(|failover| &failover.leader_gap));
    print_row("of other members, at its return", failovers.iter().flat_map(|failover| &failover.return_gaps));

    let elections = failovers.iter().filter(|failover| failover.has_second_election).count();
    let broken_connections: u32 = failovers.iter().map(|failover| failover.broken_connections).sum();
    println!("elections after its return: {elections}");
    println!("broken connections of other members' clients: {broken_connections}");
    println!(
        "all acknowledged writes exist on all members: {} writes, {znodes} znodes",
        background.acknowledged()
    );
}

fn ensemble_options(
    fault: Fault,
    sync_delay_ms: u64,
    certificates: Option<&Certificates>,
) -> EnsembleOptions {
    let mut options = EnsembleOptions {
        tick_ms: TICK_MS,
        uses_relays: fault == Fault::CutOff,
        ..EnsembleOptions::members(3).on_disk()
    };
    // The values of ZooKeeper's sample configuration, and enough memory for the tree.
    options =
        options.with_config_line("initLimit=10").with_config_line("syncLimit=5").with_jvm_flag("-Xmx2g");
    options = options.with_sync_delay(Duration::from_millis(sync_delay_ms));

    if let Some(certificates) = certificates {
        let stores = certificates.quorum_lines(&certificates.create_pkcs12("server"));
        options = options.with_config_line(&stores).with_config_line("sslQuorum=true");
    }
    options
}

fn print_failover(number: usize, failover: &Failover) {
    let [outage_sync, return_sync] = failover.slowest_syncs_ms;
    println!(
        "fault {number:>3}, member {}: {}; its own client {} ms; at its return {}; slowest syncs \
         {outage_sync} and {return_sync} ms",
        failover.leader,
        format_gaps(&failover.other_gaps),
        failover.leader_gap.as_millis(),
        format_gaps(&failover.return_gaps),
    );
}

fn print_row<'a>(clients: &str, gaps: impl Iterator<Item = &'a Duration>) {
    let gaps: Vec<Duration> = gaps.copied().collect();
    let [median, p99, max] = [50, 99, 100].map(|percent| percentile(&gaps, percent).as_millis());
    println!("{clients:<32} {:>6} {median:>8} {p99:>8} {max:>8}", gaps.len());
}

fn format_gaps(gaps: &[Duration]) -> String {
    let gaps: Vec<String> = gaps.iter().map(|gap| format!("{} ms", gap.as_millis())).collect();
    gaps.join(", ")
}
