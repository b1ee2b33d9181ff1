//! Tracks live sessions, and decides which write of each session is the next to apply.
//!
//! A member may resend a write, and a session may move to another connection while writes are in
//! flight. So each write carries the session's *attachment*, which counts its connections, and a
//! sequence number within that attachment. A write applies only if both are the expected ones.

use std::fmt;

use proto::limits::RECONNECTS_REMEMBERED_MAX;
use proto::{Attachment, Seq, SessionId, Text, Zxid};
use smallvec::SmallVec;
use subtle::ConstantTimeEq;

use crate::changed_keys::ChangedKeys;
use crate::command::{ConnectionId, PASSWORD_BYTES};
use crate::event_id::ChangeId;
use crate::incremental_map::IncrementalMap;

/// Estimated memory of a session: the session, its address, and its slots in both hash tables right
/// after they have doubled. A constant instead of `size_of`, because members of all releases must
/// compute the same sum.
const SESSION_BYTES: u64 = 464;

/// A replicated session.
#[derive(Clone, PartialEq, Eq)]
pub struct Session {
    /// Its id.
    pub id: SessionId,
    /// The password that the client must send to reconnect.
    pub password: [u8; PASSWORD_BYTES],
    /// The last negotiated timeout, in milliseconds.
    pub timeout_ms: u32,
    /// The number of times that it has been attached to a connection.
    pub attachment: Attachment,
    /// The number of the next write over this attachment.
    pub next_seq: Seq,
    /// The connection that it is attached to.
    pub connection: ConnectionId,
    /// The client's IP address.
    pub address: Text,
    /// The last zxid that the client had seen at each reconnect, newest last, for at most
    /// [`RECONNECTS_REMEMBERED_MAX`] attachments.
    pub seen_at_reconnect: SmallVec<[Zxid; 2]>,
    /// The client has received all events up to this zxid. The zxid that a client sends when it
    /// reconnects may be much older: Java clients count neither events nor pings.
    pub received: Zxid,
    /// Its members have sent it the deletions before this change. They may not have arrived, so
    /// this ends no repeats. It only keeps the session from expiring for them.
    pub sent_until: ChangeId,
    /// The number of the last applied update of its watches over this attachment; 0 before the
    /// first.
    pub last_watch_update: u64,
}

impl Session {
    /// The zxid up to which the client has all events, by its members' word or by its own.
    pub(crate) fn confirmed(&self) -> Zxid {
        self.seen_at_reconnect.iter().copied().fold(self.received, Zxid::max)
    }

    /// The last zxid that the client had seen when it left an earlier attachment; `None` if that
    /// is not remembered.
    pub(crate) fn seen_when_leaving(&self, attachment: Attachment) -> Option<Zxid> {
        let reconnects_since = self.attachment.get().checked_sub(attachment.get())?;
        let index = self.seen_at_reconnect.len().checked_sub(usize::try_from(reconnects_since).ok()?)?;
        self.seen_at_reconnect.get(index).copied()
    }
}

/// Leaves out the password, which must not appear in logs.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.id)
            .field("timeout_ms", &self.timeout_ms)
            .field("attachment", &self.attachment)
            .field("next_seq", &self.next_seq)
            .field("connection", &self.connection)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// Whether a write or a watch update may be applied.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Admission<'a> {
    /// It is the next one of this session.
    Next(&'a Session),
    /// It was applied before.
    Duplicate,
    /// Its predecessors are missing.
    OutOfOrder,
    /// The session has ended, or is attached to another connection.
    Fenced,
}

/// All live sessions.
///
/// Invariants:
/// * a connection has at most one session, and `by_connection` contains exactly the connections
///   that have one.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// The sessions by id.
    sessions: IncrementalMap<SessionId, Session>,
    /// The session of each connection.
    by_connection: IncrementalMap<ConnectionId, SessionId>,
    /// The sessions whose records must be written again.
    changed: ChangedKeys<SessionId>,
}

impl Sessions {
    /// Returns a live session.
    pub(crate) fn get(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id)
    }

    /// All sessions, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values()
    }

    /// The number of sessions.
    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Estimated memory of all sessions, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.sessions.len() as u64 * SESSION_BYTES
    }

    /// The sessions that were added, removed or changed since the last call; not sorted.
    pub(crate) fn take_changed(&mut self) -> Vec<SessionId> {
        self.changed.take()
    }

    /// Whether a session is attached to this connection. If so, the open or attach for it was
    /// applied before.
    pub(crate) fn has_connection(&self, connection: ConnectionId) -> bool {
        self.by_connection.contains_key(&connection)
    }

    /// Adds a session. Returns `false` if its id or its connection is in use.
    #[must_use]
    pub(crate) fn insert(&mut self, session: Session) -> bool {
        if self.sessions.contains_key(&session.id) || self.by_connection.contains_key(&session.connection) {
            return false;
        }
        self.changed.insert(session.id);
        self.by_connection.insert(session.connection, session.id);
        self.sessions.insert(session.id, session);
        true
    }

    /// Attaches a session to a connection that has none, and returns the previous connection.
    /// Returns `None` if there is no such session or the password is wrong. The caller cannot
    /// tell the two apart, so clients cannot probe for session ids.
    pub(crate) fn attach(
        &mut self,
        id: SessionId,
        password: &[u8],
        connection: ConnectionId,
        timeout_ms: u32,
        seen: Zxid,
        address: Text,
    ) -> Option<(ConnectionId, &Session)> {
        let session = self.sessions.get_mut(&id)?;
        if !bool::from(session.password.ct_eq(password)) {
            return None;
        }

        let previous = session.connection;
        session.attachment = session.attachment.next();
        session.next_seq = Seq::new(1);
        session.connection = connection;
        session.timeout_ms = timeout_ms;
        session.address = address;

        if session.seen_at_reconnect.len() == RECONNECTS_REMEMBERED_MAX {
            session.seen_at_reconnect.remove(0);
        }
        session.seen_at_reconnect.push(seen);
        session.last_watch_update = 0;

        self.by_connection.remove(&previous);
        self.by_connection.insert(connection, id);
        self.changed.insert(id);
        Some((previous, session))
    }

    /// Decides whether this update of a session's watches is the next one of its attachment, and if
    /// so, counts it. Updates about earlier attachments are [`Admission::Fenced`], because
    /// their order is not tracked. `received` is recorded for every update that is not rejected.
    pub(crate) fn admit_watch_update(
        &mut self,
        id: SessionId,
        attachment: Attachment,
        number: u64,
        received: Zxid,
    ) -> Admission<'_> {
        let Some(session) = self.sessions.get_mut(&id) else { return Admission::Fenced };
        let is_current = attachment == session.attachment;
        if is_current && number <= session.last_watch_update {
            return Admission::Duplicate;
        }
        if is_current && number > session.last_watch_update + 1 {
            return Admission::OutOfOrder;
        }

        self.changed.insert(id);
        session.received = session.received.max(received);
        if !is_current {
            return Admission::Fenced;
        }

        session.last_watch_update = number;
        Admission::Next(session)
    }

    /// Records that a client has received all events up to `zxid`.
    pub(crate) fn raise_received(&mut self, id: SessionId, zxid: Zxid) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.received = session.received.max(zxid);
            self.changed.insert(id);
        }
    }

    /// Records that a client was sent the deletions before `change`.
    pub(crate) fn raise_sent_until(&mut self, id: SessionId, change: ChangeId) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.sent_until = session.sent_until.max(change);
            self.changed.insert(id);
        }
    }

    /// Records that a client may lack events after `zxid`.
    ///
    /// It follows the admission of a watch update, which has marked the session as changed.
    pub(crate) fn lower_received(&mut self, id: SessionId, zxid: Zxid) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.received = session.received.min(zxid);
        }
    }

    /// Decides whether this write is the next one of its session, and if so, counts it.
    pub(crate) fn admit_write(&mut self, id: SessionId, attachment: Attachment, seq: Seq) -> Admission<'_> {
        let Some(session) = self.sessions.get_mut(&id) else { return Admission::Fenced };
        if session.attachment != attachment {
            return Admission::Fenced;
        }

        match seq.cmp(&session.next_seq) {
            std::cmp::Ordering::Less => Admission::Duplicate,
            std::cmp::Ordering::Greater => Admission::OutOfOrder,
            std::cmp::Ordering::Equal => {
                session.next_seq = seq.next();
                self.changed.insert(id);
                Admission::Next(session)
            }
        }
    }

    /// Removes a session.
    pub(crate) fn remove(&mut self, id: SessionId) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.by_connection.remove(&session.connection);
        self.changed.insert(id);
        Some(session)
    }

    /// Panics if an invariant does not hold.
    pub(crate) fn assert_invariants(&self) {
        assert_eq!(self.sessions.len(), self.by_connection.len(), "count of connections with a session");
        for (id, session) in self.sessions.iter() {
            assert_eq!(*id, session.id, "id of a session");
            assert_eq!(self.by_connection.get(&session.connection), Some(id), "connection of session {id}");
            assert!(session.attachment.get() > 0, "session {id} was never attached");
            assert!(session.next_seq.get() > 0, "session {id} has no next write");
            let reconnects = session.seen_at_reconnect.len() as u64;
            assert!(
                reconnects < session.attachment.get(),
                "session {id} has more remembered zxids than reconnects"
            );
        }
    }
}
