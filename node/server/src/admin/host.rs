//! Collects data about the process and its host.
use std::path::Path;

use node_config::Config;
use node_telemetry::metrics::process;
use rustix::process::{Resource, getrlimit, getuid};
use rustix::system::{sysinfo, uname};

/// How deep to descend when summing the size of a directory. The data directories are flat.
const DIRECTORY_DEPTH_MAX: usize = 4;

/// Data about the process and its host at the time of an operator's request. Values that cannot be
/// determined are zero or empty, so that they never fail the request.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HostStats {
    /// Host name.
    pub(crate) host_name: String,
    /// Name of the operating system.
    pub(crate) os_name: String,
    /// Processor architecture, by its Java name.
    pub(crate) os_arch: String,
    /// Kernel release.
    pub(crate) os_version: String,
    /// User name of the process, or the user id if there is no name.
    pub(crate) user: String,
    /// Home directory of that user.
    pub(crate) home: String,
    /// Working directory of the process.
    pub(crate) working_directory: String,
    /// CPU time of the process in seconds.
    pub(crate) cpu_seconds: f64,
    /// Resident memory of the process in bytes.
    pub(crate) memory_bytes: u64,
    /// Free memory of the host in bytes.
    pub(crate) memory_free_bytes: u64,
    /// Total memory of the host in bytes.
    pub(crate) memory_max_bytes: u64,
}

impl HostStats {
    /// Collects the data, from a few small files.
    pub(crate) fn collect() -> Self {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let system = uname();
        let memory = sysinfo();
        let unit = u64::from(memory.mem_unit);

        Self {
            host_name: system.nodename().to_string_lossy().into_owned(),
            os_name: system.sysname().to_string_lossy().into_owned(),
            os_arch: java_arch(&system.machine().to_string_lossy()).to_owned(),
            os_version: system.release().to_string_lossy().into_owned(),
            user: variable("USER").unwrap_or_else(|| {
                let id = getuid().as_raw();
                let accounts = std::fs::read_to_string("/etc/passwd");
                user_name(id, &accounts.unwrap_or_default()).unwrap_or_else(|| id.to_string())
            }),
            home: variable("HOME").unwrap_or_default(),
            working_directory: std::env::current_dir()
                .map(|path| path.display().to_string())
                .unwrap_or_default(),
            cpu_seconds: process::cpu_seconds(),
            memory_bytes: process::resident_bytes(),
            memory_free_bytes: memory.freeram.saturating_mul(unit),
            memory_max_bytes: memory.totalram.saturating_mul(unit),
        }
    }
}

/// The files and sockets that the process holds open.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenFiles {
    /// Their number.
    pub(crate) count: u64,
    /// The limit of that number.
    pub(crate) max: u64,
}

impl OpenFiles {
    /// Counts them.
    pub(crate) fn collect() -> Self {
        Self {
            count: std::fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64),
            max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        }
    }
}

/// The size of the member's directories.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirectorySizes {
    /// Bytes of the state on disk.
    pub(crate) data_bytes: u64,
    /// Bytes of the log on disk.
    pub(crate) log_bytes: u64,
}

impl DirectorySizes {
    /// Lists both directories.
    pub(crate) fn collect(config: &Config) -> Self {
        Self {
            data_bytes: directory_bytes(&config.consensus.data_dir, DIRECTORY_DEPTH_MAX),
            log_bytes: directory_bytes(&config.consensus.log_dir, DIRECTORY_DEPTH_MAX),
        }
    }
}

fn directory_bytes(directory: &Path, depth: usize) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_file() => metadata.len(),
            Ok(metadata) if metadata.is_dir() && depth > 0 => directory_bytes(&entry.path(), depth - 1),
            _ => 0,
        })
        .sum()
}

/// The name for a user id in `/etc/passwd`, whose lines have the form `name:x:id:…`.
fn user_name(id: u32, accounts: &str) -> Option<String> {
    let mut names = accounts.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let number = fields.nth(1)?;
        (number.parse() == Ok(id)).then(|| name.to_owned())
    });
    names.next()
}

fn java_arch(machine: &str) -> &str {
    if machine == "x86_64" { "amd64" } else { machine }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_size_is_the_sum_of_its_files() {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("a"), [0; 100]).expect("a file");
        std::fs::create_dir(directory.path().join("below")).expect("a directory");
        std::fs::write(directory.path().join("below/b"), [0; 11]).expect("a file");

        assert_eq!(directory_bytes(directory.path(), 4), 111);
        assert_eq!(directory_bytes(directory.path(), 0), 100);
        assert_eq!(directory_bytes(&directory.path().join("missing"), 4), 0);
    }

    #[test]
    fn finds_user_name_by_id() {
        let accounts = "root:x:0:0:root:/root:/bin/sh\nzookeeper:x:1000:1000::/:/bin/false\n";
        assert_eq!(user_name(1000, accounts).as_deref(), Some("zookeeper"));
        assert_eq!(user_name(7, accounts), None);
    }
}
