//! Orders the requests of one session: decides which may run now.
//!
//! Replies are sent in the order of requests (`proto/protocol.md`, "Rules of the wire"):
//! * A write may be proposed while earlier writes are in flight, because the log keeps their order.
//! * Every other request reads this member's state. It waits until all requests before it are
//!   answered, and later writes wait for it.
//! * A read or a `sync` may also be *held* at a barrier, until the replica is fresh enough for it.
//! * Writes need not wait for most of them, because apply can answer them: see [`interleaving`].
//! * Requests after a `reconfig` wait for its reply, which comes later than its log entry.
//! * Requests after a write to quotas or a recursive removal wait for its reply too. Such a write
//!   may walk a large subtree, and many of them in a row would block all other sessions.
//!
//! The pipeline is pure: it has no socket, clock or lock.
mod interleaving;
mod local_request;
mod queued_request;
mod rejections;

use std::collections::VecDeque;

use bytes::Bytes;
use interleaving::InterleavedRead;
pub(crate) use local_request::LocalRequest;
use machine::QUOTAS;
use memchr::memmem;
use proto::limits::{PIPELINE_BYTES_MAX, PIPELINE_REQUESTS_MAX};
use proto::request::WatcherType;
use proto::{Code, OpCode, Request, Seq, Text, Xid};
use queued_request::{Progress, QueuedRequest, RequestKind};

use super::authenticate::SaslOutcome;

/// Requests for which an empty pipeline keeps its memory.
const CAPACITY_KEPT: usize = 16;

/// The next thing for the connection to do.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    /// Propose this write.
    Propose {
        /// The sequence number of the write in its connection.
        seq: Seq,
        /// The operation.
        op: OpCode,
        /// The encoded request, as the client sent it.
        body: Bytes,
    },
    /// Replicate the removal of these watches, and call [`Pipeline::removals_applied`] when it is
    /// applied.
    ReplicateRemovals(Vec<(Text, WatcherType)>),
    /// Check this SASL token, and call [`Pipeline::token_checked`] with the result.
    CheckToken(Bytes),
    /// Answer this question of `corral explain`, and call [`Pipeline::question_answered`].
    Explain(String),
    /// Take local requests with [`Pipeline::take_local_request`], and answer them.
    AnswerLocal,
}

/// Identifies a request. `N` is what the caller notes at its arrival, such as the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestInfo<N> {
    /// The client's number of the request.
    pub(crate) xid: Xid,
    /// The caller's note.
    pub(crate) arrived: N,
}

/// A write that is proposed and not answered.
#[derive(Debug)]
struct WriteInFlight<N> {
    info: RequestInfo<N>,
    seq: Seq,
    bytes: usize,
}

/// The unanswered requests of one connection.
///
/// Invariants:
/// * writes in flight and interleaved reads are older than queued requests;
/// * a local request is taken only if all requests before it are answered;
/// * no request is accepted after a `closeSession` or a forbidden operation.
#[derive(Debug)]
pub(crate) struct Pipeline<N> {
    /// The writes that are proposed and not answered, oldest first.
    in_flight: VecDeque<WriteInFlight<N>>,
    /// The reads between those writes, which apply answers.
    interleaved: VecDeque<InterleavedRead<N>>,
    /// Estimated bytes of the replies to the interleaved reads.
    interleaved_reply_bytes: usize,
    /// The requests behind both, in the order of their arrival.
    queued: VecDeque<QueuedRequest<N>>,
    /// The size of all unanswered requests.
    bytes: usize,
    /// Bytes of requests that are larger than `large_threshold`.
    large_bytes: usize,
    large_threshold: usize,
    /// The sequence number of the next write.
    next_seq: Seq,
    /// A write in flight that blocks all later requests: a `reconfig`, whose reply would come after
    /// those of later writes, or a write that may walk a subtree.
    blocking_write: Option<Seq>,
    /// Whether the `reconfig` in flight has passed its checks. Its reply may then take a while.
    reconfig_started: bool,
    /// Whether removed watches are being replicated.
    removals_in_flight: bool,
    /// Whether it accepts no further request.
    closing: bool,
    /// Whether requests that need a leader are rejected.
    read_only: bool,
}

impl<N: Copy> Pipeline<N> {
    /// Creates an empty pipeline. Requests of more than `large_threshold` bytes are large.
    pub(crate) const fn new(large_threshold: usize) -> Self {
        Self {
            in_flight: VecDeque::new(),
            interleaved: VecDeque::new(),
            interleaved_reply_bytes: 0,
            queued: VecDeque::new(),
            bytes: 0,
            large_bytes: 0,
            large_threshold,
            next_seq: Seq::new(1),
            blocking_write: None,
            reconfig_started: false,
            removals_in_flight: false,
            closing: false,
            read_only: false,
        }
    }

    /// Makes the pipeline reject all requests that need a leader.
    pub(crate) fn read_only(self) -> Self {
        Self { read_only: true, ..self }
    }

    /// Returns whether more requests may be accepted.
    pub(crate) fn has_capacity(&self) -> bool {
        !self.closing && self.len() < PIPELINE_REQUESTS_MAX && self.bytes < PIPELINE_BYTES_MAX
    }

    /// Returns the number of unanswered requests.
    pub(crate) fn len(&self) -> usize {
        self.in_flight.len() + self.interleaved.len() + self.queued.len()
    }

    /// Returns the number of writes and watch removals in flight.
    pub(crate) fn in_flight_count(&self) -> usize {
        self.in_flight.len() + usize::from(self.removals_in_flight)
    }

    /// Returns the number of writes in flight.
    pub(crate) fn writes_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns whether the first queued request is a write, or the removal of a watch.
    pub(crate) fn needs_log_next(&self) -> bool {
        let kind = self.queued.front().map(|queued| &queued.kind);
        matches!(kind, Some(RequestKind::Write(..) | RequestKind::Removal(..)))
    }

    /// Returns whether the first queued request is an `auth` or a `sasl`.
    pub(crate) fn logs_in_next(&self) -> bool {
        self.queued.front().is_some_and(|queued| queued.kind.is_login())
    }

    /// Returns the number of queued requests, which have not started.
    pub(crate) fn queued_count(&self) -> usize {
        self.queued.len()
    }

    /// Returns the first queued request.
    pub(crate) fn first_queued(&self) -> Option<RequestInfo<N>> {
        self.queued.front().map(|queued| queued.info)
    }

    /// Returns the first queued request, if it needs nothing but this member's state.
    pub(crate) fn first_local(&self) -> Option<&LocalRequest> {
        let RequestKind::Local(request) = &self.queued.front()?.kind else { return None };
        Some(request)
    }

    /// Returns the operation and the bytes of the first queued request, if that write may start.
    pub(crate) fn first_write(&self) -> Option<(OpCode, usize)> {
        let RequestKind::Write(op, body) = &self.queued.front()?.kind else { return None };
        self.blocking_write.is_none().then_some((*op, body.len()))
    }

    /// Frees the memory that a burst of requests has needed.
    pub(crate) fn shrink(&mut self) {
        let needed = CAPACITY_KEPT.max(2 * self.len());
        if self.queued.capacity().max(self.in_flight.capacity()) > 2 * needed {
            self.queued.shrink_to(needed);
            self.in_flight.shrink_to(needed);
            self.interleaved.shrink_to(needed);
        }
    }

    /// Returns whether the next step proposes a `closeSession`.
    pub(crate) fn closes_next(&self) -> bool {
        self.closing
            && self.blocking_write.is_none()
            && self.queued.front().is_some_and(QueuedRequest::is_close)
    }

    /// Returns the size of all unanswered large requests.
    pub(crate) const fn large_bytes(&self) -> usize {
        self.large_bytes
    }

    const fn release_bytes(&mut self, bytes: usize) {
        self.bytes -= bytes;
        if bytes > self.large_threshold {
            self.large_bytes -= bytes;
        }
    }

    /// Queues a request of this size, or the error if its body did not parse. Requests after a
    /// `closeSession` are dropped: the session ends, and the protocol requires no reply.
    pub(crate) fn push(&mut self, xid: Xid, request: Result<Request, Code>, bytes: usize, arrived: N) {
        if self.closing {
            return;
        }

        let kind = self.classify(request);
        self.bytes += bytes;
        if bytes > self.large_threshold {
            self.large_bytes += bytes;
        }

        self.queued.push_back(QueuedRequest { info: RequestInfo { xid, arrived }, bytes, kind });
    }

    /// Decides how a request is served, and closes the pipeline if no request may follow it.
    fn classify(&mut self, request: Result<Request, Code>) -> RequestKind {
        match request {
            Ok(Request::Write(OpCode::CloseSession, _)) if self.read_only => {
                self.closing = true;
                RequestKind::Local(LocalRequest::Close)
            }
            Ok(Request::Write(..) | Request::Sync(_)) if self.read_only => {
                RequestKind::Local(LocalRequest::Rejected(Code::NotReadOnly))
            }
            Ok(Request::Write(op, body)) => {
                self.closing = op == OpCode::CloseSession;
                RequestKind::Write(op, body)
            }
            // It stays held until the caller names its barrier.
            Ok(Request::Sync(path)) => RequestKind::Held(LocalRequest::Synced(path), u64::MAX),
            Ok(Request::Read(read)) => RequestKind::Local(LocalRequest::Read(read)),
            Ok(Request::Fact(data)) => RequestKind::Local(LocalRequest::Fact(data)),
            Ok(Request::Question(question)) => RequestKind::Question(Some(question)),
            Ok(Request::Ping) => RequestKind::Local(LocalRequest::Ping),
            Ok(Request::Auth(auth)) => RequestKind::Local(LocalRequest::Auth(auth)),
            Ok(Request::Sasl(token)) => RequestKind::Token(Some(token)),
            Ok(Request::SetWatches(watches)) => RequestKind::Local(LocalRequest::SetWatches(watches)),
            Ok(Request::AddWatch { path, recursive }) => {
                RequestKind::Local(LocalRequest::AddWatch { path, recursive })
            }
            Ok(Request::FindWatches { path, kind, remove: true }) => {
                RequestKind::Removal(path, kind, Progress::Needed)
            }
            Ok(Request::FindWatches { path, kind, remove }) => {
                RequestKind::Local(LocalRequest::FindWatches { path, kind, remove })
            }
            Ok(Request::WhoAmI) => RequestKind::Local(LocalRequest::WhoAmI),
            Ok(Request::Unsupported(_) | Request::Internal) => {
                self.closing = true;
                RequestKind::Local(LocalRequest::Forbidden(Code::Unimplemented))
            }
            Err(code) => RequestKind::Local(LocalRequest::Rejected(code)),
        }
    }

    /// Returns the next step, if one is allowed. Only [`Step::AnswerLocal`] is returned again until
    /// it is done.
    pub(crate) fn next_step(&mut self) -> Option<Step> {
        let is_idle = self.is_idle();
        let front = self.queued.front_mut()?;
        match &mut front.kind {
            RequestKind::Write(..) if self.blocking_write.is_some() => None,
            RequestKind::Write(..) => self.start_write(),
            RequestKind::Token(token) => token.take().map(Step::CheckToken),
            RequestKind::Question(question) => question.take().map(Step::Explain),
            RequestKind::Removal(_, _, Progress::Needed) => {
                // An interleaved read may still set the watch. Before a write, apply removes it.
                let must_wait = self.blocking_write.is_some()
                    || !self.interleaved.is_empty()
                    || self.reads_before_write().is_some();
                if must_wait { None } else { Some(self.start_removals()) }
            }
            RequestKind::Held(..) | RequestKind::Removal(_, _, Progress::InFlight) => None,
            RequestKind::Removal(_, _, Progress::Done) | RequestKind::Local(_) => {
                is_idle.then_some(Step::AnswerLocal)
            }
        }
    }

    /// Returns whether all requests before the queued ones are answered.
    fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.interleaved.is_empty()
    }

    fn start_write(&mut self) -> Option<Step> {
        let QueuedRequest { info, bytes, kind } = self.queued.pop_front()?;
        let RequestKind::Write(op, body) = kind else { return None };

        let seq = self.next_seq;
        self.next_seq = seq.next();
        self.in_flight.push_back(WriteInFlight { info, seq, bytes });
        if op == OpCode::Reconfig || may_walk_a_subtree(op, &body) {
            self.blocking_write = Some(seq);
        }
        Some(Step::Propose { seq, op, body })
    }

    /// One log entry serves all consecutive removals.
    fn start_removals(&mut self) -> Step {
        self.removals_in_flight = true;
        let mut removals = Vec::new();
        for queued in &mut self.queued {
            let RequestKind::Removal(path, kind, progress @ Progress::Needed) = &mut queued.kind else {
                break;
            };
            *progress = Progress::InFlight;
            removals.push((path.clone(), *kind));
        }
        Step::ReplicateRemovals(removals)
    }

    /// Takes the next local request, if it can be answered now. It counts as answered afterwards.
    pub(crate) fn take_local_request(&mut self) -> Option<(RequestInfo<N>, LocalRequest)> {
        let is_answerable = match &self.queued.front()?.kind {
            RequestKind::Local(_) | RequestKind::Removal(_, _, Progress::Done) => self.is_idle(),
            RequestKind::Write(..)
            | RequestKind::Held(..)
            | RequestKind::Removal(..)
            | RequestKind::Token(_)
            | RequestKind::Question(_) => false,
        };
        if !is_answerable {
            return None;
        }

        let QueuedRequest { info, bytes, kind } = self.queued.pop_front()?;
        self.release_bytes(bytes);
        Some((info, kind.into_local()?))
    }

    /// Completes a write. Returns `None` if it is not the oldest one in flight, which the order
    /// of the log rules out.
    pub(crate) fn complete_write(&mut self, seq: Seq) -> Option<RequestInfo<N>> {
        let WriteInFlight { info, bytes, .. } = self.in_flight.pop_front_if(|oldest| oldest.seq == seq)?;
        self.release_bytes(bytes);

        if self.blocking_write == Some(seq) {
            self.blocking_write = None;
            self.reconfig_started = false;
        }
        Some(info)
    }

    /// Records that the `reconfig` in flight has passed its checks.
    pub(crate) const fn reconfig_started(&mut self) {
        self.reconfig_started = self.blocking_write.is_some();
    }

    /// Returns whether all requests wait for a membership change, which may take a long time.
    pub(crate) const fn is_reconfig_started(&self) -> bool {
        self.reconfig_started
    }

    /// Returns the oldest write in flight.
    pub(crate) fn oldest_write(&self) -> Option<Seq> {
        self.in_flight.front().map(|write| write.seq)
    }

    /// Holds the read or `sync` that was just queued, until the barrier with this number opens.
    pub(crate) fn hold_last(&mut self, barrier: u64) {
        if let Some(last) = self.queued.back_mut()
            && let RequestKind::Local(request @ LocalRequest::Read(_)) | RequestKind::Held(request, _) =
                &mut last.kind
        {
            last.kind = RequestKind::Held(std::mem::replace(request, LocalRequest::Ping), barrier);
        }
    }

    /// Records that the barriers up to this number have opened.
    pub(crate) fn release_up_to(&mut self, opened: u64) {
        for queued in &mut self.queued {
            if let RequestKind::Held(request, barrier) = &mut queued.kind
                && *barrier <= opened
            {
                queued.kind = RequestKind::Local(std::mem::replace(request, LocalRequest::Ping));
            }
        }
    }

    /// Records the result of [`Step::CheckToken`].
    pub(crate) fn token_checked(&mut self, outcome: SaslOutcome) {
        if let Some(queued) = self.queued.front_mut()
            && matches!(queued.kind, RequestKind::Token(None))
        {
            queued.kind = RequestKind::Local(LocalRequest::Sasl(Box::new(outcome)));
        }
    }

    /// Records the result of [`Step::Explain`].
    pub(crate) fn question_answered(&mut self, answer: Bytes) {
        if let Some(queued) = self.queued.front_mut()
            && matches!(queued.kind, RequestKind::Question(None))
        {
            queued.kind = RequestKind::Local(LocalRequest::Fact(answer));
        }
    }

    /// Records that the removals are applied. Returns whether a request waited for that.
    pub(crate) fn removals_applied(&mut self) -> bool {
        for queued in &mut self.queued {
            if let RequestKind::Removal(_, _, progress @ Progress::InFlight) = &mut queued.kind {
                *progress = Progress::Done;
            }
        }
        std::mem::take(&mut self.removals_in_flight)
    }

    /// Returns the queued writes, if the last one closes the session. The replies to all other
    /// requests are lost, because the client has disconnected.
    pub(crate) fn take_final_writes(&mut self) -> Vec<Step> {
        if !self.queued.back().is_some_and(QueuedRequest::is_close) {
            return Vec::new();
        }

        // Writes after unprocessed credentials would run without these identities, so they are
        // dropped.
        let mut has_identities = true;
        self.queued.retain(|queued| {
            has_identities &= !queued.kind.is_login();
            queued.is_close() || (has_identities && matches!(queued.kind, RequestKind::Write(..)))
        });
        std::iter::from_fn(|| self.start_write()).collect()
    }

    /// Drops all queued requests, and accepts no more.
    pub(crate) fn close(&mut self) {
        self.closing = true;
        while let Some(queued) = self.queued.pop_front() {
            self.release_bytes(queued.bytes);
        }
    }
}

/// Returns whether a short write may work on a large subtree: a change of quotas, or a recursive
/// removal.
fn may_walk_a_subtree(op: OpCode, body: &[u8]) -> bool {
    let contains = |bytes: &[u8]| memmem::find(body, bytes).is_some();
    match op {
        OpCode::Multi => contains(QUOTAS.as_bytes()),
        OpCode::KeeperMulti => {
            contains(QUOTAS.as_bytes()) || contains(&OpCode::RemoveRecursive.to_wire().to_be_bytes())
        }
        OpCode::RemoveRecursive => true,
        // All other bodies begin with the path, after four bytes for its length.
        _ => body.get(4..).is_some_and(|path| path.starts_with(QUOTAS.as_bytes())),
    }
}

#[cfg(test)]
mod tests;
