//! Chooses the next step of a switch or of the way back, from the members' reports alone.
//!
//! The coordinator remembers nothing. So a command that was interrupted can be repeated, also on
//! another host.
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
    /// Check, and arm all members.
    Arm,
    /// Stop all old servers but this leader.
    StopFollowers(MemberId),
    StopLeader(MemberId),
    /// Install the export of this member on the old servers, and then let all discard their data.
    HandOver(MemberId, Export),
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
    if reports().any(|report| report.has_data && report.record.is_retired) {
        return Step::Done;
    }
    if let Some(leader) = reports().find(|report| report.phase == Phase::Drained).and_then(|it| it.leader) {
        return Step::StopLeader(leader);
    }
    if overview.is_established() {
        let is_settled = reports().all(|report| !report.runs() || report.phase == Phase::Serving);
        return if is_settled && !zookeeper_serves { Step::Done } else { Step::Wait };
    }
    if reports().any(|report| report.phase == Phase::Deciding) {
        return Step::Wait;
    }
    if reports().any(|report| overview.holds_data(report)) {
        let unasked =
            overview.members(|it| it.runs() && !it.has_data && it.record.consent == Consent::Unasked);
        return if zookeeper_serves || unasked.is_empty() {
            Step::Wait
        } else {
            Step::Ask(Request::Join, unasked)
        };
    }
    if zookeeper_serves { towards_the_stop(overview) } else { towards_the_restart(overview) }
}

/// The step while ZooKeeper is down, and no member that answers has its data.
fn towards_the_restart(overview: &Overview) -> Step {
    // A member that does not answer may have taken over. So the others promise first not to join
    // it.
    let undecided = overview.members(|report| report.runs() && report.record.consent != Consent::Withdrawn);
    if overview.is_abandoned() {
        Step::StartZooKeeper
    } else if overview
        .is_majority(|it| !it.has_data && (it.runs() || it.record.consent == Consent::Withdrawn))
    {
        Step::Ask(Request::Cancel, undecided)
    } else {
        Step::Done
    }
}

/// The step while ZooKeeper serves. A switch begins only with all members.
fn towards_the_stop(overview: &Overview) -> Step {
    let all = |condition: &dyn Fn(&Report) -> bool| overview.members_except(condition).is_empty();
    let leader = overview.reports.values().find_map(|report| report.leader);
    match leader {
        _ if !all(&|report| report.runs() && report.phase != Phase::Waiting) => Step::Done,
        Some(id) if all(&|report| report.phase == Phase::Ready && report.leader == leader) => {
            Step::StopFollowers(id)
        }
        _ if all(&|report| matches!(report.phase, Phase::Ready | Phase::Following)) => Step::Arm,
        _ => Step::Wait,
    }
}

/// The next step towards ZooKeeper.
pub(crate) fn back(overview: &Overview) -> Step {
    if let Some(step) = discard_outdated(overview) {
        return step;
    }
    let holders = || overview.reports.values().filter(|report| overview.holds_data(report));
    let Some(cluster) = holders().map(|report| report.cluster().map(ClusterId::get)).max() else {
        return if overview.zookeeper_serves() { Step::Done } else { towards_the_restart(overview) };
    };
    let is_holder = |report: &Report| report.has_data && report.cluster().map(ClusterId::get) == cluster;
    let export = |report: &Report| {
        let export = if report.has_data { &report.export } else { &report.record.returned };
        export.clone().filter(|export| export.cluster == cluster)
    };
    if !overview.is_majority(|report| is_holder(report) && report.runs() || export(report).is_some()) {
        return Step::Done;
    }
    // ZooKeeper may have been started by hand after an interrupted command. Then `HandOver`
    // succeeds only if its servers have this export already.
    if overview.zookeeper_serves() && overview.can_resume() {
        return Step::Done;
    }
    let active = overview.members(|report| is_holder(report) && report.runs() && !report.record.is_retired);
    if !active.is_empty() {
        return Step::Ask(Request::Retire, active);
    }
    let is_unreleased = |report: &Report| report.has_data && !report.record.is_released;
    // With equal positions, an export that is installed already comes first.
    let exports = overview.reports.values().filter_map(|report| Some((export(report)?, report)));
    match exports.max_by_key(|(export, report)| (export.position, !report.has_data)) {
        _ if !overview.is_majority(|report| export(report).is_some()) => Step::Wait,
        // After this step Corral never serves again, so ZooKeeper may be started at any time.
        _ if !overview.is_majority(|report| export(report).is_some() && !is_unreleased(report)) => {
            Step::Ask(Request::Release, overview.members(|it| export(it).is_some() && is_unreleased(it)))
        }
        Some((newest, report)) if report.has_data => Step::HandOver(report.member, newest),
        newest => {
            let holders = overview.members(|report| is_holder(report) && report.runs());
            Step::Ask(Request::Discard(newest.map(|(export, _)| export)), holders)
        }
    }
}

fn discard_outdated(overview: &Overview) -> Option<Step> {
    let outdated = overview.members(|report| report.runs() && overview.is_outdated(report));
    (!outdated.is_empty()).then_some(Step::Ask(Request::Discard(None), outdated))
}
