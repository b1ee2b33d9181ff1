//! Chooses the next step of a switch or of the way back, from the members' reports alone.
//!
//! The coordinator keeps no state. An interrupted command can therefore be repeated, even on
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
    /// Run the check, and arm all members.
    Arm,
    /// Stop all old servers but this leader.
    StopFollowers(MemberId),
    StopLeader(MemberId),
    /// Install this member's export on the old servers, and then let all members discard their
    /// data.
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

    // The way back has begun, so there is nothing to switch.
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

    // A takeover is in progress. Wait for open proofs, and let the other members join.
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

    if overview.is_abandoned() {
        Step::StartZooKeeper
    } else if overview.is_majority(|report| {
        !report.has_data && (report.runs() || report.record.consent == Consent::Withdrawn)
    }) {
        Step::Ask(Request::Cancel, undecided)
    } else {
        Step::Done
    }
}

/// The next step while ZooKeeper serves. A switch begins only if all members take part.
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

    // The way back needs a majority whose data is available.
    if !overview.is_majority(|report| is_holder(report) && report.runs() || export(report).is_some()) {
        return Step::Done;
    }

    // ZooKeeper may have been started by hand after an interrupted command. In that case,
    // `HandOver` succeeds only if its servers already have this export.
    if overview.zookeeper_serves() && overview.can_resume() {
        return Step::Done;
    }

    // First all members stop serving and export their state.
    let active = overview.members(|report| is_holder(report) && report.runs() && !report.record.is_retired);
    if !active.is_empty() {
        return Step::Ask(Request::Retire, active);
    }

    // Then a majority releases its data, ZooKeeper gets the newest export, and the members discard
    // theirs.
    let is_unreleased = |report: &Report| report.has_data && !report.record.is_released;
    // Among exports of the same position, prefer one that is already installed.
    let exports = overview.reports.values().filter_map(|report| Some((export(report)?, report)));
    match exports.max_by_key(|(export, report)| (export.position, !report.has_data)) {
        _ if !overview.is_majority(|report| export(report).is_some()) => Step::Wait,
        // After this step Corral never serves again, so ZooKeeper may be started at any time.
        _ if !overview.is_majority(|report| export(report).is_some() && !is_unreleased(report)) => Step::Ask(
            Request::Release,
            overview.members(|report| export(report).is_some() && is_unreleased(report)),
        ),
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
