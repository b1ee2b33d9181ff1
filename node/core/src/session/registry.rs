//! Tracks the client connections of this member, and the sessions attached to them.
//!
//! Apply calls the registry with each outcome. If the session's connection is on this member, the
//! registry passes the outcome on to its *mailbox*, the connection's queue of replies. A session's
//! *attachment* increases with each new connection, so an outcome with an older one belongs to a
//! connection that the client has left.

use std::sync::{Arc, Weak};

use hashbrown::{HashMap, HashSet};
use machine::{ConnectionId, Machine, Session};
use parking_lot::Mutex;
use proto::request::SetWatches;
use proto::{Attachment, Code, MemberId, Reply, Seq, SessionId, Zxid};
use runtime::random::{Hashing, secret};

use super::read_only::ReadOnlyPeriod;
use crate::session::mailbox::{CloseReason, ConnectResponse, Delivery, Mailbox, WaitingReads, WatchNotice};

/// All connections of this member that have a session or are requesting one.
///
/// Invariants:
/// * a session is attached to at most one connection, which is in `connections` and names the
///   session;
/// * a connection has at most one session.
#[derive(Debug)]
pub struct Registry {
    member: MemberId,
    /// Distinguishes this run of the member from earlier ones.
    boot: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The number of the newest connection.
    last_connection: u64,
    /// The connections, by their numbers.
    connections: HashMap<u64, Connection, Hashing>,
    sessions: HashMap<SessionId, AttachedSession, Hashing>,
    /// The present period of read-only mode.
    read_only_period: Option<ReadOnlyPeriod>,
}

#[derive(Debug)]
struct Connection {
    mailbox: Arc<Mailbox>,
    session: Option<SessionId>,
    /// Whether the client accepts a read-only session.
    accepts_read_only: bool,
    /// Whether the connection has a read-only session, which exists on this member only.
    has_read_only_session: bool,
}

/// The result of a connect request in read-only mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadOnlyConnect {
    /// The client has a session.
    Opened(ConnectResponse),
    /// The session belongs to an earlier period, or the password is wrong.
    Rejected,
    /// Read-only mode has ended.
    PeriodEnded,
}

#[derive(Debug)]
struct AttachedSession {
    attachment: Attachment,
    /// The number of its connection.
    connection: u64,
    mailbox: Arc<Mailbox>,
}

/// A connection's entry in the registry. After it is dropped, the connection receives no more
/// deliveries.
#[derive(Debug)]
pub struct ConnectionSlot {
    registry: Arc<Registry>,
    connection: u64,
}

impl ConnectionSlot {
    /// Returns the id of the connection in log entries.
    pub fn id(&self) -> ConnectionId {
        ConnectionId { member: self.registry.member, boot: self.registry.boot, number: self.connection }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut state = self.registry.state.lock();
        if let Some(Connection { session: Some(session), .. }) = state.connections.remove(&self.connection) {
            state.sessions.remove(&session);
        }
    }
}

impl Registry {
    /// Creates an empty registry. `boot` distinguishes this run of the member from earlier ones.
    pub fn new(member: MemberId, boot: u64) -> Self {
        Self { member, boot, state: Mutex::default() }
    }

    /// Registers a connection that is about to request a session. `accepts_read_only` says whether
    /// its client accepts a read-only session.
    pub fn add_connection(
        self: &Arc<Self>,
        mailbox: Arc<Mailbox>,
        accepts_read_only: bool,
    ) -> ConnectionSlot {
        let mut state = self.state.lock();
        state.last_connection += 1;
        let connection = state.last_connection;
        let connection_state =
            Connection { mailbox, session: None, accepts_read_only, has_read_only_session: false };
        state.connections.insert(connection, connection_state);
        ConnectionSlot { registry: self.clone(), connection }
    }

    /// Records that a session was attached to a connection, on any member. A connection of this
    /// member receives the session while the replica is still locked, so it misses no event. The
    /// session's previous connection here is closed.
    pub(crate) fn session_attached(&self, connection_id: ConnectionId, response: ConnectResponse) {
        let mut state = self.state.lock();
        if let Some(old) = state.sessions.remove(&response.session) {
            old.mailbox.close(CloseReason::SessionMoved);
            if let Some(connection) = state.connections.get_mut(&old.connection) {
                connection.session = None;
            }
        }

        // If the client has disconnected meanwhile, the session stays without a connection until
        // the client returns or the session expires.
        if let Some(connection) = self.connection_mut(&mut state, connection_id) {
            connection.session = Some(response.session);
            let mailbox = connection.mailbox.clone();
            mailbox.push(Delivery::Connected(response));
            let ConnectResponse { session, attachment, .. } = response;
            let attached = AttachedSession { attachment, connection: connection_id.number, mailbox };
            state.sessions.insert(session, attached);
        }
    }

    /// Begins a period of read-only mode. Closes the connections whose clients accept a read-only
    /// session, so that they can reconnect and get one. A replicated session never becomes a
    /// read-only one.
    pub(crate) fn enter_read_only_mode(&self) {
        let mut state = self.state.lock();
        state.read_only_period = Some(ReadOnlyPeriod::new(u32::from_be_bytes(secret()), secret()));
        for connection in state.connections.values().filter(|connection| connection.accepts_read_only) {
            connection.mailbox.close(CloseReason::EnteringReadOnlyMode);
        }
    }

    /// Ends the period of read-only mode, and with it all read-only sessions.
    pub(crate) fn leave_read_only_mode(&self, reason: CloseReason) {
        let mut state = self.state.lock();
        state.read_only_period = None;
        for connection in state.connections.values().filter(|connection| connection.has_read_only_session) {
            connection.mailbox.close(reason);
        }
    }

    /// Gives the connection a read-only session: the named one, or a new one for
    /// [`SessionId::NONE`].
    pub(crate) fn open_read_only(
        &self,
        connection_id: ConnectionId,
        named: SessionId,
        password: &[u8],
        timeout_ms: u32,
    ) -> ReadOnlyConnect {
        let mut state = self.state.lock();
        let State { read_only_period, connections, .. } = &mut *state;
        let Some(period) = read_only_period else { return ReadOnlyConnect::PeriodEnded };
        let Some(connection) = connections.get_mut(&connection_id.number) else {
            return ReadOnlyConnect::PeriodEnded;
        };

        let session = match named {
            SessionId::NONE => period.open_session(),
            known if period.authenticates(known, password) => known,
            _ => return ReadOnlyConnect::Rejected,
        };
        connection.has_read_only_session = true;

        ReadOnlyConnect::Opened(ConnectResponse {
            session,
            attachment: Attachment::new(0),
            password: period.password(),
            timeout_ms,
            read_only: true,
        })
    }

    /// Returns the number of connections with a read-only session.
    pub fn read_only_sessions(&self) -> usize {
        self.state.lock().connections.values().filter(|connection| connection.has_read_only_session).count()
    }

    /// Records that a connect request was rejected.
    pub(crate) fn connect_rejected(&self, connection_id: ConnectionId) {
        if let Some(connection) = self.connection_mut(&mut self.state.lock(), connection_id) {
            connection.mailbox.push(Delivery::ConnectRejected);
        }
    }

    /// Returns whether a connection belongs to this member and to this run of it.
    pub(crate) fn is_of_this_member(&self, connection_id: ConnectionId) -> bool {
        (connection_id.member, connection_id.boot) == (self.member, self.boot)
    }

    fn connection_mut<'a>(
        &self,
        state: &'a mut State,
        connection_id: ConnectionId,
    ) -> Option<&'a mut Connection> {
        if !self.is_of_this_member(connection_id) {
            return None;
        }
        state.connections.get_mut(&connection_id.number)
    }

    /// Delivers the result of a write. Returns the reads that waited for it, with their mailbox.
    pub(crate) fn write_applied(
        &self,
        session: SessionId,
        attachment: Attachment,
        seq: Seq,
        zxid: Zxid,
        result_with_limit_error: impl FnOnce(Code) -> Result<Reply, Code>,
    ) -> Option<(WaitingReads, Arc<Mailbox>)> {
        let state = self.state.lock();
        let mailbox = &state.attached_session(session, attachment)?.mailbox;

        let result = result_with_limit_error(mailbox.limit_error);
        let reads = mailbox.push_write_reply(seq, zxid, result)?;
        Some((reads, mailbox.clone()))
    }

    /// Records the end of a session: closed by write `seq` of its client, or expired.
    pub(crate) fn session_closed(
        &self,
        session: SessionId,
        attachment: Attachment,
        seq: Option<Seq>,
        zxid: Zxid,
    ) {
        let state = self.state.lock();
        let Some(attached) = state.attached_session(session, attachment) else { return };
        match seq {
            Some(seq) => {
                attached.mailbox.push(Delivery::WriteReply { seq, zxid, result: Ok(Reply::Empty) });
                attached.mailbox.close(CloseReason::ClosedByClient);
            }
            None => attached.mailbox.close(CloseReason::SessionExpired),
        }
    }

    /// Closes the connection of this attachment, if it is here.
    pub(crate) fn close_attached(&self, session: SessionId, attachment: Attachment, reason: CloseReason) {
        if let Some(attached) = self.state.lock().attached_session(session, attachment) {
            attached.mailbox.close(reason);
        }
    }

    /// Records an applied watch update. `late` has the watches that the session set before its
    /// `current` attachment, and that no member knew until now. Returns whether the session is
    /// attached here.
    pub(crate) fn watch_update_applied(
        &self,
        session: SessionId,
        proposed_by: Attachment,
        number: u64,
        current: Attachment,
        late: Option<&SetWatches>,
    ) -> bool {
        let state = self.state.lock();
        let Some(attached) = state.attached_session(session, current) else { return false };

        // Each connection numbers its own updates.
        if proposed_by == current {
            attached.mailbox.notify(WatchNotice::UpdateApplied(number));
        }
        if let Some(late) = late {
            attached.mailbox.push(Delivery::LateWatches(Box::new(late.clone())));
        }
        true
    }

    /// Records that the membership change of a session has passed its checks. It may take a while.
    pub(crate) fn reconfig_started(&self, session: SessionId, attachment: Attachment) {
        if let Some(attached) = self.state.lock().attached_session(session, attachment) {
            attached.mailbox.push(Delivery::ReconfigStarted);
        }
    }

    /// Updates all sessions after a snapshot replaced the replicated state.
    pub(crate) fn snapshot_installed(&self, old: &Machine, new: &Machine) {
        // The snapshot may contain an open or an attach for which a connection here still waits.
        for session in new.sessions().filter(|session| self.is_of_this_member(session.connection)) {
            let attached = self.state.lock().sessions.get(&session.id).map(|attached| attached.connection);
            if attached != Some(session.connection.number) {
                self.session_attached(session.connection, ConnectResponse::for_session(session));
            }
        }

        // It may also have ended or moved a session, or contain its writes and watches.
        for (id, attached) in &self.state.lock().sessions {
            match new.session(*id) {
                None => attached.mailbox.close(CloseReason::SessionExpired),
                Some(session) if session.attachment != attached.attachment => {
                    attached.mailbox.close(CloseReason::SessionMoved);
                }
                Some(session) => {
                    attached.mailbox.push(Delivery::SnapshotInstalled { next_seq: session.next_seq });
                    if let Some(late) = late_watches(session, old, new) {
                        attached.mailbox.push(Delivery::LateWatches(Box::new(late)));
                    }
                }
            }
        }
    }

    /// Closes all connections that depend on a leader, and returns their number.
    pub(crate) fn close_all_replicated(&self, reason: CloseReason) -> usize {
        let state = self.state.lock();
        let mut closed = 0;
        for connection in state.connections.values() {
            if !connection.has_read_only_session {
                connection.mailbox.close(reason);
                closed += 1;
            }
        }
        closed
    }

    /// Closes all connections.
    pub fn close_all(&self, reason: CloseReason) {
        for connection in self.state.lock().connections.values() {
            connection.mailbox.close(reason);
        }
    }

    /// Returns the sessions attached here. A mailbox is gone when its connection has ended.
    pub fn attached(&self) -> Vec<(SessionId, Attachment, Weak<Mailbox>)> {
        let state = self.state.lock();
        state
            .sessions
            .iter()
            .map(|(id, attached)| (*id, attached.attachment, Arc::downgrade(&attached.mailbox)))
            .collect()
    }

    /// Returns whether a session has a connection here.
    pub fn is_attached(&self, session: SessionId) -> bool {
        self.state.lock().sessions.contains_key(&session)
    }

    /// Returns the number of connections.
    pub fn len(&self) -> usize {
        self.state.lock().connections.len()
    }
}

/// Returns the watches that the session set before it moved here, if only the new state contains
/// them. The session's earlier member replicated them meanwhile, and the snapshot skipped the
/// notice.
fn late_watches(session: &Session, old: &Machine, new: &Machine) -> Option<SetWatches> {
    let last_seen = *session.seen_at_reconnect.last()?;
    let known_before: HashSet<_, Hashing> =
        old.watches_of(session.id, None).map(|(path, watch)| (path, watch.kind)).collect();

    let mut late = SetWatches { relative_zxid: last_seen, ..SetWatches::default() };
    let mut is_late = false;
    for (path, watch) in new.watches_of(session.id, None) {
        if watch.set_at <= last_seen && !known_before.contains(&(path, watch.kind)) {
            is_late = true;
            watch.kind.list(&mut late).push(path.as_str().into());
        }
    }
    is_late.then_some(late)
}

impl State {
    fn attached_session(&self, session: SessionId, attachment: Attachment) -> Option<&AttachedSession> {
        self.sessions.get(&session).filter(|attached| attached.attachment == attachment)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const ME: MemberId = MemberId::new(1);
    const SESSION: SessionId = SessionId::from_wire(0x17);

    fn response(attachment: u64) -> ConnectResponse {
        let attachment = Attachment::new(attachment);
        ConnectResponse {
            session: SESSION,
            attachment,
            password: [7; 16],
            timeout_ms: 4_000,
            read_only: false,
        }
    }

    fn take(mailbox: &Mailbox) -> (Vec<Delivery>, Option<CloseReason>) {
        let mut taken = VecDeque::new();
        let reason = mailbox.take(&mut taken);
        (taken.into(), reason)
    }

    fn registry_with_connection() -> (Arc<Registry>, Arc<Mailbox>, ConnectionSlot) {
        let registry = Arc::new(Registry::new(ME, 9));
        let mailbox = Arc::new(Mailbox::default());
        let slot = registry.add_connection(mailbox.clone(), false);
        (registry, mailbox, slot)
    }

    #[test]
    fn session_is_attached_to_the_connection_that_requested_it() {
        let (registry, mailbox, slot) = registry_with_connection();
        registry.session_attached(slot.id(), response(1));
        registry.write_applied(SESSION, Attachment::new(1), Seq::new(1), Zxid::new(5), |_| Ok(Reply::Empty));
        let written = Delivery::WriteReply { seq: Seq::new(1), zxid: Zxid::new(5), result: Ok(Reply::Empty) };
        assert_eq!(take(&mailbox), (vec![Delivery::Connected(response(1)), written], None));
        assert_eq!(registry.attached().len(), 1);

        drop(slot);
        assert_eq!((registry.len(), registry.attached().len()), (0, 0));
    }

    #[test]
    fn connections_of_an_earlier_boot_are_ignored() {
        let (registry, mailbox, slot) = registry_with_connection();
        registry.session_attached(ConnectionId { boot: 8, ..slot.id() }, response(1));
        registry.connect_rejected(ConnectionId { member: MemberId::new(2), ..slot.id() });
        assert_eq!(take(&mailbox), (vec![], None));
        registry.connect_rejected(slot.id());
        assert_eq!(take(&mailbox), (vec![Delivery::ConnectRejected], None));
    }

    #[test]
    fn moved_session_closes_its_old_connection() {
        let (registry, first, slot) = registry_with_connection();
        registry.session_attached(slot.id(), response(1));

        let second = Arc::new(Mailbox::default());
        let next = registry.add_connection(second.clone(), false);
        registry.session_attached(next.id(), response(2));
        assert_eq!(take(&first).1, Some(CloseReason::SessionMoved));

        drop(slot);
        registry.write_applied(SESSION, Attachment::new(1), Seq::new(1), Zxid::new(5), |_| Ok(Reply::Empty));
        assert_eq!(take(&second), (vec![Delivery::Connected(response(2))], None));

        registry.session_attached(ConnectionId { member: MemberId::new(2), boot: 1, number: 1 }, response(3));
        assert_eq!(take(&second).1, Some(CloseReason::SessionMoved));
        assert!(registry.attached().is_empty());
    }

    #[test]
    fn read_only_sessions_end_with_read_only_mode() {
        let (registry, mailbox, slot) = registry_with_connection();
        let enter = |slot: &ConnectionSlot, named| registry.open_read_only(slot.id(), named, &[], 4_000);
        assert_eq!(enter(&slot, SessionId::NONE), ReadOnlyConnect::PeriodEnded);

        let read_only_client = Arc::new(Mailbox::default());
        let old_slot = registry.add_connection(read_only_client.clone(), true);
        registry.enter_read_only_mode();
        assert_eq!(
            (take(&mailbox).1, take(&read_only_client).1),
            (None, Some(CloseReason::EnteringReadOnlyMode))
        );
        drop(old_slot);

        let reader = Arc::new(Mailbox::default());
        let reader_slot = registry.add_connection(reader.clone(), true);
        let ReadOnlyConnect::Opened(response) = enter(&reader_slot, SessionId::NONE) else {
            panic!("connect request rejected")
        };
        assert!(response.read_only && response.session.is_read_only());
        assert_eq!(enter(&reader_slot, response.session), ReadOnlyConnect::Rejected, "the password is wrong");
        let again = registry.open_read_only(reader_slot.id(), response.session, &response.password, 4_000);
        assert_eq!((again, registry.read_only_sessions()), (ReadOnlyConnect::Opened(response), 1));

        assert_eq!(registry.close_all_replicated(CloseReason::NoLeader), 1);
        assert_eq!((take(&mailbox).1, take(&reader).1), (Some(CloseReason::NoLeader), None));
        registry.leave_read_only_mode(CloseReason::LeavingReadOnlyMode);
        assert_eq!(take(&reader).1, Some(CloseReason::LeavingReadOnlyMode));
        assert_eq!(enter(&reader_slot, SessionId::NONE), ReadOnlyConnect::PeriodEnded);
    }

    #[test]
    fn session_end_affects_only_the_named_attachment() {
        let (registry, mailbox, slot) = registry_with_connection();
        registry.session_attached(slot.id(), response(2));
        registry.session_closed(SESSION, Attachment::new(1), None, Zxid::new(5));
        registry.close_attached(SESSION, Attachment::new(1), CloseReason::SessionMoved);
        assert_eq!(take(&mailbox).1, None);

        registry.session_closed(SESSION, Attachment::new(2), Some(Seq::new(4)), Zxid::new(6));
        let written = Delivery::WriteReply { seq: Seq::new(4), zxid: Zxid::new(6), result: Ok(Reply::Empty) };
        assert_eq!(take(&mailbox), (vec![written], Some(CloseReason::ClosedByClient)));
    }
}
