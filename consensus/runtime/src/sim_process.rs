//! Runs the tasks of one simulated member process. A crash ends them all at once.
//!
//! All members of a simulation share one thread and one tokio runtime. A [`SimProcess`] groups the
//! tasks of one member, so that they can be paused or killed together. Each task is wrapped in a
//! [`ProcessFuture`], which makes its process the [`current`] one while it is polled. That is how
//! the code under test finds its clock, its random numbers and its injected bug.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

use super::injected_bugs::Bug;
use super::invariant_checker::InvariantChecker;
use super::rng::{SimRng, sleep_unless_zero};

thread_local! {
    static RUNS_SIMULATION: Cell<bool> = const { Cell::new(false) };
    static CURRENT: RefCell<Option<Arc<SimProcess>>> = const { RefCell::new(None) };
}

/// The process whose task runs now, or `None` outside a simulation.
pub fn current() -> Option<Arc<SimProcess>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Marks this thread as one that runs simulations.
pub fn mark_thread() {
    RUNS_SIMULATION.set(true);
}

/// Whether this thread runs simulations, inside or outside of their processes.
pub(crate) fn is_simulation() -> bool {
    RUNS_SIMULATION.get()
}

/// Records a wait on a watch channel whose senders are all gone, which returns at once. Panics if a
/// task loops on such a wait, because simulated time would stand still.
pub(super) fn record_futile_wait() {
    const WAITS_AT_ONCE_MAX: u32 = 10_000;
    thread_local!(static WAITS: Cell<Option<(Instant, u32)>> = const { Cell::new(None) });

    let now = Instant::now();
    let waits = WAITS.get().filter(|(at, _)| *at == now).map_or(0, |(_, waits)| waits);
    assert!(waits < WAITS_AT_ONCE_MAX, "a task keeps waiting without a sender");
    WAITS.set(Some((now, waits + 1)));
}

/// Calls `read` with the process whose task runs now.
pub(crate) fn with_current<T>(read: impl FnOnce(Option<&Arc<SimProcess>>) -> T) -> T {
    CURRENT.with_borrow(|process| read(process.as_ref()))
}

/// The tasks of a process that share their threads, and so are blocked together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskGroup {
    /// The tasks of this crate.
    Raft,
    /// The tasks of a workload, which serve clients.
    Clients,
}

/// One run of a simulated member, from its start to its crash or shutdown.
pub struct SimProcess {
    /// The member's id.
    pub member: u64,
    /// Receives the events of all processes.
    pub checker: Arc<InvariantChecker>,
    /// The source of its random numbers.
    pub rng: SimRng,
    /// The bug that is injected into its code, if any.
    pub bug: Option<Bug>,
    /// See [`super::tiny_stores`].
    pub(crate) has_tiny_stores: bool,
    /// How often its tasks were polled.
    wakeups: AtomicU64,
    inner: Mutex<ProcessState>,
}

struct ProcessState {
    killed: bool,
    panicked: bool,
    /// Offset of its wall clock, in milliseconds.
    clock_offset: i64,
    /// While it is paused, the tasks to wake on resume.
    paused: Option<Vec<Waker>>,
    /// A group that keeps running during the pause.
    exempt: Option<TaskGroup>,
    resumed_at: Option<Instant>,
    tasks: Vec<AbortHandle>,
    /// The length of `tasks` at which the finished ones are removed.
    prune_at: usize,
}

impl SimProcess {
    /// Creates a process of `member` with its own random numbers.
    pub fn new(
        member: u64,
        checker: Arc<InvariantChecker>,
        bug: Option<Bug>,
        has_tiny_stores: bool,
        seed: u64,
    ) -> Arc<Self> {
        let inner = ProcessState {
            killed: false,
            panicked: false,
            clock_offset: 0,
            paused: None,
            exempt: None,
            resumed_at: None,
            tasks: Vec::new(),
            prune_at: 64,
        };
        let rng = SimRng::new(seed);
        let wakeups = AtomicU64::new(0);
        Arc::new(Self { member, checker, rng, bug, has_tiny_stores, wakeups, inner: Mutex::new(inner) })
    }

    /// Starts a task of this crate that ends with this process.
    pub fn spawn<F>(self: &Arc<Self>, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_in(TaskGroup::Raft, Box::pin(future))
    }

    /// Starts a task in `group` that ends with this process.
    pub fn spawn_in<T: Send + 'static>(
        self: &Arc<Self>,
        group: TaskGroup,
        future: BoxFuture<'static, T>,
    ) -> JoinHandle<T> {
        let task = super::spawn_unowned(ProcessFuture { process: self.clone(), group, future: Some(future) });

        let mut inner = self.inner.lock();
        if inner.killed {
            task.abort();
            return task;
        }

        inner.tasks.push(task.abort_handle());
        if inner.tasks.len() >= inner.prune_at {
            inner.tasks.retain(|task| !task.is_finished());
            inner.prune_at = 64.max(2 * inner.tasks.len());
        }
        task
    }

    /// Kills the process: none of its tasks runs again.
    pub fn kill(&self) {
        let tasks = {
            let mut inner = self.inner.lock();
            inner.killed = true;
            std::mem::take(&mut inner.tasks)
        };
        tasks.iter().for_each(AbortHandle::abort);
    }

    /// Whether one of its tasks has panicked.
    pub fn has_panicked(&self) -> bool {
        self.inner.lock().panicked
    }

    /// How often its tasks were woken.
    pub fn wakeups(&self) -> u64 {
        self.wakeups.load(Ordering::Relaxed)
    }

    /// Its wall clock, in milliseconds since the epoch.
    pub fn wall_clock(&self) -> i64 {
        1_700_000_000_000 + i64::try_from(self.checker.now()).unwrap_or(0) + self.inner.lock().clock_offset
    }

    /// Sets its wall clock `ahead` milliseconds ahead of simulated time.
    pub fn set_clock(&self, ahead: i64) {
        self.inner.lock().clock_offset = ahead;
    }

    /// Suspends its tasks while time passes. One group may be exempt, as when only the thread of
    /// the other group is blocked.
    pub fn pause_except(&self, exempt: Option<TaskGroup>) {
        let mut inner = self.inner.lock();
        // A group stays exempt only if an earlier pause that still lasts has exempted it too.
        inner.exempt = exempt.filter(|_| inner.paused.is_none() || inner.exempt == exempt);
        inner.paused.get_or_insert_default();
    }

    /// Resumes its tasks, each up to 3 ms late. A real process does not run them all at one instant
    /// either, so a task may act on a view that another one is about to correct.
    pub fn resume(&self) {
        let Some(waiting) = self.inner.lock().paused.take() else { return };
        self.inner.lock().resumed_at = Some(Instant::now());
        for waker in waiting {
            let delay = self.rng.millis(0..4);
            super::spawn_unowned(async move {
                sleep_unless_zero(delay).await;
                waker.wake();
            });
        }
    }

    /// Whether it is paused, or was paused less than `time` ago.
    pub fn was_paused_within(&self, time: Duration) -> bool {
        let inner = self.inner.lock();
        inner.paused.is_some() || inner.resumed_at.is_some_and(|at| at.elapsed() < time)
    }
}

/// A future that runs as part of a process.
struct ProcessFuture<T> {
    process: Arc<SimProcess>,
    group: TaskGroup,
    future: Option<BoxFuture<'static, T>>,
}

impl<T> Future for ProcessFuture<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        if let ProcessState { paused: Some(paused), exempt, .. } = &mut *self.process.inner.lock()
            && *exempt != Some(self.group)
        {
            paused.push(cx.waker().clone());
            return Poll::Pending;
        }

        self.process.wakeups.fetch_add(1, Ordering::Relaxed);
        let _entered = CurrentProcessGuard::new(self.process.clone());
        self.future.as_mut().expect("the future is present until drop").as_mut().poll(cx)
    }
}

impl<T> Drop for ProcessFuture<T> {
    fn drop(&mut self) {
        let _entered = CurrentProcessGuard::new(self.process.clone());
        self.future = None;
    }
}

/// Makes a process the current one until it is dropped, and records a panic in that process. It
/// holds the process that was current before.
struct CurrentProcessGuard(Option<Arc<SimProcess>>);

impl CurrentProcessGuard {
    fn new(process: Arc<SimProcess>) -> Self {
        Self(CURRENT.replace(Some(process)))
    }
}

impl Drop for CurrentProcessGuard {
    fn drop(&mut self) {
        let left = CURRENT.replace(self.0.take());
        if let Some(process) = left.filter(|_| std::thread::panicking()) {
            process.inner.lock().panicked = true;
        }
    }
}
