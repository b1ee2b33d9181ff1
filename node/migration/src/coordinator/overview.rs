//! Draws conclusions about the whole ensemble from the reports of its members.
//!
//! The [plan](super::plan) and the verdict are built from these predicates. Some members may not
//! have answered, so a conclusion such as "ZooKeeper may be started" rests on a majority of the
//! voters.
//!
//! In a *takeover*, members turn their copies of ZooKeeper's tree into the data of a new ensemble.
//! Its cluster id tells one takeover from another, and contains ZooKeeper's last epoch. In a
//! *rollback*, members *retire* (stop serving), write an *export* (their state as a ZooKeeper
//! snapshot), and *release* it (promise not to serve again). [`report`](crate::report) has both
//! sequences.
use std::collections::{BTreeMap, BTreeSet};

use proto::ClusterId;
use proto::MemberId;
use proto::server_line::is_wildcard;
use zookeeper_data::convert::epoch_of;

use crate::old_servers::is_loopback;
use crate::record::{Consent, Export, OldServer};
use crate::report::{Phase, Report};

/// The reports of the members that have answered.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overview {
    pub(crate) reports: BTreeMap<MemberId, Report>,
}

impl Overview {
    /// The voters that any member names.
    pub(super) fn voters(&self) -> BTreeSet<MemberId> {
        self.reports.values().flat_map(|report| &report.voters).copied().collect()
    }

    /// The members whose report satisfies `condition`.
    pub(super) fn members(&self, condition: impl Fn(&Report) -> bool) -> Vec<MemberId> {
        self.reports.values().filter(|report| condition(report)).map(|report| report.member).collect()
    }

    /// The members whose report does not satisfy `condition`, including voters that have not
    /// answered.
    pub(super) fn members_except(&self, condition: impl Fn(&Report) -> bool) -> Vec<MemberId> {
        let all: BTreeSet<MemberId> = self.voters().into_iter().chain(self.reports.keys().copied()).collect();
        all.into_iter().filter(|id| !self.reports.get(id).is_some_and(&condition)).collect()
    }

    /// Whether a majority of the voters has answered with a report that satisfies `condition`.
    pub(super) fn is_majority(&self, condition: impl Fn(&Report) -> bool) -> bool {
        let voters = self.voters();
        2 * self.members(condition).iter().filter(|id| voters.contains(id)).count() > voters.len()
    }

    /// Whether a member follows ZooKeeper's leader, or has seen a server that accepts writes.
    pub(super) fn zookeeper_serves(&self) -> bool {
        self.reports.values().any(|report| report.follows() || report.zookeeper_serves_at.is_some())
    }

    /// The old voters that every following member reports as not serving.
    pub(super) fn old_voters_down(&self) -> BTreeSet<MemberId> {
        let followers = self.reports.values().filter(|report| report.follows());
        let down_by_member = followers.map(|report| report.old_voters_down.clone());
        // `&` intersects two sets.
        down_by_member.reduce(|one, other| &one & &other).unwrap_or_default()
    }

    /// Whether the members follow a leader that seems to have lost its majority, and none of them
    /// has noticed that yet.
    pub(super) fn follows_a_lone_leader(&self) -> bool {
        let voters = self.old_servers().values().filter(|server| server.is_voter).count();
        let has_noticed =
            |report: &Report| report.has_data || matches!(report.phase, Phase::Drained | Phase::Deciding);
        let has_lost_majority = 2 * self.old_voters_down().len() >= voters.max(1);
        has_lost_majority && !self.reports.values().any(has_noticed)
    }

    /// Whether a member has retired, or has already given up its data because ZooKeeper has an
    /// export.
    pub(crate) fn is_rolling_back(&self) -> bool {
        // A member that has been down may still name the export of an earlier rollback.
        let newest = self.reports.values().filter_map(Report::cluster).map(ClusterId::get).max();
        let is_current = |export: &Export| export.cluster >= newest;
        let mut records = self.reports.values().map(|report| &report.record);
        records.any(|record| record.is_retired || record.returned.as_ref().is_some_and(is_current))
    }

    /// Whether a majority still has its data and has not released it. In that case, ZooKeeper
    /// cannot have received an export.
    pub(crate) fn can_resume(&self) -> bool {
        self.is_majority(|report| report.has_data && !report.record.is_released)
    }

    /// Whether ZooKeeper serves in the epoch of an export, or a later one. A takeover skips at
    /// least 16 epochs, so ZooKeeper would be far behind with its data from before the switch.
    pub(super) fn zookeeper_serves_an_export(&self) -> bool {
        let mut pairs =
            self.reports.values().filter_map(|report| report.zookeeper_epoch.zip(report.export.as_ref()));
        let has_reached_export = pairs.any(|(zookeeper_epoch, export)| zookeeper_epoch >= export.epoch());
        has_reached_export && !self.can_resume()
    }

    /// ZooKeeper's servers, according to the most up-to-date member. A server often lists itself as
    /// `0.0.0.0` or `localhost`, so its host name may come from another member.
    pub(super) fn old_servers(&self) -> BTreeMap<MemberId, OldServer> {
        let newest = self.reports.values().max_by_key(|report| (report.zxid, report.record.epoch));
        let mut servers = newest.map(|report| report.record.old_servers.clone()).unwrap_or_default();

        for (id, server) in &mut servers {
            let known = self.reports.values().filter_map(|report| report.record.old_servers.get(id));
            let hosts = [&server.host].into_iter().chain(known.map(|other| &other.host));
            // Prefer a real name to a loopback address, and that to a wildcard.
            let best = hosts.min_by_key(|host| (is_wildcard(host), is_loopback(host))).cloned();
            server.host = best.unwrap_or_default();
        }
        servers
    }

    /// Whether a majority has the data of one takeover. Then Corral may have accepted writes.
    pub(super) fn is_established(&self) -> bool {
        let shares_data =
            |one: &Report| self.is_majority(|other| other.has_data && other.cluster() == one.cluster());
        self.reports.values().any(shares_data)
    }

    /// Whether a majority has promised to join no takeover. Then ZooKeeper may be started.
    pub(super) fn is_abandoned(&self) -> bool {
        self.is_majority(|report| !report.has_data && report.record.consent == Consent::Withdrawn)
    }

    /// Whether all members answer, and none of them has taken over or still could.
    pub(super) fn is_disarmed(&self) -> bool {
        let is_idle = |report: &Report| matches!(report.phase, Phase::Following | Phase::Searching);
        self.members_except(|report| is_idle(report) && !report.has_data).is_empty()
    }

    /// Whether `holder` has the data of a takeover that a majority will never join.
    pub(super) fn is_outdated(&self, holder: &Report) -> bool {
        let Some(cluster) = holder.cluster() else { return false };

        let will_never_join = |other: &Report| {
            if other.has_data {
                // It belongs to another takeover, which is at least as recent.
                other
                    .cluster()
                    .is_some_and(|theirs| theirs != cluster && epoch_of(theirs) >= epoch_of(cluster))
            } else {
                // It has promised not to join, or knows a later epoch of ZooKeeper.
                other.record.consent == Consent::Withdrawn || other.record.epoch > epoch_of(cluster)
            }
        };
        holder.has_data && self.is_majority(will_never_join)
    }

    /// Whether a member has data that is not outdated.
    pub(super) fn holds_data(&self, report: &Report) -> bool {
        report.has_data && !self.is_outdated(report)
    }
}
