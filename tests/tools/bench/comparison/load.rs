//! Runs a workload of `corral bench` and measures the resources of the members meanwhile.

use std::fs::File;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use harness::corral_binary;
use serde::Deserialize;
use serde_json::Value;

use crate::resource_usage;
use crate::resource_usage::{MemberUsage, Process, UsageLog};
use crate::scenarios::Figure;

/// Threads of the load generator.
pub(crate) const THREADS: u32 = 2;

/// Options of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadOptions {
    pub(crate) workload: &'static str,
    pub(crate) connections: u32,
    /// Requests in flight on each connection.
    pub(crate) depth: u32,
    pub(crate) znodes: u32,
    pub(crate) warmup: Duration,
    pub(crate) seconds: Duration,
    /// Whether to keep the znodes.
    pub(crate) keep_znodes: bool,
}

/// Results of a load.
#[derive(Debug)]
pub(crate) struct LoadResults {
    pub(crate) operations: Vec<OperationStats>,
    /// Resources that the members used during the measurement.
    pub(crate) members: Vec<MemberUsage>,
    /// Mean number of cores that the load generator used during the measurement.
    pub(crate) load_cpus: f64,
    pub(crate) raw: Value,
}

/// Results of one kind of operation.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct OperationStats {
    pub(crate) kind: String,
    pub(crate) answers: u64,
    pub(crate) rate: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
}

impl OperationStats {
    /// Returns the rate and the latencies.
    pub(crate) fn figures(&self) -> [(Figure, f64); 3] {
        [(Figure::Rate, self.rate), (Figure::P50Us, self.p50_us), (Figure::P99Us, self.p99_us)]
    }
}

#[derive(Debug, Deserialize)]
struct BenchOutput {
    rows: Vec<OperationStats>,
    refused: Vec<Value>,
    broken_connections: u64,
    unanswered: u64,
    preparing_ms: f64,
}

/// Runs a load to completion.
pub(crate) fn run(load: LoadOptions, servers: &[SocketAddr], processes: &[Process]) -> Result<LoadResults> {
    let directory = tempfile::tempdir().context("create a directory for the results")?;
    let json = directory.path().join("results.json");
    let stderr = directory.path().join("stderr");

    let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
    let mut command = Command::new(corral_binary()?);
    command.args(["bench", load.workload, "--servers", &servers.join(",")]);
    let mut option = |name: &str, value: String| {
        command.args([name, &value]);
    };
    option("--connections", load.connections.to_string());
    option("--depth", load.depth.to_string());
    option("--znodes", load.znodes.to_string());
    option("--threads", THREADS.to_string());
    option("--warmup", load.warmup.as_secs_f64().to_string());
    option("--seconds", load.seconds.as_secs_f64().to_string());
    command.arg("--json").arg(&json).args(load.keep_znodes.then_some("--keep"));
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(&stderr).context("create a file")?);

    let mut child = command.spawn().context("start `corral bench`")?;
    let generator = Process { id: 0, leads: false, pid: child.id() };
    let mut log = UsageLog::start(&[processes, &[generator]].concat())?;
    let status = loop {
        match child.try_wait().context("wait for `corral bench`")? {
            Some(status) => break status,
            None => std::thread::sleep(resource_usage::SAMPLING_INTERVAL),
        }
        if let Err(error) = log.sample() {
            let _ended = child.kill().and_then(|()| child.wait());
            return Err(error);
        }
    };

    let error = std::fs::read_to_string(&stderr).unwrap_or_default();
    ensure!(status.success(), "`corral bench {}`: {status}: {}", load.workload, error.trim_end());
    let raw: Value = serde_json::from_slice(&std::fs::read(&json).context("read results")?)
        .context("parse the results of `corral bench`")?;
    let results = BenchOutput::deserialize(&raw).context("parse the results of `corral bench`")?;

    // Errors and closed connections may be fast, so such results would not be comparable.
    ensure!(
        results.refused.is_empty() && results.broken_connections == 0 && results.unanswered == 0,
        "failed requests: {:?}; closed connections: {}; requests without a reply: {}",
        results.refused,
        results.broken_connections,
        results.unanswered
    );

    let preparation = Duration::from_secs_f64(results.preparing_ms / 1e3);
    let mut members = log.between(preparation, load.seconds);
    let load_cpus = members.pop().map_or(0.0, |generator| generator.cpu_s() / load.seconds.as_secs_f64());
    Ok(LoadResults { operations: results.rows, members, load_cpus, raw })
}

impl LoadResults {
    /// Returns the results of one kind of operation.
    pub(crate) fn operation(&self, kind: &str) -> Result<&OperationStats> {
        let stats = self.operations.iter().find(|stats| stats.kind == kind);
        stats.with_context(|| format!("the results of `corral bench` lack `{kind}`"))
    }
}
