//! Answers `corral explain znode`: who deleted or last changed a znode.
//!
//! The stat decides what happened last, because records may be missing. The records only add when
//! it happened, and who did it.
//!
//! [`ZnodeFacts`] come from the replicated state, including its *history* of recent changes.
//! [`KnownAuthors`] are the records of all members, which also have older deletions and ACL
//! changes. [`judge`] combines the two, and [`describe`] turns the verdict into text.
use std::collections::BTreeSet;

use machine::{ChangeKind, FoundChange, Machine, Millis};
use node_telemetry::recorder::authors::Author;
use proto::{Stat, ZnodePath, Zxid};

use super::changes::add_changes;
use crate::access::require_readable;
use crate::answer::{Answer, Conclusion, Evidence, Tone, format};
use crate::history::{KnownAuthors, describe_author, is_below, search_history};
use crate::inquiry::{Inquiry, Replica};
use crate::parameters::{Parameters, Rejection};

const AUDIT_LOG: &str = "The audit log keeps the authors of all writes, if `audit.enable` is set.";

/// What the state says about a path.
pub(crate) struct ZnodeFacts {
    /// Whether these facts come from a current state.
    is_current: bool,
    /// `None` if the znode does not exist.
    stat: Option<Stat>,
    /// The last creation or deletion of a child of the znode's parent.
    parent_changed: Option<Zxid>,
    /// The last deletion of the znode, if the history has it.
    deletion: Option<Zxid>,
    /// The last deletion of a descendant, if the history has it.
    deletion_below: Option<FoundChange>,
}

/// The last thing that happened to a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ZnodeVerdict {
    /// The znode has not changed since its creation.
    Created(Zxid),
    /// The data was written. Unless all ACL changes are known, one of them may be more recent.
    Written { zxid: Zxid, knows_acl_changes: bool },
    /// Its ACL was changed after the last write of its data.
    AclChanged(Zxid),
    /// The znode was deleted. Unless `is_last` is set, it may have been recreated and deleted again
    /// since.
    Deleted { zxid: Zxid, is_last: bool },
    /// The znode is built in, and no client has changed it.
    BuiltIn,
    /// The znode does not exist, and no deletion is recorded.
    Forgotten,
    /// The queried member's state may be stale.
    OldState,
}

/// Answers `corral explain znode`.
pub(crate) fn explain_znode(
    inquiry: &mut Inquiry<'_>,
    path: &ZnodePath,
    parameters: &Parameters,
) -> Result<Answer, Rejection> {
    let mut answer = Answer::about(path, &["explain", "znode", path]);
    answer.command.extend(parameters.flag("recursive")?.then(|| "--recursive".to_owned()));
    add_changes(inquiry, &mut answer, path, parameters)?;

    if parameters.get("after").is_none() {
        let facts = ZnodeFacts::find(inquiry, path, inquiry.is_current);
        let known = KnownAuthors::gather(inquiry, facts.zxids(), Some(path.clone()));
        let conclusion = describe(path, &facts, &known, judge(&facts, &known));
        let shows_children = facts.stat.is_some()
            && inquiry.is_current
            && inquiry.viewer.is_operator
            && require_readable(inquiry, path).is_ok();
        answer.conclusion = Some(if shows_children {
            with_deletion_below(conclusion, path, &facts, &known)
        } else {
            conclusion
        });
    }
    Ok(answer)
}

impl ZnodeFacts {
    /// Reads the state.
    pub(crate) fn find(replica: &impl Replica, path: &ZnodePath, is_current: bool) -> Self {
        let (stat, parent, now) = replica.with_state(|machine| {
            (
                machine.stat_at(path),
                path.parent().and_then(|up| machine.stat_at(up)),
                Machine::last_zxid(machine),
            )
        });

        let mut deletion = None;
        let mut deletion_below = None;
        search_history(replica, path, Some(now), |change| {
            match change.kind {
                ChangeKind::Deleted if change.path == *path => deletion = Some(change.zxid),
                ChangeKind::Deleted if stat.is_some() => deletion_below = Some(change),
                _ => {}
            }
            deletion.is_none() && deletion_below.is_none()
        });

        Self {
            is_current,
            stat,
            parent_changed: parent.map(|parent| Zxid::from_wire(parent.pzxid)),
            deletion,
            deletion_below,
        }
    }

    /// The transactions whose authors matter.
    pub(crate) fn zxids(&self) -> Vec<Zxid> {
        let written = self.stat.map(|stat| Zxid::from_wire(stat.mzxid));
        [written, self.deletion, self.deletion_below.as_ref().map(|change| change.zxid)]
            .into_iter()
            .flatten()
            .collect()
    }
}

impl ZnodeVerdict {
    /// The machine-readable keyword.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Created(_) => "created",
            Self::Written { .. } | Self::AclChanged(_) => "changed",
            Self::Deleted { .. } => "deleted",
            Self::BuiltIn => "unchanged",
            Self::Forgotten | Self::OldState => "unknown",
        }
    }
}

/// Judges a path.
pub(crate) fn judge(facts: &ZnodeFacts, known: &KnownAuthors) -> ZnodeVerdict {
    if !facts.is_current {
        return ZnodeVerdict::OldState;
    }

    match &facts.stat {
        Some(stat) => judge_existing(stat, known),
        None => judge_missing(facts, known),
    }
}

fn judge_existing(stat: &Stat, known: &KnownAuthors) -> ZnodeVerdict {
    let created = Zxid::from_wire(stat.czxid);
    let written = Zxid::from_wire(stat.mzxid);

    // Earlier ACL changes belong to a previous znode at this path.
    let recorded = known.rare_changes.iter().filter(|(_, is_deletion)| !is_deletion);
    let zxids = recorded.map(|(transaction, _)| transaction.at.zxid);
    let acl_changes = BTreeSet::from_iter(zxids.filter(|changed| *changed > created));

    if let Some(&last) = acl_changes.last()
        && last > written
    {
        return ZnodeVerdict::AclChanged(last);
    }
    if stat.version != 0 || stat.aversion > 0 {
        let knows_acl_changes = acl_changes.len() as i64 >= i64::from(stat.aversion);
        return ZnodeVerdict::Written { zxid: written, knows_acl_changes };
    }
    if stat.mtime == 0 { ZnodeVerdict::BuiltIn } else { ZnodeVerdict::Created(written) }
}

fn judge_missing(facts: &ZnodeFacts, known: &KnownAuthors) -> ZnodeVerdict {
    if let Some(zxid) = facts.deletion {
        return ZnodeVerdict::Deleted { zxid, is_last: true };
    }

    // The records may lack a later deletion, unless the parent's children have not changed since.
    let recorded = known.rare_changes.iter().filter(|(_, is_deletion)| *is_deletion);
    match recorded.map(|(transaction, _)| transaction.at.zxid).max() {
        Some(zxid) => ZnodeVerdict::Deleted { zxid, is_last: facts.parent_changed == Some(zxid) },
        None => ZnodeVerdict::Forgotten,
    }
}

/// The sentence, the evidence and the advice for a verdict.
fn describe(path: &ZnodePath, facts: &ZnodeFacts, known: &KnownAuthors, verdict: ZnodeVerdict) -> Conclusion {
    // The transaction, its kind, and the start of the sentence.
    let (zxid, kind, start) = match verdict {
        ZnodeVerdict::Created(zxid) => (zxid, "created", format!("{path} was created")),
        ZnodeVerdict::Written { zxid, knows_acl_changes: true } => {
            (zxid, "data-changed", format!("{path} was last changed"))
        }
        ZnodeVerdict::Written { zxid, .. } => (
            zxid,
            "written",
            format!("{path} got a new ACL at an unknown time, and its data was last written"),
        ),
        ZnodeVerdict::AclChanged(zxid) => (zxid, "acl-changed", format!("{path} got a new ACL")),
        ZnodeVerdict::Deleted { zxid, is_last: true } => (zxid, "deleted", format!("{path} was deleted")),
        ZnodeVerdict::Deleted { zxid, .. } => {
            (zxid, "deleted", format!("As far as the members remember, {path} was deleted"))
        }
        ZnodeVerdict::BuiltIn => {
            return Conclusion::new(
                verdict.name(),
                Tone::Neutral,
                format!("{path} is built in, and no client has written its data."),
            );
        }
        ZnodeVerdict::Forgotten => return describe_forgotten(path, known),
        ZnodeVerdict::OldState => return Conclusion::old_state(),
    };

    let transaction = known.get(zxid);
    let written = facts
        .stat
        .filter(|stat| Zxid::from_wire(stat.mzxid) == zxid && stat.mtime > 0)
        .map(|stat| stat.mtime);
    let time = transaction.map(|transaction| transaction.at.time).or(written);
    let when = time.map_or_else(|| format!("zxid {zxid}"), format::time);

    let conclusion = |text| Conclusion::new(verdict.name(), Tone::Neutral, text);
    let Some(author) = transaction.and_then(|transaction| transaction.author.as_ref()) else {
        return conclusion(format!("{start} at {when}, but no member has a record of the author."))
            .advise(AUDIT_LOG);
    };

    let (cause, session) = describe_author(author);
    let evidence = Evidence::recorded(time, format!("Transaction {zxid}: {kind} {cause}.")).about(session);
    let found = conclusion(format!("{start} at {when} {cause}.")).because([evidence]);
    match author {
        Author::SessionEnd { session, is_expiry: true, .. } => {
            found.advise(format!("`corral explain session {session}` says why it expired."))
        }
        _ => found,
    }
}

/// The conclusion for a missing znode whose deletion no member remembers.
fn describe_forgotten(path: &ZnodePath, known: &KnownAuthors) -> Conclusion {
    // When a large subtree is deleted, the archive may keep only the last deletions, which are
    // those of the topmost znodes.
    let of_ancestors = known.around.iter().filter(|change| is_below(path, &change.path));
    let nearest = of_ancestors.max_by_key(|change| (change.path.len(), change.at));
    let evidence = nearest.map(|change| {
        let time = Some(change.at.time);
        deletion_evidence("Its ancestor", &change.path, change.at.zxid, time, Some(&change.author))
    });

    let reason = format!("{path} does not exist, and no member remembers its deletion");
    Conclusion::unknown(reason).because(evidence).advise(AUDIT_LOG)
}

/// Adds the last deletion of a descendant, which the znode's own stat may not show.
fn with_deletion_below(
    mut conclusion: Conclusion,
    path: &ZnodePath,
    facts: &ZnodeFacts,
    known: &KnownAuthors,
) -> Conclusion {
    let recent = facts.deletion_below.as_ref().map(|change| {
        let transaction = known.get(change.zxid);
        let time = transaction.map(|transaction| transaction.at.time);
        let author = transaction.and_then(|transaction| transaction.author.as_ref());
        (&change.path, change.zxid, time, author)
    });

    let archived = known.around.iter().filter(|change| change.is_deletion && is_below(&change.path, path));
    let archived = archived.min_by_key(|change| (std::cmp::Reverse(change.at), change.path.len()));
    let archived =
        archived.map(|change| (&change.path, change.at.zxid, Some(change.at.time), Some(&change.author)));

    let is_later = |zxid: Zxid| facts.stat.is_some_and(|stat| zxid > Zxid::from_wire(stat.mzxid));
    let Some((below, zxid, time, author)) = recent.or(archived).filter(|(_, zxid, ..)| is_later(*zxid))
    else {
        return conclusion;
    };

    conclusion.text += &format!(" Below it, {below} was deleted since.");
    conclusion.because([deletion_evidence("Its descendant", below, zxid, time, author)])
}

fn deletion_evidence(
    relation: &str,
    path: &ZnodePath,
    zxid: Zxid,
    time: Option<Millis>,
    author: Option<&Author>,
) -> Evidence {
    let (by, session) =
        author.map(describe_author).map_or((String::new(), None), |(by, id)| (format!(" {by}"), id));
    Evidence::recorded(time, format!("{relation} {path} was deleted at zxid {zxid}{by}.")).about(session)
}
