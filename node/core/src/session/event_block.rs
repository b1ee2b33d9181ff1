//! Stores each live event once, in blocks to which the mailboxes refer.
//!
//! One transaction can cause 50,000 events for each of a thousand watchers. Even one pointer for
//! each of them would take 400 MB. So a block has up to 64 consecutive events of the member, and a
//! mailbox has one pointer for the block, and one bit for each event.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::budget::{Charge, Pool};

const BLOCK_EVENTS: usize = u64::BITS as usize;

/// Bytes after which a block takes no further event. One unsent event keeps its whole block.
pub(super) const BLOCK_BYTES: usize = 8 << 10;

#[derive(Debug)]
struct Block {
    frames: [OnceLock<Bytes>; BLOCK_EVENTS],
    charge: Mutex<Charge>,
}

/// Fills one block after the other.
#[derive(Debug, Default)]
pub(crate) struct EventBlocks {
    pool: Arc<Pool>,
    open: Option<Arc<Block>>,
    /// The number of events in the open block.
    len: usize,
    /// Their bytes.
    bytes: usize,
}

impl EventBlocks {
    /// Counts the blocks in `pool`.
    pub(crate) const fn new(pool: Arc<Pool>) -> Self {
        Self { pool, open: None, len: 0, bytes: 0 }
    }

    /// Stores the frame of an event.
    pub(crate) fn store(&mut self, frame: Bytes) -> StoredEvent {
        // A large event begins a block, so that the watchers of other events do not keep it.
        if self.len == BLOCK_EVENTS || self.bytes + frame.len() > BLOCK_BYTES {
            *self = Self::new(self.pool.clone());
        }
        let block = self.open.get_or_insert_with(|| {
            let charge = Mutex::new(Charge::new(&self.pool, 0));
            Arc::new(Block { frames: [const { OnceLock::new() }; BLOCK_EVENTS], charge })
        });

        // This slot is still empty, so `get_or_init` stores the frame.
        let bytes = block.frames[self.len].get_or_init(|| frame).len();
        let selection = Selection { block: block.clone(), bits: 1 << self.len };

        self.len += 1;
        self.bytes += bytes;
        block.charge.lock().set(size_of::<Block>() + self.bytes);
        StoredEvent { selection, bytes }
    }
}

/// One event in its block.
#[derive(Debug)]
pub(crate) struct StoredEvent {
    selection: Selection,
    /// The length of its frame.
    pub(super) bytes: usize,
}

/// Some events of one block.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    block: Arc<Block>,
    bits: u64,
}

impl PartialEq for Selection {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.block, &other.block) && self.bits == other.bits
    }
}

/// The last selection of a mailbox, to which apply adds events without the mailbox's lock.
///
/// Apply visits each watcher of each change. If that is slow, a member with many listeners falls
/// behind the log during a burst, and must disconnect them.
#[derive(Debug, Default)]
pub(super) struct OpenSelection {
    /// The address of the block, which the mailbox keeps alive. Only apply uses it.
    block: AtomicUsize,
    /// 0 while the selection is closed.
    bits: AtomicU64,
}

impl OpenSelection {
    /// Begins with the event that the mailbox has just queued.
    pub(super) fn open(&self, StoredEvent { selection, .. }: &StoredEvent) {
        self.block.store(Arc::as_ptr(&selection.block).addr(), Relaxed);
        self.bits.store(selection.bits, Relaxed);
    }

    /// Adds a later event, unless the selection is closed or has another block.
    pub(super) fn try_push(&self, StoredEvent { selection, .. }: &StoredEvent) -> bool {
        let add_if_open = |bits| (bits != 0).then_some(bits | selection.bits);
        self.block.load(Relaxed) == Arc::as_ptr(&selection.block).addr()
            && self.bits.fetch_update(Release, Relaxed, add_if_open).is_ok()
    }

    /// Moves the added events behind the one with which it began. Returns their number.
    pub(super) fn close_into(&self, events: &mut Events) -> usize {
        let last = events.rest.back_mut().unwrap_or(&mut events.first);
        let added = self.bits.swap(0, Acquire) & !last.bits;
        last.bits |= added;
        added.count_ones() as usize
    }
}

/// Consecutive events for one connection.
#[derive(Clone, Debug, PartialEq)]
pub struct Events {
    /// Separate, so that a single event needs no allocation.
    first: Selection,
    rest: VecDeque<Selection>,
}

impl Events {
    pub(super) fn new(event: &StoredEvent) -> Self {
        Self { first: event.selection.clone(), rest: VecDeque::new() }
    }

    /// Appends a later event. Returns whether it is the first of its block.
    pub(super) fn push(&mut self, StoredEvent { selection, .. }: &StoredEvent) -> bool {
        let last = self.rest.back_mut().unwrap_or(&mut self.first);
        if Arc::ptr_eq(&last.block, &selection.block) {
            debug_assert!(selection.bits > last.bits, "events are queued in the order of their block");
            last.bits |= selection.bits;
            return false;
        }
        self.rest.push_back(selection.clone());
        true
    }

    /// Takes the frame of the oldest event.
    pub fn pop(&mut self) -> Option<&Bytes> {
        if self.first.bits == 0 {
            self.first = self.rest.pop_front()?;
        }

        let index = self.first.bits.trailing_zeros();
        self.first.bits ^= 1 << index;
        self.first.block.frames[index as usize].get()
    }

    /// Whether all events were taken.
    pub fn is_empty(&self) -> bool {
        self.first.bits == 0 && self.rest.is_empty()
    }
}
