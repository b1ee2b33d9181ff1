//! Counts a list or a value once, however many unsent replies refer to it.
//!
//! A large reply or event does not copy its data. Its frame consists of *chunks*: byte slices, some
//! of which refer to a znode's value or to its encoded list of children in the tree, or to an event
//! that other connections send too. Such a shared chunk counts in the *pool*, the memory limit for
//! the replies of all connections, from its first message until its last one is sent.
//!
//! A chunk counts even if the tree holds it too, because nothing signals when the tree drops it.
//! The reply to a `getData` can do better: see [`pinned_values`](super::pinned_values).

use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use parking_lot::Mutex;

use super::Pool;

/// The number of references to each chunk, by its address and length.
#[derive(Debug, Default)]
pub(super) struct SharedChunks(Mutex<HashMap<(usize, usize), usize, RandomState>>);

/// The shared chunks of one message. They count in a pool until their last message is dropped.
#[derive(Debug)]
pub(crate) struct SharedCharge {
    pool: Arc<Pool>,
    /// The counted chunks. They are kept, so that no other chunk gets their addresses.
    chunks: Vec<Bytes>,
}

impl SharedCharge {
    /// Counts the chunks that no other message has, until [`Pool::shared_bytes_max`] is reached.
    ///
    /// The remaining chunks are sent, but not counted. They are normally memory that the tree holds
    /// anyway. If they counted, one reply with all the tree's data would exhaust the pool, and
    /// stop all other large replies until it is sent.
    pub(crate) fn new(pool: &Arc<Pool>, mut chunks: Vec<Bytes>) -> Self {
        let mut references = pool.shared.0.lock();
        let mut added = 0;
        chunks.retain(|chunk| {
            let is_counted = added < pool.shared_bytes_max();
            if is_counted {
                let count = references.entry(key(chunk)).or_default();
                added += if *count == 0 { chunk.len() } else { 0 };
                *count += 1;
            }
            is_counted
        });
        pool.add(added);
        Self { pool: pool.clone(), chunks }
    }
}

impl Drop for SharedCharge {
    fn drop(&mut self) {
        let mut references = self.pool.shared.0.lock();
        let mut freed = 0;
        for chunk in &self.chunks {
            if let Entry::Occupied(mut count) = references.entry(key(chunk)) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                    freed += chunk.len();
                }
            }
        }
        self.pool.release(freed);
    }
}

/// Identifies a chunk by its address and length, so that its bytes are never compared.
fn key(chunk: &Bytes) -> (usize, usize) {
    (chunk.as_ptr().addr(), chunk.len())
}
