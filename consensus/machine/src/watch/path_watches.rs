//! Keeps the watches of one path in order, however many sessions watch it.
//!
//! A sorted vector takes the least memory, but each change shifts its tail. If thousands of
//! sessions end together, that takes quadratic time. So a long list of watches is split into short
//! vectors, called *chunks*, which a B-tree indexes by their highest session id.
//!
//! Even so, finding one session misses the CPU caches several times. So the watches of ended
//! sessions are removed lazily, in one pass, once those sessions are the majority. Until then,
//! readers must skip them.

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
    /// A single chunk.
    Few(Chunk),
    /// Several chunks. A path that has become `Many` never goes back.
    Many(Box<Chunks>),
}

/// The watches of a path with many watchers.
///
/// Invariants:
/// * the watches of a session are in the first chunk whose key is not below the session;
/// * only the last chunk may be empty.
#[derive(Debug)]
pub(super) struct Chunks {
    /// The chunks, each under an upper bound of its sessions.
    by_last_session: BTreeMap<SessionId, Chunk>,
    /// The number of watches, including those of ended sessions.
    len: usize,
    /// The number of sessions that have watches here.
    sessions: usize,
    /// How many of these sessions have ended.
    ended: usize,
    /// The one-shot watches that may fire, indexed by [`Mode`]: data watches, then child watches.
    waiting: [Waiting; 2],
}

/// The watches of one mode that were set since a change last fired that mode. Some may be gone.
/// This lets a change visit only their chunks, instead of all.
#[derive(Debug, Default)]
struct Waiting {
    /// The number of these watches.
    count: usize,
    /// The sessions of the first of these watches. The list is complete while there are fewer
    /// watches than chunks.
    sessions: Vec<SessionId>,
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

    /// Estimates how many watches a change visits when it fires this one-shot mode.
    pub(super) fn waiting(&self, mode: Mode) -> usize {
        match self {
            Self::Few(chunk) => chunk.iter().filter(|packed| packed.mode() == mode).count(),
            Self::Many(chunks) => chunks.waiting[mode as usize].count.min(chunks.len),
        }
    }

    /// The watches of one session.
    pub(super) fn of(&self, session: SessionId) -> &[PackedWatch] {
        let chunk = self.chunks_from(session).next().unwrap_or_default();
        &chunk[range_of(chunk, session)]
    }

    /// The watches of each session, from the session `first` on.
    pub(super) fn sessions_from(&self, first: SessionId) -> impl Iterator<Item = &[PackedWatch]> {
        self.chunks_from(first).flat_map(move |chunk| by_session(&chunk[range_of(chunk, first).start..]))
    }

    /// The watches of each session.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &[PackedWatch]> {
        self.sessions_from(SessionId::from_wire(i64::MIN))
    }

    /// Adds a watch. Returns the one of the same session and mode that it replaces.
    pub(super) fn insert(&mut self, packed: PackedWatch) -> Option<PackedWatch> {
        if let Self::Many(chunks) = self {
            chunks.add_waiting(packed);
        }

        let (_, chunk) = self.chunk_mut(packed.session());
        let index = match chunk.binary_search_by_key(&packed.key(), PackedWatch::key) {
            Ok(index) => return Some(std::mem::replace(&mut chunk[index], packed)),
            Err(index) => index,
        };

        let is_new_session = range_of(chunk, packed.session()).is_empty();
        // Grow by an eighth: doubling would leave up to half of the memory unused.
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(chunk.len() / 8 + 1);
        }
        chunk.insert(index, packed);

        // A chunk that has become too large is split, and the first split turns `Few` into `Many`.
        let first_half = (chunk.len() > CHUNK_WATCHES_MAX).then(|| take_first_half(chunk));
        match self {
            Self::Few(_) if first_half.is_none() => {}
            Self::Few(rest) => {
                let chunks = first_half.into_iter().chain([(LAST, std::mem::take(rest))]);
                *self = Self::Many(Box::new(Chunks::new(chunks.collect())));
            }
            Self::Many(chunks) => {
                chunks.len += 1;
                chunks.sessions += usize::from(is_new_session);
                chunks.by_last_session.extend(first_half);
            }
        }
        None
    }

    /// Removes the watch of a session in this mode. [`Self::sweep`] must follow.
    pub(super) fn remove(&mut self, session: SessionId, mode: Mode) {
        let (key, chunk) = self.chunk_mut(session);
        let own = range_of(chunk, session);
        let Some(index) = own.clone().find(|index| chunk[*index].mode() == mode) else { return };
        chunk.remove(index);
        let is_empty = chunk.is_empty();
        if chunk.len() * 8 < chunk.capacity() {
            chunk.shrink_to_fit();
        }

        if let Self::Many(chunks) = self {
            chunks.len -= 1;
            chunks.sessions -= usize::from(own.len() == 1);
            if is_empty && key != LAST {
                chunks.by_last_session.remove(&key);
            }
        }
    }

    /// Records the end of a session that has watches here. [`Self::sweep`] must follow.
    pub(super) fn end_session(&mut self, session: SessionId) {
        match self {
            Self::Few(chunk) => drop(chunk.drain(range_of(chunk, session))),
            Self::Many(chunks) => chunks.ended += 1,
        }
    }

    /// Removes the watches of ended sessions if these are the majority. Returns whether a live
    /// session has a watch here.
    pub(super) fn sweep(&mut self, is_live: impl Fn(SessionId) -> bool) -> bool {
        if let Self::Many(chunks) = self
            && chunks.ended * 2 > chunks.sessions
        {
            let mut by_last_session = std::mem::take(&mut chunks.by_last_session);
            by_last_session.retain(|key, chunk| {
                chunk.retain(|packed| is_live(packed.session()));
                chunk.shrink_to_fit();
                !chunk.is_empty() || *key == LAST
            });
            **chunks = Chunks::new(by_last_session);
        }
        self.len() > 0
    }

    /// Fires the waiting watches of these one-shot modes, and returns them.
    pub(super) fn fire(&mut self, event: FiredEvent, modes: &[Mode]) -> SmallVec<[PackedWatch; 4]> {
        let mut fired = SmallVec::new();
        let mut fire_in = |chunk: &mut Chunk| {
            for packed in chunk {
                let watch = packed.watch();
                if watch.fired.is_none() && watch.set_at < event.zxid && modes.contains(&packed.mode()) {
                    *packed = PackedWatch::new(packed.session(), ArmedWatch { fired: Some(event), ..watch });
                    fired.push(*packed);
                }
            }
        };

        let chunks = match self {
            Self::Few(chunk) => {
                fire_in(chunk);
                return fired;
            }
            Self::Many(chunks) => chunks,
        };

        // Fired watches stay for a while, and persistent ones forever, so a write must not visit
        // them all. Every watch is older than the event, so none is left waiting afterwards.
        for mode in modes {
            let Waiting { count, sessions } = std::mem::take(&mut chunks.waiting[*mode as usize]);
            // If the list of sessions is incomplete, all chunks must be visited.
            if count > sessions.len() {
                chunks.by_last_session.values_mut().for_each(&mut fire_in);
                continue;
            }
            for session in sessions {
                chunks.by_last_session.range_mut(session..).take(1).for_each(|(_, chunk)| fire_in(chunk));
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

impl Chunks {
    /// None of the sessions may have ended.
    fn new(by_last_session: BTreeMap<SessionId, Chunk>) -> Self {
        let len = by_last_session.values().map(Chunk::len).sum();
        let sessions = by_last_session.values().flat_map(|chunk| by_session(chunk)).count();

        let mut waiting = <[Waiting; 2]>::default();
        for packed in by_last_session.values().flatten() {
            waiting.get_mut(packed.mode() as usize).into_iter().for_each(|waiting| waiting.count += 1);
        }
        Self { by_last_session, len, sessions, ended: 0, waiting }
    }

    /// Records a new watch, if it is a one-shot watch.
    fn add_waiting(&mut self, packed: PackedWatch) {
        let Some(waiting) = self.waiting.get_mut(packed.mode() as usize) else { return };
        if waiting.count < self.by_last_session.len() {
            waiting.sessions.push(packed.session());
        }
        waiting.count += 1;
    }
}

fn by_session(watches: &[PackedWatch]) -> impl Iterator<Item = &[PackedWatch]> {
    watches.chunk_by(|one, other| one.session() == other.session())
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
    fn ended_sessions_are_never_the_majority_and_keep_no_path_alive() {
        let mut watches = PathWatches::default();
        let session = SessionId::from_wire;
        for (id, mode) in (0..1_000).flat_map(|id| MODES[..2].iter().map(move |mode| (id, mode))) {
            let watch =
                ArmedWatch { kind: mode.kind(), set_at: Zxid::ZERO, fired: None, missed_deletion: None };
            watches.insert(PackedWatch::new(session(id), watch));
        }

        for ended in 0..999 {
            watches.end_session(session(ended));
            assert!(watches.sweep(|id| id > session(ended)));
            assert!(watches.sessions().count() <= 2 * (999 - ended as usize));
        }

        for (mode, is_watched) in [(Mode::Data, true), (Mode::Child, false)] {
            watches.remove(session(999), mode);
            assert_eq!(watches.sweep(|id| id == session(999)), is_watched);
        }
    }

    #[test]
    fn watches_behave_like_a_sorted_map_and_no_chunk_grows_long() {
        let mut watches = PathWatches::default();
        let mut model = BTreeMap::new();
        let mut rng = SmallRng::seed_from_u64(1);

        for step in 0..20_000 {
            let session = SessionId::from_wire(rng.random_range(-200..200));
            let mode = MODES[rng.random_range(0..4)];
            let zxid = Zxid::new(step);
            if rng.random_bool(if step % 10_000 < 2_000 { 0.8 } else { 0.01 }) {
                let watch =
                    ArmedWatch { kind: mode.kind(), set_at: zxid, fired: None, missed_deletion: None };
                let replaced = watches.insert(PackedWatch::new(session, watch));
                assert_eq!(replaced.map(|packed| packed.watch()), model.insert((session, mode), watch));
            } else if rng.random_bool(0.7) {
                model.remove(&(session, mode));
                watches.remove(session, mode);
            } else {
                let event = FiredEvent { zxid, kind: EventKind::Deleted };
                let mode = MODES[step as usize % 2];
                let waiting = model.iter_mut().filter(|(key, watch)| key.1 == mode && watch.fired.is_none());
                let count = waiting.map(|(_, watch)| watch.fired = Some(event)).count();
                assert_eq!(watches.fire(event, &[mode]).len(), count);
            }

            let found = watches.sessions_from(session).flatten().map(|packed| (packed.key(), packed.watch()));
            assert!(found.eq(model.range((session, Mode::Data)..).map(|(key, watch)| (*key, *watch))));
            let own = model.range((session, Mode::Data)..=(session, Mode::Recursive)).count();
            assert_eq!((watches.len(), watches.of(session).len()), (model.len(), own));
            assert!(watches.chunks_from(session).all(|chunk| chunk.len() <= CHUNK_WATCHES_MAX));
        }
    }
}
