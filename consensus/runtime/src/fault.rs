//! Defines the faults that stop a member.

use std::error::Error;
use std::fmt::Display;
use std::io;

use rustix::io::Errno;

/// A local failure that stops this member. Invalid requests are not faults.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// A disk operation failed. It is retried only if the disk was full. After other errors the
    /// data on disk is undefined.
    #[error("{doing}: {cause}{}", file_system_advice(&**cause))]
    Disk {
        /// The operation that failed.
        doing: String,
        /// The cause. It is part of the text, and therefore not the `source` of this error.
        cause: Box<dyn Error + Send + Sync>,
    },
    /// The data on disk is damaged. The text tells the operator what to do.
    #[error("{0}")]
    Damaged(String),
    /// A failure of the network, the configuration or the process.
    #[error("{0}")]
    Other(String),
}

impl Fault {
    /// Creates a disk fault. `doing` describes the operation.
    pub fn disk(doing: impl Into<String>, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Disk { doing: doing.into(), cause: cause.into() }
    }

    /// Whether the operation has failed for lack of space, and may succeed later.
    pub fn is_disk_full(&self) -> bool {
        let Self::Disk { cause, .. } = self else { return false };
        if let Some(error) = cause.downcast_ref::<io::Error>() {
            return matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        }

        // RocksDB's C interface exposes only the error text. RocksDB recovers from no other error.
        cause.to_string().contains("IO error: No space left on device")
    }

    /// Creates the fault for data that has a correct checksum and an unknown content. Some build
    /// wrote it, so it is not damaged, and `corral recover` leaves it alone.
    pub fn newer_build(finding: impl Display) -> Self {
        Self::Other(format!("{finding}: written by a newer build. Start that build"))
    }
}

/// Explains the errors with which a file system says that it lacks an operation.
fn file_system_advice(cause: &(dyn Error + Send + Sync + 'static)) -> &'static str {
    let errno = cause.downcast_ref::<io::Error>().and_then(Errno::from_io_error);
    match errno {
        Some(Errno::INVAL | Errno::NOLCK | Errno::OPNOTSUPP | Errno::NOSYS) => {
            ". This file system does not support the operation. Corral needs file locks and the fsync of \
             directories, which shared folders and NFS may lack: put `dataDir` and `dataLogDir` on a local disk"
        }
        _ => "",
    }
}

/// openraft takes storage errors in this form.
impl From<Fault> for io::Error {
    fn from(fault: Fault) -> Self {
        Self::other(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_operation_is_blamed_on_the_file_system() {
        for (errno, is_blamed) in [(Errno::INVAL, true), (Errno::NOLCK, true), (Errno::IO, false)] {
            let text = Fault::disk("fsync the directory /data", io::Error::from(errno)).to_string();
            assert_eq!(text.contains("on a local disk"), is_blamed, "{text}");
        }
    }
}
