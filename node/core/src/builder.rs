//! Builds the state that all connections share, and connects it to consensus.
//!
//! `consensus` needs the apply listener when it starts, and the connections need `consensus`. So
//! the parts of the apply listener are built first.
use std::sync::Arc;

use consensus::Consensus;
use consensus::{Role, Status};
use futures_util::future::BoxFuture;
use node_config::Config;
use node_security::audit::AuditLog;
use node_security::auth::TicketChecker;
use node_telemetry::metrics::Metrics;
use node_telemetry::recorder::{Recorder, saved};
use node_telemetry::stats::Stats;
use node_telemetry::stats::leadership::LeadershipMetrics;
use node_telemetry::stats::quota::QuotaLog;
use runtime::log_limiter::LogLimiter;
use runtime::watch_channel;
use runtime::watch_channel::Receiver;
use storage::offline::DataDirs;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::apply_listener::ApplyListener;
use crate::client::connections_max;
use crate::context::ServerContext;
use crate::overload::budget::ClientBudget;
use crate::overload::throttle::full_disks::FullDisks;
use crate::overload::throttle::recent_writers::RecentWriters;
use crate::overload::throttle::requests::RequestThrottle;
use crate::serving::{Serving, ServingMonitor};
use crate::session::Registry;
use crate::session::drain::Drain;
use crate::watch::{IdleWatchers, SentDeletions, UpdatePace, WatchManager, WatchMemory};

/// The parts that exist before consensus has started.
pub struct ServerBuilder {
    /// The configuration.
    pub config: Config,
    /// The audit log, if it is enabled.
    pub audit: Option<Arc<AuditLog>>,
    budget: ClientBudget,
    metrics: Arc<Metrics>,
    watches: Arc<WatchManager>,
    registry: Arc<Registry>,
    recent_writers: Arc<RecentWriters>,
    full_disks: Arc<FullDisks>,
    stats: Arc<Stats>,
    recorder: Arc<Recorder>,
}

impl ServerBuilder {
    /// Builds the parts for a configuration.
    pub fn new(config: Config) -> Self {
        let limit = config.consensus.state_bytes_max;
        Self::with_memory(config, ClientBudget::new(limit), WatchMemory::new(limit))
    }

    /// Like [`Self::new`], with the given memory for the buffers of connections and for watches.
    pub(crate) fn with_memory(config: Config, budget: ClientBudget, watch_memory: WatchMemory) -> Self {
        let metrics = Arc::new(Metrics::default());
        let recorder = Arc::new(Recorder::new(config.recorder_bytes, runtime::wall()));
        Self {
            watches: Arc::new(WatchManager::new(watch_memory, metrics.clone())),
            registry: Arc::new(Registry::new(config.member, config.consensus.boot)),
            recent_writers: Arc::default(),
            full_disks: Arc::new(FullDisks::new(config.consensus.state_bytes_max)),
            stats: Arc::new(Stats::new(recorder.clone())),
            recorder,
            audit: AuditLog::new(&config, metrics.audit_lines_lost.clone()).map(Arc::new),
            budget,
            metrics,
            config,
        }
    }

    /// Returns the apply listener that `consensus` calls after each apply.
    pub fn apply_listener(&self) -> Arc<dyn consensus::ApplyListener> {
        Arc::new(ApplyListener {
            watches: self.watches.clone(),
            registry: self.registry.clone(),
            pinned_values: self.budget.pinned_values.clone(),
            recent_writers: self.recent_writers.clone(),
            full_disks: self.full_disks.clone(),
            audit: self.audit.clone(),
            quota_log: QuotaLog::default(),
            stats: self.stats.clone(),
            recorder: self.recorder.clone(),
            records_file: saved::file_of(
                &DataDirs::of(&self.config.consensus).state,
                self.config.consensus.member,
            ),
            metrics: self.metrics.clone(),
            slow_sync_threshold: self.config.slow_sync_threshold,
            unreplicated_watch_log: LogLimiter::default(),
            slow_sync_log: LogLimiter::default(),
        })
    }

    /// Completes the server state. Also returns its background tasks, as one future that ends with
    /// the member.
    pub fn build(self, consensus: Consensus) -> (Arc<ServerContext>, BoxFuture<'static, ()>) {
        let Self { config, metrics, registry, .. } = self;

        let (serving_sender, serving) = watch_channel::channel(Serving::No);
        let monitor = ServingMonitor {
            registry: registry.clone(),
            read_only_mode: config.read_only_mode,
            serving: serving_sender,
        };
        let monitoring = monitor.run(consensus.status(), {
            let consensus = consensus.clone();
            move || consensus.unfinished_work().raft_thread
        });

        let leadership = Arc::new(LeadershipMetrics::default());
        let measuring_leadership =
            measure_leadership(consensus.status(), leadership.clone(), metrics.clone());
        consensus.read(|machine| self.watches.follow(machine));

        let shutdown = CancellationToken::new();
        let context = Arc::new(ServerContext {
            started: tokio::time::Instant::now(),
            throttle: Arc::new(RequestThrottle::new(config.throttle)),
            drain: Drain::new(config.member, consensus.clone()),
            ticket_checker: TicketChecker::start(&config.auth, metrics.kerberos_unchecked.clone()),
            config,
            consensus,
            registry,
            budget: self.budget,
            watches: self.watches,
            watch_pace: UpdatePace::new(tokio::time::Instant::now()).into(),
            idle_watchers: IdleWatchers::default(),
            sent_deletions: SentDeletions::default(),
            recent_writers: self.recent_writers,
            full_disks: self.full_disks,
            stats: self.stats,
            recorder: self.recorder,
            explainer: std::sync::OnceLock::new(),
            audit: self.audit,
            metrics,
            leadership,
            serving,
            connection_permits: Arc::new(Semaphore::new(connections_max())),
            failed_sasl_log: LogLimiter::default(),
            lost_lease_log: LogLimiter::default(),
            client_limit_log: LogLimiter::default(),
            shutdown: shutdown.clone(),
        });

        let shared = context.clone();
        let background_tasks = async move {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => {}
                () = shared.watches.queues.wake_readers() => {}
                () = shared.idle_watchers.run(&shared.consensus, shared.config.consensus.boot) => {}
                () = shared.sent_deletions.run(&shared.consensus) => {}
                // Both run until consensus stops.
                _ = async { tokio::join!(monitoring, measuring_leadership) } => {}
            }
        };
        (context, Box::pin(background_tasks))
    }
}

/// Records the metrics of elections until the consensus layer stops.
async fn measure_leadership(
    mut status: Receiver<Status>,
    leadership: Arc<LeadershipMetrics>,
    metrics: Arc<Metrics>,
) {
    loop {
        let Status { role, leader, leaderless_since, .. } = *status.borrow_and_update();
        let leaderless_since =
            leader.is_none().then(|| leaderless_since.unwrap_or_else(std::time::Instant::now));
        leadership.update(role == Role::Leader, leaderless_since, &metrics);

        if status.changed().await.is_err() {
            return;
        }
    }
}
