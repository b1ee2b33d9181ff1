//! Rejects writes that add data while too few voters have disk space.
//!
//! Identical members fill their disks at about the same time, and a full disk cannot even log a
//! delete. So each member reports low disk space to the leader along with its session heartbeats. A
//! voter that is low on space does not count toward the majority that new data requires. Without
//! such a majority, the leader flags its entries as it does at the memory limit, and clients can
//! still delete data.
//!
//! A single low disk rejects nothing, or else one member could stop all writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use proto::MemberId;
use proto::limits::{DISK_CHECK_INTERVAL, DISK_REPORT_TICKS_MAX, LOW_DISK_LEADER_TIMEOUT};
use storage::disk_space::DiskSpace;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

use crate::election::leadership::while_leading;
use crate::leader::transfer::transfer_leadership_to;
use crate::node::RaftNode;

/// The voters' disk reports, and the verdict that this member derives from them while it leads.
#[derive(Debug)]
pub(crate) struct DiskLimit {
    own: Arc<DiskSpace>,
    /// Age above which a report no longer counts.
    report_age_max: Duration,
    reports: Mutex<DiskReports>,
    /// Notified when a report may change the verdict.
    reported: Notify,
    /// `None` until the first verdict of a term.
    is_full: Mutex<Option<bool>>,
}

#[derive(Debug)]
struct DiskReports {
    /// When this member became the leader. At first, members that have not reported are assumed to
    /// have space, unless the leader itself is low.
    since: Instant,
    by_member: BTreeMap<MemberId, DiskReport>,
}

#[derive(Clone, Copy, Debug)]
struct DiskReport {
    is_low: bool,
    at: Instant,
}

/// Whether the voters have space for new data.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    Sufficient,
    /// A majority has space, but the leader has none.
    LeaderLow,
    /// These voters lack space or are silent, and the others are not a majority.
    Full(BTreeSet<MemberId>),
}

impl DiskLimit {
    /// Creates the limit for a member with these disks and this `tickTime`.
    pub(crate) fn new(own: Arc<DiskSpace>, tick: Duration) -> Self {
        let reports = DiskReports { since: Instant::now(), by_member: BTreeMap::new() };
        Self {
            own,
            report_age_max: tick * DISK_REPORT_TICKS_MAX,
            reports: Mutex::new(reports),
            reported: Notify::new(),
            is_full: Mutex::default(),
        }
    }

    /// Records whether the disk of another member is low.
    pub(crate) fn record(&self, member: MemberId, is_low: bool) {
        let previous =
            self.reports.lock().by_member.insert(member, DiskReport { is_low, at: Instant::now() });

        let may_change_verdict = match previous {
            Some(previous) => previous.is_low != is_low,
            None => is_low || self.own.is_low(),
        };
        if may_change_verdict {
            self.reported.notify_one();
        }
    }

    /// Whether transactions that add data must be rejected.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.lock().unwrap_or_else(|| self.own.is_low())
    }

    /// Whether one of this member's disk writes is waiting for space.
    pub(crate) fn is_own_disk_full(&self) -> bool {
        self.own.status().is_full
    }

    fn start_term(&self) {
        let mut reports = self.reports.lock();
        reports.since = Instant::now();
        // The first reports of this term may have arrived already.
        reports.by_member.retain(|_, report| report.at.elapsed() < DISK_CHECK_INTERVAL);
    }

    /// Whether a member has reported that its disk is not low.
    fn has_reported_space(&self, member: MemberId) -> bool {
        self.reports.lock().by_member.get(&member).is_some_and(|report| !report.is_low)
    }

    /// Whether the last report of a member says that its disk is low.
    pub(super) fn has_reported_low(&self, member: MemberId) -> bool {
        self.reports.lock().by_member.get(&member).is_some_and(|report| report.is_low)
    }

    /// Decides whether enough voters have space. `configs` has two sets of voters during a
    /// membership change. `own` is the id of this member.
    fn judge(&self, own: MemberId, configs: &[BTreeSet<MemberId>]) -> Verdict {
        let is_low = self.own.is_low();
        let reports = self.reports.lock();
        let has_space = |id: MemberId| match reports.by_member.get(&id) {
            _ if id == own => !is_low,
            Some(report) => !report.is_low && report.at.elapsed() < self.report_age_max,
            None => !is_low && reports.since.elapsed() < self.report_age_max,
        };
        let is_any_low = is_low || reports.by_member.values().any(|report| report.is_low);
        let has_majority = |voters: &BTreeSet<MemberId>| {
            2 * voters.iter().filter(|id| has_space(**id)).count() > voters.len()
        };

        // Without a low disk, silent voters are no reason to reject anything.
        if is_any_low && !configs.iter().all(has_majority) {
            return Verdict::Full(configs.iter().flatten().copied().filter(|id| !has_space(*id)).collect());
        }
        if is_low { Verdict::LeaderLow } else { Verdict::Sufficient }
    }
}

/// The task that judges the disks while this member leads.
pub(crate) struct DiskLimitTask {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) limit: Arc<DiskLimit>,
}

impl DiskLimitTask {
    /// Runs until the member stops.
    pub(crate) async fn run(self) {
        while_leading(self.node.leadership.clone(), async move |term| {
            self.limit.start_term();
            term.run(self.enforce()).await;
            *self.limit.is_full.lock() = None;
        })
        .await;
    }

    async fn enforce(&self) {
        let mut ticks = tokio::time::interval(DISK_CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = Verdict::Sufficient;
        let mut low_since = None;
        let mut own_disk = self.limit.own.watch_low();

        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                _ = own_disk.changed() => {}
                () = self.limit.reported.notified() => {}
            }

            let (own, configs) = {
                let metrics = self.node.raft.metrics();
                let metrics = metrics.borrow_watched();
                (metrics.id, metrics.membership_config.membership().get_joint_config().clone())
            };
            let verdict = self.limit.judge(own, &configs);
            *self.limit.is_full.lock() = Some(matches!(verdict, Verdict::Full(_)));

            if verdict != last {
                log(&verdict);
            }
            let is_leader_low = verdict == Verdict::LeaderLow;
            last = verdict;
            if !is_leader_low {
                low_since = None;
                continue;
            }

            // A member compacts its log when it runs low on space, which usually fixes the problem.
            let low_for = low_since.get_or_insert_with(Instant::now).elapsed();
            if low_for >= LOW_DISK_LEADER_TIMEOUT || self.limit.own.is_running_out() {
                let has_space = |id| self.limit.has_reported_space(id);
                transfer_leadership_to(&self.node.raft, &self.node.election, has_space).await;
            }
        }
    }
}

fn log(verdict: &Verdict) {
    match verdict {
        Verdict::Full(members) => warn!(
            ?members,
            "too few voters have disk space: writes that add data are rejected until there is more. These \
             members are low on disk space or unreachable"
        ),
        Verdict::LeaderLow => info!("disk space low on the leader: transferring leadership if it stays low"),
        Verdict::Sufficient => info!("enough voters have disk space again: all writes are accepted"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::raft::types::member_ids;

    const LEADER: MemberId = MemberId::new(1);
    const TICK: Duration = Duration::from_secs(2);

    fn limit() -> DiskLimit {
        DiskLimit::new(Arc::default(), TICK)
    }

    #[tokio::test(start_paused = true)]
    async fn writes_need_a_majority_of_voters_with_disk_space() {
        let limit = limit();
        let voters = [member_ids([1, 2, 3])];
        assert_eq!(limit.judge(LEADER, &voters), Verdict::Sufficient);

        limit.record(MemberId::new(2), true);
        limit.record(MemberId::new(4), true);
        assert_eq!(limit.judge(LEADER, &voters), Verdict::Sufficient, "one voter and an observer may be low");

        limit.record(MemberId::new(3), true);
        assert_eq!(limit.judge(LEADER, &voters), Verdict::Full(member_ids([2, 3])));

        limit.record(MemberId::new(3), false);
        assert_eq!(limit.judge(LEADER, &voters), Verdict::Sufficient);

        let joint = [member_ids([1, 2, 3]), member_ids([1, 2])];
        assert_eq!(
            limit.judge(LEADER, &joint),
            Verdict::Full(member_ids([2])),
            "each configuration needs a majority"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn silent_voter_counts_as_low_only_beside_a_low_one() {
        let limit = limit();
        let voters = [member_ids([1, 2, 3])];
        limit.record(MemberId::new(2), false);

        tokio::time::advance(TICK * DISK_REPORT_TICKS_MAX).await;
        assert_eq!(limit.judge(LEADER, &voters), Verdict::Sufficient);

        limit.record(MemberId::new(2), true);
        assert_eq!(limit.judge(LEADER, &voters), Verdict::Full(member_ids([2, 3])));
    }
}
