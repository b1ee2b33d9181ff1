//! Buffers what a client sends, and counts its requests in the budget until they are answered.
//!
//! The [budget](crate::overload::budget) has two *pools* of memory for this, which all connections
//! share: one for requests, and one for slow uploads. Each connection also has a small *allowance*,
//! which no pool counts. A large frame goes through these steps:
//!
//! 1. It is received into spare memory of the request pool, and its buffer grows as the bytes
//!    arrive.
//! 2. If that memory runs out, or the client is slow, the frame queues for the upload pool, where
//!    it gets room for all its bytes. So a client that has begun a frame can always finish it, and
//!    a fast client does not wait for slow ones.
//! 3. Once complete, the frame queues for the request pool, and counts there until it is answered.
//!    If a write is applied while its reply waits for a slow reader, only that reply still counts.

use std::collections::VecDeque;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use proto::OpCode;
use proto::jute::frame::{self, InvalidLength};
use proto::limits::{CONNECTION_ALLOWANCE_BYTES, FAST_UPLOAD_TIMEOUT, SOCKET_READ_BYTES_MAX};
use tokio::time::Instant;

use crate::overload::budget::{Account, Charge, ClientBudget};

/// Size of the buffer of a client that sends little. An idle connection keeps this much.
const SMALL_READ_BYTES: usize = 1 << 10;

/// With less free space, the buffer is replaced before the next read.
const SPARE_BYTES_MIN: usize = SMALL_READ_BYTES / 4;

/// From reads of this size on, the kernel may enlarge the socket's receive buffer.
const LARGE_READ_BYTES: usize = 16 << 10;

/// A buffer that a large frame has filled grows by this factor.
const GROWTH_FACTOR: usize = 4;

/// Bytes of the length of a frame.
const LENGTH_BYTES: usize = 4;

/// Bytes of the length, the xid and the opcode.
const HEADER_BYTES: usize = 12;

/// Estimated memory of a request besides its frame: its places in the pipeline and the mailbox.
const REQUEST_BYTES: usize = 256;

/// A list of operations or paths takes this many times its bytes when it is decoded or answered.
const LIST_FACTOR: usize = 8;

/// The result of asking the inbox for the next frame.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::client) enum Next {
    /// A whole frame, without its length.
    Frame(Bytes),
    /// The socket must be read.
    Incomplete,
    /// The next frame waits for memory: until a request of this client is answered, or else in the
    /// pool's queue.
    HeldBack,
}

/// The received bytes of one connection.
#[derive(Debug)]
pub(in crate::client) struct Inbox {
    /// The socket may be read into it after [`Self::make_room`].
    pub(in crate::client) buffer: BytesMut,
    /// Whether the last read has filled the buffer.
    was_filled: bool,
    /// Counts the buffer and the unanswered requests in the request pool.
    pub(super) account: Account,
    /// Counts the buffer in the upload pool instead, while it is reserved for one frame.
    pub(super) upload: Account,
    /// Size of the buffer's allocation, as far as it counts in `account`.
    allocated: usize,
    /// The size that the next buffer should have.
    read_bytes: usize,
    /// The cost of each unanswered request, oldest first.
    costs: VecDeque<usize>,
    /// Their sum.
    cost: usize,
    /// The first frame in the buffer, while it is incomplete.
    arriving: Option<ArrivingFrame>,
    /// Memory of the watches that answered requests have set, until they are replicated.
    watch_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct ArrivingFrame {
    /// Its whole size, with its length prefix.
    bytes: usize,
    began: Instant,
}

impl Inbox {
    /// Creates the inbox of a connection that began with these bytes.
    pub(in crate::client) fn new(budget: &ClientBudget, first: &[u8]) -> Self {
        Self {
            buffer: first.into(),
            was_filled: false,
            account: Account::new(&budget.requests),
            upload: Account::new(&budget.uploads),
            allocated: first.len(),
            read_bytes: SMALL_READ_BYTES,
            costs: VecDeque::new(),
            cost: 0,
            arriving: None,
            watch_bytes: 0,
        }
    }

    /// Takes the next request. If no other is unanswered, and there is a `waker`, it may wait in
    /// the pool's queue.
    pub(super) fn next_request(
        &mut self,
        bytes_max: usize,
        waker: Option<&Waker>,
        now: Instant,
    ) -> Result<Next, InvalidLength> {
        self.next_frame(bytes_max, waker.filter(|_| self.costs.is_empty()), now)
    }

    /// Takes the connect request, or another request before the session is attached. It never
    /// queues.
    pub(in crate::client) fn handshake_request(&mut self, bytes_max: usize) -> Result<Next, InvalidLength> {
        self.next_frame(bytes_max, None, Instant::now())
    }

    /// The opcode of the first request that waits for the session, if its header has arrived.
    pub(in crate::client) fn next_opcode(&self) -> Option<i32> {
        opcode(self.buffer.get(..HEADER_BYTES)?)
    }

    /// The offset of the first ping among the requests that wait for the session.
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

    /// Removes the ping at this offset, because it is answered.
    pub(in crate::client) fn remove_ping(&mut self, start: usize) {
        self.buffer.copy_within(start + HEADER_BYTES.., start);
        self.buffer.truncate(self.buffer.len() - HEADER_BYTES);
    }

    /// Without a `waker`, the frame gets only memory that nobody else needs.
    fn next_frame(
        &mut self,
        bytes_max: usize,
        waker: Option<&Waker>,
        now: Instant,
    ) -> Result<Next, InvalidLength> {
        if let Some(length) = frame::next_length(&self.buffer).filter(|length| *length <= bytes_max) {
            let bytes = LENGTH_BYTES + length;
            if self.buffer.len() < bytes {
                let frame = *self.arriving.get_or_insert(ArrivingFrame { bytes, began: now });
                let has_room = self.make_room_for(frame, waker, now);
                return Ok(if has_room { Next::Incomplete } else { Next::HeldBack });
            }
            self.arriving = None;

            let cost = cost(&self.buffer[..bytes.min(HEADER_BYTES)], bytes);
            if !self.ask_budget(cost, waker) {
                return Ok(Next::HeldBack);
            }
            self.costs.push_back(cost);
            self.cost += cost;
            self.update_account();
        }

        let Some(frame) = frame::take(&mut self.buffer, bytes_max)? else { return Ok(Next::Incomplete) };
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

    /// Returns whether the buffer has room for more of an incomplete frame.
    fn make_room_for(&mut self, frame: ArrivingFrame, waker: Option<&Waker>, now: Instant) -> bool {
        let len = self.buffer.len();
        let capacity = self.buffer.capacity();
        if capacity >= frame.bytes || (capacity >= SOCKET_READ_BYTES_MAX && capacity > len) {
            return true;
        }

        // A small frame shares its buffer with the next ones.
        let wanted = frame.bytes.min(SOCKET_READ_BYTES_MAX.max(GROWTH_FACTOR * len)).max(self.read_bytes);
        let is_slow = waker.is_some() && now - frame.began >= FAST_UPLOAD_TIMEOUT;
        if !is_slow && self.may_allocate(wanted) {
            self.reallocate(wanted);
            return true;
        }

        // Reserve room for the whole frame, and count it in the upload pool.
        let is_small = self.cost + frame.bytes <= CONNECTION_ALLOWANCE_BYTES;
        if !is_small && !waker.is_some_and(|waker| self.upload.admit(frame.bytes, waker)) {
            return false;
        }
        self.reallocate(frame.bytes);
        self.allocated = 0;
        self.update_account();
        self.upload.set(frame.bytes);
        true
    }

    /// Whether a frame has begun to arrive, and is not complete.
    pub(super) fn is_within_frame(&self) -> bool {
        self.arriving.is_some_and(|frame| self.buffer.len() < frame.bytes)
    }

    /// Returns whether the buffer has room for a read. It always has room after
    /// [`Next::Incomplete`].
    pub(in crate::client) fn make_room(&mut self) -> bool {
        let len = self.buffer.len();
        // `make_room_for` sizes the buffer of an incomplete frame.
        let is_sized_for_frame = self.is_within_frame() || self.upload.held() > 0;
        if is_sized_for_frame || self.buffer.capacity() - len >= SPARE_BYTES_MIN {
            return self.buffer.capacity() > len;
        }

        let wanted = self.read_bytes.max(2 * len);
        if wanted <= SOCKET_READ_BYTES_MAX && self.may_allocate(wanted) {
            self.reallocate(wanted);
        } else if len < HEADER_BYTES {
            self.reallocate(SMALL_READ_BYTES);
        }
        self.buffer.capacity() > len
    }

    /// Whether the last read has filled its buffer, so that the client has probably sent more.
    pub(super) const fn was_filled(&self) -> bool {
        self.was_filled
    }

    /// Whether the client sends a large frame, or many small ones at once.
    pub(super) fn expects_much(&self) -> bool {
        self.arriving.map_or(0, |frame| frame.bytes).max(self.read_bytes) >= LARGE_READ_BYTES
    }

    /// Records that the socket has nothing more.
    pub(super) const fn record_drained(&mut self) {
        self.was_filled = false;
    }

    /// Records a read of the socket. The next buffer is four times as large if this read has filled
    /// its own, and small again if the read was short.
    pub(super) fn record_read(&mut self, bytes: usize) {
        self.was_filled = self.buffer.len() == self.buffer.capacity();
        if self.was_filled {
            self.read_bytes = SOCKET_READ_BYTES_MAX.min(4 * self.read_bytes);
        } else if bytes < SPARE_BYTES_MIN {
            self.read_bytes = SMALL_READ_BYTES;
        }
    }

    /// Releases the memory of all but the newest `unanswered` requests. Returns whether there were
    /// any. `watch_bytes` is the memory of the client's watches that are not replicated yet.
    pub(in crate::client) fn release_answered(&mut self, unanswered: usize, watch_bytes: usize) -> bool {
        let answered = self.costs.len().saturating_sub(unanswered);
        self.cost -= self.costs.drain(..answered).sum::<usize>();
        self.watch_bytes = watch_bytes;
        self.update_account();

        // Requests refer to the buffer, so it cannot be freed before they are answered.
        let is_idle = self.costs.is_empty() && self.arriving.is_none() && self.buffer.len() < HEADER_BYTES;
        if is_idle && (self.allocated > self.read_bytes || !self.account.may_grow(0)) {
            self.reallocate(SMALL_READ_BYTES);
            self.costs = VecDeque::new();
        }
        answered > 0
    }

    /// Releases the frames of applied writes whose replies cannot be encoded yet. `is_applied` has
    /// one item for each of the oldest requests.
    pub(super) fn release_frames(&mut self, is_applied: impl Iterator<Item = bool>) {
        for (cost, _) in self.costs.iter_mut().zip(is_applied).filter(|(_, is_applied)| *is_applied) {
            self.cost -= std::mem::replace(cost, REQUEST_BYTES) - REQUEST_BYTES;
        }
    }

    /// Empties the inbox. Its requests and watches count until the result is dropped.
    pub(super) fn take_charge(&mut self, budget: &ClientBudget) -> Charge {
        let bytes = self.cost + self.watch_bytes;
        *self = Self::new(budget, &[]);
        Charge::new(&budget.requests, bytes)
    }

    fn may_allocate(&self, bytes: usize) -> bool {
        self.account.may_grow(bytes.saturating_sub(self.allocated))
    }

    /// `BytesMut::reserve` may keep or double an old allocation, and does not report its size.
    fn reallocate(&mut self, bytes: usize) {
        let mut buffer = BytesMut::with_capacity(bytes);
        buffer.extend_from_slice(&self.buffer);
        self.buffer = buffer;

        self.allocated = bytes;
        self.upload.set(0);
        self.update_account();
    }

    fn update_account(&mut self) {
        self.account.set(self.allocated + self.cost + self.watch_bytes);
    }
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

    const POOL_BYTES: usize = 256 << 10;
    const FRAME_BYTES_MAX: usize = 1 << 16;

    /// Lets a client send until `sent` bytes of a write of `bytes` have arrived or it must wait.
    fn upload(inbox: &mut Inbox, bytes: usize, sent: usize, now: Instant) -> Next {
        let mut request = BytesMut::new();
        frame::put(&mut request, |out| out.resize(bytes, 0));
        loop {
            let next = inbox.next_request(bytes, Some(Waker::noop()), now).unwrap();
            if next != Next::Incomplete || inbox.buffer.len() >= sent {
                return next;
            }
            assert!(inbox.make_room());
            let end = inbox.buffer.capacity().min(sent);
            inbox.buffer.extend_from_slice(&request[inbox.buffer.len()..end]);
        }
    }

    #[test]
    fn slow_uploads_wait_for_each_other_and_a_fast_one_for_none() {
        const BYTES: usize = 900_000;
        let budget = ClientBudget::with_pool_bytes(16 << 20);
        let start = Instant::now();
        let later = start + FAST_UPLOAD_TIMEOUT;
        let mut slow: Vec<_> = (0..100).map(|_| Inbox::new(&budget, &[])).collect();
        assert!(slow.iter_mut().all(|inbox| upload(inbox, BYTES, 10_000, start) == Next::Incomplete));
        assert!(budget.used() <= 100 * SOCKET_READ_BYTES_MAX, "the rest has not arrived");

        let waiting = slow.iter_mut().map(|inbox| upload(inbox, BYTES, 100_000, later));
        assert!(waiting.filter(|next| *next == Next::HeldBack).count() > 50);
        assert!(matches!(upload(&mut Inbox::new(&budget, &[]), BYTES, BYTES, later), Next::Frame(_)));

        for mut inbox in slow {
            assert!(matches!(upload(&mut inbox, BYTES, BYTES, later), Next::Frame(_)));
        }
        assert_eq!(budget.used(), 0);
    }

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
                clients.push((Inbox::new(&budget, &[]), stream, frames, 0));
            }
            let mut now = Instant::now();
            for _ in 0..100_000 {
                now += FAST_UPLOAD_TIMEOUT / 100;
                let (inbox, stream, frames, unanswered) = &mut clients[random.usize(..20)];
                let reads = match inbox.next_request(FRAME_BYTES_MAX, Some(Waker::noop()), now).unwrap() {
                    Next::Frame(frame) => {
                        assert_eq!(frame, frames.pop_front().unwrap(), "seed {seed}");
                        *unanswered += 1;
                        false
                    }
                    Next::Incomplete => {
                        assert!(inbox.make_room(), "seed {seed}");
                        true
                    }
                    Next::HeldBack => false,
                };
                if reads {
                    let buffer = &mut inbox.buffer;
                    let room = buffer.capacity() - buffer.len();
                    assert!(room > 0, "seed {seed}");
                    let bytes = room.min(stream.len()).min(1 << random.u8(..18));
                    buffer.extend_from_slice(&stream.split_to(bytes));
                    inbox.record_read(bytes);
                }
                *unanswered -= usize::from(*unanswered > 0 && random.u8(..4) == 0);
                inbox.release_answered(*unanswered, 0);
                inbox.account.end_pass();
                inbox.upload.end_pass();
                assert!(budget.used() <= 6 * POOL_BYTES + FRAME_BYTES_MAX, "seed {seed}");
            }
            assert!(
                clients.iter().all(|(_, _, frames, _)| frames.is_empty()),
                "seed {seed}: a client starves"
            );
            assert_eq!(budget.used(), 0, "seed {seed}: idle connections hold nothing");
        }
    }
}
