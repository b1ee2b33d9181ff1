//! Lets writes pass the reads before them, which are then answered during apply.
//!
//! The threads of an application share one session, so its reads are mixed in with its writes. If
//! each write waited for the read before it, and that read for its write, every write would take an
//! fsync of its own. But the protocol orders only the effects. An *interleaved* read is answered
//! right after the write before it, under the same lock, so it cannot see the writes after it.
//! Here a *read* is any request that changes no znode and no identity, such as a ping or a `sync`.
//!
//! For example, a client sends `setData`, `getData`, `setData`. Both writes enter the log at once,
//! and apply answers the `getData` between them.

use proto::Seq;
use proto::limits::{INTERLEAVED_READS_MAX, INTERLEAVED_REPLY_BYTES_MAX};
use proto::request::Read;

use super::{LocalRequest, Pipeline, QueuedRequest, RequestInfo, RequestKind};

/// A read that apply answers.
#[derive(Debug)]
pub(super) struct InterleavedRead<N> {
    info: RequestInfo<N>,
    request: LocalRequest,
    /// The size of the request.
    bytes: usize,
    /// The estimated size of its reply.
    reply_bytes: usize,
}

impl<N> InterleavedRead<N> {
    const fn is_removal(&self) -> bool {
        matches!(self.request, LocalRequest::FindWatches { remove: true, .. })
    }
}

impl<N: Copy> Pipeline<N> {
    /// Returns the read that is first in the queue.
    pub(crate) fn first_read(&self) -> Option<&Read> {
        let LocalRequest::Read(read) = self.first_local()? else { return None };
        Some(read)
    }

    /// Returns the number of reads that are all that keeps the next write waiting, if they may be
    /// passed.
    pub(crate) fn reads_before_write(&self) -> Option<usize> {
        if self.in_flight.is_empty() || self.blocking_write.is_some() {
            return None;
        }

        let room = INTERLEAVED_READS_MAX - self.interleaved.len();
        let count = self.queued.iter().take(room).take_while(|queued| queued.kind.may_be_passed()).count();
        let is_next_waiting = matches!(self.queued.get(count)?.kind, RequestKind::Write(..));
        (count > 0 && is_next_waiting).then_some(count)
    }

    /// Takes the [`Self::reads_before_write`] out of the queue, if `estimate` shows that their
    /// replies are small enough and `hand_over` accepts them. `hand_over` receives the write that
    /// they follow, the reads, and the estimated bytes of their replies. Returns whether the reads
    /// were taken.
    pub(crate) fn interleave(
        &mut self,
        count: usize,
        estimate: impl Fn(&Read) -> usize,
        hand_over: impl FnOnce(Seq, &[LocalRequest], usize) -> bool,
    ) -> bool {
        let Some(last_write) = self.in_flight.back() else { return false };

        let mut sizes = Vec::with_capacity(count);
        let mut total = self.interleaved_reply_bytes;
        for queued in self.queued.iter().take(count) {
            let size = match &queued.kind {
                RequestKind::Local(LocalRequest::Read(read)) => estimate(read),
                _ => 0,
            };
            sizes.push(size);
            total += size;
            if total > INTERLEAVED_REPLY_BYTES_MAX {
                return false;
            }
        }

        // The requests are cloned, because they stay in the queue if `hand_over` refuses them.
        let requests: Vec<_> =
            self.queued.iter().take(count).filter_map(|queued| queued.kind.clone().into_local()).collect();
        if !hand_over(last_write.seq, &requests, total - self.interleaved_reply_bytes) {
            return false;
        }

        self.interleaved_reply_bytes = total;
        for ((queued, request), reply_bytes) in self.queued.drain(..count).zip(requests).zip(sizes) {
            let QueuedRequest { info, bytes, .. } = queued;
            self.interleaved.push_back(InterleavedRead { info, request, bytes, reply_bytes });
        }
        true
    }

    /// Returns the estimated bytes of the replies that apply will add.
    pub(crate) const fn interleaved_reply_bytes(&self) -> usize {
        self.interleaved_reply_bytes
    }

    /// Returns whether the oldest interleaved read removes a watch.
    pub(crate) fn completes_removal_next(&self) -> bool {
        self.interleaved.front().is_some_and(InterleavedRead::is_removal)
    }

    /// Returns whether any interleaved read removes a watch.
    pub(crate) fn has_interleaved_removal(&self) -> bool {
        self.interleaved.iter().any(InterleavedRead::is_removal)
    }

    /// Completes the oldest interleaved read.
    pub(crate) fn complete_read(&mut self) -> Option<(RequestInfo<N>, LocalRequest)> {
        let InterleavedRead { info, request, bytes, reply_bytes } = self.interleaved.pop_front()?;
        self.interleaved_reply_bytes -= reply_bytes;
        self.release_bytes(bytes);
        Some((info, request))
    }
}
