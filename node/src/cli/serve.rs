//! Runs one member, from loading its configuration to a graceful shutdown.
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use consensus::offline::DataDirs;
use node::config::{Config, LoadedConfig, Note, NoteKind};
use node::server::Server;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::data_dir::{PidFile, check_writable};
use super::load_config::load_config;
use super::output::print_error;
use super::{EXIT_FAILURE, EXIT_USAGE};
use crate::telemetry;

/// Longest graceful shutdown. After it the process ends anyway: all acknowledged writes are on
/// disk.
const SHUTDOWN_WAIT_MAX: Duration = Duration::from_secs(10);

/// Runs a member until it receives a signal or fails.
pub(super) fn run(zoo_cfg: Option<&Path>, until_stdin_ends: bool) -> ExitCode {
    if let Err(message) = telemetry::start() {
        print_error(message);
        return ExitCode::from(EXIT_USAGE);
    }
    let LoadedConfig { config, notes } = match load_config(zoo_cfg) {
        Ok(loaded) => loaded,
        Err(error) => {
            print_error(error);
            return ExitCode::from(EXIT_USAGE);
        }
    };
    for Note { key, text: reason, kind } in notes {
        match kind {
            NoteKind::Ignored => tracing::info!(key, reason, "configuration key has no effect"),
            NoteKind::Unknown => tracing::warn!(key, reason, "unknown configuration key ignored"),
            NoteKind::Warning => tracing::warn!(key, reason, "check the configuration"),
        }
    }
    let DataDirs { log, state, .. } = DataDirs::of(&config.consensus);
    for (dir, parent) in [(&log, &config.consensus.log_dir), (&state, &config.consensus.data_dir)] {
        if let Err(advice) = check_writable(if dir.exists() { dir } else { parent }) {
            return print_failure(advice);
        }
    }
    if config.auth.skip_acl {
        tracing::warn!("skipACL=yes: access control is off, every client has all permissions");
    }
    raise_file_limit();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return print_failure(format_args!("cannot start the async runtime: {error}")),
    };
    let code = runtime.block_on(serve(config, until_stdin_ends));
    // A pending read of standard input would otherwise keep the process alive.
    runtime.shutdown_background();
    code
}

/// Raises the soft limit of open files to the hard limit, because every client takes a file
/// descriptor. The soft limit is usually 1,024, for the sake of programs that use `select`. The
/// operator sets the hard limit.
fn raise_file_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current == maximum {
        return;
    }
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, limit = current, "cannot raise the limit of open files");
    }
}

async fn serve(config: Config, until_stdin_ends: bool) -> ExitCode {
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return print_failure("cannot install signal handlers");
    };

    let (member, data_dir) = (config.member, config.consensus.data_dir.clone());
    // A start can take long, for example while a disk or a name lookup is slow. A signal ends it
    // too.
    let server = tokio::select! {
        started = Server::start(config) => match started {
            Ok(server) => server,
            Err(error) => return print_failure(format_args!("member {member} cannot start: {error:#}")),
        },
        () = wait_for_signal(&mut terminate, &mut interrupt, until_stdin_ends) => return ExitCode::SUCCESS,
    };

    let _pid_file = PidFile::create(&data_dir);
    let faulty = tokio::select! {
        () = wait_for_signal(&mut terminate, &mut interrupt, until_stdin_ends) => false,
        () = server.wait_for_fault() => true,
    };
    tracing::info!(%member, "shutting down");
    // Shut down after a fault too. RocksDB aborts a process that ends with an open database, and
    // that abort would be the last line in the log instead of the fault.
    let code = tokio::select! {
        () = server.shutdown() => {
            if faulty {
                let failure = server.status().borrow().failure.clone();
                let cause = failure.as_deref().unwrap_or("see the error logged above");
                print_failure(format_args!("member {member} has stopped: {cause}"))
            } else {
                tracing::info!(%member, "shutdown complete");
                ExitCode::SUCCESS
            }
        }
        () = tokio::time::sleep(SHUTDOWN_WAIT_MAX) => {
            print_failure(format_args!("member {member} did not shut down within {} s and was ended", SHUTDOWN_WAIT_MAX.as_secs()))
        }
        () = wait_for_signal(&mut terminate, &mut interrupt, false) => {
            print_failure(format_args!("member {member} received a second signal and ended without a complete shutdown"))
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
    print_error(reason);
    ExitCode::from(EXIT_FAILURE)
}
