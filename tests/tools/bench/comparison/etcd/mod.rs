//! Measures etcd under the loads that have a counterpart there.
//!
//! A set or a create is a `Put`. A get is a serializable `Range`, which a member answers from its
//! own state, as in ZooKeeper. The load generator is a gRPC client in this process. It needs more
//! CPU time for a request than `corral bench`, and the report shows how much.

mod client;

use std::fs::File;
use std::process::{Child, Command};

use anyhow::{Context as _, Result, ensure};
use harness::ports::PortRange;
use tempfile::TempDir;

use crate::environment::{Environment, first_output_line};
use crate::load::LoadOptions;
use crate::resource_usage::Process;
use crate::results::Measured;
pub(crate) use client::Mix;

/// Three members with default settings. Dropping it kills them.
struct Cluster {
    members: Vec<Child>,
    urls: Vec<String>,
    directory: TempDir,
    ports: PortRange,
}

/// Runs a load against new members.
pub(crate) fn measure(mix: Mix, load: LoadOptions, environment: &mut Environment) -> Result<Measured> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../external/downloads/etcd.sh");
    let download = Command::new(script).output().context("download etcd")?;
    ensure!(download.status.success(), "download etcd: {}", String::from_utf8_lossy(&download.stderr));
    let binary = String::from_utf8(download.stdout)?.trim_end().to_owned();
    environment.etcd =
        first_output_line(Command::new(&binary).arg("--version")).replace("etcd Version: ", "");

    let cluster = Cluster::start(&binary)?;
    let processes =
        (1..).zip(&cluster.members).map(|(id, child)| Process { id, leads: false, pid: child.id() });
    let members = cluster.urls.iter().cloned().zip(processes).collect();
    client::run(mix, load, members).with_context(|| {
        let log = std::fs::read_to_string(cluster.directory.path().join("0.log")).unwrap_or_default();
        format!("the log of the first member ends with {:?}", log.lines().last().unwrap_or_default())
    })
}

impl Cluster {
    fn start(binary: &str) -> Result<Self> {
        let directory = tempfile::tempdir_in(harness::scratch_directory())?;
        let ports = PortRange::reserve()?;
        let mut cluster = Self { members: Vec::new(), urls: Vec::new(), directory, ports };

        let mut three_urls = || -> Result<Vec<String>> {
            (0..3).map(|_| Ok(format!("http://127.0.0.1:{}", cluster.ports.take()?))).collect()
        };
        let peer_urls = three_urls()?;
        let client_urls = three_urls()?;
        let initial: Vec<String> =
            peer_urls.iter().enumerate().map(|(id, url)| format!("{id}={url}")).collect();

        for (id, (peer, client)) in peer_urls.iter().zip(&client_urls).enumerate() {
            let mut command = Command::new(binary);
            command.args(["--name", &id.to_string(), "--initial-cluster", &initial.join(",")]);
            command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            command.args(["--listen-client-urls", client, "--advertise-client-urls", client]);
            // By default it logs each request that takes over 100 ms, which is common under load.
            command.args(["--log-level", "error"]).current_dir(cluster.directory.path());
            command.stderr(File::create(cluster.directory.path().join(format!("{id}.log")))?);
            cluster.members.push(command.spawn().context("start etcd")?);
        }

        cluster.urls = client_urls;
        Ok(cluster)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ended = member.kill().and_then(|()| member.wait());
        }
    }
}
