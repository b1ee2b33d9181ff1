//! Reads what the kernel reports about a process in `/proc`.
//!
//! Each function returns `None` if the process has exited.

use std::fs;
use std::time::Duration;

/// The unit of CPU times in `/proc`, the same on all common Linux systems.
pub const TICK: Duration = Duration::from_millis(10);

/// One thread of a process.
#[derive(Clone, Debug)]
pub struct Thread {
    /// Its id.
    pub id: u32,
    /// The first 15 bytes of its name.
    pub name: String,
    /// Its exact CPU time.
    pub cpu_time: Duration,
}

/// A named number, such as `VmRSS` in the file `status`.
pub fn figure(pid: u32, file: &str, key: &str) -> Option<u64> {
    let text = read(pid, file)?;
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?;
    value.split_whitespace().next()?.parse().ok()
}

/// The user time and the system time, each rounded down to a [`TICK`].
pub fn cpu_times(pid: u32) -> Option<[Duration; 2]> {
    parse_cpu_times(&read(pid, "stat")?)
}

/// The threads that have not ended.
pub fn threads(pid: u32) -> Option<Vec<Thread>> {
    let entries = fs::read_dir(format!("/proc/{pid}/task")).ok()?;
    let ids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());

    let thread = |id| {
        let name = read(pid, &format!("task/{id}/comm"))?.trim().to_owned();
        let nanos = read(pid, &format!("task/{id}/schedstat"))?.split(' ').next()?.parse().ok()?;
        Some(Thread { id, name, cpu_time: Duration::from_nanos(nanos) })
    };

    Some(ids.filter_map(thread).collect())
}

fn read(pid: u32, file: &str) -> Option<String> {
    fs::read_to_string(format!("/proc/{pid}/{file}")).ok()
}

fn parse_cpu_times(stat: &str) -> Option<[Duration; 2]> {
    // The fields follow the name in parentheses, which may contain anything.
    let (_, fields) = stat.rsplit_once(')')?;
    let time = |field| Some(TICK * fields.split_whitespace().nth(field)?.parse().ok()?);
    Some([time(11)?, time(12)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_name_may_contain_parentheses() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194304 1 0 0 0 150 25 0 0 20 0 1 0 4 5 6";
        assert_eq!(parse_cpu_times(stat), Some([1_500, 250].map(Duration::from_millis)));
        assert_eq!(parse_cpu_times("7 (a) S"), None);
    }
}
