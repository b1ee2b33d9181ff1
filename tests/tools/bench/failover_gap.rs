//! Measures how long clients cannot write when the leader is killed, frozen, cut off or stopped.
//!
//! `failover-gap --fault kill --times 20 --tree 0` repeats the fault while sessions write all the
//! time. A gap lasts from the last acknowledged write before the fault to the first one after it.
//! Gaps are printed for clients of the other members and for a client of the leader, which must
//! reconnect. The longest gap while the old leader returns is printed too. At the end, every
//! acknowledged write must exist on all members. `CORRAL_TEST_SERVER=apache-3.9` measures Apache
//! ZooKeeper in the same way.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum};
use harness::certificates::Certificates;
use harness::ensemble::four_letter;
use harness::load_check::check_load;
use harness::op::flags::PERSISTENT;
use harness::session::{CallOutcome, Session, SessionLost};
use harness::tree::pipeline;
use harness::{Connection, Ensemble, EnsembleOptions, Load, Op, ServerKind, load, wait};

/// `tickTime` of a usual deployment.
const TICK_MS: u64 = 2_000;

/// Number of sessions that write in the background.
const BACKGROUND_SESSIONS: usize = 6;

/// Session timeout of the leader's client, in milliseconds. It is the shortest that members grant.
/// The client gives up on a silent member after two thirds of it.
const LEADER_CLIENT_TIMEOUT_MS: i32 = 4_000;

/// Number of znodes that one multi creates under one parent.
const ZNODES_PER_MULTI: usize = 200;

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

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Fault {
    /// SIGKILL.
    Kill,
    /// SIGSTOP, until another leader is elected.
    Freeze,
    /// A network partition between the leader and the others. ZooKeeper's members with higher
    /// numbers can still hold elections with lower ones, because they call back to the address of
    /// the caller. That does not help the isolated member.
    CutOff,
    /// SIGTERM.
    Leave,
}

fn main() {
    let Arguments { fault, times, tree, sync_delay, peer_tls } = Arguments::parse();
    let certificates = peer_tls.then(Certificates::new);
    let options = ensemble_options(fault, sync_delay, certificates.as_ref());

    let mut ensemble = Ensemble::start(&options);
    create_tree(ensemble.address(ensemble.wait_for_leader()), tree);
    let background = Load::start(&ensemble.addresses(), BACKGROUND_SESSIONS);
    background.wait_for_progress(100);

    let mut results = Results::default();
    for number in 1..=times {
        fail_leader(&mut ensemble, &background, fault, number, &mut results);
    }

    let znodes = check_load(&ensemble.addresses(), &background.pause());
    println!(
        "{fault:?} of the leader, {times} times, tickTime {TICK_MS} ms, {tree} znodes, \
         syncs {sync_delay} ms slower; gaps in ms"
    );
    println!("{:<32} {:>6} {:>8} {:>8} {:>8}", "clients", "gaps", "median", "p99", "max");
    print_row("of other members", &mut results.other_clients);
    print_row("of the leader", &mut results.leader_clients);
    print_row("of other members, at its return", &mut results.return_gaps);
    println!("elections after its return: {}", results.elections);
    println!("broken connections of other members' clients: {}", results.broken_connections);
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

/// Injects the fault into the leader once, brings that member back, and records the gaps.
fn fail_leader(
    ensemble: &mut Ensemble,
    background: &Load,
    fault: Fault,
    number: usize,
    results: &mut Results,
) {
    let is_apache = ServerKind::under_test().is_apache();

    // Start a writing client at each member.
    let leader = ensemble.wait_for_leader();
    let survivors: Vec<SocketAddr> =
        ensemble.ids().filter(|id| *id != leader).map(|id| ensemble.address(id)).collect();
    let probes: Vec<Probe> = survivors.iter().map(|member| Probe::start(&[*member], 20_000)).collect();
    let mut leader_first = vec![ensemble.address(leader)];
    leader_first.extend(&survivors);
    let leader_probe = Probe::start(&leader_first, LEADER_CLIENT_TIMEOUT_MS);
    for probe in probes.iter().chain([&leader_probe]) {
        probe.wait_for_writes(20);
    }

    // Reset the fsync statistics, inject the fault, and wait until all clients write again.
    let others = ensemble.others(leader);
    slowest_sync(ensemble, &others);
    let failed = Instant::now();
    match fault {
        Fault::Kill => ensemble.kill(leader),
        Fault::Freeze => ensemble.pause(leader),
        Fault::CutOff => ensemble.isolate(leader),
        Fault::Leave => assert!(ensemble.stop(leader).success() || is_apache, "member {leader} failed"),
    }
    for probe in probes.iter().chain([&leader_probe]) {
        probe.wait_for_writes(20);
    }
    let leader_gap = longest_gap(&leader_probe.stop().0, failed, Instant::now());

    // An isolated leader may still report that it leads, so ask the others only.
    let leads = || survivors.iter().find(|member| is_leader(**member)).copied();
    let successor = wait::until("another member led", leads);

    // Bring the old leader back.
    let outage_sync = slowest_sync(ensemble, &others);
    let returned = Instant::now();
    match fault {
        Fault::Kill | Fault::Leave => ensemble.start_member(leader),
        Fault::Freeze => ensemble.resume(leader),
        Fault::CutOff => ensemble.reconnect(leader),
    }
    ensemble.wait_until_serving();
    background.wait_for_progress(20);
    results.elections += usize::from(!is_leader(successor));

    let mut gaps = Vec::new();
    let mut return_gaps = Vec::new();
    for probe in probes {
        let (acknowledged, connections_lost) = probe.stop();
        results.broken_connections += connections_lost;
        gaps.push(longest_gap(&acknowledged, failed, returned));
        return_gaps.push(longest_gap(&acknowledged, returned, Instant::now()));
    }

    println!(
        "fault {number:>3}, member {leader}: {}; its own client {} ms; at its return {}; slowest syncs \
         {outage_sync} and {} ms",
        format_gaps(&gaps),
        leader_gap.as_millis(),
        format_gaps(&return_gaps),
        slowest_sync(ensemble, &others)
    );

    results.other_clients.extend(gaps);
    results.leader_clients.push(leader_gap);
    results.return_gaps.extend(return_gaps);
}

/// Results of all faults.
#[derive(Default)]
struct Results {
    /// Gaps after the fault, for clients of the other members.
    other_clients: Vec<Duration>,
    /// Gaps after the fault, for the client of the leader.
    leader_clients: Vec<Duration>,
    /// Longest gaps while the old leader returned, for clients of the other members.
    return_gaps: Vec<Duration>,
    /// Number of returns after which the leader had changed again.
    elections: usize,
    /// Number of connections of the other members' clients that broke.
    broken_connections: u32,
}

fn print_row(clients: &str, gaps: &mut [Duration]) {
    gaps.sort_unstable();
    let [median, p99, max] = [50, 99, 100].map(|percent| percentile(gaps, percent).as_millis());
    println!("{clients:<32} {:>6} {median:>8} {p99:>8} {max:>8}", gaps.len());
}

/// Creates this many znodes of 100 bytes, with many in each request.
fn create_tree(member: SocketAddr, znodes: usize) {
    if znodes == 0 {
        return;
    }

    let (mut connection, _) = Connection::open(member, 30_000);
    let create = |path: String| Op::create(&path, &[b'x'; 100], PERSISTENT);
    let mut ops = vec![create("/tree".into())];
    for first in (0..znodes).step_by(ZNODES_PER_MULTI) {
        let parent = format!("/tree/{first}");
        let children =
            (first..znodes.min(first + ZNODES_PER_MULTI)).map(|znode| create(format!("{parent}/{znode}")));
        ops.push(Op::multi(&[create(parent.clone())].into_iter().chain(children).collect::<Vec<_>>()));
    }

    let replies = pipeline(&mut connection, &ops).expect("create the tree");
    assert!(replies.iter().all(|reply| reply.err == 0), "cannot create the tree");
    connection.disconnect();
}

/// Returns the longest time between two acknowledgements that ends in this interval. A few writes
/// that were committed before the fault may be acknowledged after it, so the gap need not be the
/// one that contains the fault.
fn longest_gap(acknowledged: &[Instant], from: Instant, until: Instant) -> Duration {
    let pairs = acknowledged.windows(2).filter(|pair| pair[1] > from && pair[1] <= until);
    pairs.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Returns the slowest log fsync of these members since the last call, in milliseconds.
fn slowest_sync(ensemble: &Ensemble, members: &[usize]) -> i64 {
    let slowest = members.iter().map(|id| ensemble.metric(*id, "max_fsynctime")).max();
    members.iter().for_each(|id| drop(ensemble.four_letter(*id, "srst")));
    slowest.unwrap_or_default()
}

/// Whether a member reports that it leads.
fn is_leader(member: SocketAddr) -> bool {
    four_letter(member, "srvr").is_ok_and(|answer| answer.contains("Mode: leader"))
}

fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    sorted[(sorted.len() * percent).div_ceil(100).clamp(1, sorted.len()) - 1]
}

fn format_gaps(gaps: &[Duration]) -> String {
    let gaps: Vec<String> = gaps.iter().map(|gap| format!("{} ms", gap.as_millis())).collect();
    gaps.join(", ")
}

/// A session that writes one request at a time and records when each was acknowledged.
struct Probe {
    thread: JoinHandle<(Vec<Instant>, u32)>,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
}

impl Probe {
    /// Connects to the first of these members, and to the others if it fails.
    fn start(members: &[SocketAddr], timeout_ms: i32) -> Self {
        let mut session = Session::open(members, timeout_ms).expect("open a measuring session");
        let members = members.to_vec();
        let stop = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicU64::new(0));
        let stopped = Arc::clone(&stop);
        let counted = Arc::clone(&count);

        let thread = std::thread::spawn(move || {
            let mut acknowledged = Vec::new();
            while !stopped.load(Ordering::SeqCst) {
                // Do not write to the counters that the final check reads.
                match session.call(&Op::set_data(load::ROOT, b"probe", -1)) {
                    Ok(CallOutcome::Reply(_)) => acknowledged.push(Instant::now()),
                    Ok(CallOutcome::NoReply) => {}
                    Err(SessionLost::Expired) if timeout_ms == LEADER_CLIENT_TIMEOUT_MS => {
                        session = Session::open(&members, timeout_ms).expect("open a measuring session");
                    }
                    Err(lost) => panic!("a measuring session ended: {lost:?}"),
                }
                counted.store(acknowledged.len() as u64, Ordering::SeqCst);
            }
            let _closed = session.call(&Op::close_session());
            (acknowledged, session.connections_lost)
        });
        Self { thread, stop, acknowledged: count }
    }

    fn wait_for_writes(&self, more: u64) {
        let start = self.acknowledged.load(Ordering::SeqCst);
        wait::until("a measuring session continued to write", || {
            (self.acknowledged.load(Ordering::SeqCst) >= start + more).then_some(())
        });
    }

    /// Returns the times of its acknowledged writes, and the number of connections that it has
    /// lost.
    fn stop(self) -> (Vec<Instant>, u32) {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.join().expect("the thread of a measuring session failed")
    }
}
