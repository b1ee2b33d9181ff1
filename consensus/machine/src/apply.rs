//! Applies commands to the replicated state.
//!
//! [`Machine::apply`] dispatches each command from the log, and then records its changes in the
//! history and in the watch table. A member may propose the same command twice, so most handlers
//! first check whether the command is a duplicate or has become obsolete.
//!
//! An *attachment* is a number that increases each time a session gets a new connection. It lets
//! the state machine fence off commands that came over an earlier connection.

use proto::request::{Reconfig, SetWatches, Write};
use proto::{Attachment, ClusterId, Code, Id, Seq, SessionId, Text, ZnodePath, Zxid};
use smallvec::SmallVec;

use crate::command::{
    Action, Command, ConnectionId, Identities, Millis, Operation, PASSWORD_BYTES, WatchChange, advance_clock,
};
use crate::config_znode::{PendingReconfig, Reconfiguration};
use crate::entry_flags::EntryFlags;
use crate::event_id::ChangeId;
use crate::history::{History, HistoryLimits};
use crate::level::{FeatureLevel, Features};
use crate::outcome::{Applied, Change, EndedSession, Outcome, OverQuota};
use crate::records::GlobalsRecord;
use crate::session::{Admission, Session, Sessions};
use crate::tree::Tree;
use crate::txn::{Txn, delete_ephemerals, delete_if_expired, validate_reconfig};
use crate::watch::{ArmedWatch, SetResult, UpdateId, Watches};
use crate::{config_znode, one_shot};

/// The replicated state.
///
/// Invariants, besides those of its parts:
/// * the owner of an ephemeral znode or a watch is a live session;
/// * nothing is newer than the last zxid;
/// * the history contains all transactions after `globals.pruned_to` that changed a znode, and no
///   others.
#[derive(Debug)]
pub struct Machine {
    pub(crate) globals: GlobalsRecord,
    pub(crate) tree: Tree,
    pub(crate) sessions: Sessions,
    pub(crate) history: History,
    pub(crate) watches: Watches,
    pub(crate) pending_reconfig: PendingReconfig,
    /// The value of `globals` when changes were last taken.
    pub(crate) taken_globals: Option<GlobalsRecord>,
}

impl Default for Machine {
    fn default() -> Self {
        Self::new()
    }
}

impl Machine {
    /// The initial state: `/`, `/zookeeper`, `/zookeeper/quota` and `/zookeeper/config`.
    pub fn new() -> Self {
        Self {
            globals: GlobalsRecord::default(),
            tree: Tree::new(),
            sessions: Sessions::default(),
            history: History::new(HistoryLimits::default(), Zxid::ZERO),
            watches: Watches::default(),
            pending_reconfig: PendingReconfig::default(),
            taken_globals: None,
        }
    }

    /// Applies a command. This is the only way to change the state.
    pub fn apply(&mut self, command: &Command) -> Applied {
        // Time comes from the log, because each member's own clock would give a different `mtime`.
        self.globals.now = advance_clock(self.globals.now, command.time);
        self.take_epoch_from_clock(command.time);

        let (outcome, effects) = match &command.action {
            Action::Open { connection, password, timeout_ms, address } => {
                (self.open(*connection, *password, *timeout_ms, address), Effects::default())
            }
            Action::Attach { connection, session, password, timeout_ms, seen, address } => (
                self.attach(*connection, *session, password, *timeout_ms, *seen, address),
                Effects::default(),
            ),
            Action::Write { session, attachment, seq, identities, operation } => {
                self.write(*session, *attachment, *seq, identities, operation, command.flags)
            }
            Action::FinishReconfig { session, attachment, seq, error } => {
                self.finish_reconfig(*session, *attachment, *seq, *error)
            }
            Action::ExpireSession { session, attachment } => self.expire_session(*session, *attachment),
            Action::SetMemberList { lines } => self.set_member_list(lines),
            Action::SetClusterId { cluster } => (self.set_cluster_id(*cluster), Effects::default()),
            Action::UpdateWatches { session, attachment, number, changes, seen } => {
                (self.update_watches(*session, *attachment, *number, changes, *seen), Effects::default())
            }
            Action::ConfirmEvents { received, sent, .. } => {
                (self.confirm_events(received, sent), Effects::default())
            }
            Action::ExpireZnode { path, never_used_ms } => self.expire_znode(path, *never_used_ms),
            Action::RaiseFeatureLevel { to } => (self.raise_feature_level(*to), Effects::default()),
        };

        let Effects { changes, over_quota } = effects;
        if !changes.is_empty() {
            // Apply sends no events. From the history and the fired watches, any member can later
            // compute which events a reconnecting client has missed.
            let dropped = self.history.record(&mut self.tree, self.globals.last_zxid, &changes);
            for change in &changes {
                self.watches.fire(self.globals.last_zxid, change);
            }
            self.history_changed(dropped);
        }

        Applied { zxid: self.globals.last_zxid, outcome, changes, over_quota }
    }

    /// The rules by which commands are applied.
    pub(crate) fn features(&self) -> &'static Features {
        self.globals.feature_level.features()
    }

    /// Panics if an invariant does not hold. Scans the whole state, so it is for tests only.
    pub fn assert_invariants(&self) {
        self.tree.assert_invariants();
        self.sessions.assert_invariants();
        self.history.assert_invariants(&self.tree);
        self.watches.assert_invariants();

        for session in self.watches.sessions() {
            assert!(self.sessions.get(session).is_some(), "ended session {session} still has watches");
        }

        assert_eq!(self.history.pruned_to(), self.globals.pruned_to, "start of the history");
        for record in self.history.records() {
            assert!(
                record.zxid <= self.globals.last_zxid,
                "transaction {} is newer than the last zxid",
                record.zxid
            );
        }

        for owner in self.tree.ephemeral_owners() {
            assert!(self.sessions.get(owner).is_some(), "ended session {owner} still has ephemeral znodes");
        }
        for (path, znode) in self.tree.iter() {
            assert!(
                znode.newest_zxid() <= self.globals.last_zxid,
                "znode {path} is newer than the last zxid"
            );
        }
    }

    fn open(
        &mut self,
        connection: ConnectionId,
        password: [u8; PASSWORD_BYTES],
        timeout_ms: u32,
        address: &Text,
    ) -> Outcome {
        // A member resends its proposals to a new leader, so this open may be in the log twice.
        if self.sessions.has_connection(connection) {
            return Outcome::Duplicate;
        }

        let zxid = self.globals.next_zxid();
        let mut time = if self.features().has_time_in_session_ids { self.globals.now } else { 0 };
        // The id may be taken by a session imported from ZooKeeper, or because the clock was set
        // back.
        while self.sessions.get(SessionId::opened_at(connection.member, zxid, time)).is_some() {
            time = time.wrapping_add(1);
        }
        let id = SessionId::opened_at(connection.member, zxid, time);

        let opened = self.sessions.insert(Session {
            id,
            password,
            timeout_ms,
            attachment: Attachment::new(1),
            next_seq: Seq::new(1),
            connection,
            address: copied(address),
            seen_at_reconnect: SmallVec::new(),
            received: Zxid::ZERO,
            sent_until: ChangeId::default(),
            last_watch_update: 0,
        });
        assert!(opened, "the id and the connection are new");
        Outcome::Opened { session: id, connection, password, timeout_ms }
    }

    fn attach(
        &mut self,
        connection: ConnectionId,
        id: SessionId,
        password: &[u8],
        timeout_ms: u32,
        seen: Zxid,
        address: &Text,
    ) -> Outcome {
        if self.sessions.has_connection(connection) {
            return Outcome::Duplicate;
        }

        match self.sessions.attach(id, password, connection, timeout_ms, seen, copied(address)) {
            None => Outcome::AttachRejected { connection, session: id },
            Some((previous, session)) => Outcome::Attached {
                session: id,
                attachment: session.attachment,
                connection,
                previous,
                password: session.password,
                timeout_ms,
            },
        }
    }

    fn write(
        &mut self,
        session: SessionId,
        attachment: Attachment,
        seq: Seq,
        authenticated: &[Id],
        operation: &Operation,
        flags: EntryFlags,
    ) -> (Outcome, Effects) {
        // This makes a write take effect once and in order, however often it is in the log.
        let identities = match self.sessions.admit_write(session, attachment, seq) {
            Admission::Next(session) => Identities { address: &session.address, authenticated },
            Admission::Duplicate => return (Outcome::Duplicate, Effects::default()),
            Admission::OutOfOrder => return (Outcome::OutOfOrder, Effects::default()),
            Admission::Fenced => return (Outcome::Fenced { session, attachment, seq }, Effects::default()),
        };

        let result = match &operation.write {
            Some(Write::CloseSession) => return self.close_session(session, Some(seq)),
            Some(Write::Reconfig(request)) => {
                let result = self.start_reconfig(session, attachment, seq, authenticated, request, flags);
                return (result, Effects::default());
            }
            Some(write) => Ok(write),
            // Rejected with an answer that takes a zxid, as for any other failed write.
            None => Err(Code::MarshallingError),
        };

        // A write that fails takes a zxid too, as in ZooKeeper.
        let zxid = self.globals.next_zxid();
        let mut txn = Txn::new(&mut self.tree, &self.globals, zxid, session, identities, flags);
        let result = result.and_then(|write| txn.perform(write));
        let effects = Effects { changes: txn.changes, over_quota: txn.over_quota };
        (Outcome::Answered { session, attachment, seq, result }, effects)
    }

    fn expire_session(&mut self, session: SessionId, attachment: Attachment) -> (Outcome, Effects) {
        // The leader's decision may be out of date. If the session has been attached again since,
        // its client is alive.
        match self.sessions.get(session) {
            Some(live_session) if live_session.attachment == attachment => self.close_session(session, None),
            _ => (Outcome::Obsolete, Effects::default()),
        }
    }

    /// Publishes the member list. The version of the znode does not change; the text contains a
    /// version of its own, which is the zxid of this transaction (`proto/protocol.md`, "Stat rules"
    /// and "`/zookeeper/config` and reconfig").
    fn set_member_list(&mut self, lines: &[Text]) -> (Outcome, Effects) {
        if config_znode::equals(&self.tree, lines) {
            return (Outcome::Duplicate, Effects::default());
        }

        let is_first = config_znode::is_unpublished(&self.tree);
        let zxid = if is_first { Zxid::ZERO } else { self.globals.next_zxid() };
        let change = config_znode::publish(&mut self.tree, lines, zxid, self.globals.now);
        let changes = if is_first { SmallVec::new() } else { SmallVec::from_iter([change]) };
        (Outcome::MemberListSet, Effects { changes, over_quota: None })
    }

    /// Checks a reconfiguration request. Rejects it, or records it as pending for the leader to
    /// perform.
    fn start_reconfig(
        &mut self,
        session: SessionId,
        attachment: Attachment,
        seq: Seq,
        authenticated: &[Id],
        request: &Reconfig,
        flags: EntryFlags,
    ) -> Outcome {
        let Some(live_session) = self.sessions.get(session) else { return Outcome::Obsolete };
        let identities = Identities { address: &live_session.address, authenticated };
        let is_pending = self.pending_reconfig.get().is_some();

        match validate_reconfig(&self.tree, self.features(), identities, flags, is_pending, request) {
            Ok(lines) => {
                self.pending_reconfig.start(Reconfiguration { session, attachment, seq, lines });
                Outcome::ReconfigStarted { session, attachment }
            }
            Err(code) => {
                // A rejected request takes a zxid, like any other failed write.
                self.globals.next_zxid();
                Outcome::Answered { session, attachment, seq, result: Err(code) }
            }
        }
    }

    /// Finishes the pending reconfiguration: publishes the new member list, or nothing if it
    /// failed.
    fn finish_reconfig(
        &mut self,
        session: SessionId,
        attachment: Attachment,
        seq: Seq,
        error: Option<Code>,
    ) -> (Outcome, Effects) {
        let Some(finished) = self.pending_reconfig.finish(session, attachment, seq) else {
            return (Outcome::Duplicate, Effects::default());
        };

        let zxid = self.globals.next_zxid();
        let (result, changes) = match error {
            Some(code) => (Err(code), SmallVec::new()),
            None => {
                let change = config_znode::publish(&mut self.tree, &finished.lines, zxid, self.globals.now);
                (Ok(config_znode::reply(&self.tree)), SmallVec::from_iter([change]))
            }
        };
        (Outcome::Answered { session, attachment, seq, result }, Effects { changes, over_quota: None })
    }

    /// Applies the changes of a watch update in order. An update from an earlier attachment may be
    /// a duplicate, or may be out of date: see [`Watches`].
    ///
    /// A watch is *late* if it becomes known only after the session has moved to another
    /// connection. The outcome lists such watches, so that the new member sends their events.
    fn update_watches(
        &mut self,
        id: SessionId,
        attachment: Attachment,
        number: u64,
        changes: &[WatchChange],
        seen: Zxid,
    ) -> Outcome {
        let Some(session) = self.sessions.get(id) else { return Outcome::Obsolete };
        let current = session.attachment;
        let seen_when_leaving = session.seen_when_leaving(attachment);
        let update = UpdateId { attachment, number };
        let outcome_of = |late_watches, rejected| Outcome::WatchesUpdated {
            session: id,
            attachment,
            number,
            current,
            late_watches,
            rejected,
        };

        match self.sessions.admit_watch_update(id, attachment, number, seen.min(self.globals.last_zxid)) {
            Admission::OutOfOrder => return Outcome::OutOfOrder,
            Admission::Duplicate => return outcome_of(None, 0),
            // `Fenced` means an earlier attachment here. Its watches still count.
            Admission::Next(_) | Admission::Fenced => {}
        }

        let mut rejected = 0;
        let mut late = SetWatches::default();
        let mut newest_answer = Zxid::ZERO;
        for change in changes {
            // A member reports only transactions that it has applied, so a correct report contains
            // no newer zxid.
            let zxid = change.zxid.min(self.globals.last_zxid);
            newest_answer = newest_answer.max(zxid);
            let path = self.tree.find(&change.path).map_or(&change.path, |(path, _)| path);
            if !change.is_set {
                // Ignore a removal from an earlier attachment. Had it been answered, it would have
                // been replicated before the session moved. So the client still has its watch, or
                // has set it again.
                if attachment == current {
                    self.watches.remove_watch(id, path, change.kind, zxid, update);
                }
                continue;
            }

            // The watch may have fired between the answer to the client and this update.
            let fired = if zxid < self.globals.last_zxid {
                one_shot::first_event(&self.tree, &self.history, path, change.kind, zxid)
            } else {
                None
            };
            let watch = ArmedWatch { kind: change.kind, set_at: zxid, fired, missed_deletion: None };
            let is_limited = change.kind.is_one_shot() || !self.features().replicates_all_persistent_watches;
            let result = self.watches.set_watch(id, path, watch, update, is_limited);
            rejected += usize::from(result == SetResult::LimitReached);

            // The new member has already sent the missed events of all watches that were known when
            // the session moved, and it holds those that were set over the current attachment.
            if attachment < current && result != SetResult::AlreadyKnown {
                change.kind.list(&mut late).push(Text::from(path.as_str()));
            }
        }

        self.watches.remove_received(id, seen);
        if late == SetWatches::default() {
            return outcome_of(None, rejected);
        }

        // The old member sent events for the late watches until the session left, but no member
        // has sent any after that. If it is not known what the client had seen when it left,
        // the answers that set the watches give a safe lower bound.
        late.relative_zxid = seen_when_leaving.unwrap_or(newest_answer);
        // The client has not received the events of these watches after that zxid.
        self.sessions.lower_received(id, late.relative_zxid);
        outcome_of(Some(Box::new(late)), rejected)
    }

    fn set_cluster_id(&mut self, cluster: ClusterId) -> Outcome {
        if self.globals.cluster.is_some() {
            return Outcome::Obsolete;
        }
        self.globals.cluster = Some(cluster);
        Outcome::ClusterIdSet
    }

    fn raise_feature_level(&mut self, to: FeatureLevel) -> Outcome {
        if self.globals.feature_level.next() != Some(to) {
            return Outcome::Obsolete;
        }

        let old_deletions = self.features().old_deletions;
        self.globals.feature_level = to;
        if self.features().old_deletions != old_deletions {
            self.convert_old_deletions();
        }
        Outcome::FeatureLevelRaised
    }

    /// Ends a live session, and deletes its watches and ephemeral znodes.
    fn close_session(&mut self, id: SessionId, seq: Option<Seq>) -> (Outcome, Effects) {
        let Some(ended) = self.sessions.remove(id) else { return (Outcome::Obsolete, Effects::default()) };
        let has_expired = seq.is_none();
        let first_watches = self.watches_to_record(id, has_expired);
        let watches = self.watches.count_of(id);

        // Remove the watches first, so that they do not fire for the session's own ephemerals.
        self.watches.remove_session(id);
        let zxid = self.globals.next_zxid();
        let anonymous = Identities { address: &ended.address, authenticated: &[] };
        let mut txn = Txn::new(&mut self.tree, &self.globals, zxid, id, anonymous, EntryFlags::default());
        delete_ephemerals(&mut txn);
        let effects = Effects { changes: txn.changes, over_quota: None };

        let Session { attachment, connection, address, timeout_ms, received, .. } = ended;
        let ended = Box::new(EndedSession { address, timeout_ms, received, watches, first_watches });
        (Outcome::Closed { session: id, attachment, connection, seq, ended }, effects)
    }

    /// Deletes a container or TTL znode if it has expired. Otherwise nothing changes, and no zxid
    /// is taken.
    fn expire_znode(&mut self, path: &ZnodePath, never_used_ms: Millis) -> (Outcome, Effects) {
        let zxid = self.globals.last_zxid.next();
        let no_address = Text::new();
        let anonymous = Identities { address: &no_address, authenticated: &[] };
        let flags = EntryFlags::default();
        let mut txn = Txn::new(&mut self.tree, &self.globals, zxid, SessionId::NONE, anonymous, flags);
        if !delete_if_expired(&mut txn, path, never_used_ms) {
            return (Outcome::Obsolete, Effects::default());
        }

        let changes = txn.changes;
        self.globals.last_zxid = zxid;
        (Outcome::ZnodeExpired, Effects { changes, over_quota: None })
    }
}

/// The effects of a command besides its outcome.
#[derive(Default)]
struct Effects {
    changes: SmallVec<[Change; 1]>,
    over_quota: Option<Box<OverQuota>>,
}

impl GlobalsRecord {
    fn next_zxid(&mut self) -> Zxid {
        self.last_zxid = self.last_zxid.next();
        self.last_zxid
    }
}

/// Copies a text, so that the state does not keep the client's request buffer in memory.
fn copied(text: &Text) -> Text {
    Text::from(&**text)
}
