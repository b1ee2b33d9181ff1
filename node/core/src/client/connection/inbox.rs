//! Buffers what a client sends, and counts its requests in the budget until they are answered.
//!
//! A frame is *admitted* when its header has arrived, and before it gets memory. So a client that
//! has begun a frame can always finish it, and frames that wait take only the kernel's memory.
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use proto::OpCode;
use proto::jute::frame::{self, InvalidLength};
use proto::limits::{CONNECTION_ALLOWANCE_BYTES, SOCKET_READ_BYTES_MAX};

use super::read_ahead::ReadAhead;
use crate::budget::{Account, Charge, Pool};

/// Size of the buffer of a client that sends little. An idle connection keeps this much.
const SMALL_READ_BYTES: usize = 1 << 10;

/// With less free space, the buffer is replaced before the next read.
const SPARE_BYTES_MIN: usize = SMALL_READ_BYTES / 4;

/// From reads of this size on, the kernel may enlarge the socket's receive buffer.
const LARGE_READ_BYTES: usize = 16 << 10;

/// Bytes of the length of a frame.
const LENGTH_BYTES: usize = 4;

/// Bytes of the length, the xid and the opcode.
const HEADER_BYTES: usize = 12;

/// Estimated memory of a request besides its frame: its places in the pipeline and the mailbox.
const REQUEST_BYTES: usize = 256;

/// A list of operations or paths takes this many times its bytes when it is decoded or answered.
const LIST_FACTOR: usize = 8;

/// What the inbox has next.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::client) enum Next {
    /// A whole frame, without its length.
    Frame(Bytes),
    /// The socket must be read.
    Incomplete,
    /// The next frame waits for memory: for an answer to this client, or else for its turn.
    HeldBack,
}

/// The received bytes of one connection.
#[derive(Debug)]
pub(in crate::client) struct Inbox {
    /// The socket may be read into it after [`Self::make_room`].
    pub(in crate::client) buffer: BytesMut,
    /// The bytes that follow those of the buffer.
    ahead: ReadAhead,
    was_filled: bool,
    pub(super) account: Account,
    /// Size of the buffer's allocation; 0 if that has only one frame, whose cost covers it.
    allocated: usize,
    /// The size that the next buffer should have.
    read_bytes: usize,
    /// The cost of each unanswered request, oldest first. An admitted frame is the last.
    costs: VecDeque<usize>,
    /// Their sum.
    cost: usize,
    /// The bytes of the first frame in the buffer, if it is admitted.
    admitted: Option<usize>,
    /// Memory of the watches that answered requests have set, until they are replicated.
    watch_bytes: usize,
}

impl Inbox {
    /// Creates the inbox of a connection that began with these bytes.
    pub(in crate::client) fn new(pool: &Arc<Pool>, first: &[u8]) -> Self {
        Self {
            buffer: first.into(),
            ahead: ReadAhead::default(),
            was_filled: false,
            account: Account::new(pool),
            allocated: first.len(),
            read_bytes: SMALL_READ_BYTES,
            costs: VecDeque::new(),
            cost: 0,
            admitted: None,
            watch_bytes: 0,
        }
    }

    /// Takes the next request. If no other is unanswered, it waits for its turn.
    pub(super) fn next_request(&mut self, bytes_max: usize, waker: &Waker) -> Result<Next, InvalidLength> {
        self.next_frame(bytes_max, self.costs.is_empty().then_some(waker))
    }

    /// Continues an incomplete frame with bytes that were read ahead. Returns false without any.
    pub(super) fn refill(&mut self) -> bool {
        if self.ahead.is_empty() || !self.make_room() {
            return false;
        }
        self.ahead.fill(&mut self.buffer);
        self.update_account();
        true
    }

    /// Takes the connect request, or another request before the attach. It gets no turn.
    pub(in crate::client) fn handshake_request(&mut self, bytes_max: usize) -> Result<Next, InvalidLength> {
        self.next_frame(bytes_max, None)
    }

    /// The opcode of the first request that waits for the session, if its header has arrived.
    pub(in crate::client) fn next_opcode(&self) -> Option<i32> {
        opcode(self.buffer.get(..HEADER_BYTES)?)
    }

    /// The place of the first ping among the requests that wait for the session.
    pub(in crate::client) fn find_ping(&self) -> Option<usize> {
        let mut start = 0;
        loop {
            let header = self.buffer.get(start..start + HEADER_BYTES)?;
            let bytes = LENGTH_BYTES + frame::next_length(header)?;
            if bytes == HEADER_BYTES && opcode(header) == Some(OpCode::Ping.to_wire()) {
                return Some(start);
            }
            start += bytes;
        }
    }

    /// Removes the ping at this place, because it is answered.
    pub(in crate::client) fn remove_ping(&mut self, start: usize) {
        self.buffer.copy_within(start + HEADER_BYTES.., start);
        self.buffer.truncate(self.buffer.len() - HEADER_BYTES);
    }

    /// Without a `waker`, the frame gets only memory that nobody else needs.
    fn next_frame(&mut self, bytes_max: usize, waker: Option<&Waker>) -> Result<Next, InvalidLength> {
        if self.admitted.is_none()
            && let Some(length) = frame::next_length(&self.buffer).filter(|length| *length <= bytes_max)
        {
            let bytes = LENGTH_BYTES + length;
            let Some(header) = self.buffer.get(..bytes.min(HEADER_BYTES)) else {
                return Ok(Next::Incomplete);
            };
            let cost = cost(header, bytes);
            if !self.ask_budget(cost, waker) {
                return Ok(Next::HeldBack);
            }
            self.admit(bytes, cost);
        }

        let Some(frame) = frame::take(&mut self.buffer, bytes_max)? else { return Ok(Next::Incomplete) };
        self.admitted = None;
        if self.buffer.capacity() == 0 {
            // An empty buffer would still keep the allocation of this frame.
            self.reallocate(0);
        }
        Ok(Next::Frame(frame))
    }

    /// Returns whether a frame of this cost may have its memory now.
    fn ask_budget(&mut self, cost: usize, waker: Option<&Waker>) -> bool {
        let is_within_allowance = SMALL_READ_BYTES + self.cost + cost <= CONNECTION_ALLOWANCE_BYTES;
        if is_within_allowance {
            return true;
        }
        match waker {
            Some(waker) => self.account.admit(cost, waker),
            None => self.account.may_grow(cost),
        }
    }

    /// Counts the next frame, and makes the buffer large enough for all its `bytes`.
    fn admit(&mut self, bytes: usize, cost: usize) {
        self.admitted = Some(bytes);
        self.costs.push_back(cost);
        self.cost += cost;

        if self.buffer.capacity() < bytes {
            if bytes < self.read_bytes && self.may_allocate(self.read_bytes) {
                self.reallocate(self.read_bytes);
            } else {
                self.move_to(BytesMut::with_capacity(bytes));
                self.allocated = 0;
            }
        }
        self.update_account();
    }

    /// Whether a frame has its memory, and has not arrived completely.
    pub(super) fn is_within_frame(&self) -> bool {
        self.admitted.is_some_and(|bytes| self.buffer.len() < bytes)
    }

    /// Returns whether the buffer has room for a read. It always has room after
    /// [`Next::Incomplete`].
    pub(in crate::client) fn make_room(&mut self) -> bool {
        let len = self.buffer.len();
        if self.is_within_frame() || self.buffer.capacity() - len >= SPARE_BYTES_MIN {
            return true;
        }

        let wanted = self.read_bytes.max(2 * len);
        if wanted <= SOCKET_READ_BYTES_MAX && self.may_allocate(wanted) {
            self.reallocate(wanted);
        } else if len < HEADER_BYTES {
            self.reallocate(SMALL_READ_BYTES);
        }
        self.buffer.capacity() > len
    }

    /// Returns whether the socket may be read although no further request can be decoded.
    pub(super) fn make_room_ahead(&mut self, is_write_blocked: bool) -> bool {
        if !is_write_blocked && !self.ahead.owes_chunk() {
            return false;
        }
        if !is_full(self.read_buffer()) {
            return true;
        }

        let has_room = self.account.may_grow(SOCKET_READ_BYTES_MAX);
        if has_room {
            self.ahead.add_chunk();
            self.update_account();
        }
        has_room
    }

    /// The buffer that takes the next read.
    pub(super) fn read_buffer(&mut self) -> &mut BytesMut {
        self.ahead.last_chunk().unwrap_or(&mut self.buffer)
    }

    /// Whether the last read has filled its buffer, so that the client has probably sent more.
    pub(super) const fn was_filled(&self) -> bool {
        self.was_filled
    }

    /// Whether the client sends a large frame, or many small ones at once.
    pub(super) fn expects_much(&self) -> bool {
        self.admitted.unwrap_or(0).max(self.read_bytes) >= LARGE_READ_BYTES
    }

    /// Records that the socket has nothing more.
    pub(super) const fn record_drained(&mut self) {
        self.was_filled = false;
    }

    /// Records a read of the socket.
    pub(super) fn record_read(&mut self, bytes: usize) {
        self.was_filled = is_full(self.read_buffer());
        if self.was_filled {
            self.read_bytes = SOCKET_READ_BYTES_MAX.min(4 * self.read_bytes);
        } else if bytes < SPARE_BYTES_MIN {
            self.read_bytes = SMALL_READ_BYTES;
        }
    }

    /// Releases the memory of all but the newest `unanswered` requests. Returns whether there were
    /// any.
    pub(in crate::client) fn release_answered(&mut self, unanswered: usize, watch_bytes: usize) -> bool {
        let answered = self.costs.len().saturating_sub(unanswered + usize::from(self.admitted.is_some()));
        self.cost -= self.costs.drain(..answered).sum::<usize>();
        self.watch_bytes = watch_bytes;
        self.update_account();

        // Requests refer to the buffer, so it cannot be freed before they are answered.
        let is_idle = self.costs.is_empty() && self.buffer.len() < HEADER_BYTES;
        if is_idle && (self.allocated > self.read_bytes || !self.account.may_grow(0)) {
            self.reallocate(SMALL_READ_BYTES);
            self.costs = VecDeque::new();
        }
        answered > 0
    }

    /// Empties the inbox. Its requests and watches count until the result is dropped.
    pub(super) fn take_charge(&mut self) -> Charge {
        let incomplete = if self.admitted.is_some() { self.costs.pop_back().unwrap_or(0) } else { 0 };
        let bytes = self.cost - incomplete + self.watch_bytes;
        *self = Self::new(self.account.pool(), &[]);
        Charge::new(self.account.pool(), bytes)
    }

    fn may_allocate(&self, bytes: usize) -> bool {
        self.account.may_grow(bytes.saturating_sub(self.allocated))
    }

    /// `BytesMut::reserve` may keep or double an old allocation, and does not tell its size.
    fn reallocate(&mut self, bytes: usize) {
        self.move_to(BytesMut::with_capacity(bytes));
        self.allocated = bytes;
        self.update_account();
    }

    fn move_to(&mut self, mut buffer: BytesMut) {
        buffer.extend_from_slice(&self.buffer);
        self.buffer = buffer;
    }

    fn update_account(&mut self) {
        self.account.set(self.allocated + self.ahead.bytes() + self.cost + self.watch_bytes);
    }
}

fn is_full(buffer: &BytesMut) -> bool {
    buffer.len() == buffer.capacity()
}

/// The operation in the header of a request.
fn opcode(header: &[u8]) -> Option<i32> {
    header.last_chunk().copied().map(i32::from_be_bytes)
}

/// The memory that a request of these `bytes` takes until it is answered.
fn cost(header: &[u8], bytes: usize) -> usize {
    let is_list = matches!(
        opcode(header).and_then(OpCode::from_wire),
        Some(OpCode::Multi | OpCode::MultiRead | OpCode::SetWatches | OpCode::SetWatches2)
    );
    REQUEST_BYTES + if is_list { LIST_FACTOR * bytes } else { bytes }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::ClientBudget;

    const POOL_BYTES: usize = 256 << 10;
    const FRAME_BYTES_MAX: usize = 1 << 16;

    /// Twenty clients send frames of all sizes in random pieces, and are answered at random.
    #[test]
    fn all_frames_arrive_within_the_budget() {
        for seed in 0..20 {
            let mut random = fastrand::Rng::with_seed(seed);
            let budget = ClientBudget::with_pool_bytes(POOL_BYTES);
            let mut clients = Vec::new();
            for _ in 0..20 {
                let frames: VecDeque<_> = (0..50)
                    .map(|byte| vec![byte; random.usize(..=FRAME_BYTES_MAX) >> random.u8(..16)])
                    .collect();
                let mut stream = BytesMut::new();
                frames.iter().for_each(|body| frame::put(&mut stream, |out| out.extend_from_slice(body)));
                clients.push((Inbox::new(&budget.requests, &[]), stream, frames, 0));
            }
            for _ in 0..100_000 {
                let (inbox, stream, frames, unanswered) = &mut clients[random.usize(..20)];
                let reads = match inbox.next_request(FRAME_BYTES_MAX, Waker::noop()).unwrap() {
                    Next::Frame(frame) => {
                        assert_eq!(frame, frames.pop_front().unwrap(), "seed {seed}");
                        *unanswered += 1;
                        false
                    }
                    Next::Incomplete => !inbox.refill() && inbox.make_room(),
                    Next::HeldBack => inbox.make_room_ahead(random.bool()),
                };
                if reads {
                    let buffer = inbox.read_buffer();
                    let room = buffer.capacity() - buffer.len();
                    assert!(room > 0, "seed {seed}");
                    let bytes = room.min(stream.len()).min(1 << random.u8(..18));
                    buffer.extend_from_slice(&stream.split_to(bytes));
                    inbox.record_read(bytes);
                }
                *unanswered -= usize::from(*unanswered > 0 && random.u8(..4) == 0);
                inbox.release_answered(*unanswered, 0);
                inbox.account.end_pass();
                assert!(budget.used() <= 3 * POOL_BYTES + FRAME_BYTES_MAX, "seed {seed}");
            }
            assert!(
                clients.iter().all(|(_, _, frames, _)| frames.is_empty()),
                "seed {seed}: a client starves"
            );
            assert_eq!(budget.used(), 0, "seed {seed}: idle connections hold nothing");
        }
    }
}
