//! Summarizes a migration in one line: who serves, at which zxid, and what to do next.
//!
//! This *verdict* ends each run of `corral migrate --via`. It is derived from the members' reports,
//! through the predicates of [`Overview`]. In its texts, "the way back" is a rollback to ZooKeeper.
//! `docs/reference/migration.md` explains each verdict to the operator.
use proto::Zxid;

use super::overview::Overview;
use crate::report::{Phase, Report};

/// Who accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Serves {
    Corral,
    ZooKeeper,
    /// Split brain: ZooKeeper was started with its old data after the switch.
    Both,
    Nobody,
    /// The reports are inconclusive, or a rollback must be completed first.
    Undecided,
}

/// Who serves, and the line for the operator.
pub(super) fn verdict(overview: &Overview) -> (Serves, String) {
    let corral_serves = overview.reports.values().any(|report| report.phase == Phase::Serving);
    match (corral_serves, overview.zookeeper_serves()) {
        (true, false) => (Serves::Corral, with_corral(overview)),
        // No majority of the members is known to have taken over.
        (false, true) if !overview.is_established() => (Serves::ZooKeeper, with_zookeeper(overview)),
        (false, true) if overview.zookeeper_serves_an_export() => {
            let text = "UNFINISHED. ZooKeeper serves with Corral's data, which the members still hold. \
                        Repeat --back";
            (Serves::Undecided, text.to_owned())
        }
        (_, true) => (
            Serves::Both,
            "ZOOKEEPER SERVES AGAIN, and lacks all writes since the switch. Stop all its servers now. \
             What it has accepted since its start is only in its files: keep them"
                .to_owned(),
        ),
        (false, false) => match why_unknown(overview) {
            Some(reason) => (Serves::Undecided, format!("UNKNOWN. {reason}")),
            None => (Serves::Nobody, format!("NOBODY SERVES. {}", without_service(overview))),
        },
    }
}

/// Why the reports say nothing about who serves.
fn why_unknown(overview: &Overview) -> Option<String> {
    let ordinary = overview.members(|report| report.is_ordinary);
    if overview.reports.is_empty() {
        Some("No member has answered: correct the command of --via, or --members".to_owned())
    } else if !ordinary.is_empty() {
        Some(format!(
            "The members {ordinary:?} have finished their migration, or had none: use `corral health`"
        ))
    } else if overview.old_servers().is_empty() {
        Some("No member has followed ZooKeeper yet: start them with `corral.migrateFrom`".to_owned())
    } else {
        None
    }
}

/// The line if only Corral serves.
fn with_corral(overview: &Overview) -> String {
    let serving = overview.reports.values().filter(|report| report.phase == Phase::Serving);
    let zxid = serving.filter_map(|report| report.record.origin.as_ref()?.zxid).max().map(Zxid::new);
    let since =
        zxid.map(|zxid| format!(", with all of ZooKeeper's data up to zxid {zxid}")).unwrap_or_default();

    let not_serving = overview.members_except(|report| report.phase == Phase::Serving || report.is_ordinary);
    let todo = match &not_serving[..] {
        [] => "Nothing is left to do for the switch".to_owned(),
        others => format!(
            "The members {others:?} do not serve, or were not reached: start them, or read their logs"
        ),
    };
    format!("Corral serves{since}. {todo}. Never start ZooKeeper with its old data")
}

/// The line if only ZooKeeper serves.
fn with_zookeeper(overview: &Overview) -> String {
    let zxid = overview.reports.values().filter_map(|report| report.zxid).max().map(Zxid::new);
    let at = zxid.map(|zxid| format!(", at zxid {zxid}")).unwrap_or_default();

    let holders = overview.members(|report| report.has_data);
    let follows = |report: &Report| matches!(report.phase, Phase::Following | Phase::Ready);
    let others = overview.members_except(follows);
    let armed = overview.members(|report| report.phase == Phase::Ready);
    let todo = if !holders.is_empty() {
        format!("The members {holders:?} have data of an earlier attempt, which --switch and --back discard")
    } else if !armed.is_empty() {
        format!("The members {armed:?} take over when it stops: go on with --switch, or --cancel")
    } else if !others.is_empty() {
        format!("The members {others:?} do not follow it yet")
    } else {
        "All members follow it".to_owned()
    };

    let down = match &Vec::from_iter(overview.old_voters_down())[..] {
        [] => String::new(),
        down => format!(". Its servers {down:?} do not serve yet: see that they run"),
    };
    format!("ZooKeeper serves{at}{down}. {todo}")
}

/// The advice if neither ensemble serves.
fn without_service(overview: &Overview) -> String {
    let holders = overview.members(|report| overview.holds_data(report));
    let down = overview.members_except(Report::runs);
    let drained = overview.reports.values().find(|report| report.phase == Phase::Drained);

    if let Some(leader) = drained.and_then(|report| report.leader) {
        format!(
            "Stop ZooKeeper's server {leader}, and the members take over. Or run --cancel, and start \
             its followers"
        )
    } else if overview.is_abandoned() {
        "Start ZooKeeper, which has lost nothing".to_owned()
    } else if overview.is_rolling_back() {
        let or_cancel = if overview.can_resume() { ", or serve again with --cancel" } else { "" };
        let when =
            if overview.is_majority(Report::runs) { "" } else { " when a majority of the members runs" };
        format!("The way back is unfinished: repeat --back{when}{or_cancel}")
    } else if holders.is_empty() && overview.is_majority(Report::runs) {
        "No member that answers has taken over. Run --cancel, and then start ZooKeeper".to_owned()
    } else if holders.is_empty() {
        format!("Do not start ZooKeeper yet, because the members {down:?} may have taken over: start them")
    } else if down.is_empty() {
        format!("The members {holders:?} have ZooKeeper's data. Repeat --switch, or read the members' logs")
    } else {
        format!(
            "The members {holders:?} have ZooKeeper's data: start the members {down:?}, and repeat \
             --switch. If they cannot run, --cancel tells whether ZooKeeper may be started"
        )
    }
}

#[cfg(test)]
mod tests {
    use proto::MemberId;

    use super::*;
    use crate::record::{Export, MigrationRecord, OldServer};

    /// The verdict for three members that have followed three servers, each modified by `alter`.
    fn verdict_of(alter: impl Fn(&mut Report)) -> String {
        let server = OldServer { host: String::new(), addresses: Vec::new(), is_voter: true };
        let old_servers = [1, 2, 3].map(MemberId::new).map(|id| (id, server.clone())).into();
        let record = MigrationRecord { old_servers, ..MigrationRecord::default() };
        let report = |member| {
            let mut report = Report {
                member,
                voters: [1, 2, 3].map(MemberId::new).into(),
                record: record.clone(),
                ..Report::default()
            };
            alter(&mut report);
            (member, report)
        };
        verdict(&Overview { reports: [1, 2, 3].map(MemberId::new).map(report).into() }).1
    }

    #[test]
    fn nobody_is_said_to_serve_only_if_that_is_known() {
        assert!(verdict_of(|_| {}).starts_with("NOBODY SERVES"));
        assert!(
            verdict_of(|report| report.zookeeper_serves_at = Some(String::new()))
                .starts_with("ZooKeeper serves")
        );
        assert!(
            verdict_of(|report| report.is_ordinary = report.member == MemberId::new(1))
                .starts_with("UNKNOWN")
        );
        assert!(verdict_of(|report| report.record = MigrationRecord::default()).starts_with("UNKNOWN"));
        assert!(verdict(&Overview::default()).1.starts_with("UNKNOWN"));
    }

    #[test]
    fn zookeeper_beside_retired_members_is_judged_by_its_data() {
        let export =
            Export { cluster: None, position: (1, 1), zxid: 17 << 32, checksum: 0, warnings: Vec::new() };
        for (epoch, is_released, expected) in [
            (None, false, "serve again with --cancel"),
            (None, true, "unfinished: repeat --back"),
            (Some(2), true, "keep them"),
            (Some(18), false, "keep them"),
            (Some(18), true, "still hold. Repeat --back"),
        ] {
            let text = verdict_of(|report| {
                report.phase = Phase::Retired;
                report.has_data = true;
                report.export = Some(export.clone());
                report.zookeeper_serves_at = epoch.map(|_| String::new());
                report.zookeeper_epoch = epoch;
                report.record.is_retired = true;
                report.record.is_released = is_released;
            });
            assert!(text.ends_with(expected), "{text}");
        }
    }

    #[test]
    fn old_server_is_named_if_it_serves_for_no_member() {
        let text = verdict_of(|report| {
            report.phase = Phase::Following;
            report.old_voters_down = [report.member, MemberId::new(3)].into();
        });
        assert!(text.contains("Its servers [3] do not serve"), "{text}");
    }
}
