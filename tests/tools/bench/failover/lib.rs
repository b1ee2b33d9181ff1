//! Makes the leader of an ensemble fail, and measures how long clients cannot write.
//!
//! A *gap* lasts from the last acknowledged write before the fault to the first one after it. The
//! programs `failover-gap` and `comparison` share this library, so that they measure the same.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use harness::ensemble::four_letter;
use harness::op::flags::PERSISTENT;
use harness::session::{CallOutcome, Session, SessionLost};
use harness::tree::pipeline;
use harness::{Connection, Ensemble, Load, Op, ServerKind, load, wait};

/// Number of sessions that write in the background.
const BACKGROUND_SESSIONS: usize = 6;

/// Session timeout of the leader's client, in milliseconds. It is the shortest that members grant.
/// The client gives up on a silent member after two thirds of it.
const LEADER_CLIENT_TIMEOUT_MS: i32 = 4_000;

/// Number of znodes that one multi creates under one parent.
const ZNODES_PER_MULTI: usize = 200;

/// How the leader fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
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

/// What clients have seen of one fault, and of the return of the old leader.
#[derive(Debug)]
pub struct Failover {
    /// The member that has failed.
    pub leader: usize,
    /// The gap after the fault, for the client of each other member.
    pub other_gaps: Vec<Duration>,
    /// The gap after the fault, for the client of the leader.
    pub leader_gap: Duration,
    /// The longest gap while the old leader returned, for the client of each other member.
    pub return_gaps: Vec<Duration>,
    /// Whether the leader has changed again after the return.
    pub has_second_election: bool,
    /// Number of connections of the other members' clients that broke.
    pub broken_connections: u32,
    /// The slowest fsync of the other members before and after the return, in milliseconds.
    pub slowest_syncs_ms: [i64; 2],
}

/// Creates this many znodes, and starts the sessions that write in the background.
pub fn start_background(ensemble: &Ensemble, znodes: usize) -> Load {
    create_tree(ensemble.address(ensemble.wait_for_leader()), znodes);
    let background = Load::start(&ensemble.addresses(), BACKGROUND_SESSIONS);
    background.wait_for_progress(100);
    background
}

/// Injects the fault into the leader once, and brings that member back.
///
/// # Panics
/// If the ensemble does not recover, or a session of another member ends.
pub fn fail_leader(ensemble: &mut Ensemble, background: &Load, fault: Fault) -> Failover {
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
    let has_second_election = !is_leader(successor);

    let mut other_gaps = Vec::new();
    let mut return_gaps = Vec::new();
    let mut broken_connections = 0;
    for probe in probes {
        let (acknowledged, connections_lost) = probe.stop();
        broken_connections += connections_lost;
        other_gaps.push(longest_gap(&acknowledged, failed, returned));
        return_gaps.push(longest_gap(&acknowledged, returned, Instant::now()));
    }

    Failover {
        leader,
        other_gaps,
        leader_gap,
        return_gaps,
        has_second_election,
        broken_connections,
        slowest_syncs_ms: [outage_sync, slowest_sync(ensemble, &others)],
    }
}

/// Returns the gap that this percentage of the gaps does not exceed.
pub fn percentile(gaps: &[Duration], percent: usize) -> Duration {
    let mut sorted = gaps.to_vec();
    sorted.sort_unstable();
    sorted[(sorted.len() * percent).div_ceil(100).clamp(1, sorted.len()) - 1]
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
