//! Changes the owner of a data directory to the member's user, without following symbolic links.
//!
//! This runs as root, and the member's user could have planted links. Each step therefore works on
//! an open file descriptor, so that a name cannot be redirected between the check and the change.
use std::ffi::CStr;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{self, Path};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, chownat, fstat, mkdirat, open, openat};
use rustix::process::Uid;

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
const ANY_ENTRY: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The access that the member needs to a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Write,
    /// ZooKeeper's files keep their owner if they are readable, so that a rollback to ZooKeeper's
    /// image works.
    Read,
}

/// Creates the directory if it is missing, and recursively makes `user` its owner.
pub(super) fn take_over(path: &Path, user: Uid) -> io::Result<()> {
    let mut directory = open("/", DIRECTORY, Mode::empty())?;
    let root = fstat(&directory)?;
    for name in path::absolute(path)?.iter().skip(1) {
        // Ignore the error: if the directory is still missing, the next call fails.
        let _ = mkdirat(&directory, name, Mode::from_raw_mode(0o755));
        directory = openat(&directory, name, DIRECTORY, Mode::empty())?;
    }

    let found = fstat(&directory)?;
    if (found.st_dev, found.st_ino) == (root.st_dev, root.st_ino) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    take_over_entry(&directory, c".", user, Access::Write)
}

fn take_over_entry(parent: &OwnedFd, name: &CStr, user: Uid, access: Access) -> io::Result<()> {
    let entry = openat(parent, name, ANY_ENTRY, Mode::empty())?;
    let stat = fstat(&entry)?;

    let readable = match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => {
            // Children first, because root may be unable to read a directory that belongs to
            // another user.
            take_over_children(&entry, user, access)?;
            Mode::ROTH | Mode::XOTH
        }
        // Skip files with several hard links, which may belong to something else.
        FileType::RegularFile if stat.st_nlink == 1 => Mode::ROTH,
        _ => return Ok(()),
    };

    let is_usable = access == Access::Read && Mode::from_raw_mode(stat.st_mode).contains(readable);
    if stat.st_uid != user.as_raw() && !is_usable {
        chownat(&entry, c"", Some(user), None, AtFlags::EMPTY_PATH)?;
    }
    Ok(())
}

fn take_over_children(directory: &OwnedFd, user: Uid, access: Access) -> io::Result<()> {
    for child in Dir::new(openat(directory, c".", DIRECTORY, Mode::empty())?)? {
        let child = child?;
        let access = match child.file_name().to_bytes() {
            b"." | b".." | b"lost+found" => continue,
            b"version-2" => Access::Read,
            _ => access,
        };

        // Ignore the error: a single file, such as `myid`, may be mounted read-only.
        let _ = take_over_entry(directory, child.file_name(), user, access);
    }
    Ok(())
}
