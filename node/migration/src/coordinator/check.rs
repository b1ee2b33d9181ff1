//! Merges the findings of all members into one list for the check before a switch.
//!
//! Each member [compares](crate::review) its configuration with ZooKeeper's, and reports each
//! difference as a *finding*. This file lists a finding once even if several members have it, and
//! adds the problems that no member can see alone. A finding of the kind `Change` blocks the
//! switch.
use std::collections::{BTreeMap, BTreeSet};

use proto::MemberId;
use proto::server_line::is_wildcard;

use super::overview::Overview;
use crate::report::Report;
use crate::review::finding::{Finding, FindingKind};

/// The findings for the whole ensemble, with the changes last. `are_clients_prepared` is the
/// operator's assurance that clients will find members with new addresses.
pub(super) fn findings(overview: &Overview, are_clients_prepared: bool) -> Vec<Finding> {
    let mut members_by_finding: BTreeMap<&Finding, Vec<MemberId>> = BTreeMap::new();
    for report in overview.reports.values() {
        for finding in &report.findings {
            members_by_finding.entry(finding).or_default().push(report.member);
        }
    }

    let mut findings = Vec::new();
    for (Finding { kind, text }, members) in members_by_finding {
        let is_common = members.len() == overview.reports.len();
        findings.push(match kind {
            // New addresses block the switch only if no member takes over one of ZooKeeper's.
            FindingKind::NewAddress if are_clients_prepared => continue,
            FindingKind::NewAddress if is_common => {
                FindingKind::Change.with(format!("{text}. Then add --clients-prepared"))
            }
            FindingKind::NewAddress => {
                FindingKind::Note.with(format!("the members {members:?} take over no address of ZooKeeper"))
            }
            _ if is_common || *kind == FindingKind::Fact => kind.with(text),
            _ => kind.with(format!("members {members:?}: {text}")),
        });
    }

    // Add the problems that only a view of all members reveals.
    let change = |text| FindingKind::Change.with(text);
    let builds: BTreeSet<&str> = overview.reports.values().map(|report| report.build.as_str()).collect();
    if builds.len() > 1 {
        findings.push(change(format!(
            "the members differ: {builds:?}. Give them one version and `corral.featureLevelMax`"
        )));
    }

    let voters = overview.voters();
    if overview.reports.values().any(|report| report.voters != voters) {
        findings
            .push(change("the members name different voters: give them the same server lines".to_owned()));
    }

    let down = overview.members_except(Report::runs);
    if !down.is_empty() {
        findings.push(change(format!(
            "the members {down:?} do not answer: start them with `corral.migrateFrom`"
        )));
    }

    for (id, server) in overview.old_servers().iter().filter(|(_, server)| is_wildcard(&server.host)) {
        findings.push(change(format!(
            "ZooKeeper's server {id} is known only as {}: name its host in the file of `corral.migrateFrom`",
            server.host
        )));
    }

    findings.sort();
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::OldServer;
    use crate::report::Phase;

    /// The required changes after `alter` has modified member 3 of a healthy ensemble.
    fn changes(alter: impl Fn(&mut Report)) -> Vec<String> {
        let report = |member| Report {
            member,
            voters: [1, 2, 3].map(MemberId::new).into(),
            phase: Phase::Following,
            ..Report::default()
        };
        let mut overview =
            Overview { reports: [1, 2, 3].map(MemberId::new).map(|id| (id, report(id))).into() };

        alter(overview.reports.get_mut(&MemberId::new(3)).unwrap());
        let changes =
            findings(&overview, false).into_iter().filter(|finding| finding.kind == FindingKind::Change);
        changes.map(|finding| finding.text).collect()
    }

    #[test]
    fn only_differences_and_missing_members_are_to_be_changed() {
        assert_eq!(changes(|_| {}), [""; 0]);
        assert_eq!(changes(|report| report.findings = vec![FindingKind::NewAddress.with("")]), [""; 0]);
        assert_eq!(
            changes(|report| report.findings = vec![FindingKind::Change.with("a")]),
            ["members [3]: a"]
        );
        assert!(changes(|report| report.build = "other".to_owned())[0].starts_with("the members differ"));
        assert!(
            changes(|report| report.voters = [3].map(MemberId::new).into())[0].contains("different voters")
        );
        assert!(changes(|report| report.phase = Phase::Stopped)[0].contains("[3] do not answer"));
    }

    #[test]
    fn host_of_an_old_server_comes_from_a_member_that_knows_its_name() {
        let overview = |hosts: &[&str]| {
            let report = |(member, host): (MemberId, &&str)| {
                let mut report = Report { member, phase: Phase::Following, ..Report::default() };
                let server = OldServer { host: (*host).to_owned(), addresses: Vec::new(), is_voter: true };
                report.record.old_servers.insert(MemberId::new(1), server);
                (member, report)
            };
            Overview { reports: (1..).map(MemberId::new).zip(hosts).map(report).collect() }
        };

        assert_eq!(overview(&["0.0.0.0", "zoo1", "::"]).old_servers()[&MemberId::new(1)].host, "zoo1");
        assert_eq!(overview(&["zoo1", "localhost"]).old_servers()[&MemberId::new(1)].host, "zoo1");
        assert!(findings(&overview(&["0.0.0.0"; 2]), false)[0].text.contains("known only as 0.0.0.0"));
    }
}
