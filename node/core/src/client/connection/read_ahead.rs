//! Keeps what a client sends while it does not read its replies.
//!
//! A client with one thread, such as kazoo, reads only after its own write has ended. If the member
//! waited for it to read, both would wait for ever. No fixed amount is enough, because such a
//! client takes only one reply for each request that it writes.

use std::collections::VecDeque;

use bytes::{Buf, BytesMut};
use proto::limits::SOCKET_READ_BYTES_MAX;

/// Received bytes that are not decoded yet. They are in chunks, so that growing copies nothing.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    chunks: VecDeque<BytesMut>,
    /// The chunks that were used up and not yet made up for.
    used_up: usize,
}

impl ReadAhead {
    /// The memory of its chunks.
    pub(super) fn bytes(&self) -> usize {
        self.chunks.len() * SOCKET_READ_BYTES_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The chunk that takes the next read.
    pub(super) fn last_chunk(&mut self) -> Option<&mut BytesMut> {
        self.chunks.back_mut()
    }

    /// Whether a client that reads again may send one more chunk. It gets one for each two that are
    /// used up, so the backlog shrinks, and yet its write does not time out.
    pub(super) fn owes_chunk(&self) -> bool {
        !self.is_empty() && self.used_up >= 2
    }

    pub(super) fn add_chunk(&mut self) {
        self.chunks.push_back(BytesMut::with_capacity(SOCKET_READ_BYTES_MAX));
        self.used_up = self.used_up.saturating_sub(2).min(self.chunks.len());
    }

    /// Moves bytes of the oldest chunk into the free space of `buffer`.
    pub(super) fn fill(&mut self, buffer: &mut BytesMut) {
        let Some(chunk) = self.chunks.front_mut() else { return };
        let bytes = chunk.len().min(buffer.capacity() - buffer.len());
        buffer.extend_from_slice(&chunk[..bytes]);
        chunk.advance(bytes);

        if chunk.is_empty() {
            self.chunks.pop_front();
            self.used_up += 1;
        }
        if self.is_empty() {
            *self = Self::default();
        }
    }
}
