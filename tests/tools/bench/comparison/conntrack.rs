//! Waits for room in the kernel's table of tracked connections.
//!
//! With a firewall or Docker, the kernel also tracks connections on loopback, and keeps closed ones
//! for a while. If earlier runs have filled the table, it drops the packets of new connections.

use std::path::Path;
use std::time::{Duration, Instant};

const SETTINGS: &str = "/proc/sys/net/netfilter";

/// By default, an entry outlives its connection by two minutes. Older ones are not from our runs.
const WAIT_MAX: Duration = Duration::from_secs(130);

/// Waits until half of the table is free, or until the entries of earlier runs have expired.
pub(crate) fn wait_for_room() {
    let deadline = Instant::now() + WAIT_MAX;
    while is_over_half_full(Path::new(SETTINGS)) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_secs(1));
    }
}

fn is_over_half_full(settings: &Path) -> bool {
    let read = |name| std::fs::read_to_string(settings.join(name)).ok()?.trim().parse::<u64>().ok();
    // A size of 0 means no limit.
    let size = read("nf_conntrack_max").filter(|size| *size > 0);
    read("nf_conntrack_count").zip(size).is_some_and(|(used, size)| used > size / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_lacks_room_above_half_of_its_limit() {
        let settings = tempfile::tempdir().unwrap();
        assert!(!is_over_half_full(settings.path()), "the kernel tracks no connections");

        for (used, size, expected) in [(50, 100, false), (51, 100, true), (51, 0, false)] {
            std::fs::write(settings.path().join("nf_conntrack_count"), format!("{used}\n")).unwrap();
            std::fs::write(settings.path().join("nf_conntrack_max"), format!("{size}\n")).unwrap();
            assert_eq!(is_over_half_full(settings.path()), expected, "{used} of {size}");
        }
    }
}
