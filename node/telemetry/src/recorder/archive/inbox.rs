//! Buffers the events that apply hands to the archive, cheaply and in bounded memory.
//!
//! Creating a record costs about as much CPU time as a write, so a flood of deletions must not all
//! become records. The inbox therefore sorts changes by their *source*: the kind of change, the
//! parent znode and the author. For example, one client that deletes the items of `/queue` is one
//! source.
//!
//! A source is *frequent* if it lost records when the full archive was last *thinned*, that is, cut
//! down to make room. Once such a source has a few changes in the inbox, each new change replaces
//! one of them. The same applies to all sources while the inbox is more than half full.
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use proto::limits::ARCHIVE_FREQUENT_RECORDS_MAX;
use proto::{SessionId, ZnodePath};
use runtime::random::Hashing;

use super::record::{Groups, RareChange, Record, SOURCE_DEPTH, groups_of_change};
use crate::recorder::author::Author;
use crate::recorder::moment::Moment;
use crate::recorder::ring::{ALLOCATION_BYTES, HeapSize};
use crate::recorder::series::MemberEvent;
use crate::recorder::sessions::SessionEvent;

/// While the inbox is more than half full, only this many of the hashes distinguish sources: the
/// kind and the top-level znode.
const COARSE_SOURCE_DEPTH: usize = 2;

/// The source of a change: hashes of its kind, its parent and its author.
type Source = [u32; SOURCE_DEPTH];

/// Everything that has been added since the last call of `Archive::settle`.
#[derive(Debug)]
pub(in crate::recorder) struct Inbox {
    pending: PendingRecords,
    /// Expiries that are waiting for their session report.
    expiries: VecDeque<SessionEvent>,
    expiry_bytes: usize,
    /// The first attempt of each session to resume after its end, or with a wrong password.
    returns: BTreeMap<SessionId, SessionEvent>,
    /// The sources that lost records in the last thinning.
    frequent: HashSet<Source, Hashing>,
    /// The size limit, which applies separately to each kind of item.
    bytes_max: usize,
}

/// The items that become records without further information.
#[derive(Debug, Default)]
pub(super) struct PendingRecords {
    changes: HashMap<Source, Vec<NewChange>, Hashing>,
    member_events: Vec<MemberEvent>,
    /// The memory of `changes`.
    bytes: usize,
    /// The number of changes that have arrived, including those that were not kept.
    count: u64,
}

/// A deletion or an ACL change that is not a record yet.
#[derive(Debug)]
struct NewChange {
    /// Orders the changes, also within a transaction.
    number: u64,
    at: Moment,
    path: ZnodePath,
    is_deletion: bool,
    author: Arc<Author>,
    /// A hash of the znode's name without its counter.
    stem_hash: u32,
    path_hash: u32,
}

impl Inbox {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            pending: PendingRecords::default(),
            expiries: VecDeque::new(),
            expiry_bytes: 0,
            returns: BTreeMap::new(),
            frequent: HashSet::default(),
            bytes_max,
        }
    }

    /// Adds a deletion or an ACL change.
    pub(in crate::recorder) fn add_change(
        &mut self,
        at: Moment,
        path: &ZnodePath,
        is_deletion: bool,
        author: &Arc<Author>,
    ) {
        let pending = &mut self.pending;
        pending.count += 1;
        let [mut source @ .., stem_hash, path_hash] = groups_of_change(path, is_deletion, author);
        let change = NewChange {
            number: pending.count,
            at,
            path: path.clone(),
            is_deletion,
            author: author.clone(),
            stem_hash,
            path_hash,
        };

        // Reserve the second half of the space for the parts of the tree that are not in the burst.
        let is_half_full = pending.bytes > self.bytes_max / 2;
        if is_half_full {
            source[COARSE_SOURCE_DEPTH..].fill(0);
        }

        let is_limited = is_half_full || self.frequent.contains(&source);
        if is_limited
            && let Some(earlier) = pending.changes.get_mut(&source)
            && let Some(replaced) = change_to_replace(earlier, &change)
        {
            pending.bytes = pending.bytes + change.bytes() - replaced.bytes();
            *replaced = change;
            return;
        }

        if pending.bytes < self.bytes_max {
            pending.bytes += change.bytes();
            pending.changes.entry(source).or_default().push(change);
        }
    }

    /// Adds an event of this member.
    pub(in crate::recorder) fn add_member_event(&mut self, event: MemberEvent) {
        if self.pending.member_events.len() * size_of::<MemberEvent>() < self.bytes_max {
            self.pending.member_events.push(event);
        }
    }

    /// Adds an event if it is an expiry or a rejected attach.
    pub(in crate::recorder) fn add_session_event(&mut self, event: &SessionEvent) {
        let bytes = bytes_of(event);
        if event.is_rejected_attach() && self.returns.len() * bytes < self.bytes_max {
            self.returns.entry(event.session).or_insert_with(|| event.clone());
        } else if event.end().is_some_and(|end| end.is_expiry) && self.expiry_bytes < self.bytes_max {
            self.expiry_bytes += bytes;
            self.expiries.push_back(event.clone());
        }
    }

    /// Takes up to `expiries` of the oldest expiries, and all rejected attaches.
    pub(in crate::recorder) fn take_session_events(&mut self, expiries: usize) -> Vec<SessionEvent> {
        let mut taken: Vec<_> = self.expiries.drain(..expiries.min(self.expiries.len())).collect();
        self.expiry_bytes -= taken.iter().map(bytes_of).sum::<usize>();
        taken.extend(std::mem::take(&mut self.returns).into_values());
        taken
    }

    pub(super) fn take(&mut self) -> PendingRecords {
        std::mem::take(&mut self.pending)
    }

    /// Notes the sources of the records that a thinning has dropped.
    pub(super) fn set_frequent(&mut self, dropped: Vec<Groups>) {
        self.frequent = dropped.into_iter().map(|[source @ .., _, _]| source).collect();
    }
}

impl PendingRecords {
    /// Converts the items to records, each kind in arrival order.
    pub(super) fn into_records(self) -> impl Iterator<Item = Record> {
        let mut changes: Vec<NewChange> = self.changes.into_values().flatten().collect();
        changes.sort_unstable_by_key(|change| change.number);
        let changes = changes.into_iter().map(|NewChange { at, path, is_deletion, author, .. }| {
            Record::Change(RareChange { at, path, is_deletion, author: Author::clone(&author) })
        });
        changes.chain(self.member_events.into_iter().map(Record::Member))
    }
}

impl NewChange {
    fn bytes(&self) -> usize {
        size_of::<Self>() + ALLOCATION_BYTES + self.path.len()
    }
}

/// The recent change of a source that is most similar to `new`, so that a rare name outlasts the
/// frequent ones. `None` if the source has not used up its share yet.
fn change_to_replace<'a>(earlier: &'a mut [NewChange], new: &NewChange) -> Option<&'a mut NewChange> {
    let recent = earlier.last_chunk_mut::<ARCHIVE_FREQUENT_RECORDS_MAX>()?;

    recent.iter_mut().min_by_key(|old| {
        let has_other_stem = old.stem_hash != new.stem_hash;
        let has_other_path = old.path_hash != new.path_hash;
        (has_other_stem, has_other_path, old.number)
    })
}

fn bytes_of(event: &SessionEvent) -> usize {
    size_of::<SessionEvent>() + event.heap_bytes()
}
