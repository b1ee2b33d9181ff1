//! Defines a request that waits in the pipeline, and what it waits for.
use bytes::Bytes;
use proto::request::WatcherType;
use proto::{OpCode, Text};

use super::{LocalRequest, RequestInfo};

/// A request in the queue. `N` is what the caller has noted at its arrival.
#[derive(Debug)]
pub(super) struct QueuedRequest<N> {
    pub(super) info: RequestInfo<N>,
    /// The size of its frame.
    pub(super) bytes: usize,
    pub(super) kind: RequestKind,
}

impl<N> QueuedRequest<N> {
    pub(super) const fn is_close(&self) -> bool {
        matches!(self.kind, RequestKind::Write(OpCode::CloseSession, _))
    }
}

/// What a request needs before it can be answered.
#[derive(Clone, Debug)]
pub(super) enum RequestKind {
    /// A write with its unparsed body. It needs the log.
    Write(OpCode, Bytes),
    /// A read or a `sync` that waits at the barrier with this number.
    Held(LocalRequest, u64),
    /// Removes a watch. The client relies on the removal on every member, so it is replicated
    /// before the reply.
    Removal(Text, WatcherType, Progress),
    /// A SASL token; `None` while it is checked.
    Token(Option<Bytes>),
    /// A question of `corral explain`; `None` while it is being answered.
    Question(Option<String>),
    /// A request that needs only this member's state.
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
            Self::Removal(_, _, Progress::Needed) => true,
            _ => false,
        }
    }

    /// What is left to answer from this member's state.
    pub(super) fn into_local(self) -> Option<LocalRequest> {
        match self {
            Self::Local(request) => Some(request),
            Self::Removal(path, kind, _) => Some(LocalRequest::FindWatches { path, kind, remove: true }),
            Self::Write(..) | Self::Token(_) | Self::Question(_) | Self::Held(..) => None,
        }
    }

    pub(super) const fn is_login(&self) -> bool {
        matches!(self, Self::Token(_) | Self::Local(LocalRequest::Auth(_) | LocalRequest::Sasl(_)))
    }
}

/// The progress of the replicated removal of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// It has not started.
    Needed,
    /// It is proposed.
    InFlight,
    /// Only the reply is left.
    Done,
}
