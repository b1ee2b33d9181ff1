//! Lets writes pass the reads before them, which are then answered during apply.
//!
//! The threads of an application share one session, so its reads stand between its writes. If each
//! write waited for the read before it, and that read for its write, every write would take an
//! fsync of its own. But the protocol orders only the effects. An *interleaved* read is answered
//! right after the write before it, under the same lock, so it cannot see the writes after it.
use proto::Seq;
use proto::limits::{INTERLEAVED_READS_MAX, INTERLEAVED_REPLY_BYTES_MAX};
use proto::request::Read;

use super::{LocalRequest, Pipeline, QueuedRequest, RequestInfo, RequestKind};

/// A read that apply answers.
#[derive(Debug)]
pub(super) struct InterleavedRead<N> {
    info: RequestInfo<N>,
    read: Read,
    bytes: usize,
    reply_bytes: usize,
}

impl<N: Copy> Pipeline<N> {
    /// Returns the read that is first in the queue.
    pub(crate) fn first_read(&self) -> Option<&Read> {
        self.queued.front()?.read()
    }

    /// Returns the number of reads that alone keep the next write waiting, if they may be passed.
    pub(crate) fn reads_before_write(&self) -> Option<usize> {
        if self.in_flight.is_empty() || self.blocking_write.is_some() {
            return None;
        }
        let room = INTERLEAVED_READS_MAX - self.interleaved.len();
        let count = self.queued.iter().take(room).map_while(QueuedRequest::read).count();
        (count > 0 && matches!(self.queued.get(count)?.kind, RequestKind::Write(..))).then_some(count)
    }

    /// Takes the [`Self::reads_before_write`] out of the queue, if their replies are small enough
    /// by the `estimate`, and `hand_over` accepts them with these bytes for the write that they
    /// follow. Returns whether it did.
    pub(crate) fn interleave(
        &mut self,
        count: usize,
        estimate: impl Fn(&Read) -> Option<usize>,
        hand_over: impl FnOnce(Seq, Vec<Read>, usize) -> bool,
    ) -> bool {
        let reads = self.queued.iter().take(count).filter_map(QueuedRequest::read);
        let Some(sizes) = reads.clone().map(estimate).collect::<Option<Vec<_>>>() else { return false };
        let bytes: usize = sizes.iter().sum();
        let total = self.interleaved_reply_bytes + bytes;
        let Some((_, last_write, _)) = self.in_flight.back() else { return false };
        if total > INTERLEAVED_REPLY_BYTES_MAX || !hand_over(*last_write, reads.cloned().collect(), bytes) {
            return false;
        }
        self.interleaved_reply_bytes = total;
        for (QueuedRequest { info, bytes, kind }, reply_bytes) in self.queued.drain(..count).zip(sizes) {
            if let RequestKind::Local(LocalRequest::Read(read)) = kind {
                self.interleaved.push_back(InterleavedRead { info, read, bytes, reply_bytes });
            }
        }
        true
    }

    /// Returns the estimated bytes of the replies that apply will add.
    pub(crate) const fn interleaved_reply_bytes(&self) -> usize {
        self.interleaved_reply_bytes
    }

    /// Completes the oldest interleaved read.
    pub(crate) fn complete_read(&mut self) -> Option<(RequestInfo<N>, Read)> {
        let InterleavedRead { info, read, bytes, reply_bytes } = self.interleaved.pop_front()?;
        self.interleaved_reply_bytes -= reply_bytes;
        self.release_bytes(bytes);
        Some((info, read))
    }
}

impl<N> QueuedRequest<N> {
    const fn read(&self) -> Option<&Read> {
        match &self.kind {
            RequestKind::Local(LocalRequest::Read(read)) => Some(read),
            _ => None,
        }
    }
}
