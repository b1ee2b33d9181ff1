//! Determines the memory limit of the replicated state.
use std::path::{Path, PathBuf};

use super::error::ConfigError;
use super::host::HostEnvironment;
use super::settings::Settings;

const KEY: &str = "corral.memoryMaxMiB";

/// Memory reserved for the history of changes, which the limit does not include.
const HISTORY_BYTES: u64 = 256 << 20;

/// The limit in bytes; `None` for no limit.
///
/// # Errors
/// `corral.memoryMaxMiB` is not a valid number.
pub(super) fn memory_limit(
    settings: &Settings,
    host: &dyn HostEnvironment,
) -> Result<Option<u64>, ConfigError> {
    Ok(match settings.number(KEY, 0..=u64::MAX >> 20)? {
        Some(0) => None,
        Some(mebibytes) => Some(mebibytes << 20),
        None => usable_memory(host).map(default_memory_limit),
    })
}

/// The default limit: `max(0.4 × usable − 256 MiB, 0.2 × usable)`, which is 1,382 MiB of 4 GiB. A
/// member that receives a snapshot holds two copies of the state, and its other memory grows with
/// the number of clients.
pub fn default_memory_limit(usable: u64) -> u64 {
    (usable / 5 * 2).saturating_sub(HISTORY_BYTES).max(usable / 5)
}

/// Bytes that the process may use before the kernel kills it; `None` if unknown.
fn usable_memory(host: &dyn HostEnvironment) -> Option<u64> {
    let groups = host.read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let of_groups = groups.lines().filter_map(|line| {
        let (_, controllers, group) = split_cgroup_line(line)?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        cgroup_limit(host, Path::new(root), group, file)
    });

    of_groups.chain(total_memory(host)).min()
}

/// Returns the smallest limit of a cgroup and its ancestors. Inside a container, the cgroup's path
/// may be the host's path, while its own files appear at the root.
fn cgroup_limit(host: &dyn HostEnvironment, root: &Path, group: &str, file: &str) -> Option<u64> {
    let own = root.join(group.trim_start_matches('/'));
    let ancestors = own.ancestors().take_while(|directory| directory.starts_with(root)).map(PathBuf::from);
    // A cgroup without a limit contains `max` (version 2), or a number larger than any memory
    // (version 1).
    let limit_in = |directory: &Path| host.read(&directory.join(file)).ok()?.trim().parse().ok();
    ancestors.flat_map(|directory| [limit_in(&directory), inherited_limit(host, &directory)]).flatten().min()
}

/// The limit of the ancestors that a container cannot see. Only cgroup v1 reports it.
fn inherited_limit(host: &dyn HostEnvironment, directory: &Path) -> Option<u64> {
    let statistics = host.read(&directory.join("memory.stat")).ok()?;
    statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok())
}

/// The total memory of the machine.
fn total_memory(host: &dyn HostEnvironment) -> Option<u64> {
    let text = host.read(Path::new("/proc/meminfo")).ok()?;
    let kibibytes = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    kibibytes.trim().strip_suffix("kB")?.trim_end().parse::<u64>().ok()?.checked_mul(1024)
}

/// Splits a line of `/proc/self/cgroup`: number, controllers (empty for version 2) and path.
fn split_cgroup_line(line: &str) -> Option<(&str, &str, &str)> {
    let mut parts = line.splitn(3, ':');
    Some((parts.next()?, parts.next()?, parts.next()?))
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    /// A host with 16 GiB of memory and these files.
    struct FakeHost(&'static [(&'static str, &'static str)]);

    impl HostEnvironment for FakeHost {
        fn read(&self, file: &Path) -> io::Result<String> {
            const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB\n");
            let found = self.0.iter().chain([&MACHINE]).find(|(name, _)| Path::new(name) == file);
            found.map(|(_, text)| (*text).to_owned()).ok_or_else(|| io::ErrorKind::NotFound.into())
        }

        fn is_local_address(&self, _: &str) -> bool {
            false
        }
    }

    #[track_caller]
    fn check(files: &'static [(&'static str, &'static str)], mebibytes: Option<u64>) {
        assert_eq!(usable_memory(&FakeHost(files)).map(|bytes| bytes >> 20), mebibytes);
    }

    #[test]
    fn without_cgroups_the_machine_memory_counts() {
        check(&[], Some(16 << 10));
        check(&[("/proc/self/cgroup", "0::/\n")], Some(16 << 10));
        check(&[("/proc/meminfo", "no memory line")], None);
    }

    #[test]
    fn smallest_limit_of_nested_cgroups_counts() {
        const NEWER: (&str, &str) = ("/proc/self/cgroup", "0::/kube/pod\n");
        check(&[NEWER, ("/sys/fs/cgroup/kube/pod/memory.max", "max\n")], Some(16 << 10));
        check(&[NEWER, ("/sys/fs/cgroup/kube/pod/memory.max", "2147483648\n")], Some(2 << 10));
        check(
            &[
                NEWER,
                ("/sys/fs/cgroup/kube/pod/memory.max", "2147483648\n"),
                ("/sys/fs/cgroup/kube/memory.max", "1073741824\n"),
            ],
            Some(1 << 10),
        );
        // In a container: the path is that of the host, and the cgroup's own files are at the root.
        check(&[NEWER, ("/sys/fs/cgroup/memory.max", "536870912\n")], Some(512));
    }

    #[test]
    fn cgroup_version_1_limits_count() {
        const OLDER: (&str, &str) = ("/proc/self/cgroup", "5:cpu,cpuacct:/a\n4:memory:/docker/0123\n0::/a\n");
        check(&[OLDER, ("/sys/fs/cgroup/cpu,cpuacct/a/memory.limit_in_bytes", "1")], Some(16 << 10));
        check(
            &[OLDER, ("/sys/fs/cgroup/memory/docker/0123/memory.limit_in_bytes", "9223372036854771712\n")],
            Some(16 << 10),
        );
        check(
            &[OLDER, ("/sys/fs/cgroup/memory/docker/0123/memory.limit_in_bytes", "1073741824\n")],
            Some(1 << 10),
        );
        check(&[OLDER, ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "536870912\n")], Some(512));
    }

    #[test]
    fn limit_above_the_container_counts() {
        check(
            &[
                ("/proc/self/cgroup", "4:memory:/ecs/task/container\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
                ("/sys/fs/cgroup/memory/memory.stat", "rss 1\nhierarchical_memory_limit 1073741824\n"),
            ],
            Some(1 << 10),
        );
    }

    #[test]
    fn default_limit_is_two_fifths_less_the_history() {
        let of = |gibibytes: u64| default_memory_limit(gibibytes << 30) >> 20;
        assert_eq!([16, 4, 2, 1].map(of), [6297, 1382, 563, 204]);
    }
}
