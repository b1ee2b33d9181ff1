//! Expires the sessions of silent clients, while this member leads and clients can be served.
//!
//! This file is the periodic task. The decision whether a session has expired is
//! `SessionClocks::has_expired` in `session_tracker/mod.rs`, and `session_clock.rs` computes the
//! deadline. Several times a second, the task:
//!
//! 1. Finds the latest time at which the ensemble is known to have served clients.
//! 2. Adds that time to the *service record*. If too much time has passed since the last check, it
//!    records a *gap*: an outage, during which sessions do not age.
//! 3. Asks the [`SessionTracker`] which sessions have expired by that time.
//! 4. Proposes their expiry. A session ends only when that entry is applied.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::select;
use machine::{Machine, Session};
use openraft::async_runtime::WatchReceiver;
use proto::limits::ENDING_ITEMS_MAX;
use proto::{Attachment, SessionId};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::watch_channel;
use storage::entry;
use tokio::time::Instant;
use tracing::{debug, info};

use super::backlog::Backlog;
use super::sequencer::{ProposalSender, Sequencer};
use super::session_tracker::SessionTracker;
use crate::election::leadership::{Leadership, while_leading};
use crate::node::RaftNode;

const EXPIRING: &str = "expiring session: no member has heard from its client within the timeout";

/// Up to this number, sessions that expire together are logged one by one. For more, the log has
/// only their number, so that the cause stays visible.
const LOGGED_SESSIONS_MAX: usize = 10;

/// The task that proposes the expiry of the sessions that a [`SessionTracker`] finds expired.
pub(crate) struct SessionExpiry {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) tracker: Arc<SessionTracker>,
    pub(crate) sequencer: Sequencer,
}

impl SessionExpiry {
    /// Runs until Raft has stopped.
    pub(crate) async fn run(self, leadership: watch_channel::Receiver<Leadership>) {
        while_leading(leadership, async move |term| {
            self.node.replica.walk(|machine| self.tracker.start_term(term.number, machine));
            term.run(self.expire_sessions(term.number)).await;
            *self.tracker.clocks.lock() = None;
        })
        .await;
    }

    async fn expire_sessions(&self, term: u64) {
        let tracker = &*self.tracker;
        let mut backlog = Backlog::default();
        let mut served_at = None;
        loop {
            tracker.election.metronome().next_beat(tracker.touch_interval()).await;
            // Members answer no pings during a long apply, so it must delay this check too.
            self.node.replica.read(|_| ());

            let stuck_since = backlog.stuck_since(&self.node.raft.metrics().borrow_watched());
            let previous = std::mem::replace(&mut served_at, self.served_at(term));
            let Some(served_at) = served_at else { continue };

            // This also detects a pause of this process, during which it read no reports.
            let has_gap = previous.is_none_or(|previous| served_at - previous > tracker.delay_max());
            #[cfg(any(test, feature = "simulation"))]
            let has_gap = has_gap && !is_injected(Bug::SessionsAgeInOutage);

            let expired = self.advance_clocks(served_at, has_gap, stuck_since);
            if let Some(sender) = self.sequencer.try_sender()
                && !expired.is_empty()
            {
                select(pin!(sender.ended()), pin!(self.propose_expiries(&sender, expired))).await;
            }
        }
    }

    /// Extends the service record up to `served_at`, and returns the expired sessions.
    /// `stuck_since` is the time since which this leader has committed none of its waiting entries.
    fn advance_clocks(
        &self,
        served_at: Instant,
        has_gap: bool,
        stuck_since: Option<Instant>,
    ) -> Vec<(SessionId, Attachment)> {
        let mut clocks = self.tracker.clocks.lock();
        let Some(clocks) = clocks.as_mut() else { return Vec::new() };

        // The record stands still while a promise to a reconnecting client depends on where it
        // ends. See `session_tracker/renewal.rs`.
        if has_gap {
            clocks.service.end_gap(served_at);
        } else if !clocks.has_open_renewals(served_at) {
            // A slow commit is not a gap. But a reconnect that waits for it may still be lost, so a
            // gap that follows starts where the wait began.
            clocks.service.extend(stuck_since.map_or(served_at, |since| since.min(served_at)));
        }

        clocks.take_expired(served_at, self.tracker.tick)
    }

    /// The latest time at which the ensemble is known to have served. `None` if it is not serving.
    fn served_at(&self, term: u64) -> Option<Instant> {
        let election = &self.tracker.election;
        let quorum = self.tracker.service(term)?;
        let served_at = Instant::now().min(quorum.heard_at()? + election.timeouts().near().heartbeat);

        // A leader to which no quorum can connect hands over. But its followers take a while to
        // detect that, and their clients' sessions must not age in the meantime. So while a
        // handover is possible, the service counts only as long as the reports of a quorum are not
        // overdue.
        let may_await_handover = quorum.has_quorum_without_leader() && !quorum.is_out_of_reach();
        if !may_await_handover {
            return Some(served_at);
        }

        let voters = election.voters();
        let clocks = self.tracker.clocks.lock();
        let reports_due = &clocks.as_ref()?.reports_due;
        let reachable_until = voters.reached_by_quorum(|voter| reports_due.get(&voter).copied())?;
        Some(served_at.min(reachable_until))
    }

    /// Proposes the expiry of these sessions. Whenever they add up to `ENDING_ITEMS_MAX` ephemeral
    /// znodes and watches, it waits until they are applied, so that client writes enter the log in
    /// between.
    async fn propose_expiries(&self, sender: &ProposalSender, expired: Vec<(SessionId, Attachment)>) {
        let logs_each = expired.len() <= LOGGED_SESSIONS_MAX;
        if !logs_each {
            info!(sessions = expired.len(), "expiring many sessions at once");
        }

        let mut items = 0;
        for (session, attachment) in expired {
            let describe = |state: &Session| (state.timeout_ms, state.address.to_string());
            let (timeout_ms, address) =
                self.node.replica.read(|machine| machine.session(session).map(describe)).unzip();
            if logs_each {
                info!(%session, timeout_ms, address, %attachment, "{EXPIRING}");
            } else {
                debug!(%session, timeout_ms, address, %attachment, "{EXPIRING}");
            }

            items += self.node.replica.read(|machine| machine.items_of_session(session));
            if sender.push(entry::encode_expiry(session, attachment)).await.is_err() {
                return;
            }

            if items >= ENDING_ITEMS_MAX {
                let has_ended_or_moved = |machine: &Machine| {
                    machine.session(session).is_none_or(|current| current.attachment != attachment)
                };
                self.node.replica.wait_for(has_ended_or_moved).await;
                items = 0;
            }
        }
    }
}
