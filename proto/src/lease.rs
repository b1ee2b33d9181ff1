//! Divides the session timeout between a client, its member and the leader.
//!
//! A *renewal* is a time from which no leader ends the session within its timeout. A client trusts
//! each packet for two thirds of the timeout, even if no other follows. So its member may send
//! only in the first third after a renewal:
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

/// The silence of its own after which a client library pings.
pub const CLIENT_PINGS: Fraction = Fraction { sixths: 2 };

/// The silence of its member after which a client library gives up its connection and its locks.
pub const CLIENT_TRUSTS: Fraction = Fraction { sixths: 4 };

/// The age of a renewal up to which a member sends connect responses, replies and events.
pub const ANSWERS: Fraction = Fraction { sixths: WHOLE - CLIENT_TRUSTS.sixths };

/// For how long the member then waits for the next renewal.
pub const HOLDS: Fraction = Fraction { sixths: 1 };

/// The age of a renewal at which the member closes the connection.
pub const CLOSES: Fraction = Fraction { sixths: ANSWERS.sixths + HOLDS.sixths };

/// The silence by which a client has missed a ping, and its member tells each new leader so.
pub const PING_MISSED: Fraction = Fraction { sixths: CLIENT_PINGS.sixths + 1 };

/// The longest silence of a busy member while a ping waits. kazoo gives up when its next ping is
/// due.
pub const PING_ANSWERED: Fraction = Fraction { sixths: CLIENT_PINGS.sixths - 1 };

const _: () = {
    assert!(ANSWERS.sixths + CLIENT_TRUSTS.sixths <= WHOLE, "a client would trust an ended session");
    assert!(CLIENT_PINGS.sixths + CLIENT_TRUSTS.sixths <= WHOLE, "an event between pings would mislead");
    assert!(CLIENT_PINGS.sixths + CLOSES.sixths < WHOLE, "a client would have no time to move");
    assert!(3 * CLOSES.sixths > WHOLE, "a gap of a third of the timeout would close the connection");
    assert!(PING_MISSED.sixths < WHOLE, "a new leader would learn of a silence too late");
};
