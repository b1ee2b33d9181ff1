//! Reads the kernel's CPU, disk and memory counters precisely enough for short loads.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use harness::process;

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
    /// Resident memory of the largest member.
    pub(crate) resident_bytes: f64,
}

/// CPU time of a member in seconds.
#[derive(Debug)]
struct CpuTimes {
    /// Includes the threads that have ended, but is rounded down to clock ticks.
    process: f64,
    /// The JVM's compiler threads, and all other threads, by their ids. These times are exact.
    compilers: BTreeMap<u32, f64>,
    others: BTreeMap<u32, f64>,
}

impl Counters {
    /// Reads the counters of these processes.
    pub(crate) fn read(pids: &[u32]) -> Result<Self> {
        let mut counters = Self { members: Vec::new(), written_bytes: 0.0, resident_bytes: 0.0 };
        for &pid in pids {
            let ended = || format!("process {pid} has ended");
            let resident_kib = process::figure(pid, "status", "VmRSS").with_context(ended)?;
            counters.resident_bytes = counters.resident_bytes.max((resident_kib << 10) as f64);
            counters.written_bytes += process::figure(pid, "io", "write_bytes").with_context(ended)? as f64;
            counters.members.push(CpuTimes::read(pid).with_context(ended)?);
        }

        Ok(counters)
    }

    /// Reads the counters when the members have finished the work that follows their replies, such
    /// as apply on the other members, compactions and garbage collections.
    pub(crate) fn read_when_idle(pids: &[u32]) -> Result<Self> {
        let deadline = Instant::now() + IDLE_WAIT_MAX;
        let mut before = Self::read(pids)?;

        loop {
            std::thread::sleep(IDLE_INTERVAL);
            let now = Self::read(pids)?;
            let cores = now.cpu_s_since(&before) / IDLE_INTERVAL.as_secs_f64();
            if cores < IDLE_CORES || Instant::now() >= deadline {
                return Ok(now);
            }
            before = now;
        }
    }

    /// Returns the CPU time of all members in seconds. It leaves out the JVM's compilers, because
    /// they are idle in a long-running server.
    pub(crate) fn cpu_s_since(&self, before: &Self) -> f64 {
        self.members.iter().zip(&before.members).map(|(now, before)| now.since(before)).sum()
    }
}

impl CpuTimes {
    fn read(pid: u32) -> Option<Self> {
        let process = process::cpu_times(pid)?.iter().sum::<Duration>().as_secs_f64();
        let mut times = Self { process, compilers: BTreeMap::new(), others: BTreeMap::new() };

        for thread in process::threads(pid)? {
            let is_compiler = thread.name.contains("CompilerThre");
            let threads = if is_compiler { &mut times.compilers } else { &mut times.others };
            threads.insert(thread.id, thread.cpu_time.as_secs_f64());
        }
        Some(times)
    }

    /// The sum over the threads misses those that have exited, such as ZooKeeper's snapshot thread.
    /// In that case, the time of the process minus its rounding error is the better lower bound.
    fn since(&self, before: &Self) -> f64 {
        let used = |now: &BTreeMap<u32, f64>, before: &BTreeMap<u32, f64>| -> f64 {
            now.iter().map(|(id, seconds)| seconds - before.get(id).unwrap_or(&0.0)).sum()
        };

        // User time and system time are rounded separately.
        let process = self.process - before.process - 2.0 * process::TICK.as_secs_f64();
        used(&self.others, &before.others).max(process - used(&self.compilers, &before.compilers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(process: f64, compiler: f64, other: f64) -> CpuTimes {
        CpuTimes { process, compilers: [(1, compiler)].into(), others: [(2, other)].into() }
    }

    #[test]
    fn cpu_time_excludes_compilers_and_includes_ended_threads() {
        let before = times(2.0, 1.0, 1.0);
        assert_eq!(times(5.01, 3.0, 2.0).since(&before), 1.0);
        assert!((times(9.0, 3.0, 2.0).since(&before) - 5.0).abs() < 0.03);
    }
}
