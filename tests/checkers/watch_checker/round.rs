//! Runs one round of the watch checker.
//!
//! A round records and checks one history, on znodes of its own:
//!
//! 1. *Writers* change the znodes and *watchers* set watches on them, while faults are injected.
//! 2. The writers stop, and report their changes.
//! 3. The watchers continue until they have seen the last of these changes.
//! 4. The events of each watcher are compared with the changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use harness::codes::NODE_EXISTS;
use harness::faults::{FaultKind, InjectedFault, inject_faults};
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op, Session, wait};

use super::check::{Verdict, Violation, ViolationKind, check};
use super::client::{RecordingClient, RoundContext};
use super::history::{Change, FaultRecord, History, Millis, ReconnectBehavior};
use super::injected_bugs::EventBug;
use super::paths::{PathId, Paths};
use super::watcher::{WatchTargets, Watcher};
use super::writer::{Writer, WriterZnodes};

/// The kinds of faults that the checker can account for.
pub const FAULTS: [FaultKind; 4] =
    [FaultKind::Kill, FaultKind::KillAndWait, FaultKind::Freeze, FaultKind::Isolate];

/// Time that the other members need to recover after the faulty member serves clients again.
const RECOVERY_TIME: Duration = Duration::from_millis(500);

/// Settings of a round.
#[derive(Clone, Debug)]
pub struct RoundSettings {
    /// Seed of all random choices.
    pub seed: u64,
    /// Number of sessions that set watches.
    pub watchers: usize,
    /// Number of sessions that write.
    pub writers: usize,
    /// Average pause of a writer between two steps.
    pub pause: Duration,
    /// Watch lists to send after a reconnect, assigned to the watching sessions in turn.
    pub reconnect_behaviors: Vec<ReconnectBehavior>,
    /// Faults to inject. [`FAULTS`] has the possible ones.
    pub faults: Vec<FaultKind>,
    /// Duration of the round.
    pub duration: Duration,
    /// Bug to inject into the events of the first watching session, and how often: one event in
    /// this many.
    pub injected_bug: Option<(EventBug, u32)>,
}

/// Result of a round.
#[derive(Clone, Debug)]
pub struct RoundResult {
    /// Comparison of received and expected events.
    pub verdict: Verdict,
    /// The history that was checked.
    pub history: History,
    /// The znode paths of the round.
    pub paths: Arc<Paths>,
}

/// Runs a round on members that serve clients. Each round has its own znodes and sessions.
///
/// # Panics
/// If the members do not serve clients before or after a fault.
pub fn run(ensemble: &mut Ensemble, settings: &RoundSettings) -> RoundResult {
    let mut rng = Rng::with_seed(settings.seed);
    let znodes = RoundZnodes::choose(settings, &mut rng);
    znodes.create(ensemble);

    let paths = Arc::new(znodes.paths);
    let context =
        RoundContext { members: ensemble.addresses(), paths: Arc::clone(&paths), began: Instant::now() };
    let open = |behavior, rng| {
        RecordingClient::open(&context, behavior, rng)
            .unwrap_or_else(|reason| panic!("cannot open a session for the round: {reason:?}"))
    };

    let stop = Arc::new(AtomicBool::new(false));
    // The zxid of the writers' last change. It is 0 while they run.
    let end = Arc::new(AtomicI64::new(0));
    let watchers: Vec<_> = (0..settings.watchers)
        .map(|number| {
            let behavior = settings.reconnect_behaviors[number % settings.reconnect_behaviors.len()];
            let mut client = open(behavior, rng.fork());
            client.inject_bug(if number == 0 { settings.injected_bug } else { None });
            let watcher = Watcher::new(client, znodes.watcher_znodes[number], znodes.watch_targets.clone());
            let end = Arc::clone(&end);
            std::thread::spawn(move || watcher.run(&end))
        })
        .collect();

    let writers: Vec<_> = znodes
        .writer_znodes
        .into_iter()
        .map(|writer_znodes| {
            let writer =
                Writer::new(open(ReconnectBehavior::Nothing, rng.fork()), writer_znodes, settings.pause);
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || writer.run(&stop))
        })
        .collect();

    let faults = {
        let _stopping = wait::StopOnDrop(&stop);
        let start = context.began.elapsed();
        inject_faults(ensemble, &settings.faults, &mut rng, settings.duration, |_| {})
            .iter()
            .map(|fault| fault_record(fault, start))
            .collect()
    };

    let mut history = History { faults, ..History::default() };
    let mut trackers =
        Vec::from_iter(writers.into_iter().map(|writer| writer.join().expect("a writer panicked")));

    let last = trackers.iter().filter_map(|tracker| Some(tracker.changes.last()?.0)).max();
    end.store(last.unwrap_or(1), Ordering::SeqCst);
    for watcher in watchers {
        let (log, tracker) = watcher.join().expect("a watching session panicked");
        trackers.push(tracker);
        history.sessions.push(log);
    }

    let mut violations = Vec::new();
    for tracker in trackers {
        let id = |path: &str| paths.find(path).expect("the round has this znode");
        let changes =
            tracker.changes.into_iter().map(|(zxid, kind, path)| Change { zxid, path: id(&path), kind });
        history.changes.extend(changes);
        violations.extend(tracker.violations);
    }

    // The sort is stable: the changes of a transaction have one writer and are already in order.
    history.changes.sort_by_key(|change| change.zxid);

    let mut verdict = check(&paths, &history);
    *verdict.counts.violations.entry(ViolationKind::Other).or_default() += violations.len() as u64;
    verdict.counts.violations.retain(|_, count| *count > 0);
    verdict.violations.extend(violations.into_iter().map(|text| Violation {
        kind: ViolationKind::Other,
        text,
        position: None,
        event: None,
    }));

    RoundResult { verdict, history, paths }
}

/// Records a fault of a schedule that began at `start`.
fn fault_record(fault: &InjectedFault, start: Duration) -> FaultRecord {
    let millis = |time: Duration| Millis::try_from(time.as_millis()).unwrap_or(Millis::MAX);
    let from = start + fault.started_at;
    FaultRecord {
        member: fault.member,
        is_kill: matches!(fault.kind, FaultKind::Kill | FaultKind::KillAndWait),
        from: millis(from),
        until: millis(from + fault.recovery_time + RECOVERY_TIME),
    }
}

/// The znodes of a round.
struct RoundZnodes {
    paths: Paths,
    /// Znodes that exist for the whole round, parents first.
    permanent: Vec<PathId>,
    writer_znodes: Vec<WriterZnodes>,
    /// The znode that each watching session writes itself.
    watcher_znodes: Vec<PathId>,
    watch_targets: WatchTargets,
}

impl RoundZnodes {
    fn choose(settings: &RoundSettings, rng: &mut Rng) -> Self {
        let mut paths = Paths::default();
        let root = format!("/audit-{:016x}", rng.u64(..));
        let mut permanent = vec![paths.add(&root)];
        let mut writer_znodes = Vec::new();
        let mut watch_targets = WatchTargets { znodes: Vec::new(), busy_subtrees: vec![permanent[0]] };

        for writer in 0..settings.writers {
            let base = paths.add(&format!("{root}/w{writer}"));
            permanent.push(base);
            watch_targets.busy_subtrees.push(base);
            watch_targets.znodes.push(base);

            let mut znodes = Vec::new();
            for znode in 0..5 {
                let path = paths.add(&format!("{root}/w{writer}/n{znode}"));
                let child = |child| paths.add(&format!("{root}/w{writer}/n{znode}/c{child}"));
                let children: Vec<PathId> = (0..3).map(child).collect();
                watch_targets.znodes.push(path);
                watch_targets.znodes.extend(&children);
                znodes.push((path, children));
            }
            writer_znodes.push(WriterZnodes { base, znodes });
        }

        let watcher_znodes: Vec<PathId> =
            (0..settings.watchers).map(|watcher| paths.add(&format!("{root}/s{watcher}"))).collect();
        permanent.extend(&watcher_znodes);
        Self { paths, permanent, writer_znodes, watcher_znodes, watch_targets }
    }

    fn create(&self, ensemble: &Ensemble) {
        let mut session =
            Session::open(&ensemble.addresses(), 30_000).expect("open a session to prepare the round");

        for path in &self.permanent {
            let created = session.call_until_answered(&Op::create(self.paths.name(*path), b"", PERSISTENT));
            let created = created.expect("create the znodes of the round");
            assert!([0, NODE_EXISTS].contains(&created.err), "{created:?}");
        }

        let _closed = session.call(&Op::close_session());
    }
}
