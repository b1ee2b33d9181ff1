//! Holds the state that all client connections share.
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use consensus::Consensus;
use futures_util::future::BoxFuture;
use machine::Identities;
use node_config::Config;
use runtime::watch_channel;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::overload::budget::ClientBudget;
use crate::overload::throttle::full_disks::FullDisks;
use crate::overload::throttle::recent_writers::RecentWriters;
use crate::overload::throttle::requests::RequestThrottle;
use crate::serving::Serving;
use crate::session::Registry;
use crate::session::drain::Drain;
use crate::watch::{IdleWatchers, SentDeletions, UpdatePace, WatchManager};
use node_security::audit::AuditLog;
use node_security::auth::TicketChecker;
use node_telemetry::metrics::Metrics;
use node_telemetry::recorder::series::{HandOver, MemberEvent, MemberEventKind};
use node_telemetry::recorder::session_report::ReportContext;
use node_telemetry::recorder::{Moment, Recorder};
use node_telemetry::stats::Stats;
use node_telemetry::stats::leadership::LeadershipMetrics;

/// Answers the questions of `corral explain` that arrive on a client port.
pub trait Explainer: Send + Sync {
    /// Returns an [`Explanation`](proto::request::Explanation) as JSON, for a client with these
    /// identities. `question` is a route of the console with its query.
    fn explain(&self, question: String, client: Identities<'_>) -> BoxFuture<'static, Bytes>;
}

/// The state that all connections of this member share.
pub struct ServerContext {
    /// The configuration.
    pub config: Config,
    /// Proposes transactions, and reads the replicated state.
    pub consensus: Consensus,
    /// The watches of the clients that are connected here.
    pub watches: Arc<WatchManager>,
    /// The pace at which all connections together replicate their watches.
    pub(crate) watch_pace: parking_lot::Mutex<UpdatePace>,
    /// The progress of watchers that have no events.
    pub(crate) idle_watchers: IdleWatchers,
    /// The progress of watchers that receive deletions.
    pub(crate) sent_deletions: SentDeletions,
    /// The connections of this member, and the sessions attached to them.
    pub registry: Arc<Registry>,
    /// Whether an operator drains this member, and which clients it still accepts.
    pub drain: Drain,
    /// The sessions that wrote recently, on any member.
    pub(crate) recent_writers: Arc<RecentWriters>,
    /// Whether the leader rejects writes for lack of disk space.
    pub(crate) full_disks: Arc<FullDisks>,
    /// The limits on requests in flight of all clients.
    pub throttle: Arc<RequestThrottle>,
    /// The memory and the time that all connections share.
    pub budget: ClientBudget,
    /// Traffic and latencies of all connections.
    pub stats: Arc<Stats>,
    /// What this member has recently seen, for explanations.
    pub recorder: Arc<Recorder>,
    /// Set by the server before it accepts clients.
    pub explainer: OnceLock<Box<dyn Explainer>>,
    /// The audit log, if it is enabled.
    pub audit: Option<Arc<AuditLog>>,
    /// Checks Kerberos tickets, if Kerberos is configured.
    pub ticket_checker: Option<TicketChecker>,
    /// All other metrics.
    pub metrics: Arc<Metrics>,
    /// Permits for client connections, one for each file descriptor that nothing else needs.
    pub(crate) connection_permits: Arc<Semaphore>,
    /// Limits the lines about refused SASL logins, by cause and address.
    pub(crate) failed_sasl_log: runtime::log_limiter::LogLimiter<(String, proto::Text)>,
    /// Limits the lines about connections that close because no leader confirms their sessions.
    pub(crate) lost_lease_log: runtime::log_limiter::LogLimiter<()>,
    /// Limits the lines about each limit that clients reach.
    pub(crate) client_limit_log: runtime::log_limiter::LogLimiter<&'static str>,
    /// How long this member has been the leader.
    pub leadership: Arc<LeadershipMetrics>,
    /// Which requests this member serves.
    pub serving: watch_channel::Receiver<Serving>,
    /// When the member started, by the clock that simulations control.
    pub started: Instant,
    /// Cancelled when the member shuts down. No more connections are accepted then.
    pub shutdown: CancellationToken,
}

impl ServerContext {
    /// The memory of all requests, replies and queued events that the member counts at present.
    pub fn client_buffer_bytes(&self) -> usize {
        self.budget.used() + self.watches.queues.bytes()
    }

    /// The context for a session report that this member makes now.
    pub fn report_context(&self) -> ReportContext {
        let applied = self.consensus.read(Moment::of);
        ReportContext { boot: self.config.consensus.boot, applied, now: runtime::wall() }
    }

    /// Transfers leadership to a successor, and records why.
    ///
    /// # Errors
    /// Why the member remains the leader.
    pub async fn hand_over(
        &self,
        successor: proto::MemberId,
        cause: HandOver,
    ) -> Result<(), consensus::TransferRefusal> {
        let event = MemberEvent { time: runtime::wall(), kind: MemberEventKind::HandsOver(cause) };
        self.consensus.transfer_leadership_to(successor).await.map(|()| self.recorder.add_member_event(event))
    }

    /// Waits until the member accepts sessions. Returns false if the ensemble has had no leader for
    /// `wait_max`.
    pub async fn serves_within(&self, wait_max: Duration) -> bool {
        let mut serving = self.serving.clone();
        // By tokio's clock, which simulations control.
        let since = self.consensus.status().borrow().leaderless_since.map(Instant::from_std);
        let wait_max = wait_max.saturating_sub(since.map_or(Duration::ZERO, |since| since.elapsed()));
        let serves = serving.wait_for(|serving| *serving != Serving::No);
        matches!(timeout(wait_max, serves).await, Ok(Ok(_)))
    }
}
