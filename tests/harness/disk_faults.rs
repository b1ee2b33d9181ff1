//! Injects disk errors and delays, through a file that the preloaded `disk_faults.c` reads.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Library that injects faults into the process it is preloaded into.
pub(crate) const SOURCE: &str = "disk_faults.c";

/// A disk fault. Error numbers are those of Linux.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Writes fail with "no space left on device".
    NoSpace,
    /// Fsyncs fail with "no space left on device", as on a copy-on-write file system.
    NoSpaceAtSync,
    /// Writes fail with an I/O error.
    WriteError,
    /// Fsyncs fail with an I/O error.
    SyncError,
    /// Each fsync takes this much longer, as on a network disk.
    SlowSync(Duration),
    /// All writes and fsyncs block until the fault is removed.
    Hang,
}

impl DiskFault {
    /// The fault in the format of `disk_faults.c`. It applies to files whose path contains the
    /// given text.
    fn script_line(self, part_of_path: &str) -> String {
        let (operation, number) = match self {
            Self::NoSpace => ("write", 28),
            Self::NoSpaceAtSync => ("sync", 28),
            Self::WriteError => ("write", 5),
            Self::SyncError => ("sync", 5),
            Self::SlowSync(delay) => ("slow", delay.as_micros()),
            Self::Hang => ("hang", 1),
        };
        format!("{operation} {number} {part_of_path}\n")
    }
}

/// Sets the fault for all files whose path contains the given text. `None` removes it.
pub(crate) fn set_fault(zoo_cfg: &Path, fault: Option<(DiskFault, &str)>) -> io::Result<()> {
    let text = fault.map_or_else(String::new, |(fault, part_of_path)| fault.script_line(part_of_path));
    std::fs::write(script_path(zoo_cfg), text)
}

/// If this file exists, a member appends to it the path of each file that it fsyncs.
pub(crate) fn synced_path(zoo_cfg: &Path) -> PathBuf {
    script_path(zoo_cfg).with_extension("synced")
}

/// File from which a member reads its disk fault.
pub(crate) fn script_path(zoo_cfg: &Path) -> PathBuf {
    zoo_cfg.with_file_name("faults")
}
