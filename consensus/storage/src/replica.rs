//! Holds the replicated state under one lock, and calls listeners after each apply.
//!
//! Clients take the read lock, and apply takes the write lock. It is a blocking lock, although its
//! users are async tasks, because it is usually held only briefly. Longer waits and longer applies
//! run in [`beside_other_tasks`], which hands the thread's other tasks over to another thread.

use std::sync::Arc;
use std::time::{Duration, Instant};

use machine::{Applied, Command, Machine, Record, RecordKey, without_walks};
use parking_lot::{RwLock, RwLockWriteGuard};
use proto::Zxid;
use proto::limits::{APPLY_LOCK_HOLD_MAX, APPLY_LOCK_WAIT, CLIENT_LOCK_WAIT};
use tokio::sync::Notify;

use runtime::beside_other_tasks;
use runtime::read_gate::ReadGate;

/// Changed records, in order; `None` for removed ones.
type Changes = Vec<(RecordKey, Option<Record>)>;

/// Callbacks after apply. The calls `applied` and `replaced` are made under the write lock.
pub trait ApplyListener: Send + Sync + 'static {
    /// The state was loaded from disk. Called once, before Raft starts and any command is applied.
    fn loaded(&self, _machine: &Machine) {}

    /// A command was applied. `machine` is the state right after it.
    fn applied(&self, machine: &Machine, command: &Command, applied: &Applied);

    /// A snapshot replaced the whole state. No `applied` call was made for the changes between
    /// `old` and `new`.
    fn replaced(&self, old: &Machine, new: &Machine);

    /// A snapshot begins to arrive, so the member needs memory for a second state until the result
    /// is dropped. Called without the lock.
    fn reserve_for_snapshot(&self) -> Box<dyn Send> {
        Box::new(())
    }

    /// Reports a measurement. Called from any thread, without the lock.
    fn measured(&self, _measurement: Measurement) {}
}

/// One measurement of this crate's work, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measurement {
    /// Log and state were opened; the time it took.
    Opened(Duration),
    /// Log entries were written and fsynced.
    LogSynced {
        /// Duration of write and fsync.
        took: Duration,
        /// Number of entries that one fsync covered.
        entries: usize,
    },
    /// Time that the first transaction of an entry waited on this member, as the leader.
    Batched(Duration),
    /// This member, as the leader, appended an entry of this size in bytes.
    Proposed(usize),
    /// Time from appending that entry to applying it here.
    Committed(Duration),
    /// Time from the leader's timestamp on a transaction to its apply here, by the clocks of the
    /// two members.
    Propagated(Duration),
    /// Transactions were applied while the state was locked once.
    Applied {
        /// Duration of the lock. The member answers no client meanwhile.
        took: Duration,
        /// The last zxid.
        zxid: Zxid,
    },
    /// The state on disk was flushed and is durable.
    StateFlushed {
        /// Duration of the flush.
        took: Duration,
        /// The last zxid applied when the flush began.
        zxid: Zxid,
    },
    /// A snapshot from another member was installed; the time it took.
    SnapshotInstalled(Duration),
}

/// Callbacks after apply inside this crate. They run before the [`ApplyListener`], under the same
/// write lock, so they must be quick and must not use the replica.
pub trait ApplyHook: Send + Sync {
    /// `command` was applied with the result `applied`; `machine` is the state right after it.
    fn applied(&self, machine: &Machine, command: &Command, applied: &Applied);

    /// A snapshot replaced the whole state. No `applied` call was made for the changes it contains.
    fn replaced(&self, machine: &Machine);
}

/// This member's copy of the replicated state.
pub struct Replica {
    machine: RwLock<Machine>,
    hooks: Vec<Arc<dyn ApplyHook>>,
    listener: Arc<dyn ApplyListener>,
    /// Notified once after each batch of commands, and after each snapshot.
    changed: Notify,
    /// Closed while a client is in a long wait for the lock, so that the others need not block too.
    pub read_gate: ReadGate,
}

impl Replica {
    /// Creates the replica from the state loaded from disk.
    pub fn new(machine: Machine, hooks: Vec<Arc<dyn ApplyHook>>, listener: Arc<dyn ApplyListener>) -> Self {
        Self {
            machine: RwLock::new(machine),
            hooks,
            listener,
            changed: Notify::new(),
            read_gate: ReadGate::default(),
        }
    }

    /// Reports a measurement to the listener.
    pub fn measured(&self, measurement: Measurement) {
        self.listener.measured(measurement);
    }

    /// See [`ApplyListener::reserve_for_snapshot`].
    pub fn reserve_for_snapshot(&self) -> Box<dyn Send> {
        self.listener.reserve_for_snapshot()
    }

    /// Reads the state for a task of Raft's runtime. It blocks the writer, so `read` must be short,
    /// and must not [walk](Self::walk) the state. While it waits for a long apply, the runtime's
    /// other tasks keep running.
    pub fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        let machine = self.machine.try_read().unwrap_or_else(|| beside_other_tasks(|| self.machine.read()));
        without_walks(|| read(&machine))
    }

    /// Like [`Self::read`], for an iteration over all znodes, sessions or watches, or over a part
    /// of them. Another thread runs Raft's tasks meanwhile.
    pub fn walk<T>(&self, walk: impl FnOnce(&Machine) -> T) -> T {
        beside_other_tasks(|| walk(&self.machine.read()))
    }

    /// Reads the state for a client. During a short apply it blocks the thread, which is cheaper
    /// than handing the thread's other tasks over. During a long apply, those tasks keep running.
    pub fn read_blocking<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        let machine = self.machine.try_read_for(CLIENT_LOCK_WAIT).unwrap_or_else(|| {
            let _waiting = self.read_gate.close();
            beside_other_tasks(|| self.machine.read())
        });
        read(&machine)
    }

    /// Reads the state, unless that would have to wait.
    pub fn try_read<T>(&self, read: impl FnOnce(&Machine) -> T) -> Option<T> {
        self.machine.try_read().map(|machine| read(&machine))
    }

    /// Waits until an apply or a snapshot makes the state meet `condition`. It may miss a transient
    /// state. `condition` blocks the writer, so it must be short.
    pub async fn wait_for(&self, condition: impl Fn(&Machine) -> bool) {
        loop {
            // Created before the read, so that a change right after the read is not missed.
            let changed = self.changed.notified();
            if self.read(&condition) {
                return;
            }
            changed.await;
        }
    }

    /// Applies `commands`, and appends the records that they change to `changes`.
    ///
    /// All members apply an entry at about the same time. If a long apply stopped their heartbeats,
    /// they would elect a new leader. So Raft's other tasks keep running during the apply, and also
    /// while it waits for a long read.
    pub fn apply(&self, commands: &[Command], changes: &mut Changes) {
        let mut rest = commands;
        let mut locked = self.machine.try_write_for(APPLY_LOCK_WAIT);

        // The usual case: the lock is free and the commands touch few znodes and watches. The other
        // tasks of this thread can wait that long.
        if let Some(machine) = locked.take_if(|machine| !machine.is_bulk(commands)) {
            rest = without_walks(|| self.apply_locked(machine, rest, changes));
        }

        // The remaining commands are applied in steps, with the lock released in between.
        if !rest.is_empty() {
            beside_other_tasks(|| {
                while !rest.is_empty() {
                    let machine = locked.take().unwrap_or_else(|| self.machine.write());
                    rest = self.apply_locked(machine, rest, changes);
                }
            });
        }

        self.changed.notify_waiters();
    }

    /// Applies commands until [`APPLY_LOCK_HOLD_MAX`] has passed. Returns the rest.
    fn apply_locked<'a>(
        &self,
        mut machine: RwLockWriteGuard<'_, Machine>,
        commands: &'a [Command],
        changes: &mut Changes,
    ) -> &'a [Command] {
        let started = Instant::now();
        let mut commands = commands.iter();
        for command in commands.by_ref() {
            #[cfg(any(test, feature = "simulation"))]
            let altered = runtime::injected_bugs::altered_command(&machine, command);
            #[cfg(any(test, feature = "simulation"))]
            let command = altered.as_ref().unwrap_or(command);

            let applied = machine.apply(command);
            for hook in &self.hooks {
                hook.applied(&machine, command, &applied);
            }
            self.listener.applied(&machine, command, &applied);

            if started.elapsed() >= APPLY_LOCK_HOLD_MAX {
                break;
            }
        }

        // Taking the vector over saves a copy.
        if changes.is_empty() {
            *changes = machine.take_changes();
        } else {
            changes.append(&mut machine.take_changes());
        }

        let took = started.elapsed();
        let zxid = machine.last_zxid();
        if commands.len() == 0 {
            drop(machine);
        } else {
            // Otherwise this thread would retake the lock before a waiting reader wakes up.
            RwLockWriteGuard::unlock_fair(machine);
        }

        self.measured(Measurement::Applied { took, zxid });
        commands.as_slice()
    }

    /// Frees the memory of the history. Only [`Self::replace`] may follow, and no apply.
    pub fn discard_history(&self) {
        // Dropping the history is slow, so it happens after the lock is released.
        let _history = self.machine.write().discard_history();
    }

    /// Replaces the whole state by that of a snapshot.
    pub fn replace(&self, new: Machine) {
        // Dropping a large state is slow, so it happens after the lock is released.
        let _old = {
            let mut machine = self.machine.write();
            let old = std::mem::replace(&mut *machine, new);
            for hook in &self.hooks {
                hook.replaced(&machine);
            }
            self.listener.replaced(&old, &machine);
            old
        };

        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::mpsc;
    use std::task::{Poll, Waker};

    use futures_util::FutureExt;
    use machine::{Action, EntryFlags, Operation};
    use parking_lot::Mutex;
    use proto::request::Write;
    use proto::{Attachment, OpCode, Seq, SessionId, Version, limits};

    use super::*;

    /// Only a failing test waits this long.
    const WAIT_MAX: Duration = Duration::from_secs(30);

    /// Holds an apply until it receives a message.
    struct HeldApply {
        begun: mpsc::Sender<()>,
        release: Mutex<mpsc::Receiver<()>>,
    }

    impl ApplyListener for HeldApply {
        fn applied(&self, _machine: &Machine, _command: &Command, _applied: &Applied) {
            self.begun.send(()).unwrap();
            self.release.lock().recv_timeout(WAIT_MAX).expect("no other task ran during the apply");
        }

        fn replaced(&self, _old: &Machine, _new: &Machine) {}
    }

    /// Makes each transaction last as long as the lock may be held, and counts the acquisitions.
    #[derive(Default)]
    struct SlowApply {
        holds: Mutex<usize>,
    }

    impl ApplyListener for SlowApply {
        fn applied(&self, _machine: &Machine, _command: &Command, _applied: &Applied) {
            std::thread::sleep(APPLY_LOCK_HOLD_MAX);
        }

        fn replaced(&self, _old: &Machine, _new: &Machine) {}

        fn measured(&self, _measurement: Measurement) {
            *self.holds.lock() += 1;
        }
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "grows with the state")]
    fn task_of_raft_cannot_walk_the_tree_in_a_read() {
        let replica = Replica::new(Machine::new(), Vec::new(), Arc::new(SlowApply::default()));
        assert_eq!(replica.walk(|machine| machine.expirable_znodes(None).count()), 0);
        replica.read(|machine| machine.expirable_znodes(None).count());
    }

    #[test]
    fn long_transactions_do_not_share_a_lock() {
        let listener = Arc::new(SlowApply::default());
        let replica = Replica::new(Machine::new(), Vec::new(), listener.clone());
        replica.apply(&[large_multi(), large_multi(), large_multi()], &mut Vec::new());
        assert_eq!(*listener.holds.lock(), 3);
    }

    #[test]
    fn wait_ends_with_the_apply_or_snapshot_that_meets_its_condition() {
        let replica = Replica::new(Machine::new(), Vec::new(), Arc::new(SlowApply::default()));
        let apply_at = |time| replica.apply(&[Command { time, ..large_multi() }], &mut Vec::new());

        let mut applied = Box::pin(replica.wait_for(|machine| machine.clock() == 2));
        for time in [1, 2] {
            assert!(applied.as_mut().now_or_never().is_none());
            apply_at(time);
        }
        assert!(applied.now_or_never().is_some());

        let mut replaced = Box::pin(replica.wait_for(|machine| machine.clock() != 2));
        assert!(replaced.as_mut().now_or_never().is_none());
        replica.replace(Machine::new());
        assert!(replaced.now_or_never().is_some());
    }

    fn large_multi() -> Command {
        let check = Write::Check { path: "/".into(), version: Version::ANY };
        let write = Some(Write::Multi(vec![check; limits::APPLY_BULK_ITEMS + 1]));
        let action = Action::Write {
            session: SessionId::from_wire(1),
            attachment: Attachment::new(1),
            seq: Seq::new(1),
            identities: Default::default(),
            operation: Operation { op: OpCode::Multi, write },
        };
        Command { time: 0, flags: EntryFlags::default(), action }
    }

    #[test]
    fn tasks_of_raft_go_on_during_a_long_apply_and_while_a_reader_waits_for_it() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (begun, has_begun) = mpsc::channel();
        let (release, is_released) = mpsc::channel();
        let listener = HeldApply { begun: begun.clone(), release: Mutex::new(is_released) };
        let replica = Arc::new(Replica::new(Machine::new(), Vec::new(), Arc::new(listener)));

        let writer = replica.clone();
        let apply = runtime.spawn(async move { writer.apply(&[large_multi()], &mut Vec::new()) });
        has_begun.recv().unwrap();
        let read = runtime.spawn(async move {
            begun.send(()).unwrap();
            replica.read(|_| ());
        });
        has_begun.recv().unwrap();
        runtime.spawn(async move { release.send(()) });

        runtime.block_on(apply).unwrap();
        runtime.block_on(read).unwrap();
    }

    #[test]
    fn clients_go_on_while_one_of_them_waits_for_a_long_apply() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (begun, has_begun) = mpsc::channel();
        let (release, is_released) = mpsc::channel();
        let listener = HeldApply { begun: begun.clone(), release: Mutex::new(is_released) };
        let replica = Arc::new(Replica::new(Machine::new(), Vec::new(), Arc::new(listener)));

        let writer = replica.clone();
        let apply = std::thread::spawn(move || writer.apply(&[large_multi()], &mut Vec::new()));
        has_begun.recv().unwrap();
        let reader = replica.clone();
        let read = runtime.spawn(async move {
            begun.send(()).unwrap();
            reader.read_blocking(|_| ());
        });
        has_begun.recv().unwrap();

        // This task runs only if the reader has given up the only thread.
        let other = runtime.spawn(async move {
            assert!(!replica.read_gate.is_open(Waker::noop()));
            release.send(()).unwrap();
            poll_fn(|cx| if replica.read_gate.is_open(cx.waker()) { Poll::Ready(()) } else { Poll::Pending })
                .await;
        });

        apply.join().unwrap();
        runtime.block_on(read).unwrap();
        runtime.block_on(other).unwrap();
    }

    #[test]
    fn tasks_of_raft_go_on_while_an_apply_waits_for_a_long_read() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (signal, signals) = mpsc::channel();
        let replica = Arc::new(Replica::new(Machine::new(), Vec::new(), Arc::new(SlowApply::default())));

        let apply = replica.read_blocking(|_| {
            let writer = replica.clone();
            let begun = signal.clone();
            let apply = runtime.spawn(async move {
                begun.send(()).unwrap();
                writer.apply(&[large_multi()], &mut Vec::new());
            });
            signals.recv().unwrap();
            runtime.spawn(async move { signal.send(()) });
            signals.recv_timeout(WAIT_MAX).expect("no other task ran during the read");
            apply
        });
        runtime.block_on(apply).unwrap();
    }
}
