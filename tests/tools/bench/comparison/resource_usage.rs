//! Measures the CPU time and memory of processes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use harness::process;
use serde::{Deserialize, Serialize};

/// Sampling interval.
pub(crate) const SAMPLING_INTERVAL: Duration = Duration::from_millis(20);

/// Resources that a member used.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MemberUsage {
    pub(crate) id: usize,
    pub(crate) leads: bool,
    /// CPU time in seconds.
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
    /// Resident memory at the end.
    pub(crate) resident_bytes: u64,
}

impl MemberUsage {
    /// Returns the total CPU time in seconds.
    pub(crate) fn cpu_s(&self) -> f64 {
        self.user_s + self.system_s
    }
}

/// Returns the CPU time of all members in seconds.
pub(crate) fn total_cpu_s(members: &[MemberUsage]) -> f64 {
    members.iter().map(MemberUsage::cpu_s).sum()
}

/// Returns the memory of the largest member.
pub(crate) fn largest_memory(members: &[MemberUsage]) -> f64 {
    members.iter().map(|member| member.resident_bytes).max().unwrap_or_default() as f64
}

/// A measured process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process {
    pub(crate) id: usize,
    pub(crate) leads: bool,
    pub(crate) pid: u32,
}

/// CPU time of a process since its start, and its memory.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct ProcessUsage {
    user_s: f64,
    system_s: f64,
    resident_bytes: u64,
}

/// Samples of some processes.
#[derive(Debug)]
pub(crate) struct UsageLog {
    started: Instant,
    processes: Vec<Process>,
    /// Time and values of each sample.
    samples: Vec<(Instant, Vec<ProcessUsage>)>,
}

impl UsageLog {
    /// Starts with a first sample.
    pub(crate) fn start(processes: &[Process]) -> Result<Self> {
        let mut log = Self { started: Instant::now(), processes: processes.to_vec(), samples: Vec::new() };
        log.sample()?;
        Ok(log)
    }

    /// Takes a sample.
    pub(crate) fn sample(&mut self) -> Result<()> {
        let now = Instant::now();
        let used = self.processes.iter().map(|process| read_usage(process.pid)).collect::<Result<_>>()?;
        self.samples.push((now, used));
        Ok(())
    }

    /// Returns the resources used in an interval that begins `from` after the start. The samples
    /// nearest to its ends are used.
    pub(crate) fn between(&self, from: Duration, duration: Duration) -> Vec<MemberUsage> {
        let nearest = |at: Duration| {
            let moment = self.started + at;
            let distance = |when: Instant| when.max(moment) - when.min(moment);
            self.samples.iter().min_by_key(|(when, _)| distance(*when)).map(|(_, used)| used)
        };
        let (Some(first), Some(last)) = (nearest(from), nearest(from + duration)) else { return Vec::new() };

        let pairs = first.iter().zip(last);
        let member = |(process, (first, last)): (&Process, (&ProcessUsage, &ProcessUsage))| MemberUsage {
            id: process.id,
            leads: process.leads,
            user_s: last.user_s - first.user_s,
            system_s: last.system_s - first.system_s,
            resident_bytes: last.resident_bytes,
        };
        self.processes.iter().zip(pairs).map(member).collect()
    }

    /// Returns the resources used between the first sample and the last.
    pub(crate) fn total(&self) -> Vec<MemberUsage> {
        self.between(Duration::ZERO, self.started.elapsed())
    }
}

fn read_usage(pid: u32) -> Result<ProcessUsage> {
    let [user, system] = process::cpu_times(pid).with_context(|| format!("process {pid} has ended"))?;
    // A process that has ended but was not reaped has no memory.
    let resident_bytes = process::figure(pid, "status", "VmRSS").unwrap_or(0) << 10;
    Ok(ProcessUsage { user_s: user.as_secs_f64(), system_s: system.as_secs_f64(), resident_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_outside_the_interval_is_excluded() {
        let started = Instant::now();
        let at = |second: u64, user_s: f64| {
            let used = ProcessUsage { user_s, system_s: 0.0, resident_bytes: second };
            (started + Duration::from_secs(second), vec![used])
        };
        let log = UsageLog {
            started,
            processes: vec![Process { id: 1, leads: true, pid: 1 }],
            samples: vec![at(0, 1.0), at(10, 5.0), at(20, 8.0), at(30, 100.0)],
        };

        let members = log.between(Duration::from_secs(9), Duration::from_secs(12));
        assert_eq!((members[0].cpu_s(), members[0].resident_bytes), (3.0, 20));
        assert_eq!((total_cpu_s(&members), largest_memory(&members)), (3.0, 20.0));
    }
}
