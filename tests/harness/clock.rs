//! Shifts the clocks of members, through a file that the preloaded `clock_shift.c` reads.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Library that shifts the clock of the process it is preloaded into.
pub(crate) const SOURCE: &str = "clock_shift.c";

/// File from which a member reads its clock shift.
pub(crate) fn shift_path(zoo_cfg: &Path) -> PathBuf {
    zoo_cfg.with_file_name("clock")
}

/// Sets the shift of the wall clock in this file. It takes effect at once.
pub(crate) fn write_shift(file: &Path, millis: i64) -> io::Result<()> {
    write_nanos(file, millis.saturating_mul(1_000_000), 0)
}

/// Sets how far both clocks are ahead of the real ones. The value must never decrease.
pub(crate) fn write_ahead(file: &Path, ahead: Duration) -> io::Result<()> {
    let nanos = i64::try_from(ahead.as_nanos()).map_err(io::Error::other)?;
    write_nanos(file, nanos, nanos)
}

fn write_nanos(file: &Path, wall: i64, monotonic: i64) -> io::Result<()> {
    // Do not truncate the file: members have it mapped.
    let file = File::options().create(true).truncate(false).write(true).open(file)?;
    file.write_all_at([wall, monotonic].map(i64::to_ne_bytes).as_flattened(), 0)
}
