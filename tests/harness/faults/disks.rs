//! Injects disk failures, disk corruption and disk loss.
//!
//! Only one disk is lost at a time. An entry that only two of three members have on disk would be
//! lost with both disks, and no server can prevent that. So before a disk is damaged, all other
//! members must have recovered from their own disk loss.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use crate::disk_faults::DiskFault;
use crate::{Ensemble, corral_command, output_text, wait};

/// Possible disk faults, with a part of the path of the affected files.
const FAULTS: [(DiskFault, &str); 5] = [
    (DiskFault::NoSpace, "/data/"),
    (DiskFault::WriteError, "/data/log/"),
    (DiskFault::SyncError, "/data/log/"),
    (DiskFault::WriteError, "/data/state/"),
    (DiskFault::SyncError, "/data/state/"),
];

/// Smaller log files are not corrupted. Their first part may contain the last record, and
/// corruption there looks the same as an incomplete write at the time of a crash.
const CORRUPTED_LOG_BYTES_MIN: usize = 65_536;

/// The flipped bit is in the first `1 / CORRUPTED_PART` of the file.
const CORRUPTED_PART: usize = 4;

/// Offset of the first frame in a log file, and the length of a frame header: number, length and
/// two checksums.
const FIRST_FRAME_OFFSET: usize = 16;
const FRAME_HEADER_BYTES: usize = 24;

/// Makes the disk fail, and repairs it when the member has noticed. The member waits for space on a
/// full disk. After any other fault it exits, and is restarted.
pub(super) fn inject_disk_fault(ensemble: &mut Ensemble, rng: &mut Rng, id: usize) -> String {
    let (fault, path_part) = FAULTS[rng.usize(..FAULTS.len())];
    let description = format!("member {id}, {fault:?} of {path_part}");
    let count_waits = || ensemble.log(id).matches("disk full: waiting").count();
    let earlier_waits = count_waits();

    ensemble.set_disk_fault(id, Some((fault, path_part)));
    if matches!(fault, DiskFault::NoSpace) {
        wait::until("the member waited for space", || (count_waits() > earlier_waits).then_some(()));
        ensemble.set_disk_fault(id, None);
        return description;
    }

    let status = ensemble.wait_for_exit(id);
    assert_eq!(
        status.code(),
        Some(1),
        "member {id} with a failing disk exited with an unexpected status:\n{}",
        ensemble.log(id)
    );

    ensemble.set_disk_fault(id, None);
    ensemble.start_member(id);
    description
}

/// Simulates a torn write: appends the beginning of a frame after the last complete one.
pub(super) fn append_partial_record(ensemble: &mut Ensemble, rng: &mut Rng, id: usize) -> String {
    ensemble.kill(id);

    let mut logs = list_files(&ensemble.directory(id).join("data/log"));
    logs.retain(|path| is_log_file(path));
    logs.sort();
    let log = logs.last().expect("a member has a log");
    let (next, end) = next_frame(&fs::read(log).expect("a member's files can be read"));

    let length = rng.usize(200..2_000);
    let partial = rng.usize(..FRAME_HEADER_BYTES + length);
    // The frame's number and length are valid. Its checksums and its content are random.
    let mut frame = [next.to_le_bytes(), (length as u64).to_le_bytes()].concat();
    frame.extend(std::iter::repeat_with(|| rng.u8(1..)).take(length + FRAME_HEADER_BYTES - 16));

    let file = OpenOptions::new().write(true).open(log).expect("a member's log can be written");
    file.write_all_at(&frame[..partial], end as u64).expect("a member's log can be written");
    ensemble.start_member(id);
    format!("member {id}, {partial} of {} bytes", frame.len())
}

fn is_log_file(path: &Path) -> bool {
    path.to_string_lossy().contains("/log/journal-")
}

/// Number and offset of the next frame in a log file. Each frame states its length. The
/// preallocated space after the last one may contain anything.
fn next_frame(file: &[u8]) -> (u64, usize) {
    let number = |at: usize| {
        file.get(at..at + 8).map(|bytes| u64::from_le_bytes(bytes.try_into().expect("the slice has 8 bytes")))
    };

    let mut next = None;
    let mut at = FIRST_FRAME_OFFSET;
    while let Some(found) = number(at).filter(|found| *found > 0 && next.is_none_or(|next| *found == next)) {
        let length = number(at + 8).and_then(|length| usize::try_from(length).ok()).unwrap_or_default();
        next = Some(found + 1);
        at = (at + FRAME_HEADER_BYTES + length).next_multiple_of(8);
    }
    (next.unwrap_or(1), at)
}

/// Flips one bit of a member's log or state. Runs `corral recover` if the member then refuses to
/// start.
pub(super) fn flip_bit(ensemble: &mut Ensemble, rng: &mut Rng, id: usize) -> String {
    ensemble.wait_until_recovered();
    ensemble.kill(id);

    let data = ensemble.directory(id).join("data");
    let written = |path: &PathBuf| {
        let bytes = fs::read(path).expect("a member's files can be read");
        if is_log_file(path) { next_frame(&bytes).1 } else { bytes.len() }
    };
    let mut found = list_files(&data);
    found.retain(|path| {
        let name = path.to_string_lossy();
        let is_log = is_log_file(path) && written(path) >= CORRUPTED_LOG_BYTES_MIN;
        is_log || (name.contains("/state/") && name.ends_with(".sst"))
    });
    found.sort();

    let mut description = format!("member {id} has nothing to damage");
    if !found.is_empty() {
        let path = &found[rng.usize(..found.len())];
        let at = rng.usize(..written(path) / CORRUPTED_PART);
        let mut bytes = fs::read(path).expect("a member's files can be read");
        bytes[at] ^= 1 << rng.u8(..8);
        fs::write(path, bytes).expect("a member's files can be written");
        let name = path.strip_prefix(&data).unwrap_or(path).display();
        description = format!("member {id}, byte {at} of {name}");
    }

    ensemble.start_member(id);
    if ensemble.wait_until_serving_or_exited(id) {
        return format!("{description}; it served clients");
    }

    recover(ensemble, id);
    ensemble.start_member(id);
    format!("{description}; it was recovered")
}

/// Deletes all data of a member except its id.
pub(super) fn delete_data_and_restart(ensemble: &mut Ensemble, id: usize) -> String {
    ensemble.wait_until_recovered();
    ensemble.kill(id);
    ensemble.clear_data(id);
    ensemble.start_member(id);
    format!("member {id}")
}

fn recover(ensemble: &Ensemble, id: usize) {
    let output = corral_command(&["recover"]).arg(ensemble.directory(id).join("zoo.cfg")).output();
    let output = output.expect("run corral recover");
    let command_output = output_text(&output);
    assert!(
        output.status.success(),
        "member {id} refused to start, and `corral recover` failed: {command_output}\n{}",
        ensemble.log(id)
    );
}

/// All files below a directory.
fn list_files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("a member's directory can be read") {
            let path = entry.expect("a member's directory can be read").path();
            if path.is_dir() { directories.push(path) } else { found.push(path) }
        }
    }
    found
}
