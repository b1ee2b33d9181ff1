//! Runs the command `corral ensemble` with free ports.

use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, ExitStatus};
use std::{env, iter};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::ports::PortRange;
use crate::signals::send_signal;
use crate::{corral_binary, corral_command, wait};

/// Three ports for clients, three for peers, and four for the AdminServers to choose from.
const PORTS: u16 = 10;

/// The running command. It is stopped on drop.
#[derive(Debug)]
pub struct LocalEnsemble {
    /// The working directory, which contains `corral-data`.
    pub directory: TempDir,
    first_port: u16,
    process: Child,
}

impl LocalEnsemble {
    /// Starts three members with the ports of [`reserve_ports`], and waits for a leader.
    pub fn start(first_port: u16) -> Self {
        let ensemble = Self::spawn(first_port);
        ensemble.wait_for_line("Ctrl-C");
        ensemble
    }

    /// Like [`Self::start`], but does not wait.
    pub fn spawn(first_port: u16) -> Self {
        let directory = tempfile::tempdir().expect("create a directory");
        let output = File::create(directory.path().join("output")).expect("create a file");

        let mut command = corral_command(&["ensemble"]);
        for (kind, offset) in [("client", 0), ("peer", 3), ("admin", 6)] {
            command.arg(format!("--{kind}-port={}", first_port + offset));
        }
        let process = command.current_dir(&directory).stdout(output).spawn().expect("run corral");

        Self { directory, first_port, process }
    }

    /// The client addresses of the members.
    pub fn addresses(&self) -> [SocketAddr; 3] {
        [0, 1, 2].map(|offset| SocketAddr::from((Ipv4Addr::LOCALHOST, self.first_port + offset)))
    }

    /// Waits until the command has printed a line with this text, and returns that line.
    pub fn wait_for_line(&self, text: &str) -> String {
        wait::until(text, || {
            let output = fs::read_to_string(self.directory.path().join("output")).ok()?;
            output.lines().find(|line| line.contains(text)).map(str::to_owned)
        })
    }

    /// Presses Ctrl-C, and waits until the command has exited.
    pub fn stop(&mut self) -> ExitStatus {
        self.stop_by(Signal::INT)
    }

    /// Ends the command with this signal.
    ///
    /// # Panics
    /// If waiting for the process fails.
    pub fn stop_by(&mut self, signal: Signal) -> ExitStatus {
        if matches!(self.process.try_wait(), Ok(None)) {
            send_signal(&self.process, signal);
        }
        self.process.wait().expect("wait for corral")
    }
}

impl Drop for LocalEnsemble {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Reserves enough consecutive ports, and returns the first.
pub fn reserve_ports() -> (u16, PortRange) {
    let mut range = PortRange::reserve().expect("reserve ports");
    let mut first = 0;
    let mut count = 0;

    while count < PORTS {
        let port = range.take().expect("a free port");
        // They come in descending order.
        count = if port + 1 == first { count + 1 } else { 1 };
        first = port;
    }
    (first, range)
}

/// Links the program under test into this directory, and returns a `PATH` that finds it.
pub fn path_with_corral(directory: &Path) -> OsString {
    let program = corral_binary().expect("the server under test exists");
    std::os::unix::fs::symlink(program, directory.join("corral")).expect("link the program");

    let inherited = env::var_os("PATH").unwrap_or_default();
    env::join_paths(iter::once(directory.to_owned()).chain(env::split_paths(&inherited)))
        .expect("a valid PATH")
}
