//! Stores consecutive watch events in about 20 bytes each.
//!
//! Events that wait for one watch have similar paths, such as `/jobs/job-0000000017`. So a chunk
//! keeps its first path in full, and of every other path only the part that differs from the first.
//! Each event can still be read on its own, without decoding those before it.

use proto::{Acl, ArcSlice, EventKind, Zxid};

use crate::event_id::EventId;

/// A chunk is full with this many events.
const EVENTS_MAX: usize = 256;

/// A chunk is full with this many bytes of paths, not counting the first path.
const SUFFIX_BYTES_MAX: usize = 4 << 10;

/// A chunk is full with this many ACLs, because each new event searches them.
const ACLS_MAX: usize = 16;

/// Estimated memory of a chunk besides its events: its allocations, and its slot in a queue.
const CHUNK_BYTES: usize = 192;

/// Estimated memory of an ACL entry with its text.
const ACL_ENTRY_BYTES: usize = 128;

/// One watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchEvent<'a> {
    /// Its place in the order of all events.
    pub id: EventId,
    /// The znode.
    pub path: &'a str,
    /// The ACL at the time of the change; `None` if everybody may receive the event.
    pub acl: Option<&'a ArcSlice<Acl>>,
}

/// A chunk of events, ordered by id.
#[derive(Clone, Debug, Default)]
pub struct PackedEvents {
    /// The zxid of the first event.
    first_zxid: Zxid,
    entries: Vec<Entry>,
    /// The first path, followed by the suffix of each other path.
    text: String,
    acls: Vec<ArcSlice<Acl>>,
    /// The estimated memory of `acls`, which the tree may drop at any time.
    acl_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// The distance from the zxid of the first event.
    zxid_offset: u32,
    ordinal: u32,
    /// Where its suffix ends in the text. It begins at the end of the previous entry's.
    text_end: u32,
    /// How many bytes its path has in common with the first path.
    shared: u16,
    /// The position of its ACL, counting from 1; 0 for none.
    acl: u8,
    kind: EventKind,
}

impl PackedEvents {
    /// The number of events.
    pub const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it has no event.
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Estimated memory in bytes; 0 without events. It depends only on the events, so that all
    /// members forget the same deletions.
    pub fn bytes(&self) -> usize {
        if self.is_empty() {
            return 0;
        }
        // Buffers double while they grow.
        let growth = if self.is_full() { 1 } else { 2 };
        CHUNK_BYTES + growth * (self.len() * size_of::<Entry>() + self.text.len()) + self.acl_bytes
    }

    /// Whether it can take an event of this transaction. An empty chunk takes any.
    pub fn has_room(&self, zxid: Zxid) -> bool {
        self.is_empty() || (self.zxid_offset(zxid).is_some() && !self.is_full())
    }

    /// Appends an event that is later than all others.
    ///
    /// # Panics
    /// Unless the chunk [has room](Self::has_room).
    pub fn push(&mut self, WatchEvent { id, path, acl }: WatchEvent<'_>) {
        assert!(self.has_room(id.zxid), "the chunk has no room for an event of {}", id.zxid);
        if self.is_empty() {
            self.first_zxid = id.zxid;
        }

        let pairs = self.first_path().bytes().zip(path.bytes()).take(u16::MAX.into());
        let shared = path.floor_char_boundary(pairs.take_while(|(first, own)| first == own).count());
        self.text.push_str(&path[shared..]);

        // The conversions fit, because of `has_room` and because a path is part of a request.
        let entry = Entry {
            zxid_offset: self.zxid_offset(id.zxid).unwrap_or_default(),
            ordinal: id.ordinal,
            text_end: self.text.len() as u32,
            shared: shared as u16,
            acl: acl.map_or(0, |acl| self.add_acl(acl) as u8 + 1),
            kind: id.kind,
        };
        self.entries.push(entry);

        if self.is_full() {
            self.entries.shrink_to_fit();
            self.text.shrink_to_fit();
        }
    }

    /// The id of the event at `index`.
    pub fn id(&self, index: usize) -> EventId {
        self.id_of(&self.entries[index])
    }

    /// The id of the last event.
    pub fn last_id(&self) -> Option<EventId> {
        self.entries.last().map(|entry| self.id_of(entry))
    }

    /// The index of the first event at or after `place`, or the length if there is none.
    pub fn position(&self, place: EventId) -> usize {
        self.entries.partition_point(|entry| self.id_of(entry) < place)
    }

    /// The event at `index`. Its path is put together in `buffer`.
    #[inline]
    pub fn get<'a>(&'a self, index: usize, buffer: &'a mut String) -> WatchEvent<'a> {
        let entry = &self.entries[index];
        let start = index.checked_sub(1).map_or(0, |previous| self.entries[previous].text_end);
        buffer.clear();
        buffer.push_str(&self.text[..entry.shared.into()]);
        buffer.push_str(&self.text[start as usize..entry.text_end as usize]);

        let acl = entry.acl.checked_sub(1).map(|index| &self.acls[usize::from(index)]);
        WatchEvent { id: self.id_of(entry), path: buffer, acl }
    }

    /// A chunk with the events from `index` on. `None` if they do not fit, which is possible
    /// because they may have less in common with the new first path.
    pub(crate) fn tail_from(&self, index: usize) -> Option<Self> {
        let mut tail = Self::default();
        let mut path = String::new();
        for index in index..self.len() {
            let event = self.get(index, &mut path);
            tail.has_room(event.id.zxid).then(|| tail.push(event))?;
        }
        Some(tail)
    }

    #[inline]
    fn id_of(&self, entry: &Entry) -> EventId {
        let zxid = Zxid::new(self.first_zxid.get() + u64::from(entry.zxid_offset));
        EventId { zxid, ordinal: entry.ordinal, kind: entry.kind }
    }

    fn is_full(&self) -> bool {
        self.len() >= EVENTS_MAX
            || self.text.len() - self.first_path().len() >= SUFFIX_BYTES_MAX
            || self.acls.len() >= ACLS_MAX
    }

    fn zxid_offset(&self, zxid: Zxid) -> Option<u32> {
        u32::try_from(zxid.get().checked_sub(self.first_zxid.get())?).ok()
    }

    fn first_path(&self) -> &str {
        &self.text[..self.entries.first().map_or(0, |first| first.text_end as usize)]
    }

    /// Returns the index of an ACL. The tree shares equal ACLs, so their addresses usually decide.
    fn add_acl(&mut self, acl: &ArcSlice<Acl>) -> usize {
        self.acls.iter().position(|known| known.ptr_eq(acl) || known == acl).unwrap_or_else(|| {
            self.acl_bytes += acl.len() * ACL_ENTRY_BYTES;
            self.acls.push(acl.clone());
            self.acls.len() - 1
        })
    }
}

/// Chunks are equal if their events are.
impl PartialEq for PackedEvents {
    fn eq(&self, other: &Self) -> bool {
        let mut own_path = String::new();
        let mut other_path = String::new();
        self.len() == other.len()
            && (0..self.len())
                .all(|index| self.get(index, &mut own_path) == other.get(index, &mut other_path))
    }
}

impl Eq for PackedEvents {}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn id(zxid: u64, ordinal: u32) -> EventId {
        EventId { zxid: Zxid::new(zxid), ordinal, kind: EventKind::Deleted }
    }

    #[test]
    fn any_event_unpacks_unchanged() {
        // `é` and `è` share their first byte.
        let long = "x".repeat(70_000);
        let names = ["/", "/a", "/é", "/è", "/job-01", &long];
        let acls: Vec<ArcSlice<Acl>> = (1..40).map(|entries| vec![Acl::open(); entries].into()).collect();
        let mut rng = SmallRng::seed_from_u64(1);

        for _ in 0..200 {
            let mut chunk = PackedEvents::default();
            let mut expected = Vec::new();
            let mut zxid = rng.random_range(0..1 << 40);
            while chunk.has_room(Zxid::new(zxid)) {
                let kinds = if rng.random_ratio(1, 9) { names.len() } else { names.len() - 1 };
                let path: String = (0..3).map(|_| names[rng.random_range(0..kinds)]).collect();
                let acl = acls.get(rng.random_range(0..200));
                let id = id(zxid, rng.random());
                chunk.push(WatchEvent { id, path: &path, acl });
                expected.push((id, path, acl));
                zxid += rng.random_range(1..1 << 28);
            }

            for (index, (id, path, acl)) in expected.into_iter().enumerate() {
                assert_eq!(chunk.get(index, &mut String::new()), WatchEvent { id, path: &path, acl });
                assert_eq!([id, id.successor()].map(|place| chunk.position(place)), [index, index + 1]);
            }
        }
    }

    #[test]
    fn event_of_a_sequential_znode_takes_about_twenty_bytes() {
        let mut chunk = PackedEvents::default();
        for ordinal in 0..EVENTS_MAX as u32 {
            let path = format!("/services/orders/jobs/job-{ordinal:010}");
            chunk.push(WatchEvent { id: id(7, ordinal), path: &path, acl: None });
        }
        assert!(chunk.bytes() <= 20 * chunk.len(), "{} bytes", chunk.bytes());
    }
}
