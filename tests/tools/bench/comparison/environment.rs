//! Describes the machine, the builds and the options of a run.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use harness::{Ensemble, corral_binary};
use serde::{Deserialize, Serialize};

use crate::ensemble::HEAP;
use crate::results::Side;

/// The conditions of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Environment {
    pub(crate) date: String,
    pub(crate) processor: String,
    pub(crate) cores: usize,
    pub(crate) memory_gib: f64,
    pub(crate) kernel: String,
    /// Load average of the minute before the start.
    pub(crate) load_average: String,
    /// Cores that other work kept busy just before the start. Trial runs do not measure this.
    pub(crate) busy_cores: Option<f64>,
    /// SHA-256 of Corral's binary, because builds of an edited checkout share their version.
    #[serde(default)]
    pub(crate) checksum: String,
    /// Commit of the checkout.
    pub(crate) commit: String,
    /// Output of `corral version`.
    pub(crate) corral: String,
    /// Version and JVM options that a running ZooKeeper member reports. Empty until one has run.
    pub(crate) zookeeper: String,
    pub(crate) java: String,
    pub(crate) jvm: Vec<String>,
    /// Version of etcd. Empty until it has run.
    #[serde(default)]
    pub(crate) etcd: String,
    /// How often each scenario is measured.
    pub(crate) turns: u32,
    /// Duration of one measurement, and of the warm-up before it, in seconds.
    pub(crate) seconds: f64,
    pub(crate) warmup: f64,
    /// Whether the sizes were reduced, so that the figures mean nothing.
    pub(crate) small: bool,
    /// Whether the members use TLS between each other.
    #[serde(default)]
    pub(crate) peer_tls: bool,
}

/// CPU time that three JVMs need together until most of their code is compiled, in seconds.
const JVM_WARMUP_CPU_SECONDS: f64 = 150.0;

/// The most cores that other work may keep busy on a quiet machine.
pub(crate) const BUSY_CORES_MAX: f64 = 0.2;

/// How long the other work is observed.
const BUSY_SAMPLE_TIME: Duration = Duration::from_secs(3);

/// Text in the version of a debug build.
const DEBUG_BUILD: &str = "debug build";

impl Environment {
    /// Collects everything that is known before a server runs.
    ///
    /// # Errors
    /// If Corral is a debug build and this is not a small run.
    pub(crate) fn collect(turns: u32, seconds: f64, warmup: f64, small: bool) -> Result<Self> {
        let mut version = Command::new(corral_binary()?);
        let binary = std::fs::File::open(corral_binary()?).context("open Corral's binary")?;
        let environment = Self {
            date: first_output_line(Command::new("date").args(["-u", "+%F %H:%M UTC"])),
            processor: read_proc("cpuinfo", "model name"),
            cores: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            memory_gib: read_proc("meminfo", "MemTotal")
                .trim_end_matches(" kB")
                .parse::<f64>()
                .unwrap_or(0.0)
                / f64::from(1 << 20),
            kernel: first_output_line(Command::new("uname").arg("-sr")),
            load_average: load_average(),
            commit: first_output_line(
                Command::new("git")
                    .args(["describe", "--always", "--dirty", "--abbrev=10"])
                    .current_dir(Path::new(env!("CARGO_MANIFEST_DIR"))),
            ),
            corral: first_output_line(version.arg("version")),
            checksum: first_output_line(Command::new("sha256sum").stdin(binary)).replace("  -", ""),
            turns,
            seconds,
            warmup,
            small,
            ..Self::default()
        };

        let is_debug = environment.corral.contains(DEBUG_BUILD);
        ensure!(
            small || !is_debug,
            "{} is a {DEBUG_BUILD}; build it with --release, or use --small",
            corral_binary()?.display()
        );
        Ok(environment)
    }

    /// Records the options that a ZooKeeper member really runs with.
    ///
    /// # Errors
    /// If they are not the ones to compare with.
    pub(crate) fn record_server(&mut self, side: Side, ensemble: &Ensemble) -> Result<()> {
        if side != Side::ZooKeeper {
            return Ok(());
        }

        let pid = ensemble.pid(1).context("member 1 does not run")?;
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).context("read a command line")?;
        self.jvm = jvm_options(&line);
        // The last one takes effect.
        let heap = self.jvm.iter().rfind(|flag| flag.starts_with("-Xmx")).map_or("", String::as_str);
        ensure!(heap == HEAP, "the heap of ZooKeeper's members is {heap}, not {HEAP}");
        ensure!(
            !self.jvm.iter().any(|flag| flag.contains("forceSync")),
            "ZooKeeper runs with forceSync, which changes its syncs"
        );

        let status = ensemble.four_letter(1, "srvr")?;
        let version = status.lines().find_map(|line| line.strip_prefix("Zookeeper version: "));
        self.zookeeper = version.unwrap_or_default().split(',').next().unwrap_or_default().to_owned();

        let java = Command::new("java").arg("-version").output().context("run java")?;
        let java = String::from_utf8_lossy(&java.stderr).into_owned();
        self.java = java.lines().nth(1).unwrap_or_default().to_owned();
        Ok(())
    }

    /// Describes in one paragraph when, where and with which servers a run was made.
    pub(crate) fn summary(&self) -> String {
        let Self { date, commit, processor, cores, load_average, corral, zookeeper, .. } = self;
        let zookeeper = if zookeeper.is_empty() { "not measured" } else { zookeeper };
        let small = if self.small { "**A small run: its figures mean nothing.** " } else { "" };
        let cold = if self.is_cold() { "**ZooKeeper was not warmed up.** " } else { "" };
        format!(
            "{small}{cold}Measured on {date}, commit {commit}, on {processor} with {cores} cores; load \
             average before the start {load_average}. Corral: {corral}. ZooKeeper: {zookeeper}."
        )
    }

    /// Whether the warm-up was too short for the JVMs.
    pub(crate) fn is_cold(&self) -> bool {
        !self.zookeeper.is_empty() && self.warmup * (self.cores as f64) < JVM_WARMUP_CPU_SECONDS
    }

    /// Whether the machine is known to have been quiet before the start.
    pub(crate) fn is_quiet(&self) -> bool {
        self.busy_cores.is_some_and(|busy| busy <= BUSY_CORES_MAX)
    }
}

/// Measures how many cores are not idle. The load average would not do, because it remembers the
/// build or the previous run for minutes.
pub(crate) fn measure_busy_cores() -> Result<f64> {
    let read = || std::fs::read_to_string("/proc/stat").context("read /proc/stat");
    let before = read()?;
    std::thread::sleep(BUSY_SAMPLE_TIME);
    busy_cores_between(&before, &read()?).context("parse /proc/stat")
}

fn busy_cores_between(before: &str, after: &str) -> Option<f64> {
    // The first line begins with the ticks of all cores in eight states. The fourth state is idle.
    let ticks = |stat: &str| -> Option<Vec<f64>> {
        stat.split_whitespace().skip(1).take(8).map(|word| word.parse().ok()).collect()
    };
    let spent: Vec<f64> = ticks(after)?.iter().zip(ticks(before)?).map(|(end, start)| end - start).collect();
    let idle_share = spent.get(3)? / spent.iter().sum::<f64>();

    let cores = after.lines().skip(1).filter(|line| line.starts_with("cpu")).count();
    Some((1.0 - idle_share) * cores as f64)
}

/// Returns the JVM options in a command line, without the class path.
fn jvm_options(command_line: &str) -> Vec<String> {
    let mut flags = Vec::new();
    let mut words = command_line.split('\0').skip(1);
    while let Some(word) = words.next().filter(|word| word.starts_with('-')) {
        if word == "-cp" {
            words.next();
        } else {
            flags.push(word.to_owned());
        }
    }
    flags
}

/// Returns the first line that a command prints, or an empty string if it fails.
pub(crate) fn first_output_line(command: &mut Command) -> String {
    let output = command.output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&output).lines().next().unwrap_or_default().to_owned()
}

fn load_average() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().next().unwrap_or("unknown").to_owned()
}

fn read_proc(file: &str, key: &str) -> String {
    let text = std::fs::read_to_string(Path::new("/proc").join(file)).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix(':'));
    line.unwrap_or("unknown").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_for_the_disk_and_stolen_time_count_as_busy() {
        let before = "cpu  900 0 0 100 0 0 0 0 0 0\ncpu0\ncpu1\nintr";
        let after = "cpu  950 0 0 400 25 0 0 25 0 0\ncpu0\ncpu1\nintr";
        assert_eq!(busy_cores_between(before, after), Some(0.5));
    }

    #[test]
    fn summary_warns_of_small_and_cold_runs() {
        let summary =
            Environment { small: true, zookeeper: "3.9.5".into(), ..Environment::default() }.summary();
        assert!(summary.contains("A small run") && summary.contains("not warmed up"), "{summary}");
    }

    #[test]
    fn jvm_options_exclude_the_class_path() {
        let line = "java\0-Xmx256m\0-Da=b\0-cp\0/jars/*\0-Xmx2g\0org.Main\0zoo.cfg\0";
        assert_eq!(jvm_options(line), ["-Xmx256m", "-Da=b", "-Xmx2g"]);
    }
}
