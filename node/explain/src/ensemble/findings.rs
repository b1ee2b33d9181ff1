//! Diagnoses each member: what is wrong with it, and how to fix that.
//!
//! Each problem is a [`Finding`]. The findings of a member come from the state that it reports or,
//! if it does not answer, from the error of the request. The [`Roster`] has both. Work is *overdue*
//! if it has been blocked for too long, such as an fsync that does not return.
use consensus::{ChangeObstacle, ConnectionFailure, InspectError};
use node_core::stuck_work::WorkKind;
use node_telemetry::recorder::series::WriteStage;
use proto::MemberId;

use super::roster::Roster;
use super::state::MemberState;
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

/// The remedy for a disk that is full or nearly full.
const FREE_SPACE: &str = "Enlarge the disk, or delete files of other programs, but nothing in `log` or `state`. Deleting \
     unused znodes helps only while writes still succeed. No restart is needed.";

/// The remedy for a member that is slow or behind.
const CHECK_LOG_DISK: &str = "Check the disk of `dataLogDir`, and what else writes to it.";

/// One thing that is wrong with a member.
pub(super) struct Finding {
    /// A one- or two-word label for the member table.
    health: &'static str,
    tone: Tone,
    /// The rest of a sentence that starts with the member, as in "Member 1 …".
    pub(super) text: String,
    /// What the operator should do.
    pub(super) remedy: String,
}

impl Finding {
    fn new(health: &'static str, tone: Tone, text: &str, remedy: &str) -> Self {
        Self { health, tone, text: text.to_owned(), remedy: remedy.to_owned() }
    }

    fn bad(health: &'static str, text: &str, remedy: &str) -> Self {
        Self::new(health, Tone::Bad, text, remedy)
    }

    fn warning(health: &'static str, text: &str, remedy: &str) -> Self {
        Self::new(health, Tone::Warning, text, remedy)
    }
}

/// The findings of all members, with the likely root cause first.
pub(super) fn of_all(roster: &Roster) -> Vec<(MemberId, Finding)> {
    // Peers reject requests from a member that has not joined them. That member reports the cause
    // itself, so the rejections are not findings. The exception is an address that leads to a
    // member with the wrong `myid`, which only the peer can detect.
    let has_not_joined = roster.lone_snapshot_receiver().is_some() || roster.lone_outsider().is_some();
    let is_finding = |error: &InspectError| match error {
        InspectError::Rejected(reason) if has_not_joined => reason.contains("`myid`"),
        _ => true,
    };
    let failed_requests = roster.missing.iter().filter(|(_, error)| is_finding(error));
    let silent = failed_requests.map(|(id, error)| (*id, unresponsive_member(roster, *id, error)));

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
        return Finding::bad("rejects", &text, remedy);
    }

    let unreachable = |failure: &ConnectionFailure| {
        Finding::bad("no answer", &format!("is unreachable: {failure}"), failure.remedy())
    };
    // A one-way link explains a connection that is refused, silent or closed. Any other failure is
    // more informative than the link, so it takes precedence.
    if let InspectError::Unreachable(failure) = error
        && !matches!(
            failure,
            ConnectionFailure::Refused | ConnectionFailure::Silent | ConnectionFailure::Closed
        )
    {
        return unreachable(failure);
    }

    // After a forced new ensemble, the lost members are in this state, with their old data.
    if roster.states.values().any(|state| state.joining.contains(&id)) {
        let text = format!("has not joined yet, and is not responding: {error}");
        return Finding::bad("no answer", &text, ChangeObstacle::START_NEW_MEMBER);
    }

    let overdue = roster.states.values().flat_map(|state| &state.overdue);
    let link = WorkKind::OneWayLink(id);
    if let Some(millis) = overdue.filter(|(kind, _)| *kind == link).map(|(_, millis)| *millis).max() {
        let (health, fault, tone, remedy) = describe_overdue(link);
        let duration = format::millis(millis);
        let text = format!("{fault}: connections to it have failed for {duration}, because {error}");
        return Finding::new(health, tone, &text, remedy);
    }
    if let InspectError::Unreachable(failure) = error {
        return unreachable(failure);
    }

    let remedy = "Start the members that are down. If they are running, read their logs and check their peer \
         ports. Start no member with data from before a forced new ensemble or a restore.";
    Finding::bad("no answer", &format!("is not responding: {error}"), remedy)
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
    check_data(state, &mut found);
    check_blocked_work(state, &mut found);
    check_membership(state, &mut found);
    check_old_data(state, &mut found);
    check_readiness(state, &mut found);
    check_resources(state, &mut found);
    check_certificates(state, &mut found);
    found
}

/// Finds lost or diverged data.
fn check_data(state: &MemberState, found: &mut Vec<Finding>) {
    if state.is_majority_lost {
        let text = "has lost its log, as has a majority of the voters: acknowledged writes may be lost";
        let remedy = "Stop all members, and run `corral recover --force-new-ensemble` \
                      on the one with the newest data.";
        let remedy = state.not_ready_reason.as_ref().map_or(remedy, |(_, remedy)| remedy);
        found.push(Finding::bad(LOGS_LOST, text, remedy));
    }

    for peer in &state.diverged_peers {
        let text = format!("has diverged from member {peer}: a disk was restored or copied");
        let remedy = "Start all voters; the leader then replaces the data of a diverged minority. If no \
                      leader is elected, stop them, and choose one with `corral recover \
                      --force-new-ensemble`.";
        found.push(Finding::bad("other history", &text, remedy));
    }

    let remedy = "Start all voters, and run `corral digest`. If a majority is identical, stop one member that \
         differs, run `corral recover --even-if-well` there, and start it. Otherwise see \
         docs/repair/disaster-recovery.md.";
    if state.other_data.contains(&state.id) {
        found.push(Finding::bad("data differs", "has data that differs from the majority's", remedy));
    }
    // Without a majority of equal digests, no member can be named.
    if state.members_differ && state.diverged_peers.is_empty() && state.other_data.is_empty() {
        found.push(Finding::bad("data differs", "has found that the members have different data", remedy));
    }

    if state.zookeeper_serves {
        let text = "has detected that the old ZooKeeper ensemble is serving again";
        found.push(Finding::bad("split brain", text, "Stop ZooKeeper: see docs/deploy/migration.md."));
    }
}

/// Finds work that waits for a disk, a thread or another member.
fn check_blocked_work(state: &MemberState, found: &mut Vec<Finding>) {
    // A write that is waiting for free space does not mean that the disk is faulty.
    if state.is_disk_full {
        found.push(Finding::bad("disk full", "is waiting for disk space", FREE_SPACE));
        return;
    }

    for (kind, millis) in &state.overdue {
        let (health, fault, tone, remedy) = describe_overdue(*kind);
        let text = format!("{fault}: {} has been blocked for {}", kind.subject(), format::millis(*millis));
        if let WorkKind::OneWayLink(peer) = kind {
            let text = format!("cannot connect to member {peer}, although member {peer} can connect to it");
            found.push(Finding::new(health, tone, &text, remedy));
        } else if *kind == WorkKind::ClientWrite && state.leader.is_some() && !state.serves_writes {
            let remedy =
                "Check that large packets pass between the members. `corral explain writes` shows more.";
            found.push(Finding::bad(health, &format!("is not serving clients, and {text}"), remedy));
        } else {
            found.push(Finding::new(health, tone, &text, remedy));
        }
    }
}

/// Finds what keeps a member out of the ensemble, or without a leader.
fn check_membership(state: &MemberState, found: &mut Vec<Finding>) {
    if state.receives_snapshot {
        let remedy =
            "Wait for the transfer; the member's log shows its progress. A restart would start it over.";
        found.push(Finding::warning("snapshot", "is receiving a snapshot from the leader", remedy));
    }

    // A lost majority is reported by `check_data`.
    if !state.is_majority_lost
        && let Some((cause, remedy)) = &state.not_ready_reason
    {
        let (health, tone) = if state.is_excluded {
            (EXCLUDED, Tone::Bad)
        } else if state.leader.is_none() {
            (NO_LEADER, Tone::Bad)
        } else {
            ("no vote", Tone::Warning)
        };
        found.push(Finding::new(health, tone, cause, remedy));
    }
    if names_its_own_cause(state) {
        return;
    }

    if state.is_excluded && !state.receives_snapshot {
        let remedy = "Add it as docs/operate/members.md describes, or stop it.";
        found.push(Finding::bad(EXCLUDED, "is unknown to the other members", remedy));
    }

    if state.leader.is_none() && !state.receives_snapshot {
        let remedy = if state.is_stuck() {
            "Repair the stalled members: an election needs a majority of working voters."
        } else {
            "Check that a majority of the voters is running, and that they can reach each other's peer ports."
        };
        found.push(Finding::bad(NO_LEADER, "has no leader", remedy));
    }

    if let Some(caller) = state.foreign_caller {
        let text = format!(
            "receives requests from member {caller} of another ensemble: both ensembles may be serving"
        );
        let remedy = "If members have returned after a forced new ensemble, \
                      stop them. Otherwise correct their server lines.";
        found.push(Finding::warning("other ensemble", &text, remedy));
    }
}

/// Whether the member itself says why it cannot serve or vote. That replaces the vaguer findings.
fn names_its_own_cause(state: &MemberState) -> bool {
    state.not_ready_reason.is_some() || state.is_majority_lost
}

/// Finds diverged data that the member has moved aside.
fn check_old_data(state: &MemberState, found: &mut Vec<Finding>) {
    if state.has_history_aside {
        let text = "has moved its diverged data aside: \
                    it may contain acknowledged writes that the ensemble has lost";
        let remedy = "Save what you need from `diverged-*` in its `dataDir` and `dataLogDir`, \
                      and delete both: see docs/repair/disaster-recovery.md.";
        found.push(Finding::warning("writes lost", text, remedy));
    }
}

/// Finds out whether a member is behind, cannot vote or is draining.
fn check_readiness(state: &MemberState, found: &mut Vec<Finding>) {
    if state.is_lagging && !state.receives_snapshot {
        let text = "has lagged behind the leader for longer than syncLimit";
        found.push(Finding::bad("lagging", text, CHECK_LOG_DISK));
    }

    let is_catching_up = state.leader.is_some()
        && !state.serves_writes
        && !state.is_excluded
        && !state.is_lagging
        && state.overdue.is_empty();
    if is_catching_up {
        let text = "is catching up, and is not serving clients yet";
        let remedy = "Do not stop another member until this one has caught up.";
        found.push(Finding::warning("catching up", text, remedy));
    }

    if state.lacks_vote && !names_its_own_cause(state) {
        let remedy = "Make sure that all other voters are up: a member with a new log cannot \
                      vote before it has reached them. Do not replace another disk until then.";
        found.push(Finding::warning("no vote", "has a new log, and cannot vote yet", remedy));
    }

    if state.is_draining {
        let text = "is draining: its clients are moving to the other members";
        let remedy =
            "After the maintenance, run `corral drain --undo MEMBER`, unless the member has restarted.";
        found.push(Finding::warning("draining", text, remedy));
    }
}

/// Finds a lack of disk space or memory, and a slow disk.
fn check_resources(state: &MemberState, found: &mut Vec<Finding>) {
    if state.is_disk_low && !state.is_disk_full {
        let text = format!("is low on disk space: {} free", Cell::Bytes(state.disk_free.unwrap_or_default()));
        found.push(Finding::warning("disk low", &text, FREE_SPACE));
    }

    if state.lacks_memory() {
        let memory_share = state.memory_max.map_or(0, |max| state.memory * 100 / max.max(1));
        let text = format!("uses {memory_share} % of its memory limit");
        let remedy = "Delete unused znodes, or give all members more memory and raise `corral.memoryMaxMiB` in a \
             rolling restart.";
        found.push(Finding::warning("memory", &text, remedy));
    }

    if state.rejects_watches {
        let remedy = "Find the client in the log line `Too many watches`. Let it use one recursive watch, \
                      or raise `corral.memoryMaxMiB`.";
        found.push(Finding::warning(
            "watches",
            "has disconnected its largest watcher for lack of memory",
            remedy,
        ));
    }

    if has_slow_disk(state) {
        let fsync = state.stage(WriteStage::Fsync);
        let text = format!("has a slow disk: an fsync takes {}", format::micros(fsync));
        found.push(Finding::warning("slow disk", &text, CHECK_LOG_DISK));
    }
}

/// Finds certificates that are faulty or about to expire.
fn check_certificates(state: &MemberState, found: &mut Vec<Finding>) {
    if state.has_faulty_certificates {
        let remedy = "Correct the files before the next restart: see its log.";
        found.push(Finding::warning("certificate", "has faulty certificate files", remedy));
    }

    let seconds_left = state.certificate_seconds_left.unwrap_or(i64::MAX);
    if seconds_left < CERTIFICATE_WARNING_SECONDS {
        let text = if seconds_left <= 0 {
            "has an expired certificate".to_owned()
        } else {
            format!("has a certificate that expires in {}", format::millis(seconds_left * 1_000))
        };
        let remedy = "Renew the certificate. The member reads the new files by itself.";
        found.push(Finding::warning("certificate", &text, remedy));
    }
}

/// Describes overdue work. Returns the health label, the problem, its tone and the remedy.
fn describe_overdue(kind: WorkKind) -> (&'static str, &'static str, Tone, &'static str) {
    let disk = "Check that disk and its controller or volume. Do not stop another member in the meantime.";
    match kind {
        WorkKind::LogSync | WorkKind::StateWrite => ("disk hangs", "has a stalled disk", Tone::Bad, disk),
        WorkKind::RaftThread => {
            let remedy = "Check the member's CPU limit, and whether its host is swapping. If the problem persists, \
                 and the other voters are healthy, restart the member.";
            ("blocked", "has a blocked thread", Tone::Bad, remedy)
        }
        WorkKind::OneWayLink(_) => {
            let remedy = "Members must reach each other's peer ports in both directions. \
                          Check the addresses in the server lines, and firewalls.";
            ("one-way link", "has a one-way link", Tone::Bad, remedy)
        }
        WorkKind::AuditWrite => {
            let remedy = "Check the disk of the audit log. The member keeps serving, \
                          and drops lines when its buffer is full.";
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
