//! Reads the kernel's counters of the members, precisely enough for short loads.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use harness::Ensemble;

use crate::resource_usage::{TICKS_PER_SECOND, process_cpu_s};

/// The members are idle when they use less than this many cores for one interval.
const IDLE_CORES: f64 = 0.1;
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The counters of all members at one moment.
#[derive(Debug)]
pub(crate) struct Counters {
    members: Vec<CpuTimes>,
    /// Bytes that the members have sent to the disk.
    pub(crate) written_bytes: f64,
    pub(crate) resident_bytes: f64,
    /// Sum of the largest resident memory that each member has had.
    pub(crate) peak_resident_bytes: f64,
}

/// CPU time of a member in seconds.
#[derive(Debug)]
struct CpuTimes {
    /// Includes the threads that have ended, but is rounded down to clock ticks.
    process: f64,
    /// The JVM's compiler threads, and all other threads, by their ids. These times are exact.
    compilers: BTreeMap<String, f64>,
    others: BTreeMap<String, f64>,
}

impl Counters {
    /// Reads the counters.
    pub(crate) fn read(ensemble: &Ensemble) -> Result<Self> {
        let mut counters =
            Self { members: Vec::new(), written_bytes: 0.0, resident_bytes: 0.0, peak_resident_bytes: 0.0 };
        for pid in ensemble.ids().filter_map(|id| ensemble.pid(id)) {
            counters.members.push(CpuTimes::read(pid)?);
            counters.written_bytes += read_field(pid, "io", "write_bytes:")?;
            counters.resident_bytes += read_field(pid, "status", "VmRSS:")? * 1024.0;
            counters.peak_resident_bytes += read_field(pid, "status", "VmHWM:")? * 1024.0;
        }
        Ok(counters)
    }

    /// Reads the counters when the members have finished the work that follows their replies, such
    /// as apply on the other members, compactions and garbage collections.
    pub(crate) fn read_when_idle(ensemble: &Ensemble) -> Result<Self> {
        let deadline = Instant::now() + IDLE_WAIT_MAX;
        let mut before = Self::read(ensemble)?;
        loop {
            std::thread::sleep(IDLE_INTERVAL);
            let now = Self::read(ensemble)?;
            let cores = now.cpu_s_since(&before) / IDLE_INTERVAL.as_secs_f64();
            if cores < IDLE_CORES || Instant::now() >= deadline {
                return Ok(now);
            }
            before = now;
        }
    }

    /// Returns the CPU time of all members in seconds. It leaves out the JVM's compilers, because
    /// they rest in a server that has run for long.
    pub(crate) fn cpu_s_since(&self, before: &Self) -> f64 {
        self.members.iter().zip(&before.members).map(|(now, before)| now.since(before)).sum()
    }
}

impl CpuTimes {
    fn read(pid: u32) -> Result<Self> {
        let mut times =
            Self { process: process_cpu_s(pid)?, compilers: BTreeMap::new(), others: BTreeMap::new() };
        for entry in std::fs::read_dir(format!("/proc/{pid}/task"))? {
            let entry = entry?;
            // The thread may have ended since the directory was listed.
            let Some((name, seconds)) = read_thread(&entry.path()) else { continue };
            let threads =
                if name.contains("CompilerThre") { &mut times.compilers } else { &mut times.others };
            threads.insert(entry.file_name().to_string_lossy().into_owned(), seconds);
        }
        Ok(times)
    }

    /// The sum of the threads lacks those that have ended, such as ZooKeeper's for a snapshot. The
    /// time of the process, less its rounding error, is the better lower bound then.
    fn since(&self, before: &Self) -> f64 {
        let used = |now: &BTreeMap<String, f64>, before: &BTreeMap<String, f64>| -> f64 {
            now.iter().map(|(id, seconds)| seconds - before.get(id).unwrap_or(&0.0)).sum()
        };
        // User time and system time are rounded separately.
        let process = self.process - before.process - 2.0 / TICKS_PER_SECOND;
        used(&self.others, &before.others).max(process - used(&self.compilers, &before.compilers))
    }
}

/// Returns the name of a thread, and its CPU time in seconds.
fn read_thread(directory: &Path) -> Option<(String, f64)> {
    let read = |file| std::fs::read_to_string(directory.join(file)).ok();
    let nanoseconds: f64 = read("schedstat")?.split_whitespace().next()?.parse().ok()?;
    Some((read("comm")?, nanoseconds / 1e9))
}

fn read_field(pid: u32, file: &str, key: &str) -> Result<f64> {
    let path = format!("/proc/{pid}/{file}");
    let text = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next()?.parse().ok());
    value.with_context(|| format!("{path} lacks `{key}`; has the member ended?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(process: f64, compiler: f64, other: f64) -> CpuTimes {
        let thread = |id: &str, seconds| BTreeMap::from([(id.to_owned(), seconds)]);
        CpuTimes { process, compilers: thread("1", compiler), others: thread("2", other) }
    }

    #[test]
    fn cpu_time_excludes_compilers_and_includes_ended_threads() {
        let before = times(2.0, 1.0, 1.0);
        assert_eq!(times(5.01, 3.0, 2.0).since(&before), 1.0);
        assert!((times(9.0, 3.0, 2.0).since(&before) - 5.0).abs() < 0.03);
    }
}
