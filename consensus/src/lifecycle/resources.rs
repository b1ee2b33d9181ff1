//! Opens the log, the state and the network before a member starts, and closes them.
//!
//! The log and the state are separate directories, and either can be missing, damaged or from
//! another member. So [`open`] first checks which of them exist, then opens both, repairs the log
//! if possible, and checks that they belong together. After any failure, both are closed again.

use std::fs;
use std::future::Future;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use machine::Machine;
use runtime::{Config, Fault, durable};
use storage::cluster_id::check_same_cluster;
use storage::disk_space::{DiskSpace, StateSize};
use storage::log::{Log, LogStore};
use storage::offline::{DataDirs, log_link};
use storage::state::{self, AppliedPosition, StateStore};
use tracing::warn;

use crate::lifecycle::reconcile::is_log_old;
use crate::peer::{TcpTransport, Transport};

/// The opened resources of a member.
pub(crate) struct Resources {
    pub(crate) log: LogStore,
    pub(crate) store: StateStore,
    pub(crate) machine: Machine,
    /// How far the state has applied the log.
    pub(crate) progress: AppliedPosition,
    pub(crate) network: Arc<dyn Transport>,
    pub(crate) disk_space: Arc<DiskSpace>,
    pub(crate) close: CloseFuture,
}

/// Closes log and state. The first caller to await it does the work. It must complete before the
/// process exits, in every case, because RocksDB aborts otherwise.
pub(crate) type CloseFuture = Shared<BoxFuture<'static, ()>>;

/// Wraps the work that closes all resources.
pub(crate) fn close_future(work: impl Future<Output = ()> + Send + 'static) -> CloseFuture {
    work.boxed().shared()
}

/// Creates a private directory. It is durable on return.
fn create_dir(path: &Path) -> Result<(), Fault> {
    let parent = path.parent().unwrap_or(path);
    runtime::create_private_dir(path)
        .map_err(|error| Fault::disk(format!("create the directory {}", path.display()), error))?;
    durable::fsync(parent)
        .map_err(|error| Fault::disk(format!("fsync the directory {}", parent.display()), error))
}

/// Refuses to start with an empty tree where ZooKeeper has left data. Applications would conclude
/// that their znodes had been deleted.
fn check_no_zookeeper_data(dir: &Path) -> Result<(), Fault> {
    let directory = dir.join("version-2");
    let is_data = |name: &str| name.starts_with("snapshot.") || name.starts_with("log.");
    let has_data = match fs::read_dir(&directory) {
        Ok(files) => files.flatten().any(|file| is_data(&file.file_name().to_string_lossy())),
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    };
    if !has_data {
        return Ok(());
    }

    Err(Fault::Other(format!(
        "{} contains ZooKeeper data. Convert it with `corral import`. To begin with an empty tree, or to \
         receive the tree from other members, move that directory away",
        directory.display()
    )))
}

/// Opens log and state on disk. The state is not read if the caller has it `in_memory`.
pub(crate) fn open(
    config: &Config,
    network: TcpTransport,
    in_memory: Option<Machine>,
) -> Result<Resources, Fault> {
    // An offline command may have been interrupted while it installed new data.
    let dirs = DataDirs::of(config);
    if let Some(report) = dirs.resume_installation()? {
        warn!("{report}");
    }

    let has_log = Log::exists_in(&dirs.log);
    let has_state = state::exists_in(&dirs.state);
    // Empty disks are claimed for this start, at least until the log is locked.
    let _claim = if has_log || has_state {
        None
    } else {
        check_no_zookeeper_data(&config.data_dir)?;
        check_no_zookeeper_data(&config.log_dir)?;
        Some(dirs.claim_for_start()?)
    };
    if !has_log && has_state {
        log_link::handle_missing_log(config, &dirs)?;
    }
    create_dir(&dirs.log)?;
    create_dir(&dirs.state)?;

    let disk_space = Arc::new(DiskSpace::of(config, &dirs.log, &dirs.state));
    let log_bytes_max = disk_space.log_bytes_max(&config.retention);
    let open_log =
        || Log::open(&dirs.log, config.member, config.sync_delay, log_bytes_max, disk_space.log.clone());
    let open_state = || StateStore::open(&dirs.state, disk_space.state.clone(), in_memory);
    let (log, state) = if has_state {
        // In parallel: each reads all its files, and neither needs the other.
        std::thread::scope(|scope| {
            let state = scope.spawn(open_state);
            (open_log(), state.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    } else {
        // The log first, because a state without a log means that the log is lost.
        (Ok(open_log().map_err(|fault| explain_without_state(fault, &dirs))?), open_state())
    };

    // A damaged log may be repaired with the help of the state, and is then opened again.
    let log = match (log, &state) {
        (Err(damage @ Fault::Damaged(_)), Ok((_, _, position))) => {
            log_link::handle_damaged_log(config, &dirs, position.applied, damage).and_then(|()| open_log())
        }
        (log, _) => log,
    };

    // Check that both belong to one ensemble and to each other, and replace an old copy of the log.
    let log = match (log, &state) {
        (Ok(log), Ok((_, machine, position))) => {
            let agreed = check_same_cluster(log.store().known_cluster_id(), machine);
            let is_old = agreed
                .and_then(|()| log_link::check_link(&dirs))
                .map(|()| is_log_old(&log.store(), position));
            if matches!(is_old, Ok(false)) {
                Ok(log)
            } else {
                log.close();
                is_old.and_then(|_| log_link::handle_old_log(config, &dirs)).and_then(|()| open_log())
            }
        }
        (log, _) => log,
    };

    // If only one of them has opened, it must be closed again.
    let (log, (store, machine, progress)) = match (log, state) {
        (Ok(log), Ok(state)) => (log, state),
        (Ok(log), Err(fault)) => {
            log.close();
            return Err(fault);
        }
        (Err(fault), state) => {
            if let Ok((store, ..)) = state {
                store.close();
            }
            return Err(fault);
        }
    };

    // A log that has just been created takes the cluster id from the state here.
    let agreed = check_same_cluster(log.store().known_cluster_id(), &machine);
    if let Err(fault) = agreed.and_then(|()| disk_space.state.retry(|| log_link::link(&dirs, config.boot))) {
        store.close();
        log.close();
        return Err(fault);
    }

    let log_store = log.store();
    let close = close_later(log, store.clone(), dirs, disk_space.clone());
    disk_space.measure(StateSize {
        bytes: machine.state_bytes() + machine.watch_bytes(),
        compaction_bytes: store.compaction_bytes(),
    });
    let network = Arc::new(network);
    Ok(Resources { log: log_store, store, machine, progress, network, disk_space, close })
}

/// Replaces the advice for a damaged log, which relies on the state.
fn explain_without_state(fault: Fault, dirs: &DataDirs) -> Fault {
    let Fault::Damaged(_) = fault else { return fault };
    Fault::Damaged(format!(
        "the state in {} is missing, and the log in {} is incomplete or damaged. Put the files back, or \
         start the other members and run `corral recover` once they have a quorum. Only if their data is \
         lost too, restore a backup",
        dirs.state.display(),
        dirs.log.display()
    ))
}

/// The future that closes a log and a state that have just been opened.
fn close_later(log: Log, state: StateStore, dirs: DataDirs, disk_space: Arc<DiskSpace>) -> CloseFuture {
    let last_at_open = log.store().last();

    close_future(async move {
        disk_space.stop_waiting();
        let closed = runtime::blocking(move || {
            let lacks_entries = log.store().may_have_lost_votes();
            // The log first. The state may then be ahead of the log, but only by committed entries
            // that the other members have, and no applied entry is missing from it.
            log.close();
            let durable = state.close();

            // A member that stops early may not have applied everything that it acknowledged in its
            // last run.
            let is_complete = durable.is_some() && durable >= last_at_open && !lacks_entries;
            if is_complete { log_link::mark_complete(&dirs) } else { Ok(()) }
        });
        if let Err(fault) = closed.await {
            warn!(%fault, "log and state not closed cleanly");
        }
    })
}
