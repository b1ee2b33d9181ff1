//! Runs many sessions that write continuously and record every reply.
//!
//! A test runs a [`Load`] while it injects faults. Afterwards it pauses the load, and
//! [`check_load`](crate::load_check::check_load) compares the records with each member's tree.
//!
//! In each *step*, session `S` writes these znodes:
//!
//! ```text
//! /load/sS/nSTEP     created
//! /load/sS/q-…       created, with a sequence number
//! /load/sS/eSTEP     created in every 16th step, ephemeral
//! /load/sS/counter   written, and read back at the end of the step
//! /load/shared       written, by all sessions
//! ```
//!
//! The sessions run at full speed while a test [waits for progress](Load::wait_for_progress), and
//! slow down soon afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::codes::NODE_EXISTS;
use crate::lock;
use crate::op::flags;
use crate::session::{CallOutcome, Session, SessionLost};
use crate::{Op, wait};

/// Parent of all znodes of the load.
pub const ROOT: &str = "/load";

/// A znode that all sessions write. Its version counts their writes.
pub const SHARED: &str = "/load/shared";

/// Session timeout, longer than any injected fault.
const TIMEOUT_MS: i32 = 20_000;

/// How many more writes a session makes at full speed after those that a test has waited for. This
/// ensures that the next fault hits writes in flight.
const FURTHER_WRITES: u64 = 15;

/// A session's pause between two steps after that. A load at full speed would starve the members of
/// other tests, and cause elections there.
const STEP_PAUSE: Duration = Duration::from_millis(400);

/// The writes of one session, as far as the client knows their outcome.
#[derive(Clone, Debug, Default)]
pub struct WriteRecord {
    /// Index of the session in the load.
    pub number: usize,
    /// Session id.
    pub session: i64,
    /// Creates of persistent and ephemeral znodes with fixed names: path → whether the create was
    /// acknowledged.
    pub fixed_names: BTreeMap<String, bool>,
    /// The ephemeral ones among them.
    pub ephemeral: BTreeSet<String>,
    /// Acknowledged creates of sequential znodes: path → data.
    pub sequential: BTreeMap<String, String>,
    /// Data of the sequential creates that were not acknowledged.
    pub sequential_unknown: BTreeSet<String>,
    /// Writes of the session's own counter.
    pub counter_writes: WriteCount,
    /// Writes of [`SHARED`] by this session.
    pub shared_writes: WriteCount,
    /// Number of connections that broke.
    pub connections_lost: u32,
    /// Replies that the session must never receive.
    pub violations: Vec<String>,
}

/// Counts the writes of one znode.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteCount {
    /// Acknowledged writes.
    pub acknowledged: i32,
    /// Writes without a reply. Each may or may not have been executed.
    pub unknown: i32,
    /// Version after the last acknowledged write.
    pub version: i32,
}

impl WriteRecord {
    /// Parent of the session's own znodes.
    pub fn root(&self) -> String {
        session_root(self.number)
    }
}

fn session_root(number: usize) -> String {
    format!("{ROOT}/s{number}")
}

/// Data of the znodes that a session creates in one step.
pub fn znode_data(number: usize, step: u64) -> String {
    format!("s{number}-{step}")
}

/// Sessions that write until the load is dropped.
#[derive(Debug)]
pub struct Load {
    workers: Vec<Worker>,
    control: Arc<LoadControl>,
}

/// The test's handle on the thread of one session.
#[derive(Debug)]
struct Worker {
    thread: Option<JoinHandle<()>>,
    shared: Arc<WorkerState>,
}

#[derive(Debug, Default)]
struct WorkerState {
    record: Mutex<WriteRecord>,
    acknowledged: AtomicU64,
    /// The number of acknowledged writes that the test has last waited for.
    awaited: AtomicU64,
    /// Whether the session has had a reply to a ping since the load was paused.
    is_idle: AtomicBool,
    has_ended: AtomicBool,
}

#[derive(Debug, Default)]
struct LoadControl {
    pause: AtomicBool,
    stop: AtomicBool,
}

impl Load {
    /// Starts `sessions` sessions and spreads them over the members.
    ///
    /// # Panics
    /// If a session cannot be opened.
    pub fn start(members: &[SocketAddr], sessions: usize) -> Self {
        let mut session = Session::open(members, TIMEOUT_MS).expect("open a session to prepare the load");
        let roots = (0..sessions).map(session_root);
        let counters = roots.clone().map(|root| format!("{root}/counter"));
        for path in [ROOT.to_owned(), SHARED.to_owned()].into_iter().chain(roots).chain(counters) {
            let created = session
                .call_until_answered(&Op::create(&path, b"", flags::PERSISTENT))
                .expect("prepare the load");
            assert!([0, NODE_EXISTS].contains(&created.err), "create {path}: {created:?}");
        }
        let _closed = session.call(&Op::close_session());

        let control = Arc::new(LoadControl::default());
        let workers = (0..sessions)
            .map(|number| {
                let mut members = members.to_vec();
                let offset = number % members.len().max(1);
                members.rotate_left(offset);
                let session = Session::open(&members, TIMEOUT_MS).expect("open a session of the load");

                let shared = Arc::new(WorkerState::default());
                {
                    let mut record = lock(&shared.record);
                    record.number = number;
                    record.session = session.id();
                }

                let writer = LoadWriter { session, shared: Arc::clone(&shared), number, step: 0 };
                let control = Arc::clone(&control);
                let thread = std::thread::spawn(move || writer.run(&control));
                Worker { thread: Some(thread), shared }
            })
            .collect();
        Self { workers, control }
    }

    /// Number of acknowledged writes so far.
    pub fn acknowledged(&self) -> u64 {
        self.workers.iter().map(|worker| worker.shared.acknowledged.load(Ordering::SeqCst)).sum()
    }

    /// Waits until each session has received `more` further acknowledgements.
    ///
    /// # Panics
    /// If a session makes no progress.
    #[track_caller]
    pub fn wait_for_progress(&self, more: u64) {
        let count = |worker: &Worker| worker.shared.acknowledged.load(Ordering::SeqCst);
        self.hurry(more);

        for worker in &self.workers {
            let condition = format!("a session had {more} more acknowledged writes");
            wait::until(&condition, || {
                let ended = worker.shared.has_ended.load(Ordering::SeqCst);
                let violations = &lock(&worker.shared.record).violations;
                assert!(!ended, "a session of the load ended unexpectedly: {violations:?}");
                (count(worker) >= worker.shared.awaited.load(Ordering::SeqCst)).then_some(())
            });
        }

        // Wake the fastest sessions, which may already have slowed down.
        self.hurry(0);
    }

    /// Lets each session make this many writes at full speed, plus [`FURTHER_WRITES`].
    fn hurry(&self, writes: u64) {
        for Worker { thread, shared } in &self.workers {
            shared.awaited.store(shared.acknowledged.load(Ordering::SeqCst) + writes, Ordering::SeqCst);
            thread.iter().for_each(|handle| handle.thread().unpark());
        }
    }

    /// Pauses all sessions once they are connected with no request in flight. The sessions stay
    /// alive. Returns their records.
    ///
    /// # Panics
    /// If a session does not become idle in time.
    #[track_caller]
    pub fn pause(&self) -> Vec<WriteRecord> {
        for worker in &self.workers {
            worker.shared.is_idle.store(false, Ordering::SeqCst);
        }
        self.control.pause.store(true, Ordering::SeqCst);

        for worker in &self.workers {
            wait::until("all sessions of the load were connected and idle", || {
                let ended = worker.shared.has_ended.load(Ordering::SeqCst);
                (ended || worker.shared.is_idle.load(Ordering::SeqCst)).then_some(())
            });
        }
        self.records()
    }

    /// Continues after [`Self::pause`].
    pub fn resume(&self) {
        self.control.pause.store(false, Ordering::SeqCst);
    }

    /// Records of all sessions so far.
    pub fn records(&self) -> Vec<WriteRecord> {
        let record = |worker: &Worker| lock(&worker.shared.record).clone();
        self.workers.iter().map(record).collect()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.control.stop.store(true, Ordering::SeqCst);
        // When a test fails, the members may be gone. Do not wait for the threads.
        if !std::thread::panicking() {
            for thread in self.workers.iter_mut().filter_map(|worker| worker.thread.take()) {
                let _ended = thread.join();
            }
        }
    }
}

/// The state of one session's thread.
struct LoadWriter {
    session: Session,
    shared: Arc<WorkerState>,
    number: usize,
    step: u64,
}

impl LoadWriter {
    fn run(mut self, control: &LoadControl) {
        let mut result = Ok(());
        while result.is_ok() && !control.stop.load(Ordering::SeqCst) {
            result =
                if control.pause.load(Ordering::SeqCst) { self.ping_while_paused() } else { self.write() };
            self.update_record(|record, session| record.connections_lost = session.connections_lost);
        }

        if let Err(reason) = result {
            self.update_record(|record, _| {
                record.violations.push(format!("the session was lost: {reason:?}"));
            });
        } else {
            let _closed = self.session.call(&Op::close_session());
        }

        self.shared.has_ended.store(true, Ordering::SeqCst);
    }

    fn update_record(&mut self, write: impl FnOnce(&mut WriteRecord, &Session)) {
        write(&mut lock(&self.shared.record), &self.session);
    }

    fn ping_while_paused(&mut self) -> Result<(), SessionLost> {
        if matches!(self.session.call(&Op::ping())?, CallOutcome::Reply(_)) {
            self.shared.is_idle.store(true, Ordering::SeqCst);
        }
        std::thread::sleep(Duration::from_millis(100));
        Ok(())
    }

    fn write(&mut self) -> Result<(), SessionLost> {
        let WorkerState { acknowledged, awaited, .. } = &*self.shared;
        if acknowledged.load(Ordering::SeqCst) > awaited.load(Ordering::SeqCst) + FURTHER_WRITES {
            std::thread::park_timeout(crate::size(STEP_PAUSE, Duration::ZERO));
        }

        self.step += 1;
        let root = session_root(self.number);
        self.write_named(format!("{root}/n{}", self.step), flags::PERSISTENT)?;
        self.write_sequential(&format!("{root}/q-"))?;

        if self.step % 16 == 1 {
            self.write_named(format!("{root}/e{}", self.step), flags::EPHEMERAL)?;
        }

        self.increment_counter(&format!("{root}/counter"), |record| &mut record.counter_writes)?;
        self.increment_counter(SHARED, |record| &mut record.shared_writes)?;
        self.read_own_write(&format!("{root}/counter"))
    }

    /// Sends a write and counts the acknowledgement. An error reply is a violation, because no
    /// write of the load may fail.
    fn call(&mut self, op: &Op) -> Result<CallOutcome, SessionLost> {
        let outcome = self.session.call(op)?;
        if let CallOutcome::Reply(reply) = &outcome {
            if reply.err == 0 {
                self.shared.acknowledged.fetch_add(1, Ordering::SeqCst);
            } else {
                // `NodeExists` (-110) here means that a create was sent once and executed twice.
                let violation = format!("{op:?} failed with error {}", reply.err);
                self.update_record(|record, _| record.violations.push(violation));
            }
        }
        Ok(outcome)
    }

    fn write_named(&mut self, path: String, flags: i32) -> Result<(), SessionLost> {
        let outcome = self.call(&Op::create(&path, znode_data(self.number, self.step).as_bytes(), flags))?;
        self.update_record(|record, _| {
            if flags == flags::EPHEMERAL {
                record.ephemeral.insert(path.clone());
            }
            record.fixed_names.insert(path, matches!(outcome, CallOutcome::Reply(_)));
        });
        Ok(())
    }

    fn write_sequential(&mut self, prefix: &str) -> Result<(), SessionLost> {
        let value = znode_data(self.number, self.step);
        let outcome = self.call(&Op::create(prefix, value.as_bytes(), flags::SEQUENTIAL))?;
        self.update_record(|record, _| match outcome {
            CallOutcome::Reply(reply) if reply.err == 0 => {
                if record.sequential.insert(reply.path(), value).is_some() {
                    record
                        .violations
                        .push(format!("the sequential name {} was assigned twice", reply.path()));
                }
            }
            CallOutcome::Reply(_) => {}
            CallOutcome::NoReply => {
                record.sequential_unknown.insert(value);
            }
        });
        Ok(())
    }

    fn increment_counter(
        &mut self,
        path: &str,
        counter: fn(&mut WriteRecord) -> &mut WriteCount,
    ) -> Result<(), SessionLost> {
        let outcome = self.call(&Op::set_data(path, znode_data(self.number, self.step).as_bytes(), -1))?;
        self.update_record(|record, _| {
            let count = counter(record);
            match outcome {
                CallOutcome::Reply(reply) if reply.err == 0 => {
                    let last_version = count.version;
                    let version = reply.stat().version;
                    count.acknowledged += 1;
                    count.version = version;
                    if version <= last_version {
                        record
                            .violations
                            .push(format!("{path} went from version {last_version} to {version}"));
                    }
                }
                CallOutcome::Reply(_) => {}
                CallOutcome::NoReply => count.unknown += 1,
            }
        });
        Ok(())
    }

    /// A session must see its own writes on every member.
    fn read_own_write(&mut self, path: &str) -> Result<(), SessionLost> {
        if let CallOutcome::Reply(reply) = self.session.call(&Op::get_data(path, false))? {
            self.update_record(|record, _| match reply.err {
                0 if reply.data().1.version >= record.counter_writes.version => {}
                _ => record
                    .violations
                    .push(format!("the session cannot read its own write of {path}: {reply:?}")),
            });
        }
        Ok(())
    }
}
