//! Delivers applied transactions to watchers, and to the clients that sent them.
//!
//! Both happen while the replica is locked for writing. So a client receives an event before it can
//! read the new state, and the events of its own write before the reply.
mod interleaved_reads;
mod measurements;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consensus::Measurement;
use machine::{Action, Applied, Command, Machine, Outcome};
use proto::{Attachment, Code, Reply};
use runtime::log_limiter::LogLimiter;

use crate::overload::budget::PinnedValues;
use crate::overload::throttle::full_disks::FullDisks;
use crate::overload::throttle::limit_error;
use crate::overload::throttle::recent_writers::RecentWriters;
use crate::session::Registry;
use crate::session::mailbox::{CloseReason, ConnectResponse};
use crate::watch::{WATCHES_LEFT_OUT, WatchManager};
use node_security::audit::AuditLog;
use node_telemetry::metrics::Metrics;
use node_telemetry::recorder::Recorder;
use node_telemetry::stats::Stats;
use node_telemetry::stats::quota::QuotaLog;

/// Receives every applied transaction from `consensus`.
pub(crate) struct ApplyListener {
    /// Watches of the clients that are connected here.
    pub watches: Arc<WatchManager>,
    /// Connections of this member, and the sessions attached to them.
    pub registry: Arc<Registry>,
    /// The values of the tree that unsent replies refer to.
    pub(crate) pinned_values: Arc<PinnedValues>,
    /// Sessions that wrote recently.
    pub(crate) recent_writers: Arc<RecentWriters>,
    /// Learns whether the leader rejects writes for lack of disk space.
    pub(crate) full_disks: Arc<FullDisks>,
    /// The audit log, if it is enabled.
    pub audit: Option<Arc<AuditLog>>,
    /// Logs exceeded quotas.
    pub(crate) quota_log: QuotaLog,
    /// Limits the log lines about watches that could not be replicated.
    pub(crate) unreplicated_watch_log: LogLimiter<()>,
    /// Limits the log lines about slow syncs.
    pub(crate) slow_sync_log: LogLimiter<()>,
    /// Counts writes and log measurements.
    pub stats: Arc<Stats>,
    /// Keeps the facts that explanations need.
    pub recorder: Arc<Recorder>,
    /// Where the member's last run has left its records.
    pub(crate) records_file: PathBuf,
    /// All other metrics.
    pub metrics: Arc<Metrics>,
    /// The duration of a log sync above which a warning is logged.
    pub(crate) slow_sync_threshold: Duration,
}

impl consensus::ApplyListener for ApplyListener {
    fn loaded(&self, machine: &Machine) {
        self.recorder.resume_from(&self.records_file, machine);
    }

    fn applied(&self, machine: &Machine, command: &Command, applied: &Applied) {
        // Record the transaction first, so that a client that has its reply can find the records.
        if let Some(audit) = &self.audit {
            audit.applied(machine, command, applied);
        }
        self.count(machine, applied);
        self.recorder.applied(machine, command, applied);
        self.full_disks.applied(machine, command, applied);

        // Events precede the reply, because a client takes the zxid of a reply as seen.
        self.watches.trigger(applied.zxid, &applied.changes);
        self.watches.follow(machine);
        self.pinned_values.count_replaced(applied.changes.iter().map(|change| change.path.as_str()));
        self.reply(machine, command, applied);
    }

    fn reserve_for_snapshot(&self) -> Box<dyn Send> {
        Box::new(self.watches.reserve_for_snapshot())
    }

    fn measured(&self, measurement: Measurement) {
        self.record(measurement);
    }

    fn replaced(&self, old: &Machine, new: &Machine) {
        self.recorder.replaced(new);
        // In the same order as after an apply: events first, then replies.
        self.watches.snapshot_installed(old, new);
        self.watches.follow(new);
        self.pinned_values.count_all();
        self.registry.snapshot_installed(old, new);
    }
}

impl ApplyListener {
    /// Delivers the outcome to the connection that waits for it. This runs on every member, but
    /// only one of them has that connection.
    fn reply(&self, machine: &Machine, command: &Command, applied: &Applied) {
        let zxid = applied.zxid;
        match &applied.outcome {
            Outcome::Answered { session, attachment, seq, result } => {
                self.recent_writers.record(*session, zxid);

                let result_with = |code| result_for_port(command, result, code);
                let waiting = self.registry.write_applied(*session, *attachment, *seq, zxid, result_with);
                if let Some((reads, mailbox)) = waiting
                    && let Action::Write { identities, .. } = &command.action
                {
                    self.answer_reads(machine, *session, identities, &reads, &mailbox);
                }
            }
            &Outcome::Opened { session, connection, password, timeout_ms } => {
                let attachment = Attachment::new(1);
                self.registry.session_attached(
                    connection,
                    ConnectResponse { session, attachment, password, timeout_ms, read_only: false },
                );
            }
            &Outcome::Attached { session, attachment, connection, password, timeout_ms, previous: _ } => {
                self.registry.session_attached(
                    connection,
                    ConnectResponse { session, attachment, password, timeout_ms, read_only: false },
                );
            }
            Outcome::AttachRejected { connection, .. } => self.registry.connect_rejected(*connection),
            Outcome::Closed { session, attachment, seq, .. } => {
                self.registry.session_closed(*session, *attachment, *seq, zxid);
            }
            &Outcome::Fenced { session, attachment, .. } => {
                self.registry.close_attached(session, attachment, CloseReason::SessionMoved);
            }
            Outcome::WatchesUpdated { session, attachment, current, .. }
                if attachment == current && is_beyond_history(machine, command) =>
            {
                self.registry.close_attached(*session, *attachment, CloseReason::BeyondHistory);
            }
            Outcome::WatchesUpdated { session, attachment, number, current, late_watches, rejected } => {
                let late = late_watches.as_deref();
                let is_here =
                    self.registry.watch_update_applied(*session, *attachment, *number, *current, late);

                self.metrics.watches.left_out.inc_by(*rejected as u64);
                if is_here && *rejected > 0 && self.unreplicated_watch_log.allows(&()) {
                    tracing::warn!(%session, watches = rejected, "{WATCHES_LEFT_OUT}");
                }
            }
            &Outcome::ReconfigStarted { session, attachment } => {
                self.registry.reconfig_started(session, attachment);
            }
            // The command had no effect. Its client has its reply, or receives it from another
            // command.
            Outcome::Duplicate
            | Outcome::OutOfOrder
            | Outcome::Obsolete
            | Outcome::EventsConfirmed
            | Outcome::ZnodeExpired
            | Outcome::MemberListSet
            | Outcome::ClusterIdSet
            | Outcome::FeatureLevelRaised => {}
        }
    }
}

/// Whether an update has a persistent watch that is older than the history. The deletions in
/// between were dropped while no member knew of the watch, so its `addWatch` must not succeed.
fn is_beyond_history(machine: &Machine, command: &Command) -> bool {
    let Action::UpdateWatches { changes, .. } = &command.action else { return false };
    let mut added = changes.iter().filter(|change| change.is_set && !change.kind.is_one_shot());
    added.any(|watch| watch.zxid < machine.history_pruned_to())
}

/// The result of a write for a client whose port reports an exceeded limit as `limit_code`.
fn result_for_port(command: &Command, result: &Result<Reply, Code>, limit_code: Code) -> Result<Reply, Code> {
    if let Action::Write { operation, .. } = &command.action
        && let Some(write) = operation.write.as_ref()
        && let Some(translated) = limit_error::translate(limit_code, write, result)
    {
        return translated;
    }
    result.clone()
}

#[cfg(test)]
mod tests;
