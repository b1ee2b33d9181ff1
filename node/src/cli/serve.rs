//! Runs one member, from loading its configuration to a graceful shutdown.
//!
//! 1. [`run_member`] loads the configuration, and checks the data directories.
//! 2. A member that migrates from ZooKeeper follows that ensemble until it takes over
//!    ([`node_migration::prepare`]). Other members pass straight through.
//! 3. [`serve`] starts the server, and waits for a [`ShutdownCause`].
//! 4. After the shutdown the process exits, or restarts itself if its data has to be replaced or
//!    its migration requires that.
use std::mem::ManuallyDrop;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use futures_util::future::OptionFuture;
use machine::Machine;
use node_config::{Config, ConfigError, LoadedConfig, Note, NoteKind};
use node_migration::{Prepared, Source, Supervision};
use node_server::server::Server;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use storage::offline::{self, DataDirs};
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::data_dir::{PidFile, check_writable};
use super::last_data_dir::LastDataDir;
use super::load_config::load_config;
use super::migration::exit_code;
use super::output::{EXIT_FAILURE, EXIT_USAGE, flush_log, print, print_error};
use super::own_address::is_installed;
use super::{container, dynamic_file, server_lines};
use crate::logging;

/// The time limit for a graceful shutdown. Exiting after it is safe, because all acknowledged
/// writes are on disk.
const SHUTDOWN_WAIT_MAX: Duration = Duration::from_secs(10);

/// Runs a member until it receives a signal or fails.
pub(super) fn run(zoo_cfg: Option<&Path>, until_stdin_ends: bool) -> ExitCode {
    run_member(zoo_cfg, None, until_stdin_ends)
}

/// Like [`run`], but the member first follows the ZooKeeper ensemble whose `zoo.cfg` is `from`.
pub(super) fn run_migration(zoo_cfg: Option<&Path>, from: &Path, ignores_digest: bool) -> ExitCode {
    run_member(zoo_cfg, Some(Source { zoo_cfg: from, ignores_digest }), false)
}

/// Runs the checks of a start, without opening data or ports. An unknown key is an error too, and
/// so are two server lines with one id.
pub(super) fn check(zoo_cfg: Option<&Path>) -> ExitCode {
    let checked = start_and_load(zoo_cfg).and_then(|LoadedConfig { config, notes }| {
        match notes.iter().find(|note| matches!(note.kind, NoteKind::Unknown | NoteKind::RepeatedId)) {
            Some(Note { key, text, kind: NoteKind::RepeatedId }) => {
                Err(format!("`{key}` is set twice: {text}"))
            }
            Some(Note { key, text, .. }) => Err(format!("`{key}` would be ignored: {text}")),
            None => Server::check(&config).map_err(|error| format!("{error:#}")),
        }
    });
    if let Err(message) = checked {
        print_error(message);
        return ExitCode::from(EXIT_USAGE);
    }

    flush_log();
    print("the configuration is valid");
    ExitCode::SUCCESS
}

/// Starts logging, loads the configuration, and logs the notes about its keys.
fn start_and_load(zoo_cfg: Option<&Path>) -> Result<LoadedConfig, String> {
    logging::start().map_err(|message| message.to_string())?;
    let loaded = load_config(zoo_cfg).map_err(|error| error.to_string())?;

    for Note { key, text: reason, kind } in &loaded.notes {
        match kind {
            NoteKind::Ignored => tracing::info!(key, reason, "configuration key has no effect"),
            NoteKind::Repeated => tracing::info!(key, "configuration key is {reason}"),
            NoteKind::Unknown => tracing::warn!(key, reason, "unknown configuration key ignored"),
            NoteKind::Warning | NoteKind::RepeatedId => {
                tracing::warn!(key, reason, "check the configuration");
            }
        }
    }
    Ok(loaded)
}

/// Runs a member. `source` is the ZooKeeper ensemble of `corral migrate --from`.
fn run_member(zoo_cfg: Option<&Path>, source: Option<Source<'_>>, until_stdin_ends: bool) -> ExitCode {
    let config = match start_and_load(zoo_cfg) {
        Ok(loaded) => loaded.config,
        Err(message) => {
            print_error(message);
            return ExitCode::from(EXIT_USAGE);
        }
    };

    let DataDirs { log, state, .. } = DataDirs::of(&config.consensus);
    let dirs = [(&log, &config.consensus.log_dir), (&state, &config.consensus.data_dir)];
    if let Err(advice) = check_writable(&dirs.map(|(dir, parent)| if dir.exists() { dir } else { parent })) {
        return print_failure(advice);
    }
    if let Some(Err(advice)) = last_data_dir(zoo_cfg).map(|last| last.check(&config)) {
        print_error(advice);
        return ExitCode::from(EXIT_USAGE);
    }

    // The runtime is never dropped, because a read of standard input or the ZooKeeper follower may
    // still be using it when the process exits.
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => ManuallyDrop::new(runtime),
        Err(error) => return print_failure(format_args!("cannot start the async runtime: {error}")),
    };

    // Install the handlers before the migration, so that no signal is lost between the migration
    // and the start of the member.
    let kinds = [SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()];
    let [Ok(terminate), Ok(hangup), Ok(mut quit)] = runtime.block_on(async { kinds.map(signal) }) else {
        return print_failure("cannot install signal handlers");
    };
    // Operators send SIGQUIT to a Java server for a thread dump, and expect it to keep running.
    runtime.spawn(async move {
        while quit.recv().await.is_some() {
            tracing::info!(
                "SIGQUIT ignored: there is no thread dump. Run `corral status` to see what is wrong"
            );
        }
    });

    let configured = config.migrate_from.as_deref().map(|zoo_cfg| Source { zoo_cfg, ignores_digest: false });
    // `corral migrate` prints the progress of a migration, whereas `corral serve` logs it.
    let show: node_migration::Print =
        if source.is_some() { |line| print(line) } else { |line| tracing::info!("{line}") };
    let (supervision, in_memory) =
        match node_migration::prepare(&config, source.or(configured), &runtime, show) {
            Ok(Prepared::Serve { supervision, in_memory }) => (supervision, in_memory.map(|state| *state)),
            Ok(Prepared::Restart) => return restart(),
            Ok(Prepared::Stop) if source.is_some() => return print_failure("stopped during the migration"),
            Ok(Prepared::Stop) => return ExitCode::SUCCESS,
            Err(error) if error.is::<ConfigError>() => return exit_code(Err(error)),
            Err(error) => return print_failure(format_args!("{error:#}")),
        };

    if config.auth.skip_acl {
        tracing::warn!("skipACL=yes: access control is off, every client has all permissions");
    }
    if config.linearizable_reads {
        tracing::info!("reads at this member are linearizable");
    }
    raise_file_limit();
    runtime.block_on(serve(config, zoo_cfg, supervision, in_memory, terminate, hangup, until_stdin_ends))
}

/// The record of the last `dataDir`. Only the installed member has one, because only it is unique
/// on its host.
fn last_data_dir(zoo_cfg: Option<&Path>) -> Option<LastDataDir> {
    (zoo_cfg.is_none() && is_installed()).then(LastDataDir::of_this_host)
}

/// Raises the soft limit of open files to the hard limit, because every client takes a file
/// descriptor. The soft limit is usually 1,024, for the sake of programs that use `select`. The
/// operator sets the hard limit.
pub(super) fn raise_file_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current == maximum {
        return;
    }
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, limit = current, "cannot raise the limit of open files");
    }
}

/// Restarts by `exec`, so that the service manager sees the same process throughout.
fn restart() -> ExitCode {
    flush_log();
    let mut arguments = std::env::args_os();
    let error = Command::new(arguments.next().unwrap_or_default()).args(arguments).exec();
    print_failure(format_args!("cannot restart ({error}): run the same command again"))
}

/// Moves the data of a stopped member aside and restarts it, so that it gets the leader's data.
fn restart_without_data(config: &runtime::Config, cause: offline::Restart) -> ExitCode {
    match offline::set_aside(config, cause) {
        Ok(directories) => {
            tracing::warn!(
                ?directories,
                "the data of this member was moved aside, because {cause}; starting again"
            );
            restart()
        }
        Err(fault) => print_failure(format_args!(
            "member {} must move its data aside, because {cause}, and cannot: {fault}",
            config.member
        )),
    }
}

/// Exits after an incomplete shutdown, without waiting for any threads.
fn abandon(reason: impl std::fmt::Display) -> ! {
    print_error(reason);
    exit_without_shutdown(EXIT_FAILURE)
}

/// Exits while another thread may still use the state. A normal exit would destroy RocksDB's locks
/// under that thread, and its abort would replace the exit code and the last line of the log.
fn exit_without_shutdown(code: u8) -> ! {
    flush_log();
    glibc::process::exit_at_once(code)
}

/// Why a running member shuts down.
#[derive(PartialEq, Eq)]
enum ShutdownCause {
    /// SIGTERM, SIGINT, or the end of standard input.
    Signal,
    /// A local fault has stopped consensus, or the member's data has to be replaced.
    Fault,
    /// The migration needs a restart.
    Migration,
}

/// Starts the server, and runs it until it has shut down. A member that has migrated from ZooKeeper
/// has a `supervision`, which handles the operator's migration commands. `in_memory` is the state
/// that it has just taken over.
async fn serve(
    config: Config,
    zoo_cfg: Option<&Path>,
    mut supervision: Option<Box<Supervision>>,
    in_memory: Option<Machine>,
    mut terminate: Signal,
    hangup: Signal,
    until_stdin_ends: bool,
) -> ExitCode {
    let Ok(mut interrupt) = signal(SignalKind::interrupt()) else {
        return print_failure("cannot install signal handlers");
    };

    let member = config.member;
    let consensus = config.consensus.clone();
    let ensemble = config.ensemble.clone();
    let reloader = server_lines::Reloader::new(&config, zoo_cfg);
    let pid_file = config.pid_file.clone();
    // A start can be slow, for example because of a disk or a name lookup, so a signal must be able
    // to interrupt it.
    let server = tokio::select! {
        started = Server::start(config, in_memory) => match started {
            Ok(server) => server,
            Err(error) => {
                print_failure(format_args!("member {member} cannot start: {error:#}"));
                exit_without_shutdown(EXIT_FAILURE)
            }
        },
        () = wait_for_signal(&mut terminate, &mut interrupt, until_stdin_ends) => exit_without_shutdown(0),
    };

    container::advice::log_usage();
    // Write the record before handling signals: even a member that is stopped at once needs it.
    tokio::task::block_in_place(|| node_migration::record_present_files(&consensus));
    let pid_files = PidFile::create_all(&consensus.data_dir, pid_file);
    last_data_dir(zoo_cfg).inspect(|last| last.record(&consensus.data_dir));

    let reload = tokio::sync::Notify::new();
    let cause = tokio::select! {
        () = wait_for_signal(&mut terminate, &mut interrupt, until_stdin_ends) => ShutdownCause::Signal,
        () = server.wait_for_fault() => ShutdownCause::Fault,
        Some(()) = OptionFuture::from(supervision.as_mut().map(|task| task.run(&server))) => {
            ShutdownCause::Migration
        }
        // These two never return.
        () = reloader.run(server.consensus(), hangup, &reload) => ShutdownCause::Fault,
        () = dynamic_file::follow(&server, member, ensemble, &reload) => ShutdownCause::Fault,
    };

    let restart_cause = if cause == ShutdownCause::Fault { server.status().borrow().restart } else { None };
    tracing::info!(%member, "shutting down");
    // Shut down after a fault too. RocksDB aborts a process that exits with an open database, and
    // that abort would replace the fault as the last line of the log.
    let code = tokio::select! {
        () = server.shutdown() => {
            if cause == ShutdownCause::Migration {
                drop(pid_files);
                restart()
            } else if let Some(restart_cause) = restart_cause {
                drop(pid_files);
                restart_without_data(&consensus, restart_cause)
            } else if cause == ShutdownCause::Fault {
                let failure = server.status().borrow().failure.clone();
                let reason = failure.as_deref().unwrap_or("see the error logged above");
                print_failure(format_args!("member {member} has stopped: {reason}"))
            } else {
                tracing::info!(%member, "shutdown complete");
                ExitCode::SUCCESS
            }
        }
        () = tokio::time::sleep(SHUTDOWN_WAIT_MAX) => {
            let seconds = SHUTDOWN_WAIT_MAX.as_secs();
            abandon(format_args!("member {member} did not shut down within {seconds} s and was ended"))
        }
        () = wait_for_signal(&mut terminate, &mut interrupt, false) => {
            abandon(format_args!(
                "member {member} received a second signal and ended without a complete shutdown"
            ))
        }
    };

    // Do not drop the replicated state. Freeing a million znodes one by one takes a second, which
    // would delay the next start.
    std::mem::forget(server);
    code
}

async fn wait_for_signal(terminate: &mut Signal, interrupt: &mut Signal, until_stdin_ends: bool) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = stdin_ends(), if until_stdin_ends => {}
    }
}

/// Waits until standard input closes. The parent process holds its other end, and the kernel closes
/// that when the parent dies from any cause.
async fn stdin_ends() {
    let mut stdin = tokio::io::stdin();
    let mut ignored = [0; 64];
    while stdin.read(&mut ignored).await.is_ok_and(|bytes| bytes > 0) {}
}

fn print_failure(reason: impl std::fmt::Display) -> ExitCode {
    print_error(&reason);
    container::advice::print_for_message(&reason.to_string());
    ExitCode::from(EXIT_FAILURE)
}
