//! Defines the faults that stop a member, and the errors of requests that need the leader.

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
    pub(crate) fn disk(doing: impl Into<String>, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Disk { doing: doing.into(), cause: cause.into() }
    }

    /// Whether the operation has failed for lack of space, and may succeed later.
    pub(crate) fn is_disk_full(&self) -> bool {
        let Self::Disk { cause, .. } = self else { return false };
        if let Some(error) = cause.downcast_ref::<io::Error>() {
            return matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        }

        // RocksDB's C interface exposes only the error text. RocksDB recovers from no other error.
        let text = cause.downcast_ref::<rocksdb::Error>().map(AsRef::<str>::as_ref);
        text.is_some_and(|text| text.contains("IO error: No space left on device"))
    }

    /// Creates the fault for data that has a correct checksum and an unknown content. Some build
    /// wrote it, so it is not damaged, and `corral recover` leaves it alone.
    pub(crate) fn newer_build(finding: impl Display) -> Self {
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

/// Why a member must stop, and restart after [`set_aside`](crate::offline::set_aside).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Restart {
    /// Its log has diverged from that of the majority, so it may have writes that the ensemble has
    /// lost.
    #[error("its log has diverged from the majority")]
    Outvoted,
    /// It has started with an outdated log, and must receive the data again. The ensemble has all
    /// its writes.
    #[error("its log is older than one that this member has had since")]
    Refill,
    /// Its data is discarded, and it bootstraps or joins an ensemble like a new member.
    #[error("no client has written to its data, and the voters in its configuration do not share it")]
    Empty,
}

/// No leader answered in time. A request may still succeed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader available")]
pub struct Unavailable;

/// Why the leader has not carried out an operator's request. The text is for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderRequestError {
    /// This member knows no leader.
    #[error("no leader is known")]
    NoLeader,
    /// This member cannot connect to the address that it has for the leader.
    #[error("the leader has no usable address")]
    NoAddress,
    /// The request may still be carried out.
    #[error("the leader did not answer in time")]
    Timeout,
    /// The call to the leader failed, for this reason.
    #[error("the leader refused the request: {0}")]
    Refused(String),
    /// This member was the leader, and Raft rejected its entry for this reason.
    #[error("{0}")]
    NotAppended(String),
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
