//! Runs Docker containers and networks that are removed when they are dropped.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use crate::wait;

/// A running container, removed with its anonymous volumes.
#[derive(Debug)]
pub struct Container(pub String);

impl Container {
    /// Starts a container with these arguments of `docker run`.
    #[track_caller]
    pub fn run(arguments: &[&str]) -> Self {
        Self(docker(&[&["run", "--detach"], arguments].concat()))
    }

    /// Runs a script that must succeed, and returns its output.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        docker(&["exec", &self.0, "sh", "-ec", script])
    }

    /// Repeats a command until it succeeds.
    #[track_caller]
    pub fn wait_for(&self, command: &[&str]) {
        let mut exec = Command::new("docker");
        exec.args(["exec", &self.0]).args(command);
        let passed =
            wait::within(wait::TIMEOUT, || exec.output().ok().filter(|output| output.status.success()));
        assert!(passed.is_some(), "{command:?} fails: {:?}\n{}", exec.output(), docker_log(&self.0));
    }

    /// The address of port 2181 in its network.
    pub fn client_address(&self) -> SocketAddr {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}:2181";
        docker(&["inspect", "--format", format, &self.0]).parse().expect("the container has one network")
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _removed = Command::new("docker").args(["rm", "--force", "--volumes", &self.0]).output();
    }
}

/// A network of containers.
#[derive(Debug)]
pub struct Network(pub String);

impl Network {
    /// Creates a network with a unique name.
    pub fn create() -> Self {
        Self(docker(&["network", "create", &format!("corral-test-{:x}", fastrand::u64(..))]))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _removed = Command::new("docker").args(["network", "rm", &self.0]).output();
    }
}

/// Runs `docker`, which must succeed, and returns its output.
#[track_caller]
pub fn docker(arguments: &[&str]) -> String {
    run_successfully(Command::new("docker").args(arguments))
}

/// The end of a container's log.
pub fn docker_log(container: &str) -> String {
    let output = Command::new("docker").args(["logs", "--tail", "30", container]).output();
    output.map_or_else(|error| error.to_string(), |logs| text(&[logs.stdout, logs.stderr].concat()))
}

/// Runs a command that must succeed, and returns its output.
#[track_caller]
pub fn run_successfully(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = text(&output.stdout);
    let errors = text(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{errors}\n{printed}", output.status);
    printed
}

/// The root of the repository.
pub fn root() -> &'static Path {
    crate::tests_directory().parent().expect("the crate has a parent directory")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}
