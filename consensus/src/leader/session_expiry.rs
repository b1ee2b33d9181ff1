//! Ends the sessions of silent clients, while this member leads and clients can be served.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use machine::Machine;
use openraft::async_runtime::WatchReceiver;
use proto::limits::ENDING_ITEMS_MAX;
use proto::{Attachment, SessionId};
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

use super::backlog::Backlog;
use super::sequencer::{ProposalSender, Sequencer};
use super::session_tracker::{SessionClocks, SessionTracker};
use crate::apply::Raft;
use crate::election::leadership::Leadership;
use crate::entry;
use crate::raft::types::term_of;
use crate::replica::Replica;
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};
use crate::runtime::watch_channel;

/// Up to this number, sessions that expire together are logged one by one. For more, the log has
/// only their number, so that the cause stays visible.
const LOGGED_SESSIONS_MAX: usize = 10;

/// How often the leader looks whether a portion of expiries is applied.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// The task of a [`SessionTracker`].
pub(crate) struct SessionExpiry {
    pub(crate) tracker: Arc<SessionTracker>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) sequencer: Sequencer,
    pub(crate) raft: Raft,
}

impl SessionExpiry {
    /// Runs until Raft has stopped.
    pub(crate) async fn run(self, mut leadership: watch_channel::Receiver<Leadership>) {
        while let Ok(term) = leadership.wait_for(|now| now.is_self).await.map(|now| now.term) {
            self.replica.read(|machine| self.tracker.start_term(term, machine));
            let ended = async { leadership.wait_for(|now| !now.is_self || now.term != term).await.is_ok() };
            select(pin!(ended), pin!(self.expire_sessions(term))).await;
            *self.tracker.clocks.lock() = None;
        }
    }

    async fn expire_sessions(&self, term: u64) {
        let tracker = &*self.tracker;
        let (mut backlog, mut last_served) = (Backlog::default(), None::<Instant>);
        loop {
            sleep(tracker.touch_interval()).await;
            // Members answer no pings during a long apply, so it must delay this check too.
            self.replica.read(|_| ());
            let expired = tracker.clocks.lock().as_mut().and_then(|clocks| {
                let previous = last_served.take();
                let (served_at, committed_at) = self.service(term, clocks, &mut backlog)?;
                // This also finds a pause of this member, in which it has read no reports.
                let has_gap = previous.is_none_or(|previous| served_at - previous > tracker.delay_max());
                #[cfg(any(test, feature = "simulation"))]
                let has_gap = has_gap && !is_injected(Bug::SessionsAgeInOutage);
                let start = clocks.service.served_until;
                clocks.service.served_until = start.max(if has_gap { served_at } else { committed_at });
                clocks.service.gaps.extend((has_gap && start < served_at).then_some(start..served_at));
                last_served = Some(served_at);
                Some(clocks.take_expired(served_at, tracker.tick)).filter(|expired| !expired.is_empty())
            });
            if let Some((expired, sender)) = expired.zip(self.sequencer.try_sender()) {
                select(pin!(sender.ended()), pin!(self.propose_expiries(&sender, expired))).await;
            }
        }
    }

    /// Returns until when a quorum has answered and reported, and until when it has also committed.
    /// `None` if no member serves under this leader.
    ///
    /// A slow commit is not a gap, because a reconnect precedes the expiry in the log. But that
    /// entry may still be lost, so a gap that follows starts where the wait began.
    fn service(
        &self,
        term: u64,
        clocks: &SessionClocks,
        backlog: &mut Backlog,
    ) -> Option<(Instant, Instant)> {
        let (election, now) = (&self.tracker.election, Instant::now());
        let metrics = self.raft.metrics().borrow_watched().clone();
        let committed_at = backlog.stuck_since(&metrics).unwrap_or(now);
        let reported_at = election.voters().reached_by_quorum(|voter| clocks.reports_due.get(&voter))?;
        let answered_at = election.quorum(term).heard_at()? + election.timeouts.near().heartbeat;
        let served_at = now.min(*reported_at).min(answered_at);
        let serves = !election.leader_contact.is_transferred(term)
            && term_of(metrics.cluster_committed) == term
            && now - committed_at <= election.timeouts.patience();
        serves.then_some((served_at, committed_at.min(served_at)))
    }

    /// Proposes the end of these sessions in portions, so that writes enter the log in between.
    async fn propose_expiries(&self, sender: &ProposalSender, expired: Vec<(SessionId, Attachment)>) {
        let few = expired.len() <= LOGGED_SESSIONS_MAX;
        if !few {
            info!(sessions = expired.len(), "expiring many sessions at once");
        }
        let mut items = 0;
        for (session, attachment) in expired {
            if few {
                info!(%session, %attachment, "expiring session");
            } else {
                debug!(%session, %attachment, "expiring session");
            }
            items += self.replica.read(|machine| machine.items_of_session(session));
            if sender.push(entry::encode_expiry(session, attachment)).await.is_err() {
                return;
            }
            if items >= ENDING_ITEMS_MAX {
                let lives = |it: &Machine| it.session(session).is_some_and(|it| it.attachment == attachment);
                while self.replica.read(lives) {
                    sleep(EXPIRY_CHECK_INTERVAL).await;
                }
                items = 0;
            }
        }
    }
}
