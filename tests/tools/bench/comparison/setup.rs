//! Describes the machine, the build and the method of a comparison.

use std::fmt;
use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use harness::corral_binary;
use serde::{Deserialize, Serialize};

use crate::ensemble::HEAP;
use crate::scale::Scale;

/// The release that `tests/external/downloads/jars.sh` provides.
const ZOOKEEPER_VERSION: &str = "3.9.5";

/// How long the other work on the machine is observed.
const BUSY_SAMPLE_TIME: Duration = Duration::from_secs(3);

/// Everything that must be equal for runs to appear on the same page.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) processor: String,
    pub(crate) cores: usize,
    pub(crate) memory_mib: u32,
    /// Output of `corral version`.
    pub(crate) corral: String,
    /// SHA-256 of Corral's binary, because builds of an edited checkout share their version.
    pub(crate) checksum: String,
    pub(crate) zookeeper: String,
    /// How often each row is measured with each server.
    pub(crate) runs: u32,
    /// Duration of one measurement, and of ZooKeeper's warm-up, in seconds.
    pub(crate) seconds: f64,
    pub(crate) warmup: f64,
}

impl Setup {
    /// Describes this machine and the binary under test.
    pub(crate) fn collect(runs: u32, scale: Scale) -> Result<Self> {
        let binary = corral_binary()?;
        let memory_kib: u32 = read_proc("meminfo", "MemTotal")?.trim_end_matches(" kB").parse()?;
        Ok(Self {
            // The kernel names no model on ARM.
            processor: read_proc("cpuinfo", "model name").unwrap_or_else(|_| "unknown".into()),
            cores: std::thread::available_parallelism()?.get(),
            memory_mib: memory_kib >> 10,
            corral: output(Command::new(&binary).arg("version"))?,
            checksum: output(Command::new("sha256sum").stdin(File::open(&binary)?))?.replace("  -", ""),
            zookeeper: ZOOKEEPER_VERSION.into(),
            runs,
            seconds: scale.seconds.as_secs_f64(),
            warmup: scale.warmup.as_secs_f64(),
        })
    }

    /// Whether Corral is not optimized.
    pub(crate) fn is_debug_build(&self) -> bool {
        self.corral.contains("debug build")
    }
}

/// The machine and the method, as a list in Markdown.
impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { processor, cores, zookeeper, runs, seconds, warmup, .. } = self;
        let memory_gib = f64::from(self.memory_mib) / 1024.0;
        writeln!(
            f,
            "* The machine has {cores} cores ({processor}) and {memory_gib:.1} GiB of memory.\n\
             * The servers alternate. Each figure is the median of {runs} runs, with their range in \
             parentheses.\n\
             * A run under load lasts {seconds} s. ZooKeeper {zookeeper} has `{HEAP}`, and is warmed up for \
             {warmup} s first."
        )
    }
}

/// Measures how many cores are not idle. The load average would not do, because it remembers the
/// build or the previous run for minutes.
pub(crate) fn measure_busy_cores() -> Result<f64> {
    let read = || fs::read_to_string("/proc/stat").context("read /proc/stat");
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

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

fn read_proc(file: &str, key: &str) -> Result<String> {
    let text = fs::read_to_string(format!("/proc/{file}"))?;
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix(':'));
    Ok(value.with_context(|| format!("/proc/{file} lacks {key}"))?.trim().to_owned())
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
}
