//! Runs `docker-compose.yml` as a separate project, with the image under test and free ports.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;

use harness::containers::{Container, docker, docker_log, root, run_successfully};
use harness::ensemble::{accepts_sessions, four_letter};
use harness::ports::PortRange;
use harness::python::python_with_kazoo;
use harness::{run_corral, scratch_directory, wait};

use crate::prepared;

/// Service names of the members.
pub(crate) const SERVICES: [&str; 3] = ["corral1", "corral2", "corral3"];

/// A compose project, removed with its volumes when dropped.
pub(crate) struct Cluster {
    project: String,
    /// Client addresses of the members.
    pub(crate) addresses: Vec<SocketAddr>,
    consoles: Vec<SocketAddr>,
    image_file: PathBuf,
    _ports: PortRange,
}

impl Cluster {
    pub(crate) fn up() -> Self {
        let mut ports = PortRange::reserve().unwrap_or_else(|error| panic!("{error:#}"));
        let mut address = |_| SocketAddr::from((Ipv4Addr::LOCALHOST, ports.take().expect("a free port")));
        let addresses = SERVICES.iter().map(&mut address).collect();
        let mut consoles: Vec<_> = SERVICES.iter().map(&mut address).collect();
        // Docker chooses this port.
        consoles[2].set_port(0);

        let project = format!("corral-test-{}-{}", std::process::id(), consoles[0].port());
        let image_file = scratch_directory().join(format!("{project}.yml"));
        let image = |name: &&str| format!("  {name}:\n    image: {}\n", prepared("CORRAL_IMAGE"));
        let services: String = SERVICES.iter().map(image).collect();
        std::fs::write(&image_file, format!("services:\n{services}")).expect("write a compose file");

        let cluster = Self { project, addresses, consoles, image_file, _ports: ports };
        run_successfully(cluster.compose().args(["up", "--detach", "--no-build"]));
        cluster
    }

    fn compose(&self) -> Command {
        let (program, arguments) = compose_command().split_first().expect("a program");
        let mut command = self.command(program);
        command.args(arguments);
        command
    }

    /// Builds a command for a script in `tests/external/clients/kazoo`. Its last argument is the
    /// connect string.
    pub(crate) fn kazoo(&self, script: &str, arguments: &[&str]) -> Command {
        let mut command = self.command(python_with_kazoo());
        command.arg(root().join("tests/external/clients/kazoo").join(script)).args(arguments);
        command.arg(self.connect_string());
        command.env("COMPOSE_COMMAND", compose_command().join(" "));
        command
    }

    /// Builds a command for a script from the manual. The script uses this project and kazoo. As
    /// in the reader's shell, it continues after an error.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let script = script
            .replace("docker compose", &compose_command().join(" "))
            .replace("python3", &python_with_kazoo().display().to_string());

        let mut command = self.command("bash");
        command.args(["-c", &script]).current_dir(root());
        command.env("CORRAL_SERVER", self.connect_string());
        command
    }

    fn connect_string(&self) -> String {
        Vec::from_iter(self.addresses.iter().map(ToString::to_string)).join(",")
    }

    /// Builds a command whose environment points compose at this project.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let files = std::env::join_paths([&root().join("docker-compose.yml"), &self.image_file]).unwrap();
        let mut command = Command::new(program);
        command.env("COMPOSE_PROJECT_NAME", &self.project).env("COMPOSE_FILE", files);
        for ((address, console), index) in self.addresses.iter().zip(&self.consoles).zip(1..) {
            command.env(format!("CORRAL_PORT_{index}"), address.port().to_string());
            command.env(format!("CORRAL_CONSOLE_PORT_{index}"), console.port().to_string());
        }
        command
    }

    pub(crate) fn container(&self, index: usize) -> String {
        // Filter by compose's labels directly, because running compose may take a second.
        let project = format!("label=com.docker.compose.project={}", self.project);
        let service = format!("label=com.docker.compose.service={}", SERVICES[index]);
        docker(&["ps", "--all", "--quiet", "--filter", &project, "--filter", &service])
    }

    pub(crate) fn wait_until_serving(&self) {
        for (index, service) in SERVICES.iter().enumerate() {
            let container = self.container(index);
            let health = || docker(&["inspect", "--format", "{{.State.Health.Status}}", &container]);
            if wait::within(wait::TIMEOUT, || (health() == "healthy").then_some(())).is_none() {
                panic!("{service} is {}:\n{}", health(), docker_log(&container));
            }

            // The health check runs only periodically, so its last result may be outdated.
            wait::until("every container opened sessions", || {
                accepts_sessions(self.addresses[index]).then_some(())
            });
        }

        wait::until("all voters were in sync", || {
            let health = run_corral(&["health", "--in-sync=all", &self.addresses[0].to_string()]);
            health.status.success().then_some(())
        });
    }

    pub(crate) fn leads(&self, index: usize) -> bool {
        four_letter(self.addresses[index], "srvr").is_ok_and(|answer| answer.contains("Mode: leader"))
    }

    pub(crate) fn leader(&self) -> usize {
        wait::until("a container led", || (0..SERVICES.len()).find(|index| self.leads(*index)))
    }

    pub(crate) fn wait_for_leader_besides(&self, old_leader: usize) {
        let others: Vec<usize> = (0..SERVICES.len()).filter(|index| *index != old_leader).collect();
        wait::until("another container led", || others.iter().find(|index| self.leads(**index)));
    }

    fn network(&self) -> String {
        format!("{}_default", self.project)
    }

    /// Disconnects a member from the network.
    pub(crate) fn disconnect(&self, index: usize) {
        docker(&["network", "disconnect", &self.network(), &self.container(index)]);
    }

    /// Connects a member to the network again.
    pub(crate) fn connect(&self, index: usize) {
        docker(&["network", "connect", "--alias", SERVICES[index], &self.network(), &self.container(index)]);
    }

    /// Starts a container that takes the lowest free address of the network.
    pub(crate) fn take_address(&self) -> Container {
        Container::run(&["--network", &self.network(), &prepared("CORRAL_DROP_IN_IMAGE"), "sleep", "600"])
    }

    /// Removes a member's container and volumes.
    pub(crate) fn remove(&self, index: usize) {
        docker(&["rm", "--force", "--volumes", &self.container(index)]);
        for kind in ["data", "log"] {
            docker(&["volume", "rm", &format!("{}_{kind}{}", self.project, index + 1)]);
        }
    }

    /// Creates a member's container and any missing volumes.
    pub(crate) fn create(&self, index: usize) {
        run_successfully(self.compose().args(["up", "--detach", "--no-build", "--no-deps", SERVICES[index]]));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (index, service) in SERVICES.iter().enumerate() {
                eprintln!("--- {service}:\n{}", docker_log(&self.container(index)));
            }
        }
        let _down = self.compose().args(["down", "--volumes", "--timeout", "1"]).output();
        let _removed = std::fs::remove_file(&self.image_file);
    }
}

fn compose_command() -> &'static [&'static str] {
    let version = Command::new("docker").args(["compose", "version"]).output();
    if version.is_ok_and(|output| output.status.success()) {
        &["docker", "compose"]
    } else {
        &["docker-compose"]
    }
}
