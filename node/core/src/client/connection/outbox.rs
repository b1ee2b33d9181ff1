//! Holds encoded messages until the socket takes them.
//!
//! Small messages are copied into one buffer, so that many share a system call. A large message
//! stays in *chunks*: pieces of its frame, of which the large ones only refer to data in the tree.
//! Normally nothing is added behind it until it is sent. All of this counts in the *pool* for
//! replies, the memory limit that all connections share ([budget](crate::overload::budget)).
//!
//! But a client with one thread, such as kazoo, reads only after its own write has ended. If the
//! member waited for it to read, both would wait forever. So while such a client may be blocked,
//! the outbox is *elastic*: it takes further replies as long as the pool has spare memory. Their
//! values are only references, so that is far more than the client could have sent.
use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use proto::jute::chunked_reply::{self, ChunkedFrame};
use proto::limits::{CONNECTION_ALLOWANCE_BYTES, SEND_BUFFER_BYTES_MAX};
use proto::{Code, EventKind, Reply, Xid, Zxid, jute};

use crate::overload::budget::{Account, PinnedValue, Pool, SharedCharge};

/// The bytes that a connection may encode without any room in the pool. A buffer doubles as it
/// grows, and must stay within the allowance.
pub(super) const SMALL_SEND_BYTES: usize = CONNECTION_ALLOWANCE_BYTES / 2;

/// Estimated memory of a chunk besides its bytes.
const CHUNK_BYTES: usize = 2 * size_of::<Bytes>();

/// Estimated memory of a large message besides its chunks.
const MESSAGE_BYTES: usize = 256;

/// Shorter values are copied even into an elastic outbox, because a reference takes as much memory.
const PINNED_BYTES_MIN: usize = 1 << 10;

/// The unsent bytes of one connection.
#[derive(Debug)]
pub(in crate::client) struct Outbox {
    /// Counts its memory in the pool for replies.
    pub(super) account: Account,
    /// Large messages, which precede the buffer, oldest first.
    large: VecDeque<LargeMessage>,
    /// Their sums.
    large_bytes: MessageBytes,
    /// The small messages.
    buffer: BytesMut,
    /// The bytes of the buffer that the socket has taken.
    sent: usize,
    /// The bytes after which nothing is added, unless the outbox is elastic.
    bytes_max: usize,
    /// What an elastic outbox may still add in this pass.
    elastic_bytes: usize,
    /// Whether the stream may still buffer bytes that it has taken.
    pub(super) needs_flush: bool,
    /// Whether its newest reply has passed the pool's queue [on credit](super::admission).
    pub(super) is_on_credit: bool,
}

/// A large message, behind the small ones that were unsent when it was added.
#[derive(Debug)]
struct LargeMessage {
    /// The unsent pieces, in order.
    chunks: VecDeque<Bytes>,
    /// The memory that only this message holds.
    own_bytes: usize,
    /// The memory that it shares with the tree or with other messages.
    shared_bytes: usize,
    shared: SharedData,
}

/// Counts what a large message shares with the tree or with other messages.
#[derive(Debug)]
enum SharedData {
    /// The value of one znode. It counts only after a write has replaced it in the tree.
    Pinned(Arc<PinnedValue>),
    /// Any other data. It counts at once, but only once for all messages that refer to it.
    Counted { _charge: SharedCharge },
}

/// Sums over all large messages.
#[derive(Debug, Default)]
struct MessageBytes {
    /// The bytes that the socket has not taken.
    unsent: usize,
    /// The sum of `own_bytes`.
    own: usize,
    /// The sum of `shared_bytes`.
    shared: usize,
}

impl Outbox {
    /// Creates an outbox that begins with the connect response.
    pub(super) fn new(pool: &Arc<Pool>, buffer: BytesMut) -> Self {
        Self {
            account: Account::new(pool),
            large: VecDeque::new(),
            large_bytes: MessageBytes::default(),
            buffer,
            sent: 0,
            bytes_max: SMALL_SEND_BYTES,
            elastic_bytes: 0,
            needs_flush: false,
            is_on_credit: false,
        }
    }

    /// The bytes that may still be added; the last message may exceed them.
    pub(in crate::client) fn space(&self) -> usize {
        let bytes_max = if self.large.is_empty() { self.bytes_max } else { 0 };
        bytes_max.max(self.elastic_bytes).saturating_sub(self.buffer.len())
    }

    /// Whether it takes more than usual in this pass, because the client may be blocked.
    pub(super) const fn is_elastic(&self) -> bool {
        self.elastic_bytes > 0
    }

    /// Whether a large message is not completely sent.
    pub(super) fn has_large_message(&self) -> bool {
        !self.large.is_empty()
    }

    /// Whether it keeps a value that the tree no longer has.
    pub(super) fn has_replaced_value(&self) -> bool {
        self.large.iter().any(|large| matches!(&large.shared, SharedData::Pinned(pin) if pin.is_replaced()))
    }

    /// The size from which the value of a reply should be *pinned*: referred to, and not copied.
    pub(super) const fn pinned_bytes_min(&self) -> usize {
        if self.is_elastic() { PINNED_BYTES_MIN } else { self.bytes_max / 2 }
    }

    /// Adds a reply, and returns its bytes.
    pub(in crate::client) fn push_reply(
        &mut self,
        xid: Xid,
        zxid: Zxid,
        result: &Result<Reply, Code>,
        pin: Option<Arc<PinnedValue>>,
    ) -> usize {
        let before = self.remaining();
        match result {
            Ok(reply) if pin.is_some() || self.is_large(reply.estimated_bytes()) => {
                self.push_large(chunked_reply::encode(xid, zxid, reply), pin);
            }
            _ => jute::reply::write_reply(&mut self.buffer, xid, zxid, result),
        }
        self.remaining() - before
    }

    /// Adds the frame of an event.
    pub(in crate::client) fn push_frame(&mut self, frame: &Bytes) {
        if self.is_large(frame.len()) {
            self.push_large(
                ChunkedFrame { chunks: [frame.clone()].into(), shared: vec![frame.clone()] },
                None,
            );
        } else {
            self.buffer.extend_from_slice(frame);
        }
    }

    /// Encodes an event, and returns its bytes.
    pub(in crate::client) fn push_event(&mut self, zxid: Option<Zxid>, kind: EventKind, path: &str) -> usize {
        let before = self.buffer.len();
        jute::reply::write_event(&mut self.buffer, zxid, kind, path);
        self.buffer.len() - before
    }

    /// Chooses the [`Self::space`] for the next pass, by the room in the pool.
    pub(super) fn begin_pass(&mut self, may_client_be_blocked: bool) {
        let has_room = self.account.may_grow(SEND_BUFFER_BYTES_MAX);
        self.bytes_max = if has_room { SEND_BUFFER_BYTES_MAX } else { SMALL_SEND_BYTES };

        let is_elastic = may_client_be_blocked && self.account.may_grow(self.bytes_max);
        self.elastic_bytes = if is_elastic { self.buffer.len() + self.bytes_max } else { 0 };
    }

    /// Counts its memory in the pool, together with that of replies which apply will add.
    pub(super) fn update_account(&mut self, expected_bytes: usize) {
        let own_bytes = self.buffer.capacity() + self.large_bytes.own + expected_bytes;
        self.account.set_with_shared(own_bytes, self.large_bytes.shared);
    }

    /// Whether the socket has accepted all encoded data.
    pub(super) fn is_all_sent(&self) -> bool {
        !self.has_remaining() && !self.needs_flush
    }

    /// Drops all messages, and leaves the pool's queue.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.account.pool(), BytesMut::new());
    }

    const fn is_large(&self, bytes: usize) -> bool {
        bytes > self.bytes_max / 2
    }

    fn push_large(
        &mut self,
        ChunkedFrame { mut chunks, shared }: ChunkedFrame,
        pin: Option<Arc<PinnedValue>>,
    ) {
        let frame_bytes: usize = chunks.iter().map(Bytes::len).sum();
        let shared_bytes: usize = shared.iter().map(Bytes::len).sum();
        let mut own_bytes = MESSAGE_BYTES + frame_bytes - shared_bytes + chunks.len() * CHUNK_BYTES;

        let counted_bytes = if pin.is_some() { own_bytes } else { own_bytes + shared_bytes };
        self.elastic_bytes = self.elastic_bytes.saturating_sub(self.buffer.len() + counted_bytes);
        self.large_bytes.unsent += self.buffer.len() - self.sent + frame_bytes;

        // The unsent small messages must go first, so they become its first chunk.
        if self.sent < self.buffer.len() {
            own_bytes += self.buffer.capacity();
            let small = std::mem::take(&mut self.buffer).freeze();
            chunks.push_front(small.slice(std::mem::take(&mut self.sent)..));
        }

        let shared = match pin {
            Some(pin) => SharedData::Pinned(pin),
            None => SharedData::Counted { _charge: SharedCharge::new(self.account.pool(), shared) },
        };
        self.large_bytes.own += own_bytes;
        self.large_bytes.shared += shared_bytes;
        self.large.push_back(LargeMessage { chunks, own_bytes, shared_bytes, shared });
    }

    fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let small = Some(&self.buffer[self.sent..]).filter(|unsent| !unsent.is_empty());
        self.large.iter().flat_map(|large| &large.chunks).map(|chunk| &**chunk).chain(small)
    }
}

impl Buf for Outbox {
    fn remaining(&self) -> usize {
        self.large_bytes.unsent + self.buffer.len() - self.sent
    }

    fn chunk(&self) -> &[u8] {
        self.large.front().map_or(&self.buffer[self.sent..], |large| &large.chunks[0])
    }

    fn chunks_vectored<'a>(&'a self, slots: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slot, slice) in slots.iter_mut().zip(self.slices()) {
            *slot = IoSlice::new(slice);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, bytes: usize) {
        let mut of_large = bytes.min(self.large_bytes.unsent);
        self.large_bytes.unsent -= of_large;
        self.sent += bytes - of_large;

        while let Some(large) = self.large.front_mut() {
            while let Some(chunk) = large.chunks.pop_front_if(|chunk| chunk.len() <= of_large) {
                of_large -= chunk.len();
            }
            if let Some(chunk) = large.chunks.front_mut() {
                return chunk.advance(of_large);
            }

            self.large_bytes.own -= large.own_bytes;
            self.large_bytes.shared -= large.shared_bytes;
            self.large.pop_front();
        }

        if self.sent == self.buffer.len() {
            self.sent = 0;
            self.large = VecDeque::new();
            self.buffer.clear();
            if self.buffer.capacity() > CONNECTION_ALLOWANCE_BYTES {
                self.buffer = BytesMut::new();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::{Names, OpCode, Stat};

    use super::*;
    use crate::overload::budget::ClientBudget;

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
            outbox.begin_pass(random.u8(..4) == 0);
            if outbox.space() > 0 {
                let reply = any_reply(&mut random);
                jute::reply::write_reply(&mut expected, xid, Zxid::ZERO, &reply);
                outbox.push_reply(xid, Zxid::ZERO, &reply, None);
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
