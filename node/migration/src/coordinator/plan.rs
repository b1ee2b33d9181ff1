//! Chooses the next step of a switch or of a rollback, from the members' reports alone.
//!
//! The coordinator keeps no state. An interrupted command can therefore be repeated, even on
//! another host. Without failures, a switch from ZooKeeper to Corral takes these steps:
//!
//! 1. `Arm`: the members are told to *take over* when ZooKeeper stops, that is, to make their
//!    copies of its tree the data of a new ensemble.
//! 2. `StopFollowers`: ZooKeeper's leader loses its majority, and can commit nothing more.
//! 3. `StopLeader`, once a member has the last commit. The members take over.
//!
//! If no member could take over, the plan restarts ZooKeeper instead. A rollback to ZooKeeper takes
//! these steps:
//!
//! 1. `Ask(Retire)`: the members stop serving, and write their state as a snapshot, an *export*.
//! 2. `Ask(Release)`: they promise not to serve again.
//! 3. `HandOver`: ZooKeeper's servers get the newest export, and the members discard their data.
//! 4. `StartZooKeeper`.
use proto::ClusterId;
use proto::MemberId;

use super::overview::Overview;
use crate::record::{Consent, Export};
use crate::report::{Phase, Report, Request};

/// What the coordinator does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Send a request to these members.
    Ask(Request, Vec<MemberId>),
    /// Run the check, and arm all members.
    Arm,
    /// Stop all of ZooKeeper's servers but this leader.
    StopFollowers(MemberId),
    /// Stop this leader of ZooKeeper.
    StopLeader(MemberId),
    /// Install this member's export on ZooKeeper's servers, and then let all members discard their
    /// data.
    HandOver(MemberId, Export),
    /// Start all of ZooKeeper's servers.
    StartZooKeeper,
    /// Ask again, because the members are busy.
    Wait,
    /// Print the verdict.
    Done,
}

/// The next step towards Corral.
pub(crate) fn switch(overview: &Overview) -> Step {
    if let Some(step) = discard_outdated(overview) {
        return step;
    }

    let reports = || overview.reports.values();
    let zookeeper_serves = overview.zookeeper_serves();

    // A rollback has begun, so there is nothing to switch.
    if reports().any(|report| report.has_data && report.record.is_retired) {
        return Step::Done;
    }

    // A member has the leader's last commit, so the leader can be stopped.
    if let Some(leader) =
        reports().find(|report| report.phase == Phase::Drained).and_then(|report| report.leader)
    {
        return Step::StopLeader(leader);
    }

    // A majority has taken over. Wait until the members serve.
    if overview.is_established() {
        let is_settled = reports().all(|report| !report.runs() || report.phase == Phase::Serving);
        return if is_settled && !zookeeper_serves { Step::Done } else { Step::Wait };
    }

    // A takeover is in progress. Wait for the members that are still deciding, and let the others
    // join.
    if reports().any(|report| report.phase == Phase::Deciding) {
        return Step::Wait;
    }
    if reports().any(|report| overview.holds_data(report)) {
        let unasked = overview
            .members(|report| report.runs() && !report.has_data && report.record.consent == Consent::Unasked);
        return if zookeeper_serves || unasked.is_empty() {
            Step::Wait
        } else {
            Step::Ask(Request::Join, unasked)
        };
    }

    if zookeeper_serves { towards_the_stop(overview) } else { towards_the_restart(overview) }
}

/// The next step while ZooKeeper is down and no responding member has taken over.
fn towards_the_restart(overview: &Overview) -> Step {
    // A member that does not answer may have taken over. So before ZooKeeper is started, the others
    // must promise not to join that member.
    let undecided = overview.members(|report| report.runs() && report.record.consent != Consent::Withdrawn);
    let can_promise =
        |report: &Report| !report.has_data && (report.runs() || report.record.consent == Consent::Withdrawn);

    if overview.is_abandoned() {
        Step::StartZooKeeper
    } else if overview.is_majority(can_promise) {
        Step::Ask(Request::Cancel, undecided)
    } else {
        Step::Done
    }
}

/// The next step while ZooKeeper serves. A switch begins only if all members take part.
fn towards_the_stop(overview: &Overview) -> Step {
    let all = |condition: &dyn Fn(&Report) -> bool| overview.members_except(condition).is_empty();
    let leader = overview.reports.values().find_map(|report| report.leader);

    let all_take_part = all(&|report| report.runs() && report.phase != Phase::Waiting);
    let all_are_armed = all(&|report| report.phase == Phase::Ready && report.leader == leader);
    let all_have_a_copy = all(&|report| matches!(report.phase, Phase::Ready | Phase::Following));

    if !all_take_part {
        Step::Done
    } else if all_are_armed && let Some(leader) = leader {
        Step::StopFollowers(leader)
    } else if all_have_a_copy {
        Step::Arm
    } else {
        Step::Wait
    }
}

/// The next step towards ZooKeeper.
pub(crate) fn rollback(overview: &Overview) -> Step {
    if let Some(step) = discard_outdated(overview) {
        return step;
    }

    // A *holder* has the data of the newest takeover. Without one, only ZooKeeper's start is left.
    let with_data = overview.reports.values().filter(|report| overview.holds_data(report));
    let Some(cluster) = with_data.map(|report| report.cluster().map(ClusterId::get)).max() else {
        return if overview.zookeeper_serves() { Step::Done } else { towards_the_restart(overview) };
    };
    let is_holder = |report: &Report| report.has_data && report.cluster().map(ClusterId::get) == cluster;

    // A member that has already discarded its data remembers the export that ZooKeeper has
    // received.
    let export_of = |report: &Report| {
        let export = if report.has_data { &report.export } else { &report.record.returned };
        export.clone().filter(|export| export.cluster == cluster)
    };
    let has_export = |report: &Report| export_of(report).is_some();

    // A rollback needs a majority whose data is available.
    if !overview.is_majority(|report| (is_holder(report) && report.runs()) || has_export(report)) {
        return Step::Done;
    }

    // If ZooKeeper serves although it cannot have an export yet, it has its old data: give up. If
    // it may have one, it may have been started by hand after an interrupted command. `HandOver`
    // then succeeds only if its servers already have this export.
    if overview.zookeeper_serves() && overview.can_resume() {
        return Step::Done;
    }

    // First all members stop serving and export their state.
    let active = overview.members(|report| is_holder(report) && report.runs() && !report.record.is_retired);
    if !active.is_empty() {
        return Step::Ask(Request::Retire, active);
    }
    if !overview.is_majority(has_export) {
        return Step::Wait;
    }

    // Then a majority releases its data. After this step Corral never serves again, so ZooKeeper
    // may be started at any time.
    let may_serve_again = |report: &Report| report.has_data && !report.record.is_released;
    if !overview.is_majority(|report| has_export(report) && !may_serve_again(report)) {
        let unreleased = overview.members(|report| has_export(report) && may_serve_again(report));
        return Step::Ask(Request::Release, unreleased);
    }

    // Finally ZooKeeper gets the newest export, and the members discard their data. Among exports
    // of the same position, prefer that of a member without data, because it is already installed.
    let exports = overview.reports.values().filter_map(|report| Some((export_of(report)?, report)));
    match exports.max_by_key(|(export, report)| (export.position, !report.has_data)) {
        Some((newest, report)) if report.has_data => Step::HandOver(report.member, newest),
        installed => {
            let holders = overview.members(|report| is_holder(report) && report.runs());
            Step::Ask(Request::Discard(installed.map(|(export, _)| export)), holders)
        }
    }
}

/// The step that removes the data of a takeover that a majority will never join, if there is any.
fn discard_outdated(overview: &Overview) -> Option<Step> {
    let outdated = overview.members(|report| report.runs() && overview.is_outdated(report));
    (!outdated.is_empty()).then_some(Step::Ask(Request::Discard(None), outdated))
}
