//! Defines the replicated state machine: znodes, sessions and watches behind one pure function.
//!
//! [`Machine::apply`] is the only way in which a running member changes the state. It cannot fail,
//! wait, log or read a clock. Time, passwords and the leader's settings are part of the
//! [`Command`], and a rejected request is an [`Outcome`] like any other. Members that apply the
//! same commands therefore hold the same state, which [`Machine::digest`] lets them compare. The
//! replicated [`FeatureLevel`] selects the rules, so this also holds for members with different
//! builds.
//!
//! | part of the state | contents |
//! |---|---|
//! | `tree` | the znodes by path, with their ACLs |
//! | `session` | the live sessions, each with the number of its next write |
//! | `watch` | the watches of all sessions, and the old deletions that they may have missed |
//! | `history` | the latest changes of all znodes, up to a limit |
//! | `config_znode` | the pending reconfiguration |
//!
//! # One write
//!
//! 1. `apply` advances the replicated clock by the time of the command.
//! 2. `session` admits the write only if it comes from the session's current attachment and has the
//!    next sequence number. So a member may send a write twice, and it takes effect once.
//! 3. The write takes the next zxid, even if it then fails. `txn` checks its path, permissions,
//!    version and quotas, and changes the tree. A multi that fails is rolled back.
//! 4. `history` records the changes, and `watch` notes which one-shot watches they fire.
//! 5. `apply` returns the outcome and the changes as [`Applied`]. The caller sends the reply and
//!    the events.
//!
//! # Reading the state
//!
//! `query` answers reads ([`Machine::read`]). `catch_up` computes from watches and history which
//! events a reconnecting client has missed ([`EventSearch`]). `records` converts the state
//! to and from [`Record`]s, which `consensus` encodes for the disk and for snapshots.

mod acl;
mod apply;
mod armed_watch;
mod builder;
mod bulk;
mod catch_up;
mod changed_keys;
pub mod command;
mod config_znode;
mod deletion_log;
mod digest;
mod entry_flags;
mod event_id;
mod history;
mod history_swap;
mod incremental_map;
mod incremental_table;
mod inspect;
mod largest_first;
mod level;
mod new_cluster;
mod old_deletions;
mod one_shot;
pub mod outcome;
mod packed_events;
mod query;
mod quota;
mod read_cost;
mod received;
mod records;
mod session;
mod stats;
mod tree;
mod txn;
mod walks;
mod watch;
mod znode;

use std::collections::BTreeSet;

use proto::request::Read;
use proto::{ClusterId, Code, Permissions, Reply, SessionId, Text, ZnodePath, Zxid};

pub use acl::{ANY_SASL_USER, AclCheckCache, is_readable, memory_bytes as acl_bytes, permits};
pub use apply::Machine;
pub use builder::MachineBuilder;
pub use catch_up::{DeletionForgotten, DeliveredEvents, EventSearch, MissedEvent, Recipient, Replay};
pub use command::{
    Action, CLOCK_SET_BACK_MIN, Command, ConnectionId, Identities, Millis, Operation, PASSWORD_BYTES,
    WatchChange, WatchKind, advance_clock,
};
pub use config_znode::Reconfiguration;
pub use deletion_log::{DeletionLog, DeletionScope, DeletionsRecord};
pub use digest::Digest;
pub use entry_flags::EntryFlags;
pub use event_id::{ChangeId, EventId};
pub use history::{ChangeAcls, HistoryChange, HistoryLimits, HistoryRecord};
pub use incremental_map::IncrementalMap;
pub use inspect::{FoundChange, HistoryCursor};
pub use largest_first::LargestFirst;
pub use level::FeatureLevel;
pub use outcome::{Applied, Change, ChangeKind, EndedSession, Outcome, OverQuota};
pub use packed_events::{PackedEvents, WatchEvent};
pub use query::Quota;
pub use quota::{QUOTAS, QuotaLimit, QuotaLimits};
pub use records::{GlobalsRecord, Record, RecordKey, RestoreError, ZnodeRecord};
pub use session::Session;
pub use stats::StateStats;
pub use tree::CONFIG;
pub use tree::extents::{Extent, NearLimit};
pub use tree::memory_size::{INDEXED_BYTES, PARENT_BYTES, ZNODE_BYTES};
pub use walks::without_walks;
pub use watch::{ArmedWatch, FiredEvent, UpdateId, WatchLimits, WatchRecord, WatchTombstone};
pub use znode::ZnodeKind;

/// Reads.
impl Machine {
    /// The replicated clock, which gives znodes their times.
    pub fn clock(&self) -> Millis {
        self.globals.now
    }

    /// The zxid of the last transaction that took one.
    pub fn last_zxid(&self) -> Zxid {
        self.globals.last_zxid
    }

    /// The cluster id; `None` until the first leader has assigned it.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.globals.cluster
    }

    /// The feature level, which selects the rules by which commands are applied.
    pub fn feature_level(&self) -> FeatureLevel {
        self.globals.feature_level
    }

    /// Answers a read of this session's client. Registers no watch: the caller does that under the
    /// same lock.
    ///
    /// # Errors
    /// The error codes of `proto/protocol.md`, "Opcodes".
    pub fn read(&self, read: &Read, session: SessionId, identities: Identities<'_>) -> Result<Reply, Code> {
        query::answer(&self.tree, read, session, &acl::PermissionCheck::new(identities))
    }

    /// Whether the published member list consists of `lines`, which have the form of
    /// [`Action::SetMemberList`].
    pub fn has_member_list(&self, lines: &[Text]) -> bool {
        config_znode::equals(&self.tree, lines)
    }

    /// The pending reconfiguration, if there is one.
    pub fn pending_reconfiguration(&self) -> Option<&Reconfiguration> {
        self.pending_reconfig.get()
    }

    /// The published member list: one line for each member, ordered by member id. Empty before the
    /// first publication.
    pub fn member_list(&self) -> Vec<Text> {
        config_znode::published_lines(&self.tree, self.features())
    }

    /// The version of the published member list: the zxid of the transaction that wrote it, 0
    /// before the first reconfiguration.
    pub fn member_list_version(&self) -> i64 {
        config_znode::parse_published(&self.tree, self.features()).map_or(0, |(_, version)| version)
    }

    /// Whether a znode exists at a path, regardless of its ACL.
    pub fn contains(&self, path: &str) -> bool {
        self.tree.get(path).is_some()
    }

    /// Bytes of data at a path, regardless of its ACL; zero if there is no znode.
    pub fn data_bytes_at(&self, path: &str) -> usize {
        self.tree.get(path).map_or(0, znode::Znode::data_len)
    }

    /// The watches and watch tombstones of all sessions, in no particular order.
    pub fn watches(&self) -> impl Iterator<Item = WatchRecord> {
        walks::begin();
        self.watches.records()
    }

    /// The watches of one session that follow the path `after`, or from the first one on, ordered
    /// by path. `after` need not exist any more, so a caller can read many watches in batches and
    /// release the lock between them.
    pub fn watches_of(
        &self,
        session: SessionId,
        after: Option<&ZnodePath>,
    ) -> impl Iterator<Item = (&ZnodePath, ArmedWatch)> {
        self.watches.of_session_after(session, after)
    }

    /// Returns a live session.
    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(id)
    }

    /// Whether a client has all of these permissions at a path. Each is checked separately.
    pub fn permits_all(&self, path: &str, identities: Identities<'_>, permissions: Permissions) -> bool {
        let bits = (0..i32::BITS).map(|bit| 1 << bit).filter(|bit| permissions.bits() & bit != 0);
        self.tree.get(path).is_some_and(|znode| {
            bits.map(Permissions::from_bits).all(|one| permits(&znode.acl, identities, one))
        })
    }

    /// The ACL of a znode, with the hashes of its passwords.
    pub fn acl_at(&self, path: &str) -> Option<&[proto::Acl]> {
        self.tree.get(path).map(|znode| &*znode.acl)
    }

    /// A session's ephemeral znodes, ordered by path.
    pub fn ephemerals_of(&self, session: SessionId) -> impl Iterator<Item = &ZnodePath> {
        self.tree.ephemerals(session)
    }

    /// Whether one of these sessions owns the znode at `root`, or one at most `depth` levels below.
    pub fn has_ephemeral_within(&self, root: &str, depth: usize, owners: &BTreeSet<SessionId>) -> bool {
        query::has_ephemeral_within(&self.tree, root, depth, owners)
    }

    /// All live sessions, in no particular order.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        walks::begin();
        self.sessions.iter()
    }

    /// The container and TTL znodes that follow the path `after`, or from the first one on, ordered
    /// by path. A caller can read them in batches and release the lock between them.
    pub fn expirable_znodes(&self, after: Option<&ZnodePath>) -> impl Iterator<Item = &ZnodePath> {
        self.tree.expirable_znodes(after)
    }

    /// Whether a container or TTL znode has expired at `now`, so that [`Action::ExpireZnode`] would
    /// delete it.
    pub fn may_expire(&self, path: &str, now: Millis, never_used_ms: Millis) -> bool {
        self.tree
            .get(path)
            .is_some_and(|znode| znode.is_expired(advance_clock(self.globals.now, now), never_used_ms))
    }

    /// Whether any znode has a TTL.
    pub fn has_ttl_znodes(&self) -> bool {
        self.tree.has_ttl_znodes()
    }

    /// All quotas, in no particular order.
    pub fn quotas(&self) -> impl Iterator<Item = Quota> {
        query::quotas(&self.tree)
    }

    /// Estimated memory of the znodes and the sessions, in bytes. The estimate is a pure function
    /// of the state and costs nothing to read. It leaves out the history and the watches, which
    /// have limits of their own.
    pub fn state_bytes(&self) -> u64 {
        self.tree.memory_bytes() + self.sessions.bytes()
    }

    /// Estimated memory of the replicated watches, in bytes.
    pub fn watch_bytes(&self) -> u64 {
        self.watches.bytes()
    }

    /// Replaces the history limits of [`HistoryLimits::default`], for tests. All members must have
    /// the same.
    pub fn set_history_limits(&mut self, limits: HistoryLimits) {
        let dropped = self.history.set_limits(&mut self.tree, limits);
        self.history_changed(dropped);
    }

    /// Replaces the watch limits of [`WatchLimits::default`], for tests. All members must have the
    /// same.
    pub fn set_watch_limits(&mut self, limits: WatchLimits) {
        self.watches.set_limits(limits);
    }

    /// A checksum of the whole state: equal on every member that has applied the same commands.
    /// Reads everything.
    pub fn digest(&self) -> u64 {
        digest::of(self.records())
    }
}

/// Conversion of the state to and from records.
impl Machine {
    /// Returns the records that have changed since the last call, ordered by key, with `None`
    /// for removed ones. Applied to the records of the last call, they give the current state.
    /// Cloning a record copies no data.
    pub fn take_changes(&mut self) -> Vec<(RecordKey, Option<Record>)> {
        let mut changes = Vec::new();
        if self.taken_globals != Some(self.globals) {
            self.taken_globals = Some(self.globals);
            changes.push((RecordKey::Globals, Some(Record::Globals(self.globals))));
        }
        changes.extend(records::take_changes(
            &mut self.tree,
            &mut self.sessions,
            &mut self.history,
            &mut self.watches,
            &mut self.pending_reconfig,
        ));
        changes
    }

    /// All records of the state, in no particular order. Cloning a record copies no data.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        records::records(
            self.globals,
            &self.tree,
            &self.sessions,
            &self.history,
            &self.watches,
            &self.pending_reconfig,
        )
    }

    /// Builds a state from its records, in any order. Text is copied, so a record may share the
    /// buffer that it was read from.
    ///
    /// # Errors
    /// [`RestoreError`] if the records are not one complete state.
    pub fn restore(records: impl IntoIterator<Item = Record>) -> Result<Self, RestoreError> {
        let records = records::transactions_last(records);
        Self::restore_sorted(records.len(), [records])
    }

    /// As [`Self::restore`], from records that arrive in batches, so that not all of them are in
    /// memory at once. They must be ordered by key; it is enough if transactions are in order and
    /// come after the znodes. `znodes` is the expected number of znodes, for which memory is
    /// reserved: a hash table that grows step by step would rehash them many times.
    ///
    /// # Errors
    /// [`RestoreError`] if the records are not one complete state, or are out of order.
    pub fn restore_sorted(
        znodes: usize,
        batches: impl IntoIterator<Item = Vec<Record>>,
    ) -> Result<Self, RestoreError> {
        let (globals, tree, sessions, history, watches, pending_reconfig) =
            records::restore(batches, znodes)?;
        Ok(Self { globals, tree, sessions, history, watches, pending_reconfig, taken_globals: Some(globals) })
    }
}
