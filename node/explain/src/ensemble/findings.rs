//! Diagnoses each member: what is wrong with it, and how to fix that.
//!
//! Each problem is a [`Finding`]. The findings of a member come from the state that it reports or,
//! if it does not answer, from the error of the request.
use consensus::{ConnectionFailure, InspectError};
use node_core::stuck_work::WorkKind;
use node_telemetry::recorder::series::WriteStage;
use proto::MemberId;

use super::{MemberState, Roster};
use crate::answer::{Cell, Tone, format};

/// A mean fsync above this many microseconds is too slow for any kind of disk.
const SLOW_SYNC_MICROS: f32 = 100_000.0;

/// A certificate that expires within this many seconds must be renewed.
const CERTIFICATE_WARNING_SECONDS: i64 = 7 * 24 * 60 * 60;

/// The health label of a member on which client writes are blocked.
const WRITES_WAIT: &str = "writes wait";

/// The health label of a member that lost its log, as did a majority of the voters.
const LOGS_LOST: &str = "logs lost";

/// The health label of a member that is excluded from the ensemble.
const EXCLUDED: &str = "excluded";

/// The health label of a member that knows no leader.
const NO_LEADER: &str = "no leader";

/// One thing that is wrong with a member.
pub(super) struct Finding {
    /// A one- or two-word label for the member table.
    health: &'static str,
    tone: Tone,
    /// The rest of a sentence that starts with the member, as in "Member 1 …".
    pub(super) text: String,
    pub(super) remedy: String,
}

/// The findings of all members, with the likely root cause first.
pub(super) fn of_all(roster: &Roster) -> Vec<(MemberId, Finding)> {
    let silent = roster.missing.iter().filter(|(_, error)| **error != InspectError::OtherVersion);
    // Peers reject requests from a member that has not joined them. That member reports the cause
    // itself, so the rejections are not findings.
    let has_cause = roster.lone_snapshot_receiver().is_some() || roster.lone_outsider().is_some();
    // The exception is an address that leads to a member with the wrong `myid`, which only the peer
    // can detect.
    let is_expected =
        |error: &InspectError| matches!(error, InspectError::Rejected(reason) if !reason.contains("`myid`"));
    let silent = silent.filter(|(_, error)| !(has_cause && is_expected(error)));
    let silent = silent.map(|(id, error)| (*id, unresponsive_member(roster, *id, error)));

    let reported = roster.states.iter().flat_map(|(id, state)| {
        // A one-way link to an unresponsive member is reported as a finding of that member.
        let mut state = state.clone();
        state.overdue.retain(|(kind, _)| !roster.missing.keys().any(|to| *kind == WorkKind::OneWayLink(*to)));
        findings(&state).into_iter().map(|finding| (*id, finding))
    });

    let mut findings: Vec<(MemberId, Finding)> = silent.chain(reported).collect();
    // Blocked writes are a symptom of another finding, whereas lost logs cause all other findings.
    findings.sort_by_key(|(_, finding)| (finding.health == WRITES_WAIT, finding.health != LOGS_LOST));
    if roster.needs_operator() {
        findings.retain(|(_, finding)| finding.health != NO_LEADER);
    }
    findings
}

/// The finding for a member that did not answer.
fn unresponsive_member(roster: &Roster, id: MemberId, error: &InspectError) -> Finding {
    if let InspectError::Rejected(reason) = error {
        let remedy = "Check the addresses in the server lines, and query the other member with `--server`. \
                      Compare the data on both sides before you stop or wipe either.";
        let text = format!("rejects this member: {reason}");
        return Finding { health: "rejects", tone: Tone::Bad, text, remedy: remedy.to_owned() };
    }

    let unreachable = |failure: &ConnectionFailure| Finding {
        health: "no answer",
        tone: Tone::Bad,
        text: format!("is unreachable: {failure}"),
        remedy: failure.remedy().to_owned(),
    };
    // These failures are more informative than a one-way link, so they take precedence.
    if let InspectError::Unreachable(failure) = error
        && !matches!(
            failure,
            ConnectionFailure::Refused | ConnectionFailure::Silent | ConnectionFailure::Closed
        )
    {
        return unreachable(failure);
    }

    let overdue = roster.states.values().flat_map(|state| &state.overdue);
    let link = WorkKind::OneWayLink(id);
    if let Some(millis) = overdue.filter(|(kind, _)| *kind == link).map(|(_, millis)| *millis).max() {
        let (health, fault, tone, remedy) = describe_overdue(link);
        let duration = format::millis(millis);
        let text = format!("{fault}: connections to it have failed for {duration}, because {error}");
        return Finding { health, tone, text, remedy: remedy.to_owned() };
    }
    if let InspectError::Unreachable(failure) = error {
        return unreachable(failure);
    }

    let remedy =
        "Start the members that are down. If they are running, read their logs and check their peer ports.";
    Finding {
        health: "no answer",
        tone: Tone::Bad,
        text: format!("is not responding: {error}"),
        remedy: remedy.to_owned(),
    }
}

/// The label and the tone of a member's worst finding.
pub(super) fn health(state: &MemberState) -> (&'static str, Tone) {
    findings(state).first().map_or(("ok", Tone::Good), |worst| (worst.health, worst.tone))
}

/// Whether a member's fsyncs are too slow for any kind of disk.
pub(super) fn has_slow_disk(state: &MemberState) -> bool {
    state.stage(WriteStage::Fsync) > SLOW_SYNC_MICROS
}

/// The findings of a member, worst first.
fn findings(state: &MemberState) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut check = |applies: bool, health, tone, text: &str, remedy: &str| {
        found.extend(applies.then(|| Finding {
            health,
            tone,
            text: text.to_owned(),
            remedy: remedy.to_owned(),
        }));
    };

    let bad = Tone::Bad;
    let warning = Tone::Warning;
    let free_space = "Delete znodes or other files, or enlarge the disk. No restart is needed.";
    let disk = "Check the disk of `dataLogDir`, and what else writes to it.";
    let memory_share = state.memory_max.map_or(0, |max| state.memory * 100 / max.max(1));
    let sync = state.stage(WriteStage::Fsync);
    let certificate_left = state.certificate_seconds_left.unwrap_or(i64::MAX);

    // Lost or diverged data.
    let text = "has lost its log, as has a majority of the voters: acknowledged writes may be lost";
    let remedy =
        "Stop all members, and run `corral recover --force-new-ensemble` on the one with the newest data.";
    let remedy = state.not_ready_reason.as_ref().map_or(remedy, |(_, remedy)| remedy);
    check(state.is_majority_lost, LOGS_LOST, bad, text, remedy);

    for peer in &state.diverged_peers {
        let text = format!("has diverged from member {peer}: a disk was restored or copied");
        let remedy = "Start all voters; the leader then replaces the data of a diverged minority. If no \
                      leader is elected, stop them, and choose one with `corral recover \
                      --force-new-ensemble`.";
        check(true, "other history", bad, &text, remedy);
    }

    let remedy =
        "Run `corral digest`. Stop a member that differs, run `corral recover --even-if-well`, and start it.";
    check(
        state.other_data.contains(&state.id),
        "data differs",
        bad,
        "has data that differs from the majority's",
        remedy,
    );
    // Older builds report a difference without naming the member.
    let is_unnamed = state.members_differ && state.diverged_peers.is_empty() && state.other_data.is_empty();
    check(is_unnamed, "data differs", bad, "has found that the members have different data", remedy);

    let text = "has detected that the old ZooKeeper ensemble is serving again";
    check(state.zookeeper_serves, "split brain", bad, text, "Stop ZooKeeper: see docs/deploy/migration.md.");

    // Blocked work.
    check(state.is_disk_full, "disk full", bad, "is waiting for disk space", free_space);
    // A write that is waiting for free space does not mean that the disk is faulty.
    for (kind, millis) in state.overdue.iter().filter(|_| !state.is_disk_full) {
        let (health, fault, tone, remedy) = describe_overdue(*kind);
        let text = format!("{fault}: {} has been blocked for {}", kind.subject(), format::millis(*millis));
        if let WorkKind::OneWayLink(peer) = kind {
            let text = format!("cannot connect to member {peer}, although member {peer} can connect to it");
            check(true, health, tone, &text, remedy);
        } else if *kind == WorkKind::ClientWrite && state.leader.is_some() && !state.serves_writes {
            let remedy =
                "Check that large packets pass between the members. `corral explain writes` shows more.";
            check(true, health, bad, &format!("is not serving clients, and {text}"), remedy);
        } else {
            check(true, health, tone, &text, remedy);
        }
    }

    // Membership and leadership.
    let remedy = "Wait for the transfer; the member's log shows its progress. A restart would start it over.";
    check(state.receives_snapshot, "snapshot", warning, "is receiving a snapshot from the leader", remedy);

    let is_explained = state.not_ready_reason.is_some() || state.is_majority_lost;
    if let Some((cause, remedy)) = state.not_ready_reason.as_ref().filter(|_| !state.is_majority_lost) {
        let (health, tone) = match state.leader {
            _ if state.is_excluded => (EXCLUDED, bad),
            None => (NO_LEADER, bad),
            Some(_) => ("no vote", warning),
        };
        check(true, health, tone, cause, remedy);
    }
    let text = "is unknown to the other members";
    let remedy = "Add it with `corral member add LINE`, or stop it.";
    check(state.is_excluded && !state.receives_snapshot && !is_explained, EXCLUDED, bad, text, remedy);

    let remedy = match state.is_stuck() {
        true => "Repair the stalled members: an election needs a majority of working voters.",
        false => {
            "Check that a majority of the voters is running, and that they can reach each other's peer ports."
        }
    };
    check(
        state.leader.is_none() && !state.receives_snapshot && !is_explained,
        NO_LEADER,
        bad,
        "has no leader",
        remedy,
    );

    if let Some(caller) = state.foreign_caller.filter(|_| !is_explained) {
        let text = format!(
            "receives requests from member {caller} of another ensemble: both ensembles may be serving"
        );
        let remedy = "If members have returned after a forced new ensemble, stop them. Otherwise correct their server lines.";
        check(true, "other ensemble", warning, &text, remedy);
    }

    let text =
        "has moved its diverged data aside: it may contain acknowledged writes that the ensemble has lost";
    let remedy = "Save what you need from `diverged-*` in its `dataDir` and `dataLogDir`, and delete both: see docs/repair/disaster-recovery.md.";
    check(state.has_history_aside, "writes lost", warning, text, remedy);

    // Members that are behind, cannot vote or are draining.
    check(
        state.is_lagging && !state.receives_snapshot,
        "lagging",
        bad,
        "has lagged behind the leader for longer than syncLimit",
        disk,
    );

    let is_catching_up = state.leader.is_some()
        && !state.serves_writes
        && !state.is_excluded
        && !state.is_lagging
        && state.overdue.is_empty();
    let remedy = "Do not stop another member until this one has caught up.";
    check(is_catching_up, "catching up", warning, "is catching up, and is not serving clients yet", remedy);

    let remedy = "Make sure that all other voters are up: a member with a new log cannot vote before it has reached them. Do not replace another disk until then.";
    check(
        state.lacks_vote && !is_explained,
        "no vote",
        warning,
        "has a new log, and cannot vote yet",
        remedy,
    );

    let remedy = "After the maintenance, restart the member or run `corral drain --undo MEMBER`.";
    check(
        state.is_draining,
        "draining",
        warning,
        "is draining: its clients are moving to the other members",
        remedy,
    );

    // Resources and certificates.
    let text = format!("is low on disk space: {} free", Cell::Bytes(state.disk_free.unwrap_or_default()));
    check(state.is_disk_low && !state.is_disk_full, "disk low", warning, &text, free_space);

    let text = format!("uses {memory_share} % of its memory limit");
    check(state.lacks_memory(), "memory", warning, &text, "Delete znodes, or raise `corral.memoryMaxMiB`.");
    let remedy = "Raise `corral.memoryMaxMiB`, or stop a client with many watches: `corral sessions` counts them. \
                  Then restart the applications whose watches were rejected.";
    check(state.rejects_watches, "watches", warning, "has rejected watches for lack of memory", remedy);

    let text = format!("has a slow disk: an fsync takes {}", format::micros(sync));
    check(has_slow_disk(state), "slow disk", warning, &text, disk);

    let text = "has faulty certificate files";
    let remedy = "Correct the files before the next restart: see its log.";
    check(state.has_faulty_certificates, "certificate", warning, text, remedy);

    let text = match certificate_left {
        ..=0 => "has an expired certificate".to_owned(),
        left => format!("has a certificate that expires in {}", format::millis(left.saturating_mul(1_000))),
    };
    let remedy = "Renew the certificate. The member reads the new files by itself.";
    check(certificate_left < CERTIFICATE_WARNING_SECONDS, "certificate", warning, &text, remedy);
    found
}

/// Describes overdue work. Returns the health label, the problem, its tone and the remedy.
fn describe_overdue(kind: WorkKind) -> (&'static str, &'static str, Tone, &'static str) {
    let disk = "Check that disk and its controller or volume. Do not stop another member in the meantime.";
    match kind {
        WorkKind::LogSync | WorkKind::StateWrite => ("disk hangs", "has a stalled disk", Tone::Bad, disk),
        WorkKind::RaftThread => {
            let remedy = "Check the member's CPU limit, and whether its host is swapping. If the problem persists, restart the member.";
            ("blocked", "has a blocked thread", Tone::Bad, remedy)
        }
        WorkKind::OneWayLink(_) => {
            let remedy = "Members must reach each other's peer ports in both directions. Check the addresses in the server lines, and firewalls.";
            ("one-way link", "has a one-way link", Tone::Bad, remedy)
        }
        WorkKind::AuditWrite => {
            let remedy = "Check the disk of the audit log. The member keeps serving, and drops lines when its buffer is full.";
            ("audit hangs", "cannot write its audit log", Tone::Warning, remedy)
        }
        WorkKind::LogOutput => {
            let remedy =
                "Check the program that reads the member's standard error. The member keeps serving.";
            ("log blocked", "has a blocked log output", Tone::Warning, remedy)
        }
        WorkKind::TicketCheck => {
            let remedy = "The member's log has the cause. Repair its keytab, which needs no restart.";
            ("no Kerberos", "cannot check Kerberos tickets", Tone::Warning, remedy)
        }
        WorkKind::ClientWrite => (
            WRITES_WAIT,
            "has blocked writes",
            Tone::Warning,
            "`corral explain writes` shows what they are waiting for.",
        ),
    }
}
