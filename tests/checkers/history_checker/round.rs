//! Runs one round of the history checker.
//!
//! A round records and checks one history, on znodes of its own:
//!
//! 1. Clients send random requests while faults are injected. Some abandon their sessions.
//! 2. The round waits until those sessions must have expired.
//! 3. The *final reads* fetch the whole tree from every member.
//! 4. The log is read from the *reference observer*, a member that suffers no faults.
//! 5. The history is checked, and the members' trees and digests are compared.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use harness::codes::NODE_EXISTS;
use harness::session::SessionLost;
use harness::tree::TreeSnapshot;
use harness::{Ensemble, wait};

use super::client::{RecordingClient, RoundContext};
use super::history::{Answer, History, Request, Session, SessionEnd};
use super::log_transaction::{Action, Transaction};
use super::sync_reader::{LastWrite, SyncReader};
use super::violations::Verdict;
use super::workload::{Workload, create_permanent_znodes};
use super::{check, reference_log};

/// Timeout in milliseconds of sessions that survive every fault.
pub(super) const LONG_TIMEOUT_MS: i32 = 30_000;

/// Timeout in milliseconds of sessions that clients may abandon and faults may end.
const SHORT_TIMEOUT_MS: i32 = 3_000;

/// How long after its timeout a session may take to expire, if no fault is active.
const EXPIRY_GRACE: Duration = Duration::from_millis(2_500);

/// How often an election may restart the wait for sessions to expire.
const ELECTION_WAITS_MAX: usize = 10;

/// Limit for requests in flight during the final reads.
const REQUESTS_IN_FLIGHT_MAX: usize = 50;

/// Settings of a round.
#[derive(Clone, Debug)]
pub struct RoundSettings {
    /// Seed of all random choices of the clients.
    pub seed: u64,
    /// Number of clients with random requests. Each has one session at a time.
    pub clients: usize,
    /// Average pause of a client between two bursts of requests.
    pub pause: Duration,
    /// Whether each read must be as fresh as one after a sync.
    pub has_linearizable_reads: bool,
}

/// Result of a round.
#[derive(Clone, Debug)]
pub struct RoundResult {
    /// Requests and replies.
    pub history: History,
    /// Result of the check.
    pub verdict: Verdict,
    /// Differences between the final trees or digests of the members.
    pub differences: Vec<String>,
    /// Why the reference observer's log is missing, so that only some of the checks have run.
    pub missing_log_reason: Option<String>,
}

impl RoundResult {
    /// Whether there are no violations and no differences.
    pub fn is_clean(&self) -> bool {
        self.verdict.violations.is_empty() && self.differences.is_empty()
    }
}

/// Runs a round on members that serve clients. `inject_faults` runs meanwhile and leaves the
/// members serving. Each round has its own znodes.
///
/// # Panics
/// If the ensemble has no [reference observer](harness::EnsembleOptions::with_reference_observer),
/// or if the members do not serve clients before or after the faults.
pub fn run(
    ensemble: &mut Ensemble,
    settings: &RoundSettings,
    inject_faults: impl FnOnce(&mut Ensemble),
) -> RoundResult {
    let observer = ensemble.reference_observer().expect("a round needs a reference observer");
    let mut rng = Rng::with_seed(settings.seed);
    let root = format!("/check-{:016x}", rng.u64(..));
    let context = RoundContext { members: ensemble.addresses(), began: Instant::now() };
    let mut sessions = vec![create_znodes(&context, &root, rng.fork())];

    let shared = Arc::new(ClientsState {
        stop: AtomicBool::new(false),
        opened: AtomicU64::new(0),
        last_write: LastWrite::default(),
    });
    let mut threads: Vec<_> = (0..settings.clients)
        .map(|number| {
            let task = ClientTask {
                context: context.clone(),
                root: root.clone(),
                rng: rng.fork(),
                pause: settings.pause,
                timeout_ms: if number % 3 == 0 { SHORT_TIMEOUT_MS } else { LONG_TIMEOUT_MS },
                sessions: Vec::new(),
            };
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || task.run(&shared))
        })
        .collect();
    for reader in SyncReader::for_all_members(&context, &root, !settings.has_linearizable_reads, &mut rng) {
        let shared = Arc::clone(&shared);
        threads.push(std::thread::spawn(move || reader.run(&shared.last_write, &shared.stop)));
    }

    {
        let _stopping = wait::StopOnDrop(&shared.stop);
        inject_faults(ensemble);
    }
    for thread in threads {
        sessions.extend(thread.join().expect("a client of the round panicked"));
    }

    ensemble.wait_until_serving();
    let mut expired_by = None;
    if sessions.iter().any(|session| session.end == SessionEnd::Abandoned) {
        wait_for_expiry(ensemble);
        expired_by = Some(context.now());
    }

    for member in ensemble.addresses() {
        let context = RoundContext { members: vec![member], ..context.clone() };
        sessions.push(read_tree(&context, &root, rng.fork()));
    }

    let has_linearizable_reads = settings.has_linearizable_reads;
    let mut history =
        History { sessions, abandoned_expired_by: expired_by, log: None, has_linearizable_reads };
    let mut missing_log_reason = None;
    let last_zxid = history.ops().filter_map(|(_, op)| op.zxid()).max().unwrap_or_default();
    match reference_log::transactions(ensemble, observer, last_zxid) {
        Ok(log) => add_log(&mut history, log),
        Err(error) => missing_log_reason = Some(format!("{error:#}")),
    }

    let verdict = check(&history);
    let mut differences = differences(ensemble, &root);
    if ensemble.admin_address(1).is_some() {
        differences.extend(ensemble.compare_digests().err());
    }
    RoundResult { history, verdict, differences, missing_log_reason }
}

/// Adds the log to a history, from the transaction that opened the history's first session.
fn add_log(history: &mut History, mut log: Vec<Transaction>) {
    let opens = log.iter().filter(|transaction| transaction.action == Action::Open);
    let opens: HashMap<i64, i64> = opens.map(|open| (open.session, open.zxid)).collect();
    for session in &mut history.sessions {
        session.open_zxid = opens.get(&session.id).copied().unwrap_or_default();
    }

    let first = history
        .sessions
        .iter()
        .filter_map(|session| opens.get(&session.id).copied())
        .min()
        .unwrap_or_default();
    log.retain(|transaction| transaction.zxid >= first);
    history.log = Some(log);
}

/// Waits until abandoned sessions must have expired. Time without a leader does not count toward a
/// timeout, so the wait starts over after an election.
fn wait_for_expiry(ensemble: &Ensemble) {
    // A member that looks for a leader does not report the metric.
    let elections = || -> Option<i64> {
        let running = ensemble.ids().filter(|id| ensemble.pid(*id).is_some());
        running.map(|id| ensemble.metric_if_serving(id, "looking_count")).sum()
    };

    for _ in 0..ELECTION_WAITS_MAX {
        let elections_before = elections();
        std::thread::sleep(Duration::from_millis(u64::from(SHORT_TIMEOUT_MS.unsigned_abs())) + EXPIRY_GRACE);
        if elections_before.is_some() && elections() == elections_before {
            return;
        }
    }
    panic!("members repeatedly look for a leader although no fault is active");
}

/// What the threads of the clients share.
struct ClientsState {
    stop: AtomicBool,
    /// The number of sessions opened so far, which gives each workload a unique number.
    opened: AtomicU64,
    last_write: LastWrite,
}

/// Creates the permanent znodes of the round.
fn create_znodes(context: &RoundContext, root: &str, rng: Rng) -> Session {
    let mut client =
        RecordingClient::open(context, LONG_TIMEOUT_MS, rng).expect("open a session to prepare the round");
    for request in create_permanent_znodes(root) {
        let reply = client.call_until_answered(&request).expect("prepare the round");
        assert!(matches!(reply.result, Ok(_) | Err(NODE_EXISTS)), "{request:?}: {reply:?}");
    }
    client.close()
}

/// Reads the whole tree from one member at the end.
fn read_tree(context: &RoundContext, root: &str, rng: Rng) -> Session {
    let mut client =
        RecordingClient::open(context, LONG_TIMEOUT_MS, rng).expect("open a session for the final reads");
    client.begin_final_reads();
    client.call_until_answered(&Request::Sync(root.to_owned())).expect("final read");

    let mut level = vec![root.to_owned()];
    while !level.is_empty() {
        let mut next = Vec::new();
        for paths in level.chunks(REQUESTS_IN_FLIGHT_MAX) {
            let reads = paths.iter().map(|path| Request::GetData(path.clone())).collect();
            client.send_all(reads).expect("final read");
            for path in paths {
                let children =
                    client.call_until_answered(&Request::Children(path.clone())).expect("final read");
                if let Ok(Answer::Children(names, _)) = children.result {
                    next.extend(names.iter().map(|name| format!("{path}/{name}")));
                }
            }
        }
        level = next;
    }

    client.close()
}

/// Compares the trees of all members. Repeats this a few times, because containers and ephemeral
/// znodes may disappear at different times.
fn differences(ensemble: &Ensemble, root: &str) -> Vec<String> {
    let mut found = Vec::new();
    for _ in 0..5 {
        found.clear();
        let mut members = ensemble.addresses();
        members.extend(ensemble.reference_observer().map(|observer| ensemble.address(observer)));
        let trees: Vec<_> = members.iter().map(|member| TreeSnapshot::read(*member, root)).collect();

        let mut first = None;
        for (member, tree) in members.iter().zip(&trees) {
            match (tree, first) {
                (Err(error), _) => found.push(format!("read {member}: {error}")),
                (Ok(tree), None) => first = Some(tree),
                (Ok(tree), Some(first)) => {
                    let lines = TreeSnapshot::differences(first, tree);
                    found.extend(lines.into_iter().map(|line| format!("{member}: {line}")));
                }
            }
        }

        if found.is_empty() {
            break;
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    found
}

/// A client with random requests. It opens one session after another, and keeps their records.
struct ClientTask {
    context: RoundContext,
    root: String,
    rng: Rng,
    pause: Duration,
    timeout_ms: i32,
    sessions: Vec<Session>,
}

impl ClientTask {
    fn run(mut self, shared: &ClientsState) -> Vec<Session> {
        while !shared.stop.load(Ordering::SeqCst) {
            let Ok(client) = RecordingClient::open(&self.context, self.timeout_ms, self.rng.fork()) else {
                continue;
            };
            let number = shared.opened.fetch_add(1, Ordering::SeqCst);
            let log = self.run_session(client, Workload::new(&self.root, number), shared);
            self.sessions.push(log);
        }
        self.sessions
    }

    /// Record of a lost session. No fault lasts as long as the long timeout, so a session with that
    /// timeout must not be lost.
    fn lost_session(&self, client: RecordingClient, reason: SessionLost) -> Session {
        let mut log = client.into_log();
        if self.timeout_ms == LONG_TIMEOUT_MS {
            log.unexpected_messages.push(format!("a session with a long timeout was lost: {reason:?}"));
        }
        log
    }

    /// Runs one session until it ends.
    fn run_session(
        &mut self,
        mut client: RecordingClient,
        mut workload: Workload,
        shared: &ClientsState,
    ) -> Session {
        while !shared.stop.load(Ordering::SeqCst) {
            let requests = workload.next_requests(&mut self.rng);
            let replies = match client.send_all(requests.clone()) {
                Ok(replies) => replies,
                Err(reason) => return self.lost_session(client, reason),
            };
            shared.last_write.record(client.member_id(), &requests, &replies);
            workload.learn_from_replies(&requests, &replies);

            // Sometimes move to another member, close the session, or abandon it.
            match self.rng.u32(..400) {
                0..12 => client.disconnect(),
                12..16 => break,
                16..18 if self.timeout_ms == SHORT_TIMEOUT_MS => return client.abandon(),
                _ => {}
            }

            let millis = u64::try_from(self.pause.as_millis()).unwrap_or_default();
            std::thread::sleep(Duration::from_millis(self.rng.u64(..=2 * millis)));
        }
        client.close()
    }
}
