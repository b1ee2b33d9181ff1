//! Prints what a backup contains.

use std::time::Duration;

use storage::offline::BackupDescription;

use crate::cli::output::print;

pub(super) fn print_backup(backup: &BackupDescription) {
    describe(backup, |line| print(line));
}

pub(super) fn describe(backup: &BackupDescription, print: fn(std::fmt::Arguments<'_>)) {
    let BackupDescription { cluster, member, time, position, zxid, digest, znodes, stale } = backup;
    let ensemble = cluster.map_or_else(|| "unknown".to_owned(), |cluster| cluster.to_string());
    print(format_args!("backup      ensemble {ensemble}, saved by member {member} on {}", date(*time)));
    print(format_args!("contains    {znodes} znodes, up to {position}, zxid {zxid}"));
    print(format_args!("digest      {digest:016x}, verified"));
    if *stale {
        print(format_args!("STALE       saved without a leader: acknowledged writes may be missing"));
    }
}

pub(super) fn date(time_ms: i64) -> String {
    let time = u64::try_from(time_ms).unwrap_or_default();
    httpdate::fmt_http_date(std::time::UNIX_EPOCH + Duration::from_millis(time))
}
