//! Holds encoded messages until the socket takes them.
//!
//! Small messages are copied into one buffer, so that many share a system call. A large message
//! stays in chunks that refer to the tree, and nothing is added behind it until it is sent.
use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use proto::jute::chunked_reply::{self, ChunkedFrame};
use proto::limits::{CONNECTION_ALLOWANCE_BYTES, SEND_BUFFER_BYTES_MAX};
use proto::{Code, Reply, Xid, Zxid, jute};

use crate::budget::{Account, Pool, SharedCharge};

/// The bytes that a connection may encode without any room in the pool. A buffer doubles as it
/// grows, and must stay within the allowance.
pub(super) const SMALL_SEND_BYTES: usize = CONNECTION_ALLOWANCE_BYTES / 2;

/// Estimated memory of a chunk besides its bytes.
const CHUNK_BYTES: usize = 2 * size_of::<Bytes>();

/// The unsent bytes of one connection.
#[derive(Debug)]
pub(in crate::client) struct Outbox {
    pub(super) account: Account,
    buffer: BytesMut,
    /// The bytes of the buffer that the socket has taken.
    sent: usize,
    /// It follows the buffer.
    large: Option<LargeMessage>,
    /// The bytes after which nothing is added.
    bytes_max: usize,
    /// Whether the stream may still buffer bytes that it has taken.
    pub(super) needs_flush: bool,
}

#[derive(Debug)]
struct LargeMessage {
    chunks: VecDeque<Bytes>,
    unsent_bytes: usize,
    own_bytes: usize,
    shared_bytes: usize,
    _shared: SharedCharge,
}

impl Outbox {
    /// Creates an outbox that begins with the connect response.
    pub(super) fn new(pool: &Arc<Pool>, buffer: BytesMut) -> Self {
        Self {
            account: Account::new(pool),
            buffer,
            sent: 0,
            large: None,
            bytes_max: SMALL_SEND_BYTES,
            needs_flush: false,
        }
    }

    /// The bytes that may still be added; the last message may exceed them.
    pub(in crate::client) fn space(&self) -> usize {
        if self.large.is_some() { 0 } else { self.bytes_max.saturating_sub(self.buffer.len()) }
    }

    /// Whether a large message is not completely sent.
    pub(super) const fn has_large_message(&self) -> bool {
        self.large.is_some()
    }

    /// Adds a reply, and returns its bytes.
    pub(in crate::client) fn push_reply(
        &mut self,
        xid: Xid,
        zxid: Zxid,
        result: &Result<Reply, Code>,
    ) -> usize {
        let before = self.remaining();
        match result {
            Ok(reply) if self.is_large(reply.estimated_bytes()) => {
                self.push_large(chunked_reply::encode(xid, zxid, reply));
            }
            _ => jute::reply::write_reply(&mut self.buffer, xid, zxid, result),
        }
        self.remaining() - before
    }

    /// Adds the frame of a live event.
    pub(in crate::client) fn push_frame(&mut self, frame: &Bytes) {
        if self.is_large(frame.len()) {
            self.push_large(ChunkedFrame { chunks: [frame.clone()].into(), shared: vec![frame.clone()] });
        } else {
            self.buffer.extend_from_slice(frame);
        }
    }

    /// Adds a missed event.
    pub(in crate::client) fn push_event(&mut self, event: machine::MissedEvent<'_>) {
        jute::reply::write_event(&mut self.buffer, event.id.map(|id| id.zxid), event.kind, event.path);
    }

    /// Chooses the [`Self::space`] for the next pass, by the room in the pool.
    pub(super) fn begin_pass(&mut self) {
        let has_room = self.account.may_grow(SEND_BUFFER_BYTES_MAX);
        self.bytes_max = if has_room { SEND_BUFFER_BYTES_MAX } else { SMALL_SEND_BYTES };
    }

    /// Counts its memory in the pool, together with that of replies which apply will add.
    pub(super) fn update_account(&mut self, expected_bytes: usize) {
        let large_bytes = self.large.as_ref().map_or(0, |large| large.own_bytes);
        let shared_bytes = self.large.as_ref().map_or(0, |large| large.shared_bytes);
        self.account.set_with_shared(self.buffer.capacity() + large_bytes + expected_bytes, shared_bytes);
    }

    /// Whether the socket has accepted all encoded data.
    pub(super) fn is_all_sent(&self) -> bool {
        !self.has_remaining() && !self.needs_flush
    }

    /// Drops all messages, and gives up the connection's turn.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.account.pool(), BytesMut::new());
    }

    const fn is_large(&self, bytes: usize) -> bool {
        bytes > self.bytes_max / 2
    }

    fn push_large(&mut self, ChunkedFrame { chunks, shared }: ChunkedFrame) {
        debug_assert!(self.large.is_none(), "the caller has checked the space");
        let unsent_bytes = chunks.iter().map(Bytes::len).sum();
        let shared_bytes: usize = shared.iter().map(Bytes::len).sum();
        let own_bytes = unsent_bytes - shared_bytes + chunks.len() * CHUNK_BYTES;
        let _shared = SharedCharge::new(self.account.pool(), shared);
        self.large = Some(LargeMessage { chunks, unsent_bytes, own_bytes, shared_bytes, _shared });
    }

    fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let small = Some(&self.buffer[self.sent..]).filter(|unsent| !unsent.is_empty());
        small.into_iter().chain(self.large.iter().flat_map(|large| &large.chunks).map(|chunk| &**chunk))
    }
}

impl Buf for Outbox {
    fn remaining(&self) -> usize {
        self.buffer.len() - self.sent + self.large.as_ref().map_or(0, |large| large.unsent_bytes)
    }

    fn chunk(&self) -> &[u8] {
        self.slices().next().unwrap_or_default()
    }

    fn chunks_vectored<'a>(&'a self, slots: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slot, slice) in slots.iter_mut().zip(self.slices()) {
            *slot = IoSlice::new(slice);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut bytes: usize) {
        let of_buffer = bytes.min(self.buffer.len() - self.sent);
        self.sent += of_buffer;
        bytes -= of_buffer;
        if self.sent == self.buffer.len() {
            self.sent = 0;
            self.buffer.clear();
            if self.buffer.capacity() > CONNECTION_ALLOWANCE_BYTES {
                self.buffer = BytesMut::new();
            }
        }

        let Some(large) = &mut self.large else { return };
        large.unsent_bytes -= bytes;
        while let Some(chunk) = large.chunks.pop_front_if(|chunk| chunk.len() <= bytes) {
            bytes -= chunk.len();
        }
        match large.chunks.front_mut() {
            Some(chunk) => chunk.advance(bytes),
            None => self.large = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::{Names, OpCode, Stat};

    use super::*;
    use crate::budget::ClientBudget;

    fn any_reply(random: &mut fastrand::Rng) -> Result<Reply, Code> {
        let size = random.usize(..5_000) >> random.u8(..8);
        let names = || std::iter::repeat_n("name", size).collect::<Names>();
        Ok(match random.u8(..5) {
            0 => return Err(Code::NoNode),
            1 => Reply::Data(Some(vec![7; size].into()), Stat::default()),
            2 => Reply::Children(Names::concat([names(), names()].iter())),
            3 => Reply::ChildrenStat(names(), Stat::default()),
            _ => Reply::Multi((0..3).map(|_| (OpCode::GetData, any_reply(random))).collect()),
        })
    }

    #[test]
    fn socket_gets_the_same_bytes_however_they_are_cut() {
        let mut random = fastrand::Rng::with_seed(1);
        let budget = ClientBudget::default();
        let mut outbox = Outbox::new(&budget.replies, BytesMut::new());
        let mut expected = BytesMut::new();
        for xid in (0..5_000).map(Xid::new) {
            if outbox.space() > 0 {
                let reply = any_reply(&mut random);
                jute::reply::write_reply(&mut expected, xid, Zxid::ZERO, &reply);
                outbox.push_reply(xid, Zxid::ZERO, &reply);
            }
            assert!(Vec::from_iter(outbox.slices()).concat() == expected, "at reply {xid}");
            let sent = outbox.remaining().min(1 << random.u8(..18));
            outbox.advance(sent);
            expected.advance(sent);
            outbox.update_account(0);
            assert!(outbox.has_remaining() || budget.used() == 0, "a sent reply still counts");
        }
    }
}
