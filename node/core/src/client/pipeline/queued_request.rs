//! Defines a request that waits in the pipeline, and what it waits for.
use bytes::Bytes;
use proto::request::WatcherType;
use proto::{OpCode, Text};

use super::{LocalRequest, RequestInfo};

#[derive(Debug)]
pub(super) struct QueuedRequest<N> {
    pub(super) info: RequestInfo<N>,
    pub(super) bytes: usize,
    pub(super) kind: RequestKind,
}

impl<N> QueuedRequest<N> {
    pub(super) const fn is_close(&self) -> bool {
        matches!(self.kind, RequestKind::Write(OpCode::CloseSession, _))
    }
}

#[derive(Clone, Debug)]
pub(super) enum RequestKind {
    Write(OpCode, Bytes),
    Sync(Option<Text>, Progress),
    /// Removes a watch. The client relies on the removal on every member, so it is replicated
    /// before the reply.
    Removal(Text, WatcherType, Progress),
    /// A SASL token; `None` while it is checked.
    Token(Option<Bytes>),
    Local(LocalRequest),
}

impl RequestKind {
    /// Whether later writes may start before this request is answered. They must wait for what
    /// changes the identities, restores watches, or ends the connection.
    pub(super) const fn may_be_passed(&self) -> bool {
        use LocalRequest::{Auth, Close, Forbidden, Sasl, SetWatches};
        match self {
            Self::Local(request) => {
                !matches!(request, Auth(_) | Sasl(_) | SetWatches(_) | Close | Forbidden(_))
            }
            _ => matches!(self, Self::Sync(_, Progress::Done) | Self::Removal(_, _, Progress::Needed)),
        }
    }

    /// What is left to answer from this member's state.
    pub(super) fn into_local(self) -> Option<LocalRequest> {
        match self {
            Self::Local(request) => Some(request),
            Self::Sync(path, _) => Some(LocalRequest::Synced(path)),
            Self::Removal(path, kind, _) => Some(LocalRequest::FindWatches { path, kind, remove: true }),
            Self::Write(..) | Self::Token(_) => None,
        }
    }

    pub(super) const fn is_login(&self) -> bool {
        matches!(self, Self::Token(_) | Self::Local(LocalRequest::Auth(_) | LocalRequest::Sasl(_)))
    }
}

/// The progress of the replicated step that precedes a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Needed,
    InFlight,
    Done,
}
