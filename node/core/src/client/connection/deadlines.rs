//! Defines all deadlines of a connection, and the action at each of them.
//!
//! Each *pass*, one iteration of the connection's loop, compares all deadlines with its own clock.
//! The driver's timer only causes a pass. `due_at` says when each deadline is due, and `expire`
//! what happens then.
//!
//! The *lease* is the time for which the member may answer its client without a new confirmation
//! from the leader. To *touch* a session is to report it to the leader as active.

use proto::{Reply, Xid, Zxid};
use tokio::time::Instant;

use super::{Connection, Phase};
use crate::client::close::ConnectionEnd;
use crate::client::session_lease::Lease;
use crate::overload::budget::Account;
use crate::session::mailbox::CloseReason;

#[derive(Clone, Copy, Debug)]
enum Deadline {
    /// The session lease may have run out or been renewed.
    Lease,
    /// A closing connection drops what it has not sent.
    Close,
    /// The client has given no sign of life for its session timeout.
    Silence,
    /// The client has stopped within a message, and others may need its memory.
    Stall,
    /// The member has stopped reading the client's socket, and must keep its session alive.
    Touch,
    /// The member has not read the client's socket for its session timeout, because it has waited
    /// for memory. The client may be dead, and only its reconnect can show that it is not.
    MemoryWait,
    /// That wait has been long enough for a reply on credit.
    Overdue,
    /// The client has waited for a write for half of its timeout, and sends no pings meanwhile.
    SlowWrite,
    /// A ping waits behind other requests, and its client would soon give up.
    KeepAlive,
    /// New watches have waited long enough to share an fsync.
    WatchUpdate,
    /// The bytes of a write in flight stop counting against the connection's share of the log.
    WriteHold,
    /// A request asks again for a permit of `request_throttle_max_requests`.
    Throttle,
    /// The next refusals may be sent.
    Refusal,
}

const DEADLINES: [Deadline; 13] = [
    Deadline::Lease,
    Deadline::Close,
    Deadline::Silence,
    Deadline::Stall,
    Deadline::MemoryWait,
    Deadline::Overdue,
    Deadline::Touch,
    Deadline::SlowWrite,
    Deadline::KeepAlive,
    Deadline::WatchUpdate,
    Deadline::WriteHold,
    Deadline::Throttle,
    Deadline::Refusal,
];

impl Connection<'_> {
    /// Acts on each deadline that has passed.
    pub(super) fn check_deadlines(&mut self, now: Instant) -> Result<(), ConnectionEnd> {
        // A confirmation may arrive at any time, and the reply of `KeepAlive` needs the lease.
        self.check_lease(now);

        for deadline in DEADLINES {
            if self.due_at(deadline).is_some_and(|due| due <= now) {
                self.expire(deadline, now)?;
            }
        }
        Ok(())
    }

    /// The time of the next pass, if nothing else happens.
    pub(super) fn next_deadline(&self) -> Instant {
        let times = DEADLINES.into_iter().filter_map(|deadline| self.due_at(deadline));
        times.fold(self.lease.check_at(), Instant::min)
    }

    #[inline(always)]
    fn due_at(&self, deadline: Deadline) -> Option<Instant> {
        match (deadline, self.phase) {
            // These deadlines hold in every phase.
            (Deadline::Lease, _) => Some(self.lease.check_at()),
            (Deadline::WatchUpdate, _) => self.watch_updates.due_at,
            (Deadline::WriteHold, _) => self.log_share.deadline(),

            // For a closing connection, `Close` replaces all deadlines below.
            (Deadline::Close, Phase::Closing { until, .. }) => Some(until),
            (Deadline::Close, _) | (_, Phase::Closing { .. }) => None,

            (Deadline::Silence, _) => self.liveness.silent_at(),
            (Deadline::Stall, _) => self.liveness.stall_check_at(),
            (Deadline::MemoryWait, _) => self.liveness.memory_wait_ends_at(),
            (Deadline::Overdue, _) => self.liveness.overdue_at(),
            (Deadline::Refusal, _) => self.refusal_pace.paused_until,
            (Deadline::Touch, _) => self.liveness.touch_at(),
            (Deadline::SlowWrite, _)
                if self.pipeline.in_flight_count() == 0
                    && self.calls.barriers.is_empty()
                    && !self.awaits_added_watch() =>
            {
                None
            }
            (Deadline::SlowWrite, _) => self.liveness.slow_write_at(),
            (Deadline::Throttle, _) => self.permits.retry_at().map(Instant::from_std),
            (Deadline::KeepAlive, _) => {
                let may_send = || self.lease.is_valid() && self.outbox.is_all_sent();
                self.keep_alive.due_at().filter(|_| may_send())
            }
        }
    }

    /// Each action ends the connection, or moves or removes its deadline.
    fn expire(&mut self, deadline: Deadline, now: Instant) -> Result<(), ConnectionEnd> {
        match deadline {
            Deadline::Lease => self.check_lease(now),
            Deadline::Close => self.end_if_closing()?,
            Deadline::Silence => return Err(ConnectionEnd::SessionTimeout),
            Deadline::Stall => self.check_stall(now)?,
            Deadline::MemoryWait => return Err(ConnectionEnd::ClosedByServer(CloseReason::MemoryWait)),
            Deadline::Overdue => self.liveness.set_overdue(),
            Deadline::Refusal => self.refusal_pace.paused_until = None,
            Deadline::Touch => self.touch(),
            Deadline::SlowWrite => {
                self.liveness.count_slow_write();
                self.touch();
            }
            Deadline::KeepAlive => self.send_early_ping_reply(),
            Deadline::WatchUpdate => self.replicate_due_watches(now),
            Deadline::WriteHold => self.release_log_share(now),
            Deadline::Throttle => self.permits.end_stall_time(),
        }
        Ok(())
    }

    /// Closes the mailbox if the lease is lost.
    fn check_lease(&mut self, now: Instant) {
        // No leader can end a session that exists on this member only.
        let confirmed_at =
            if self.session.read_only { now } else { self.context.consensus.sessions_confirmed_at() };
        let lease = self.lease.check(now, confirmed_at);
        if lease != Lease::Lost || self.phase.is_closing() {
            return;
        }

        self.mailbox.close(CloseReason::NoLeader);
        if self.context.lost_lease_log.allows(&()) {
            tracing::warn!(
                unconfirmed_ms = (now - confirmed_at).as_millis() as u64,
                "no leader confirms that these sessions are alive: clients disconnected"
            );
        }
    }

    /// Ends the connection of a stalled client if others need its memory.
    fn check_stall(&mut self, now: Instant) -> Result<(), ConnectionEnd> {
        let has_given_up = self.liveness.check_stall(now);
        let must_yield = |account: &Account| {
            if has_given_up { account.exhausts_pool() } else { account.blocks_pool(now) }
        };

        // A client with one thread may not read its reply on credit, because it is held back.
        let blocks_others = has_given_up || !self.outbox.is_on_credit || self.outbox.has_replaced_value();
        let accounts = [&self.inbox.account, &self.inbox.upload];
        let mut accounts = accounts.into_iter().chain(blocks_others.then_some(&self.outbox.account));
        if accounts.any(must_yield) || self.mailbox.has_account(must_yield) {
            return Err(ConnectionEnd::ClosedByServer(CloseReason::Stalled));
        }
        Ok(())
    }

    /// Answers a ping out of order, with the zxid 0. The present zxid would promise events that are
    /// not sent yet, and that of the last reply may be older than an event that the client has
    /// received.
    fn send_early_ping_reply(&mut self) {
        self.keep_alive.answer_early();
        self.outbox.push_reply(Xid::PING, Zxid::ZERO, &Ok(Reply::Empty), None);
    }
}
