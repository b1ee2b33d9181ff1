//! Rejects queued requests. A rejected request keeps its place, so its error is sent in order.
use bytes::Bytes;
use proto::{Code, OpCode, Reply, Xid};

use super::{LocalRequest, Pipeline, Progress, QueuedRequest, RequestKind};

impl<N: Copy> Pipeline<N> {
    /// Rejects the queued requests that have waited too long, and returns their number. Pings,
    /// credentials and the close of the session are never rejected. Neither are lists of watches,
    /// because clients ignore their replies and would lose these watches.
    pub(crate) fn reject_overdue(&mut self, is_overdue: impl Fn(&N) -> bool) -> u64 {
        let mut rejected = 0;
        for QueuedRequest { info, kind, .. } in &mut self.queued {
            if may_be_throttled(kind) && is_overdue(&info.arrived) {
                *kind = RequestKind::Local(LocalRequest::Rejected(Code::ThrottledOp));
                rejected += 1;
            }
        }
        rejected
    }

    /// Rejects the next queued request with this code, unless it authenticates the client.
    pub(crate) fn reject_unauthenticated(&mut self, code: Code) {
        if let Some(front) = self.queued.front_mut()
            && !front.kind.is_login()
        {
            front.kind = RequestKind::Local(LocalRequest::Rejected(code));
        }
    }

    /// Rejects the request `xid` that was just queued, as too large. `rejection` returns the reply
    /// if it is a write.
    pub(crate) fn reject_last(
        &mut self,
        xid: Xid,
        rejection: impl Fn(OpCode, &Bytes) -> Result<Reply, Code>,
    ) {
        // A pipeline that is closing has dropped the request.
        if self.closing {
            return;
        }
        let Some(last) = self.queued.back_mut().filter(|last| last.info.xid == xid) else { return };

        last.kind = RequestKind::Local(match &last.kind {
            RequestKind::Write(op, body) => LocalRequest::BeyondLimit(rejection(*op, body)),
            _ => LocalRequest::Rejected(Code::BadArguments),
        });
    }

    /// Rejects the next queued request, if it is a write for which `rejection` returns a reply.
    /// Returns whether it was.
    pub(crate) fn reject_write_with(
        &mut self,
        rejection: impl Fn(OpCode, &Bytes) -> Option<Result<Reply, Code>>,
    ) -> bool {
        let Some(front) = self.queued.front_mut() else { return false };
        let RequestKind::Write(op, body) = &front.kind else { return false };
        let Some(reply) = rejection(*op, body) else { return false };
        front.kind = RequestKind::Local(LocalRequest::BeyondLimit(reply));
        true
    }
}

/// Whether a request is rejected when it is overdue.
fn may_be_throttled(kind: &RequestKind) -> bool {
    let is_essential = matches!(
        kind,
        RequestKind::Local(LocalRequest::Ping | LocalRequest::SetWatches(_) | LocalRequest::Close)
            | RequestKind::Write(OpCode::CloseSession, _)
    );
    let is_rejected = matches!(
        kind,
        RequestKind::Local(
            LocalRequest::Rejected(_) | LocalRequest::BeyondLimit(_) | LocalRequest::Forbidden(_)
        )
    );
    let has_started = matches!(
        kind,
        RequestKind::Removal(_, _, Progress::InFlight | Progress::Done) | RequestKind::Question(None)
    );

    !(kind.is_login() || is_essential || is_rejected || has_started)
}
