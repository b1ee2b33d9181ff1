//! Predicts which reads a log entry can change, without applying it.
//!
//! The prediction errs on one side only: a write that will fail still counts. An entry does not say
//! which znodes a session owns, nor which name a sequential znode will get. Those two are looked up
//! in the replica when a read arrives. If an earlier entry changes what the replica says about the
//! read's znodes, that entry holds the read back itself.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use bytes::Bytes;
use foldhash::fast::FixedState;
use machine::{Action, CONFIG, Machine};
use proto::path::{depth_below, is_within, parent};
use proto::request::{Create, KeeperWrite, Read, Write};
use proto::{SessionId, Text};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::entry;

use super::reach::Reach;

/// What the transactions of one entry may change.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    changes: Vec<Change>,
    /// The positions in `changes`, sorted by the [`key`] of each znode whose stat they may change.
    index: Vec<(u64, usize)>,
    ending_sessions: BTreeSet<SessionId>,
}

/// One operation of a write.
#[derive(Debug)]
struct Change {
    path: Text,
    kind: ChangeKind,
    /// [`SessionId::NONE`] for the leader.
    writer: SessionId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeKind {
    /// New data, or new versions.
    Data,
    Acl,
    Create,
    /// The creation of a znode whose path is that of the change and a counter.
    CreateSequential,
    Delete,
    DeleteSubtree,
}

/// The key of the changes that every read must look at. No znode has this path.
const ANY_PATH: &str = "*";

impl Footprint {
    /// The footprint of an encoded entry. A damaged one has none, because apply stops there.
    pub(super) fn of_batch(batch: &Bytes) -> Self {
        Self::of(entry::decode(batch).unwrap_or_default().iter().map(|command| &command.action))
    }

    pub(super) fn of<'a>(actions: impl Iterator<Item = &'a Action>) -> Self {
        let mut footprint = Self::default();
        actions.for_each(|action| footprint.add_action(action));
        footprint.index.sort_unstable();
        footprint
    }

    fn add_action(&mut self, action: &Action) {
        let leader = SessionId::NONE;
        match action {
            Action::Write { session, operation, .. } => {
                if let Some(write) = &operation.write {
                    self.add_write(write, *session);
                }
            }
            Action::ExpireSession { session, .. } => drop(self.ending_sessions.insert(*session)),
            Action::ExpireZnode { path, .. } => self.add(&path.as_str().into(), ChangeKind::Delete, leader),
            Action::SetMemberList { .. } | Action::FinishReconfig { .. } => {
                self.add(&Text::from_static(CONFIG), ChangeKind::Data, leader);
            }
            Action::Open { .. }
            | Action::Attach { .. }
            | Action::UpdateWatches { .. }
            | Action::ConfirmEvents { .. }
            | Action::SetClusterId { .. }
            | Action::RaiseFeatureLevel { .. } => {}
        }
    }

    fn add_write(&mut self, write: &Write, writer: SessionId) {
        match write {
            Write::Create(create) | Write::Keeper(KeeperWrite::CreateIfNotExists(create)) => {
                self.add_create(create, writer);
            }
            Write::Delete { path, .. } => self.add(path, ChangeKind::Delete, writer),
            Write::SetData { path, .. } => self.add(path, ChangeKind::Data, writer),
            Write::SetAcl { path, .. } => self.add(path, ChangeKind::Acl, writer),
            Write::Multi(writes) => writes.iter().for_each(|write| self.add_write(write, writer)),
            Write::CloseSession => drop(self.ending_sessions.insert(writer)),
            Write::RaiseCounters(all) => {
                all.iter().for_each(|counters| self.add(&counters.path, ChangeKind::Data, writer));
            }
            Write::Keeper(KeeperWrite::RemoveRecursive { path, .. }) => {
                self.add(path, ChangeKind::DeleteSubtree, writer);
            }
            Write::Check { .. }
            | Write::Reconfig(_)
            | Write::Keeper(KeeperWrite::CheckNotExists { .. } | KeeperWrite::CheckStat { .. }) => {}
        }
    }

    fn add_create(&mut self, create: &Create, writer: SessionId) {
        let is_sequential = create.mode(true).is_ok_and(|mode| mode.sequential);
        let kind = if is_sequential { ChangeKind::CreateSequential } else { ChangeKind::Create };
        self.add(&create.path, kind, writer);
    }

    fn add(&mut self, path: &Text, kind: ChangeKind, writer: SessionId) {
        let paths: &[&str] = match kind {
            ChangeKind::Data | ChangeKind::Acl => &[path],
            ChangeKind::Create | ChangeKind::Delete => &[path, parent_or_root(path)],
            ChangeKind::CreateSequential => &[without_counter(path), parent_or_root(path)],
            ChangeKind::DeleteSubtree => &[ANY_PATH],
        };
        self.index.extend(paths.iter().map(|path| (key(path), self.changes.len())));
        self.changes.push(Change { path: path.clone(), kind, writer });
    }

    /// Whether the entry may change the answer to this read. The reader's own writes do not count,
    /// because its connection answers them first anyway.
    ///
    /// Without the `replica`, whatever depends on it counts as a change.
    pub(super) fn touches(&self, read: &Read, reader: SessionId, replica: Option<&Machine>) -> bool {
        let is_foreign = |change: &&Change| change.writer != reader;
        match read {
            Read::MultiRead(reads) | Read::KeeperMultiRead(reads) => {
                reads.iter().any(|read| self.touches(read, reader, replica))
            }
            Read::GetEphemerals { .. } => {
                let reader = BTreeSet::from([reader]);
                let is_deletion =
                    |change: &&Change| matches!(change.kind, ChangeKind::Delete | ChangeKind::DeleteSubtree);
                self.changes.iter().filter(is_foreign).filter(is_deletion).any(|change| {
                    let depth = if change.kind == ChangeKind::Delete { 0 } else { usize::MAX };
                    replica.is_none_or(|replica| replica.has_ephemeral_within(&change.path, depth, &reader))
                })
            }
            _ => Reach::of(read).any(|reach| {
                self.changes_near(reach).filter(is_foreign).any(|change| change.touches(reach, replica))
                    || self.ends_owner_within(reach, replica)
            }),
        }
    }

    /// The changes that may lie within a reach. Only the rare deep reads go through all of them.
    fn changes_near(&self, reach: Reach<'_>) -> impl Iterator<Item = &Change> {
        let (indexed, all): (&[_], &[_]) =
            if reach.depth <= 1 { (&self.index, &[]) } else { (&[], &self.changes) };
        let positions =
            [reach.root, without_counter(reach.root), ANY_PATH].map(key).into_iter().flat_map(move |key| {
                let from_key = &indexed[indexed.partition_point(|(other, _)| *other < key)..];
                from_key.iter().take_while(move |(other, _)| *other == key)
            });
        positions.map(|(_, position)| &self.changes[*position]).chain(all)
    }

    fn ends_owner_within(&self, reach: Reach<'_>, replica: Option<&Machine>) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        let reach = match reach {
            _ if is_injected(Bug::SessionEndTouchesAllReads) => {
                Reach { root: "/", depth: usize::MAX, ..reach }
            }
            _ if is_injected(Bug::SessionEndTouchesNoRead) => return false,
            reach => reach,
        };

        !self.ending_sessions.is_empty()
            && replica.is_none_or(|replica| {
                replica.has_ephemeral_within(reach.root, reach.depth, &self.ending_sessions)
            })
    }
}

impl Change {
    fn touches(&self, reach: Reach<'_>, replica: Option<&Machine>) -> bool {
        let is_at_most =
            |path: &str, depth: usize| depth_below(path, reach.root).is_some_and(|levels| levels <= depth);
        match self.kind {
            ChangeKind::Data => reach.data_depth.is_some_and(|depth| is_at_most(&self.path, depth)),
            // The ACL of the root decides whether the read succeeds, and each stat has its version.
            ChangeKind::Acl => is_at_most(&self.path, reach.data_depth.unwrap_or(0)),
            ChangeKind::Create | ChangeKind::Delete => is_at_most(&self.path, reach.depth),
            ChangeKind::DeleteSubtree => {
                is_at_most(&self.path, reach.depth) || is_within(reach.root, &self.path)
            }
            ChangeKind::CreateSequential => {
                let has_such_a_name = reach.root.len() > self.path.len()
                    && reach.root.starts_with(&*self.path)
                    && without_counter(reach.root) == without_counter(&self.path);
                is_at_most(parent_or_root(&self.path), reach.depth - 1)
                    || (has_such_a_name && replica.is_none_or(|replica| !replica.contains(reach.root)))
            }
        }
    }
}

fn key(path: &str) -> u64 {
    FixedState::default().hash_one(path)
}

/// The prefix of a sequential znode may be `/`.
fn parent_or_root(path: &str) -> &str {
    parent(path).unwrap_or("/")
}

/// The prefix of a sequential znode may itself end in digits, and its counter may be negative.
fn without_counter(path: &str) -> &str {
    path.trim_end_matches(|last: char| last.is_ascii_digit() || last == '-')
}
