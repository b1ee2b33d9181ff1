//! Keeps the watches of one path in order, however many sessions watch it.
//!
//! A sorted vector takes the least memory, but each change moves the rest of it. If thousands of
//! sessions leave together, that takes quadratic time. So many watches are split into short
//! vectors, which a tree finds.

use std::collections::BTreeMap;

use proto::SessionId;
use smallvec::SmallVec;

use super::packed::{Mode, PackedWatch};
use super::{ArmedWatch, FiredEvent};

/// Watches in one chunk. A larger one is split.
const CHUNK_WATCHES_MAX: usize = 64;

/// The key of the last chunk.
const LAST: SessionId = SessionId::from_wire(i64::MAX);

/// Ordered by session and mode. Most paths have one watch.
type Chunk = SmallVec<[PackedWatch; 1]>;

/// The watches of one path, ordered by session and mode.
#[derive(Debug)]
pub(super) enum PathWatches {
    Few(Chunk),
    Many(Box<Chunks>),
}

/// Invariants:
/// * the watches of a session are in the first chunk whose key is not below the session;
/// * only the last chunk may be empty.
#[derive(Debug)]
pub(super) struct Chunks {
    by_last_session: BTreeMap<SessionId, Chunk>,
    len: usize,
    /// For each mode, whether a watch may have been set since a change last fired that mode.
    may_wait: [bool; 4],
}

impl Default for PathWatches {
    fn default() -> Self {
        Self::Few(Chunk::new())
    }
}

impl PathWatches {
    /// The number of watches.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Few(chunk) => chunk.len(),
            Self::Many(chunks) => chunks.len,
        }
    }

    /// The watches of one session.
    pub(super) fn of(&self, session: SessionId) -> &[PackedWatch] {
        let chunk = self.chunks_from(session).next().unwrap_or_default();
        &chunk[range_of(chunk, session)]
    }

    /// The watches of each session, from the session `first` on.
    pub(super) fn sessions_from(&self, first: SessionId) -> impl Iterator<Item = &[PackedWatch]> {
        self.chunks_from(first).flat_map(move |chunk| {
            chunk[range_of(chunk, first).start..].chunk_by(|one, other| one.session() == other.session())
        })
    }

    /// The watches of each session.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &[PackedWatch]> {
        self.sessions_from(SessionId::from_wire(i64::MIN))
    }

    /// Adds a watch. Returns the one of the same session and mode that it replaces.
    pub(super) fn insert(&mut self, packed: PackedWatch) -> Option<PackedWatch> {
        if let Self::Many(chunks) = self {
            chunks.may_wait[packed.key().1 as usize] = true;
        }
        let chunk = self.chunk_mut(packed.session()).1;
        let index = match chunk.binary_search_by_key(&packed.key(), PackedWatch::key) {
            Ok(index) => return Some(std::mem::replace(&mut chunk[index], packed)),
            Err(index) => index,
        };
        // Grow by an eighth: doubling would leave up to half of the memory unused.
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(chunk.len() / 8 + 1);
        }
        chunk.insert(index, packed);
        let first_half = (chunk.len() > CHUNK_WATCHES_MAX).then(|| take_first_half(chunk));
        match self {
            Self::Few(_) if first_half.is_none() => {}
            Self::Few(rest) => {
                let by_last_session = first_half.into_iter().chain([(LAST, std::mem::take(rest))]).collect();
                let chunks = Chunks { by_last_session, len: CHUNK_WATCHES_MAX + 1, may_wait: [true; 4] };
                *self = Self::Many(Box::new(chunks));
            }
            Self::Many(chunks) => {
                chunks.len += 1;
                chunks.by_last_session.extend(first_half);
            }
        }
        None
    }

    /// Removes the watch of a session in this mode, or all of them. Returns their number.
    pub(super) fn remove(&mut self, session: SessionId, mode: Option<Mode>) -> usize {
        let (key, chunk) = self.chunk_mut(session);
        let mut removed = range_of(chunk, session);
        if let Some(mode) = mode {
            let Some(index) = removed.find(|index| chunk[*index].key().1 == mode) else { return 0 };
            removed = index..index + 1;
        }
        let count = chunk.drain(removed).len();
        let is_empty = chunk.is_empty();
        if chunk.len() * 8 < chunk.capacity() {
            chunk.shrink_to_fit();
        }
        if let Self::Many(chunks) = self {
            chunks.len -= count;
            if is_empty && key != LAST {
                chunks.by_last_session.remove(&key);
            }
        }
        count
    }

    /// Fires the watches of these one-shot modes that wait, and returns them.
    pub(super) fn fire(&mut self, event: FiredEvent, modes: &[Mode]) -> SmallVec<[PackedWatch; 4]> {
        let mut fired = SmallVec::new();
        let mut fire_in = |chunk: &mut Chunk| {
            for packed in chunk {
                let watch = packed.watch();
                if watch.fired.is_none() && watch.set_at < event.zxid && modes.contains(&packed.key().1) {
                    *packed = PackedWatch::new(packed.session(), ArmedWatch { fired: Some(event), ..watch });
                    fired.push(*packed);
                }
            }
        };
        match self {
            Self::Few(chunk) => fire_in(chunk),
            // Watches that have fired stay for a while, and persistent ones for ever. A write must
            // not visit them all for nothing.
            Self::Many(chunks) if !modes.iter().any(|mode| chunks.may_wait[*mode as usize]) => {}
            Self::Many(chunks) => {
                chunks.by_last_session.values_mut().for_each(fire_in);
                // No watch is as new as the event, so none of these modes is left waiting.
                modes.iter().for_each(|mode| chunks.may_wait[*mode as usize] = false);
            }
        }
        fired
    }

    fn chunks_from(&self, first: SessionId) -> impl Iterator<Item = &[PackedWatch]> {
        let (few, many) = match self {
            Self::Few(chunk) => (Some(chunk), None),
            Self::Many(chunks) => (None, Some(chunks.by_last_session.range(first..))),
        };
        few.into_iter().chain(many.into_iter().flatten().map(|(_, chunk)| chunk)).map(Chunk::as_slice)
    }

    /// The chunk for the watches of a session, and its key.
    fn chunk_mut(&mut self, session: SessionId) -> (SessionId, &mut Chunk) {
        match self {
            Self::Few(chunk) => (LAST, chunk),
            Self::Many(chunks) => {
                let (key, chunk) = chunks.by_last_session.range_mut(session..).next().expect("LAST stays");
                (*key, chunk)
            }
        }
    }
}

/// Where the watches of a session are, or would be.
fn range_of(chunk: &[PackedWatch], session: SessionId) -> std::ops::Range<usize> {
    let first = chunk.partition_point(|packed| packed.session() < session);
    first..first + chunk[first..].iter().take_while(|packed| packed.session() == session).count()
}

/// Splits a chunk between two sessions. Returns the first part with its key.
fn take_first_half(chunk: &mut Chunk) -> (SessionId, Chunk) {
    let last_session = chunk[chunk.len() / 2].session();
    let (first, rest) = chunk.split_at(range_of(chunk, last_session).end);
    let first = Chunk::from_slice(first);
    *chunk = Chunk::from_slice(rest);
    (last_session, first)
}

#[cfg(test)]
mod tests {
    use proto::{EventKind, Zxid};
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const MODES: [Mode; 4] = [Mode::Data, Mode::Child, Mode::Persistent, Mode::Recursive];

    #[test]
    fn path_with_one_watch_stays_small() {
        assert!(size_of::<PathWatches>() <= 40, "{} bytes", size_of::<PathWatches>());
    }

    #[test]
    fn watches_behave_like_a_sorted_map_and_no_chunk_grows_long() {
        let (mut watches, mut model) = (PathWatches::default(), BTreeMap::new());
        let mut rng = SmallRng::seed_from_u64(1);
        for step in 0..20_000 {
            let session = SessionId::from_wire(rng.random_range(-200..200));
            let (mode, zxid) = (MODES[rng.random_range(0..4)], Zxid::new(step));
            if rng.random_bool(if step % 10_000 < 4_000 { 0.8 } else { 0.01 }) {
                let watch = ArmedWatch { kind: mode.kind(), set_at: zxid, fired: None };
                let replaced = watches.insert(PackedWatch::new(session, watch));
                assert_eq!(replaced.map(|it| it.watch()), model.insert((session, mode), watch));
            } else if rng.random_bool(0.7) {
                let (mode, before) = (rng.random_bool(0.5).then_some(mode), model.len());
                model.retain(|key, _| key.0 != session || mode.is_some_and(|mode| key.1 != mode));
                assert_eq!(watches.remove(session, mode), before - model.len());
            } else {
                let (event, mode) = (FiredEvent { zxid, kind: EventKind::Deleted }, MODES[step as usize % 2]);
                let waiting = model.iter_mut().filter(|(key, watch)| key.1 == mode && watch.fired.is_none());
                let count = waiting.map(|(_, watch)| watch.fired = Some(event)).count();
                assert_eq!(watches.fire(event, &[mode]).len(), count);
            }
            let found = watches.sessions_from(session).flatten().map(|it| (it.key(), it.watch()));
            assert!(found.eq(model.range((session, Mode::Data)..).map(|(key, watch)| (*key, *watch))));
            let own = model.range((session, Mode::Data)..=(session, Mode::Recursive)).count();
            assert_eq!((watches.len(), watches.of(session).len()), (model.len(), own));
            assert!(watches.chunks_from(session).all(|chunk| chunk.len() <= CHUNK_WATCHES_MAX));
        }
    }
}
