//! Reads the memory usage, the CPU time and the scheduling delays of this process from `/proc`.
use std::fs::{read_dir, read_to_string};

/// The resident set size of this process.
pub fn resident_bytes() -> u64 {
    parse_memory(&read_to_string("/proc/self/status").unwrap_or_default())
}

/// The user and system CPU time of this process.
pub fn cpu_seconds() -> f64 {
    parse_cpu_time(&read_to_string("/proc/self/stat").unwrap_or_default())
}

/// The nanoseconds for which the threads of this process have waited for a CPU, and how often they
/// have got one. Both are 0 on a kernel without scheduler statistics.
pub fn cpu_waits() -> (u64, u64) {
    let threads = read_dir("/proc/self/task").into_iter().flatten().flatten();
    let waits =
        threads.filter_map(|thread| parse_waits(&read_to_string(thread.path().join("schedstat")).ok()?));
    waits.fold((0, 0), |sum, (nanos, slices)| (sum.0 + nanos, sum.1 + slices))
}

/// The last two of the three numbers in a thread's `schedstat`.
fn parse_waits(schedstat: &str) -> Option<(u64, u64)> {
    let mut numbers = schedstat.split_whitespace().skip(1).map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// The value of the line `VmRSS:   1234 kB` in `/proc/self/status`.
fn parse_memory(status: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1024
}

/// The sum of the fields `utime` and `stime` of `/proc/self/stat`, in seconds. The kernel reports
/// 100 ticks per second.
fn parse_cpu_time(stat: &str) -> f64 {
    // These fields follow the process name, which is in parentheses and may itself contain spaces
    // and parentheses.
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let ticks = |field: usize| fields.split(' ').nth(field).and_then(|ticks| ticks.parse::<u32>().ok());
    (f64::from(ticks(11).unwrap_or(0)) + f64::from(ticks(12).unwrap_or(0))) / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpu_time() {
        let stat = "42 (a (b) c) S 1 42 42 0 -1 4194560 100 0 0 0 150 50 0 0 20 0 9 0";
        assert!((parse_cpu_time(stat) - 2.0).abs() < 1e-9);
        assert_eq!(parse_cpu_time(""), 0.0);
    }

    #[test]
    fn parses_waits_for_a_cpu() {
        assert_eq!([parse_waits("319037 88636 2\n"), parse_waits("")], [Some((88_636, 2)), None]);
    }

    #[test]
    fn parses_resident_memory() {
        assert_eq!(parse_memory("VmPeak:\t  900 kB\nVmRSS:\t    12 kB\n"), 12 * 1024);
        assert_eq!(parse_memory(""), 0);
    }
}
