//! Collects what apply has for the archive, cheaply and within a bound.
//!
//! A record costs about as much CPU time as a write. So the changes of a source that already has
//! its share of the archive replace each other here, and only a few of them become records.
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use consensus::random::Hashing;
use hashbrown::{HashMap, HashSet};
use proto::limits::ARCHIVE_FREQUENT_RECORDS_MAX;
use proto::{SessionId, ZnodePath};

use super::record::{Groups, RareChange, Record, SOURCE_DEPTH, groups_of_change};
use crate::recorder::Moment;
use crate::recorder::authors::Author;
use crate::recorder::ring::{ALLOCATION_BYTES, HeapSize};
use crate::recorder::series::MemberEvent;
use crate::recorder::sessions::SessionEvent;

/// The number of groups that tell sources apart while the inbox is crowded: the kind, and the
/// top-level znode.
const CROWDED_DEPTH: usize = 2;

/// Where changes come from: their kind, their parent and their author.
type Source = [u32; SOURCE_DEPTH];

/// What has arrived since the archive last settled.
#[derive(Debug)]
pub(in crate::recorder) struct Inbox {
    arrived: Arrived,
    /// They wait for their testimony.
    expiries: VecDeque<SessionEvent>,
    expiry_bytes: usize,
    /// The first rejected attach of each session.
    returns: BTreeMap<SessionId, SessionEvent>,
    /// The sources that have lost records in the last thinning.
    frequent: HashSet<Source, Hashing>,
    /// The limit for each kind.
    bytes_max: usize,
}

/// The part of the inbox that becomes records as it is.
#[derive(Debug, Default)]
pub(super) struct Arrived {
    changes: HashMap<Source, Vec<NewChange>, Hashing>,
    member_events: Vec<MemberEvent>,
    bytes: usize,
    count: u64,
}

#[derive(Debug)]
struct NewChange {
    /// Orders the changes, also within a transaction.
    number: u64,
    at: Moment,
    path: ZnodePath,
    is_deletion: bool,
    author: Arc<Author>,
    /// The last two of its groups: the stem of its name, and its path.
    names: [u32; 2],
}

impl Inbox {
    pub(super) fn new(bytes_max: usize) -> Self {
        let (arrived, expiries, returns, frequent) = Default::default();
        Self { arrived, expiries, expiry_bytes: 0, returns, frequent, bytes_max }
    }

    /// Adds a deletion, or else a change of an ACL.
    pub(in crate::recorder) fn add_change(
        &mut self,
        at: Moment,
        path: &ZnodePath,
        is_deletion: bool,
        author: &Arc<Author>,
    ) {
        let [mut source @ .., stem, whole] = groups_of_change(path, is_deletion, author);
        let Arrived { changes, bytes, count, .. } = &mut self.arrived;
        // The second half of the space is for the parts of the tree that are not part of a burst.
        let is_crowded = *bytes > self.bytes_max / 2;
        if is_crowded {
            source[CROWDED_DEPTH..].fill(0);
        }
        *count += 1;
        let (path, author, names) = (path.clone(), author.clone(), [stem, whole]);
        let change = NewChange { number: *count, at, path, is_deletion, author, names };
        let is_limited = is_crowded || self.frequent.contains(&source);
        let full =
            changes.get_mut(&source).filter(|it| is_limited && it.len() >= ARCHIVE_FREQUENT_RECORDS_MAX);
        if let Some(earlier) = full {
            // It replaces the change that is most like it, so that a rare name outlasts the others.
            let newest = earlier.len() - ARCHIVE_FREQUENT_RECORDS_MAX;
            let difference = |it: &&mut NewChange| (it.names[0] != stem, it.names[1] != whole, it.number);
            if let Some(replaced) = earlier[newest..].iter_mut().min_by_key(difference) {
                *bytes = *bytes + change.bytes() - replaced.bytes();
                *replaced = change;
            }
        } else if *bytes < self.bytes_max {
            *bytes += change.bytes();
            changes.entry(source).or_default().push(change);
        }
    }

    /// Adds an event of this member.
    pub(in crate::recorder) fn add_member_event(&mut self, event: MemberEvent) {
        if self.arrived.member_events.len() * size_of::<MemberEvent>() < self.bytes_max {
            self.arrived.member_events.push(event);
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

    /// Takes the oldest expiries up to a number, and all rejected attaches.
    pub(in crate::recorder) fn take_session_events(&mut self, expiries: usize) -> Vec<SessionEvent> {
        let mut taken: Vec<_> = self.expiries.drain(..expiries.min(self.expiries.len())).collect();
        self.expiry_bytes -= taken.iter().map(bytes_of).sum::<usize>();
        taken.extend(std::mem::take(&mut self.returns).into_values());
        taken
    }

    pub(super) fn take(&mut self) -> Arrived {
        std::mem::take(&mut self.arrived)
    }

    pub(super) fn set_frequent(&mut self, dropped: Vec<Groups>) {
        self.frequent = dropped.into_iter().map(|[source @ .., _, _]| source).collect();
    }
}

impl Arrived {
    /// The records, each kind in the order of its arrival.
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

fn bytes_of(event: &SessionEvent) -> usize {
    size_of::<SessionEvent>() + event.heap_bytes()
}
