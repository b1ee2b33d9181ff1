//! Defines the faults that stop a member, and the error of a request without a leader.

use std::error::Error;
use std::fmt::Display;
use std::io;

/// A local failure that stops this member. Invalid requests are not faults.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// A disk operation failed. It is not retried, because the data on disk is undefined after a
    /// failed sync.
    #[error("{doing}: {cause}")]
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

    /// Creates the fault for data that has a correct checksum and an unknown content. Some build
    /// wrote it, so it is not damaged, and `corral recover` leaves it alone.
    pub(crate) fn newer_build(finding: impl Display) -> Self {
        Self::Other(format!("{finding}: written by a newer build. Start that build"))
    }
}

/// openraft takes storage errors in this form.
impl From<Fault> for io::Error {
    fn from(fault: Fault) -> Self {
        Self::other(fault)
    }
}

/// No leader answered in time. A request may still succeed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader available")]
pub struct Unavailable;
