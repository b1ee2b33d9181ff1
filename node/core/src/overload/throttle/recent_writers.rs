//! Tracks which sessions wrote recently, to share the log fairly between connections.
//!
//! Writes in flight delay the next write of every other session. A session that writes alone may
//! fill the log. When others write too, its writes in flight count against its
//! [share](crate::overload::budget::LogShare).

use parking_lot::Mutex;
use proto::{SessionId, Zxid};

/// Number of transactions after which a write is no longer recent: a tenth of a second of small
/// writes at full speed, and a second of large ones, which take longer to complete.
const RECENT_TRANSACTIONS: u64 = 2_000;

/// The sessions that wrote last, on any member.
#[derive(Debug, Default)]
pub(crate) struct RecentWriters(Mutex<Option<LastWrite>>);

#[derive(Clone, Copy, Debug)]
struct LastWrite {
    session: SessionId,
    zxid: Zxid,
    /// The last write of another session.
    other_session: Option<Zxid>,
}

impl RecentWriters {
    /// Records that a write of this session was applied.
    pub(crate) fn record(&self, session: SessionId, zxid: Zxid) {
        let mut latest = self.0.lock();
        let other = match *latest {
            Some(before) if before.session == session => before.other_session,
            Some(before) => Some(before.zxid),
            None => None,
        };
        *latest = Some(LastWrite { session, zxid, other_session: other });
    }

    /// Returns whether another session has written recently.
    pub(crate) fn others_wrote(&self, session: SessionId) -> bool {
        match *self.0.lock() {
            None => false,
            Some(latest) if latest.session != session => true,
            Some(LastWrite { zxid, other_session: other, .. }) => {
                other.is_some_and(|other| zxid.get().saturating_sub(other.get()) < RECENT_TRANSACTIONS)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_writers_are_forgotten_after_a_while() {
        let [one, other] = [1, 2].map(SessionId::from_wire);
        let writers = RecentWriters::default();
        assert!(!writers.others_wrote(one), "no session has written");

        writers.record(one, Zxid::new(1));
        assert_eq!([one, other].map(|session| writers.others_wrote(session)), [false, true]);

        writers.record(other, Zxid::new(2));
        assert_eq!([one, other].map(|session| writers.others_wrote(session)), [true, true]);

        for zxid in 3..2 + RECENT_TRANSACTIONS {
            writers.record(one, Zxid::new(zxid));
            assert!(writers.others_wrote(one), "{zxid}");
        }

        writers.record(one, Zxid::new(2 + RECENT_TRANSACTIONS));
        assert_eq!([one, other].map(|session| writers.others_wrote(session)), [false, true]);
    }
}
