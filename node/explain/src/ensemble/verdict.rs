//! Judges the health of the whole ensemble, and writes the summary of `corral status`.
//!
//! The [`Roster`] has the report of each member that answered, and a [`Finding`] is one problem of
//! one member. The summary is a headline with a few sentences, as in "Healthy: member 1 leads. 1
//! voter can fail."
use consensus::InspectError;
use proto::MemberId;

use super::findings::{self, Finding};
use super::roster::Roster;
use super::state::MemberState;
use crate::answer::{Conclusion, Evidence, Tone, format};

/// The state of the ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EnsembleVerdict {
    /// There is a leader, and no member has a problem.
    Healthy { leader: MemberId },
    /// There is a leader, but a member has a problem.
    Degraded { leader: MemberId },
    /// There is no leader.
    Unavailable,
    /// The reachable members have no leader, but the others are a majority and may have one.
    CutOff,
}

/// Problems of the clients or the configuration, even if every member is healthy.
#[derive(Debug, Default)]
pub(super) struct Troubles {
    /// One clause for each problem, such as "writes are slow".
    pub(super) clauses: Vec<&'static str>,
    pub(super) evidence: Vec<Evidence>,
    pub(super) advice: Vec<String>,
}

impl EnsembleVerdict {
    /// The machine-readable keyword.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Healthy { .. } => "healthy",
            Self::Degraded { .. } => "degraded",
            Self::Unavailable => "unavailable",
            Self::CutOff => "unknown",
        }
    }
}

/// Judges the ensemble by its members.
pub(super) fn judge(roster: &Roster) -> EnsembleVerdict {
    match roster.leader() {
        None if roster.may_hide_a_leader() => EnsembleVerdict::CutOff,
        None => EnsembleVerdict::Unavailable,
        Some(leader) if findings::of_all(roster).is_empty() => EnsembleVerdict::Healthy { leader },
        Some(leader) => EnsembleVerdict::Degraded { leader },
    }
}

/// Turns a verdict into a conclusion. Client problems change its text and tone, but not the keyword
/// that scripts see.
pub(super) fn describe(roster: &Roster, verdict: EnsembleVerdict, troubles: Troubles) -> Conclusion {
    let findings = findings::of_all(roster);
    let (headline, tone, details) = summarize(roster, verdict, &findings, &troubles.clauses.join(", and "));
    let text = format!("{headline}: {details}");
    let mut conclusion =
        Conclusion { headline: Some(headline), ..Conclusion::new(verdict.name(), tone, text) };

    for (id, Finding { text, remedy, .. }) in findings {
        conclusion.evidence.push(Evidence::recorded(None, format!("Member {id} {text}.")));
        if !conclusion.advice.contains(&remedy) {
            conclusion.advice.push(remedy);
        }
    }
    for id in roster.missing.keys() {
        let answers = roster.states.values().filter_map(|state| state.answer_ages.get(id));
        conclusion.evidence.extend(answers.min().map(|age| {
            Evidence::recorded(
                None,
                format!("Member {id} last answered another member {} ago.", format::millis(*age)),
            )
        }));
    }
    conclusion.evidence.extend(troubles.evidence);
    for advice in troubles.advice {
        if !conclusion.advice.contains(&advice) {
            conclusion.advice.push(advice);
        }
    }

    // These directories are harmless, but take up space until the operator deletes them.
    for (id, state) in roster.states.iter().filter(|(_, state)| !state.directories_aside.is_empty()) {
        let directories = state.directories_aside.join(", ");
        let text =
            format!("Member {id} has moved old data aside, which is kept until you delete it: {directories}");
        conclusion.evidence.push(Evidence::recorded(None, text));
    }
    conclusion
}

/// Returns the headline, its tone, and the sentences that explain it.
fn summarize(
    roster: &Roster,
    verdict: EnsembleVerdict,
    findings: &[(MemberId, Finding)],
    troubles: &str,
) -> (&'static str, Tone, String) {
    let peer_fault = findings.iter().find(|(id, _)| roster.missing.contains_key(id));
    let sentence = |(id, finding): &(MemberId, Finding)| format!(" Member {id} {}.", finding.text);

    // A member that has not joined its peers can speak only for itself.
    let elsewhere = "For the state of the ensemble, query another member.";
    if let Some(id) = roster.lone_snapshot_receiver() {
        return ("Catching up", Tone::Warning, format!("member {id} is receiving a snapshot. {elsewhere}"));
    }
    if let Some((id, cause)) = roster.lone_outsider() {
        let next = peer_fault.map_or_else(|| format!(" {elsewhere}"), sentence);
        return ("Not serving", Tone::Bad, format!("member {id} {cause}.{next}"));
    }

    let leader = match verdict {
        EnsembleVerdict::Healthy { leader } | EnsembleVerdict::Degraded { leader } => leader,
        EnsembleVerdict::Unavailable | EnsembleVerdict::CutOff => {
            let headline =
                if verdict == EnsembleVerdict::CutOff { "No quorum at this member" } else { "No leader" };
            let cause = peer_fault.or(findings.first()).map(sentence).unwrap_or_default();
            return (headline, Tone::Bad, format!("{}.{cause}", lack_of_voters(roster)));
        }
    };

    let margin = margin(roster);
    let Some((id, first)) = findings.first() else {
        if !troubles.is_empty() {
            let details = format!("{troubles}. All members are healthy, and member {leader} leads.{margin}");
            return ("Needs attention", Tone::Warning, details);
        }

        let is_standalone = roster.states.values().any(|state| state.role == "standalone");
        let details = if is_standalone {
            format!("member {leader} leads. It is a standalone server, without server lines.")
        } else {
            format!("member {leader} leads.{margin}")
        };
        return ("Healthy", Tone::Good, details);
    };

    let details = if *id == leader && !roster.states.contains_key(id) {
        format!("the leader, member {leader}, {}. If it has failed, an election follows.", first.text)
    } else {
        let more = match findings.len() - 1 {
            0 => String::new(),
            count => format!(" ({} below)", format::counted(count, "more problem")),
        };
        let troubles = if troubles.is_empty() { String::new() } else { format!(" Also, {troubles}.") };
        format!("member {id} {}{more}. Member {leader} leads.{margin}{troubles}", first.text)
    };
    ("Degraded", Tone::Warning, details)
}

/// Says how many more voters can fail. The sentence starts with a space, ready to be appended.
fn margin(roster: &Roster) -> String {
    // A removed member has an outdated list of voters.
    if roster.members.len() == 1 || has_excluded_voter(roster) {
        return String::new();
    }

    let voters = roster.voters();
    let is_up = |id: &&MemberId| roster.states.get(id).is_some_and(|state| state.is_fit);

    let stuck = stuck_voters(roster);
    let majority = roster.majority();
    let working = voters.iter().filter(|id| roster.states.contains_key(id)).count() - stuck;
    if stuck > 0 && working < majority {
        return " Too few voters are working, so writes are blocked.".to_owned();
    }

    match voters.iter().filter(is_up).count().saturating_sub(majority) {
        0 if voters.iter().all(|id| is_up(&id)) => " If a voter fails, writes stop.".to_owned(),
        0 => " If one more voter fails, writes stop.".to_owned(),
        spare => format!(" {} can fail.", format::counted(spare, "voter")),
    }
}

/// Says why the reachable voters cannot elect a leader.
fn lack_of_voters(roster: &Roster) -> String {
    let voters = roster.voters();
    let stuck = stuck_voters(roster);
    let majority = roster.majority();
    let all = voters.len();
    let answering = voters.iter().filter(|id| roster.states.contains_key(id)).count();

    let obstacle = if stuck > 0 {
        format!(", but {stuck} of them stalled on a disk or a thread")
    } else if roster.needs_operator() {
        ", but their logs are lost or differ".to_owned()
    } else if has_excluded_voter(roster) {
        ", but some of them are excluded".to_owned()
    } else {
        String::new()
    };

    let has_new_log = roster.states.values().any(|state| state.lacks_vote);
    let needed = match has_new_log && obstacle.is_empty() && (majority..all).contains(&answering) {
        true => "all of them, because members with a new log cannot vote yet".to_owned(),
        false => majority.to_string(),
    };

    let rejects = |id: &&MemberId| matches!(roster.missing.get(id), Some(InspectError::Rejected(_)));
    let rejections = match voters.iter().filter(rejects).count() {
        0 => String::new(),
        count => format!(" ({count} more rejected this member)"),
    };
    format!("{answering} of {all} voters reachable{rejections}{obstacle}, and an election needs {needed}")
}

fn has_excluded_voter(roster: &Roster) -> bool {
    roster.voters().iter().filter_map(|id| roster.states.get(id)).any(|state| state.is_excluded)
}

/// The number of voters whose log fsync or Raft thread is blocked.
fn stuck_voters(roster: &Roster) -> usize {
    roster.voters().iter().filter(|id| roster.states.get(id).is_some_and(MemberState::is_stuck)).count()
}
