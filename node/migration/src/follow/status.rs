//! Reports the state of a member that follows ZooKeeper, in its output and for `--status`.
//!
//! The report has the phase, the size of the member's copy, its lag, and the operator's next step:
//!
//! ```text
//! following   zxid 0x100000003, 5 znodes, 0 sessions, no digest to compare, leader 3, lag 1 ms
//! ```
use std::time::{Duration, Instant};

use super::attempt::Attempt;
use super::follower::Progress;
use super::takeover_search::Sighting;
use crate::process::Process;
use crate::record::Consent;
use crate::report::{Phase, Report};
use crate::review::describe;

/// How often the report is refreshed within a phase, and how often it is printed.
pub(super) const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const PRINT_INTERVAL: Duration = Duration::from_secs(60);

/// The last report.
pub(super) struct Status {
    pub(super) report: Report,
    published_at: Instant,
    printed_at: Instant,
}

impl Status {
    pub(super) fn new(process: &Process<'_>) -> Self {
        let now = Instant::now();
        Self { report: Report::new(process.config, Phase::Stopped), published_at: now, printed_at: now }
    }

    /// Publishes the report if it is due, if `is_urgent`, or if the phase or the serving ZooKeeper
    /// server has changed. `attempt` exists while the member is armed, that is, will take over when
    /// ZooKeeper stops.
    pub(super) fn update(
        &mut self,
        process: &Process<'_>,
        phase: Phase,
        progress: &Progress,
        attempt: Option<&Attempt>,
        is_urgent: bool,
    ) {
        let serves_at = match &progress.sighting {
            Some(Sighting::ZooKeeper(address)) => Some(address),
            _ => None,
        };
        let report = &mut self.report;
        let is_new_phase = report.phase != phase;
        let has_changed = is_new_phase || report.zookeeper_serves_at.as_ref() != serves_at;
        if !has_changed && !is_urgent && self.published_at.elapsed() < STATUS_INTERVAL {
            return;
        }

        let connection = progress.connection.as_ref().filter(|connection| connection.is_open());
        report.phase = phase;
        report.zookeeper_serves_at = serves_at.cloned();
        report.zxid = progress.mirror.as_ref().map(|mirror| mirror.last_zxid().get());
        report.leader =
            attempt.map(|attempt| attempt.leader).or(connection.map(|connection| connection.leader));

        let mut facts = Vec::from_iter(progress.mirror.as_ref().map(describe));
        facts.extend(connection.map(|connection| {
            format!("leader {}, lag {} ms", connection.leader, connection.lag.as_millis())
        }));
        if phase == Phase::Searching {
            let hosts: Vec<_> = progress.servers.values().map(|server| server.host.as_str()).collect();
            facts.push(format!("no leader among {}", hosts.join(", ")));
        }
        let facts = Some(facts.join(", ")).filter(|facts| !facts.is_empty());
        let advice = advice(phase, attempt, process.record.consent);
        report.details = facts.into_iter().chain(advice).collect::<Vec<_>>().join("; ");

        process.control.publish(report);
        self.published_at = Instant::now();
        if is_new_phase || self.printed_at.elapsed() >= PRINT_INTERVAL {
            self.printed_at = Instant::now();
            (process.print)(&report.summary());
        }
    }
}

/// What the operator must do in this phase.
fn advice(phase: Phase, attempt: Option<&Attempt>, consent: Consent) -> Option<String> {
    match (phase, attempt) {
        (Phase::Ready, Some(attempt)) => Some(format!(
            "when all members are ready, stop the servers {:?}, then the leader. To go back: --cancel",
            Vec::from_iter(&attempt.watch.followers)
        )),
        (Phase::Drained, Some(attempt)) => Some(format!("stop the leader, server {}, now", attempt.leader)),
        (Phase::Waiting, _) => Some(format!(
            "this member has followed ZooKeeper, and waits for {} that has taken over. To follow again, set \
             `corral.migrateFrom`. To end the migration, delete `dataDir/migration` and start it again",
            if consent == Consent::Withdrawn { "a majority" } else { "one" }
        )),
        _ => None,
    }
}
