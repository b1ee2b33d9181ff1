//! Divides the session timeout between a client, its member and the leader.
//!
//! A *renewal* is a moment after which no leader will end the session for one whole timeout. A
//! client trusts each packet for two thirds of the timeout, even if no other follows. So its member
//! may send only in the first third after a renewal:
//!
//! ```text
//! renewal        ANSWERS      CLOSES                             timeout
//! ├──── sends ──────┼── holds ───┼─────────────────────────────────┼─ the session may expire ─▶
//!                   ├─────────────── CLIENT_TRUSTS ────────────────┤
//! ```
//!
//! With a long timeout, the member holds and closes sooner, so that its client moves within
//! `syncLimit`.

use std::time::Duration;

/// A part of a session's timeout.
#[derive(Clone, Copy, Debug)]
pub struct Fraction {
    sixths: u32,
}

impl Fraction {
    /// This part of `timeout`.
    pub fn of(self, timeout: Duration) -> Duration {
        timeout * self.sixths / WHOLE
    }
}

const WHOLE: u32 = 6;

/// How long a client library stays idle before it pings.
pub const CLIENT_PINGS: Fraction = Fraction { sixths: 2 };

/// How long a client library waits for any packet before it gives up its connection and locks.
pub const CLIENT_TRUSTS: Fraction = Fraction { sixths: 4 };

/// The age of a renewal up to which a member sends connect responses, replies and events.
pub const ANSWERS: Fraction = Fraction { sixths: WHOLE - CLIENT_TRUSTS.sixths };

/// For how long the member then waits for the next renewal.
pub const HOLDS: Fraction = Fraction { sixths: 1 };

/// The age of a renewal at which the member closes the connection.
pub const CLOSES: Fraction = Fraction { sixths: ANSWERS.sixths + HOLDS.sixths };

/// The silence after which a client has missed a ping. Its member reports that to each new leader.
pub const PING_MISSED: Fraction = Fraction { sixths: CLIENT_PINGS.sixths + 1 };

/// How long a busy member may stay silent while a ping waits. kazoo gives up when its next ping is
/// due.
pub const PING_ANSWERED: Fraction = Fraction { sixths: CLIENT_PINGS.sixths - 1 };

const _: () = {
    assert!(ANSWERS.sixths + CLIENT_TRUSTS.sixths <= WHOLE, "a client would trust an ended session");
    assert!(CLIENT_PINGS.sixths + CLIENT_TRUSTS.sixths <= WHOLE, "an event between pings would mislead");
    assert!(CLIENT_PINGS.sixths + CLOSES.sixths < WHOLE, "a client would have no time to move");
    assert!(3 * CLOSES.sixths > WHOLE, "a gap of a third of the timeout would close the connection");
    assert!(PING_MISSED.sixths < WHOLE, "a new leader would learn of a silence too late");
};
