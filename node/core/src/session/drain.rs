//! Decides which clients a draining member accepts.
//!
//! An operator *drains* a member to move its clients to the others, for example before a restart.
//!
//! A member cannot know whether a client has other addresses. If it refused a session forever, a
//! client with one address would lose it. So it turns each session away for a moment, in which a
//! client library tries all its other addresses. A client that still comes back has *returned*,
//! and may stay.
use std::time::Duration;

use consensus::Consensus;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use machine::Session;
use parking_lot::Mutex;
use proto::{Attachment, MemberId, SessionId};
use runtime::random::Hashing;
use runtime::watch_channel;
use tokio::time::Instant;

/// How long a session is turned away. Java clients come back to an address after one to two
/// seconds, so their first attempt succeeds.
const TURN_AWAY_FOR: Duration = Duration::from_secs(1);

/// The drain of this member. It is not stored, so a restart ends it.
pub struct Drain {
    member: MemberId,
    consensus: Consensus,
    /// The connections to close in each second; `None` without a drain.
    rate: watch_channel::Sender<Option<u32>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Whether all clients are accepted, because no other member accepts them.
    is_suspended: bool,
    /// Only sessions that exist get an entry, which bounds the map.
    turned_away: HashMap<SessionId, TurnedAway, Hashing>,
}

/// When a session was turned away, and its attachment at that time. The attachment increases with
/// each new connection of the session, so it shows whether the client has reconnected since.
#[derive(Clone, Copy)]
struct TurnedAway {
    at: Instant,
    attachment: Attachment,
}

/// What has become of a session that was turned away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whereabouts {
    /// It has not been attached anywhere since.
    Moving,
    /// It has been attached to this member again.
    Returned,
    /// It has been attached to another member, or has ended. Or its client has never left its
    /// connection, because the connect request was stale or forged.
    Gone,
}

impl Drain {
    /// Creates the state of a member that is not draining.
    pub fn new(member: MemberId, consensus: Consensus) -> Self {
        Self { member, consensus, rate: watch_channel::Sender::new(None), state: Mutex::default() }
    }

    /// Begins the drain. If it has begun already, the clients that have returned must try again.
    pub fn begin(&self, rate: u32) {
        self.resume(&mut self.state.lock());
        self.rate.send_replace(Some(rate));
    }

    /// Ends the drain.
    pub fn end(&self) {
        self.rate.send_replace(None);
        *self.state.lock() = State::default();
    }

    /// Whether the drain has begun, even if it is suspended.
    pub fn is_on(&self) -> bool {
        self.rate.borrow().is_some()
    }

    /// Returns a channel that reports the rate whenever a drain begins, and `None` when it ends.
    pub fn watch_rate(&self) -> watch_channel::Receiver<Option<u32>> {
        self.rate.subscribe()
    }

    /// Whether all clients are accepted, because no other member accepts them.
    pub fn is_suspended(&self) -> bool {
        self.state.lock().is_suspended
    }

    /// Whether any session was last attached to this member. Its client may be connected, be on its
    /// way, or have lost its connection before the drain, and may have no other address.
    pub fn has_sessions(&self) -> bool {
        self.consensus
            .read(|machine| machine.sessions().any(|session| session.connection.member == self.member))
    }

    /// Suspends or resumes the drain. Returns whether that is a change.
    pub fn set_suspended(&self, is_suspended: bool) -> bool {
        let mut state = self.state.lock();
        let was_suspended = std::mem::replace(&mut state.is_suspended, is_suspended);
        if was_suspended && !is_suspended {
            self.resume(&mut state);
        }
        was_suspended != is_suspended
    }

    /// Whether a connect request for this session may go on.
    pub(crate) fn admits(&self, id: SessionId) -> bool {
        if !self.is_on() || self.is_suspended() {
            return true;
        }
        let Some(session) = self.consensus.read(|machine| machine.session(id).cloned()) else {
            // The client of an expired session must learn that, and may have no other member.
            return id != SessionId::NONE;
        };

        // The first attempt of a session begins the time for which it is turned away.
        let mut state = self.state.lock();
        let this_attempt = TurnedAway { at: Instant::now(), attachment: session.attachment };
        let turned_away = state.turned_away.entry(id).or_insert(this_attempt);
        match turned_away.whereabouts(Some(&session), self.member) {
            Whereabouts::Moving => turned_away.at.elapsed() >= TURN_AWAY_FOR.min(timeout(&session) / 4),
            Whereabouts::Returned => true,
            Whereabouts::Gone => {
                *turned_away = this_attempt;
                false
            }
        }
    }

    /// Records that the connection of a session is to be closed. Returns `false` if it is closing
    /// already, or its client has returned.
    pub fn turn_away(&self, id: SessionId, attachment: Attachment) -> bool {
        let mut state = self.state.lock();
        let Entry::Vacant(entry) = state.turned_away.entry(id) else { return false };
        entry.insert(TurnedAway { at: Instant::now(), attachment });
        true
    }

    /// Forgets the sessions that are gone, and returns the others.
    pub fn follow_sessions(&self) -> Vec<(SessionId, Whereabouts)> {
        let mut followed = Vec::new();
        self.state.lock().turned_away.retain(|id, turned_away| {
            let whereabouts = self.locate(*id, *turned_away);
            if whereabouts == Whereabouts::Gone {
                return false;
            }
            followed.push((*id, whereabouts));
            true
        });
        followed
    }

    /// A moving session keeps its time, so that its client does not wait twice.
    fn resume(&self, state: &mut State) {
        state.is_suspended = false;
        state.turned_away.retain(|id, turned_away| self.locate(*id, *turned_away) == Whereabouts::Moving);
    }

    fn locate(&self, id: SessionId, turned_away: TurnedAway) -> Whereabouts {
        self.consensus.read(|machine| turned_away.whereabouts(machine.session(id), self.member))
    }
}

impl TurnedAway {
    fn whereabouts(self, session: Option<&Session>, own: MemberId) -> Whereabouts {
        let Some(session) = session else { return Whereabouts::Gone };
        let has_reconnected = session.attachment != self.attachment;
        // Without a connection, the session would have expired by then.
        let is_recent = self.at.elapsed() < 2 * timeout(session);

        if has_reconnected && session.connection.member == own {
            Whereabouts::Returned
        } else if !has_reconnected && is_recent {
            Whereabouts::Moving
        } else {
            Whereabouts::Gone
        }
    }
}

fn timeout(session: &Session) -> Duration {
    Duration::from_millis(session.timeout_ms.into())
}
