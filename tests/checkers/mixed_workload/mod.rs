//! Runs a random mix of clients against overloaded members, and checks what each client has seen.
//!
//! A limit that protects a member from one client can harm another. So the workload mixes many
//! kinds of client ([`profile`]): fast, slow, distant and paused readers, clients that block in a
//! write, and clients with large values or many watches. One more client writes a burst of changes,
//! which most others watch. Each [`client`] holds a lock, and pings and reconnects over its
//! [`link`] as a library does.
//!
//! The oracles apply to every client:
//!
//! * A client that reads and pings keeps its session. Without faults, it keeps its connection too.
//! * No client hears from its member after another client has seen its lock free.
//! * A connection receives nothing later than one second after the end of its session.
//! * The lock of a dead client becomes free.
//! * Each watch receives all its [`events`], in order, and before a reply that shows the change.
//!
//! The workload needs only tokio's clock and a [`Network`], so the same code runs in the simulation
//! and against real members.

mod client;
mod events;
mod link;
mod profile;

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use client::Client;
use events::{CHANGES_PER_WRITE, awaited_path, changed_path, value_path};
use fastrand::Rng;
use harness::Op;
use harness::op::flags::PERSISTENT;
use profile::{Fate, Profile};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

/// The number of session timeouts after which an unfinished workload counts as starved.
const TIMEOUTS_MAX: u32 = 40;

/// A stream to a member.
pub trait WorkloadStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> WorkloadStream for S {}

/// An attempt to open a stream.
pub type Dialing<'a> = Pin<Box<dyn Future<Output = Option<Box<dyn WorkloadStream>>> + Send + 'a>>;

/// Connects the clients to the members, which are numbered from 0.
pub trait Network: Send + Sync {
    /// Opens a stream. If it `is_narrow`, its buffers must be smaller than a large value.
    fn dial(&self, member: usize, is_narrow: bool) -> Dialing<'_>;
}

/// The size of a mixed workload.
#[derive(Clone, Debug)]
pub struct WorkloadSettings {
    /// The number of members.
    pub members: usize,
    /// The member to which most clients connect first.
    pub overloaded_member: usize,
    /// The number of clients.
    pub clients: usize,
    /// How many of them may have large values or many watches.
    pub heavy_clients: usize,
    /// The timeout of each session.
    pub timeout: Duration,
    /// The size of a large value.
    pub value_bytes: usize,
    /// The number of one-shot watches of a client that has many.
    pub watches: usize,
    /// The number of changes in the burst.
    pub changes: usize,
    /// The speed of a slow reader.
    pub slow_bytes_per_second: Range<usize>,
    /// Whether members or their links fail meanwhile.
    pub has_faults: bool,
}

/// The combined result of all clients.
#[derive(Clone, Debug, Default)]
pub struct WorkloadReport {
    /// The violated guarantees.
    pub violations: Vec<String>,
    /// The events that were checked.
    pub events: usize,
    /// The connections that were lost.
    pub disconnects: usize,
    /// The sessions that ended before the workload did, whether or not they should have.
    pub ended_sessions: usize,
}

/// What the clients share.
struct Shared {
    settings: WorkloadSettings,
    network: Box<dyn Network>,
    progress: Mutex<Progress>,
}

/// The progress of the workload, which all clients read and update.
#[derive(Default)]
struct Progress {
    report: WorkloadReport,
    /// The number of clients that have their lock and their watches.
    ready: usize,
    /// The clients that have not finished, by their numbers.
    running: BTreeMap<usize, Profile>,
    /// When the load began.
    began_at: Option<Instant>,
    /// Whether all changes are written, and all faults are over.
    is_over: bool,
    /// When any client first saw each lock free, by the number of its holder.
    freed_at: BTreeMap<usize, Instant>,
}

impl Shared {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("no client panics")
    }
}

/// Runs a mixed workload on an empty tree. `faults` begins together with the load.
pub async fn run(
    seed: u64,
    settings: WorkloadSettings,
    network: Box<dyn Network>,
    faults: impl Future<Output = ()>,
) -> WorkloadReport {
    let time_max = settings.timeout * TIMEOUTS_MAX;
    let shared = Arc::new(Shared { settings, network, progress: Mutex::default() });
    let outcome = tokio::time::timeout(time_max, drive(seed, &shared, faults)).await;

    let mut report = shared.progress().report.clone();
    match outcome {
        Ok(Ok(())) => {}
        Ok(Err(client::Expired)) => report.violations.push("the writer has lost its session".to_owned()),
        Err(_) => {
            let waits = |(number, profile)| format!("client {number} waits after {time_max:?}: {profile:?}");
            report
                .violations
                .push(format!("the workload does not end, with {} disconnects", report.disconnects));
            report.violations.extend(shared.progress().running.iter().map(waits));
        }
    }
    report
}

/// Prepares the tree, starts the clients, writes the burst, and checks that dead clients lose their
/// locks.
async fn drive(
    seed: u64,
    shared: &Arc<Shared>,
    faults: impl Future<Output = ()>,
) -> Result<(), client::Expired> {
    let settings = &shared.settings;
    let mut random = Rng::with_seed(seed);
    let mut writer = Client::new(shared.clone(), settings.clients, Profile::writer(settings));
    writer.call_all(initial_znodes(settings)).await?;
    writer.prepare().await?;

    let profiles: Vec<_> =
        (0..settings.clients).map(|number| Profile::draw(&mut random, number, settings)).collect();
    let spawn = |(number, profile)| tokio::spawn(Client::new(shared.clone(), number, profile).run());
    let tasks: Vec<_> = profiles.iter().copied().enumerate().map(spawn).collect();
    writer.idle_until(|progress| progress.ready == settings.clients).await?;

    let began_at = Instant::now();
    shared.progress().began_at = Some(began_at);
    let has_healed = std::cell::Cell::new(false);
    let load = async {
        writer.call_all(burst(settings)).await?;
        writer.idle_until(|_| has_healed.get() && began_at.elapsed() > settings.timeout).await
    };
    let faults = async {
        faults.await;
        has_healed.set(true);
    };
    tokio::join!(load, faults).0?;
    shared.progress().is_over = true;

    let free_by = Instant::now() + 3 * settings.timeout;
    for (number, _) in profiles.iter().enumerate().filter(|(_, profile)| profile.fate == Fate::Dies) {
        writer
            .idle_until(|progress| progress.freed_at.contains_key(&number) || Instant::now() > free_by)
            .await?;
        if !shared.progress().freed_at.contains_key(&number) {
            shared
                .progress()
                .report
                .violations
                .push(format!("too late: dead client {number} keeps its lock"));
        }
    }

    for task in tasks {
        task.await.expect("no client panics");
    }
    Ok(())
}

fn create(path: &str) -> Op {
    Op::create(path, b"", PERSISTENT)
}

fn initial_znodes(settings: &WorkloadSettings) -> Vec<Op> {
    let parents = ["/locks", "/changed", "/awaited", "/values"].map(create);
    let changed = (0..CHANGES_PER_WRITE).map(|index| create(&changed_path(index)));
    let value = vec![7; settings.value_bytes];
    let values =
        (0..settings.heavy_clients).map(|client| Op::create(&value_path(client), &value, PERSISTENT));
    parents.into_iter().chain(changed).chain(values).collect()
}

/// The versions make each write take effect once, however often a reconnect repeats it.
fn burst(settings: &WorkloadSettings) -> Vec<Op> {
    let change = |number| {
        let version = i32::try_from(number / CHANGES_PER_WRITE).expect("a burst is short");
        Op::set_data(&changed_path(number % CHANGES_PER_WRITE), b"", version)
    };

    let changes: Vec<_> = (0..settings.changes).map(change).collect();
    let creates: Vec<_> = (0..settings.watches).map(|index| create(&awaited_path(index))).collect();
    changes.chunks(CHANGES_PER_WRITE).chain(creates.chunks(CHANGES_PER_WRITE)).map(Op::multi).collect()
}
