//! Determines the kind of violation that a wrong reply shows.
//!
//! The [replay](super::replay) only finds that a reply differs from the model tree. It also records
//! every state that each znode has had. If the reply shows an earlier state than the one at its
//! zxid, a write is missing: a stale read, a lost write or a partial multi. If it shows a later
//! one, it is a future read. The kind only labels the report: each mismatch is a violation.
//!
//! Below, `states` are all states of one path, and `now` is the index of the one at the zxid of the
//! reply. An `owner` of 0 means that the znode is not ephemeral.

use std::collections::HashMap;

use proto::Stat;

use super::history::{Answer, History, OperationId, OperationResult, Request};
use super::model::ModelZnode;
use super::replay::{Mismatch, ReplayResult};
use super::timeline::PathState;
use super::violations::{Verdict, ViolationKind};

/// Reports each mismatch with its kind.
pub(super) fn report_mismatches(history: &History, replay: &ReplayResult, verdict: &mut Verdict) {
    let by_zxid: HashMap<i64, OperationId> = history
        .ops()
        .filter(|(_, op)| op.request.is_write())
        .filter_map(|(id, op)| Some((op.zxid()?, id)))
        .collect();
    let classifier = Classifier { history, replay, by_zxid };

    for mismatch in &replay.mismatches {
        let kind = classifier.classify(mismatch);
        let text =
            format!("{}; expected {}", history.describe(mismatch.at), describe_expected(history, mismatch));
        verdict.report(kind, Some(mismatch.at), text);
    }
}

/// Describes the expected reply. For a list of children, only the missing and the surplus names.
fn describe_expected(history: &History, mismatch: &Mismatch) -> String {
    let actual = history.op(mismatch.at).reply.as_ref().map(|reply| &reply.result);
    match (&mismatch.expected, actual) {
        (Ok(Answer::Children(names, stat)), Some(Ok(Answer::Children(actual, _)))) => {
            let missing: Vec<_> = names.iter().filter(|name| !actual.contains(name)).collect();
            let surplus: Vec<_> = actual.iter().filter(|name| !names.contains(name)).collect();
            format!("{} names, missing {missing:?}, surplus {surplus:?}, {stat:?}", names.len())
        }
        (Ok(answer), _) => format!("{answer:?}"),
        (Err(code), _) => format!("error {code}"),
    }
}

/// The state of a znode that a reply shows. Without a `stat`, the reply says that it does not
/// exist.
struct ObservedZnode<'a> {
    data: Option<&'a str>,
    stat: Option<&'a Stat>,
}

struct Classifier<'a> {
    history: &'a History,
    replay: &'a ReplayResult,
    /// The answered writes.
    by_zxid: HashMap<i64, OperationId>,
}

impl Classifier<'_> {
    fn classify(&self, mismatch: &Mismatch) -> ViolationKind {
        let op = self.history.op(mismatch.at);
        let Some(reply) = &op.reply else { return ViolationKind::Unexplained };
        if op.request.is_write() {
            return self.classify_write(&op.request, &reply.result, mismatch);
        }

        let Some(path) = op.request.path() else { return ViolationKind::Unexplained };
        match &reply.result {
            Ok(Answer::Data(data, stat)) => {
                self.classify_read(path, mismatch, &ObservedZnode { data: Some(data), stat: Some(stat) })
            }
            Ok(Answer::Stat(stat)) => {
                self.classify_read(path, mismatch, &ObservedZnode { data: None, stat: Some(stat) })
            }
            Ok(Answer::Children(names, stat)) => self.classify_children(path, names, stat, mismatch),
            Err(_) => self.classify_read(path, mismatch, &ObservedZnode { data: None, stat: None }),
            Ok(_) => ViolationKind::Unexplained,
        }
    }

    fn classify_read(&self, path: &str, mismatch: &Mismatch, observed: &ObservedZnode<'_>) -> ViolationKind {
        let (states, now) = self.replay.timeline.states_at(path, mismatch.zxid);
        let current = now.and_then(|now| states[now].node.as_deref());

        // An ephemeral znode that exists for too long, or not long enough.
        if let Some(stat) = observed.stat
            && stat.ephemeral_owner != 0
            && self.replay.ended.get(&stat.ephemeral_owner).is_some_and(|ended| *ended <= mismatch.zxid)
        {
            return ViolationKind::OutlivedSession;
        }
        if observed.stat.is_none() && current.is_some_and(|node| node.owner != 0) {
            return ViolationKind::EndedEarly;
        }

        let Some(stat) = observed.stat else {
            return now.map_or(ViolationKind::Unexplained, |now| {
                self.classify_missing_write(&states[now], mismatch)
            });
        };

        // Look for the time at which the znode had the observed state. If its own fields are
        // current, only the fields about its children can be from another time.
        let matches_own_fields = |node: &ModelZnode| {
            observed.data.is_none_or(|data| data == node.data) && own_fields_match(node, stat)
        };
        let matches_children = |node: &ModelZnode| children_fields_match(node, stat);
        if current.is_some_and(matches_own_fields) {
            return self
                .classify_by_time(states, now, mismatch, &matches_children)
                .unwrap_or(ViolationKind::WrongStat);
        }
        if let Some(kind) = self.classify_by_time(states, now, mismatch, &matches_own_fields) {
            return kind;
        }

        // The znode never had this state.
        let Some(node) = current else { return ViolationKind::Unexplained };
        let same_write = stat.mzxid == node.mzxid;
        match observed.data {
            Some(data) if data == node.data && !same_write => ViolationKind::DuplicateWrite,
            Some(data) if data != node.data && same_write => ViolationKind::Unexplained,
            _ if same_write => ViolationKind::WrongStat,
            _ if stat.version > node.version => ViolationKind::DuplicateWrite,
            _ => ViolationKind::Unexplained,
        }
    }

    /// Classifies a read whose observed state existed at a later or an earlier zxid, if it did.
    fn classify_by_time(
        &self,
        states: &[PathState],
        now: Option<usize>,
        mismatch: &Mismatch,
        is_observed: &dyn Fn(&ModelZnode) -> bool,
    ) -> Option<ViolationKind> {
        let shown = |state: &PathState| state.node.as_deref().is_some_and(is_observed);
        if states[now.map_or(0, |now| now + 1)..].iter().any(shown) {
            return Some(ViolationKind::FutureRead);
        }
        let before = (0..now.unwrap_or_default()).rev().find(|index| shown(&states[*index]))?;
        Some(self.classify_missing_write(&states[before + 1], mismatch))
    }

    /// Kind of the violation when an expected write is not visible.
    fn classify_missing_write(&self, state: &PathState, mismatch: &Mismatch) -> ViolationKind {
        let writer = self.by_zxid.get(&state.zxid).map(|id| &self.history.op(*id).request);
        match writer {
            Some(Request::Multi(_)) => ViolationKind::PartialMulti,
            _ if self.history.op(mismatch.at).is_final_read => ViolationKind::LostWrite,
            _ => ViolationKind::StaleRead,
        }
    }

    fn classify_children(
        &self,
        path: &str,
        names: &[String],
        stat: &Stat,
        mismatch: &Mismatch,
    ) -> ViolationKind {
        let child = |name: &str| format!("{path}/{name}");
        let (states, now) = self.replay.timeline.states_at(path, mismatch.zxid);
        let Some(current) = now.and_then(|now| states[now].node.as_deref()) else {
            return self.classify_read(path, mismatch, &ObservedZnode { data: None, stat: Some(stat) });
        };

        // A single missing or surplus child is the most specific finding.
        if let Some(missing) = current.children.iter().find(|name| !names.contains(name)) {
            return self.classify_read(&child(missing), mismatch, &ObservedZnode { data: None, stat: None });
        }

        if let Some(extra) = names.iter().find(|name| !current.children.contains(*name)) {
            let (states, now) = self.replay.timeline.states_at(&child(extra), mismatch.zxid);
            let previous =
                now.and_then(|now| states[..now].iter().rev().find_map(|state| state.node.clone()));
            if previous.as_ref().is_some_and(|node| self.replay.ended.contains_key(&node.owner)) {
                return ViolationKind::OutlivedSession;
            }

            let next = now.map_or(0, |now| now + 1);
            return match (previous, states[next..].iter().any(|state| state.node.is_some())) {
                (_, true) => ViolationKind::FutureRead,
                (Some(_), false) => self.classify_missing_write(&states[now.unwrap_or_default()], mismatch),
                // The znode was created without a request, or more often than requested.
                (None, false) => ViolationKind::DuplicateWrite,
            };
        }

        self.classify_read(path, mismatch, &ObservedZnode { data: None, stat: Some(stat) })
    }

    fn classify_write(
        &self,
        request: &Request,
        actual: &OperationResult,
        mismatch: &Mismatch,
    ) -> ViolationKind {
        match (actual, &mismatch.expected) {
            (Ok(Answer::Created(..)), Ok(Answer::Created(..))) => ViolationKind::SequenceNumber,
            (Ok(Answer::Stat(stat)), Ok(Answer::Stat(expected))) => {
                if stat.version > expected.version {
                    ViolationKind::DuplicateWrite
                } else if stat.version < expected.version {
                    ViolationKind::LostWrite
                } else {
                    ViolationKind::WrongStat
                }
            }
            _ => {
                // One of the two has failed, or they are of different kinds. Blame the end of a
                // session if the znode was ephemeral when it last existed.
                let owner = request.path().and_then(|path| {
                    let (states, now) = self.replay.timeline.states_at(path, mismatch.zxid - 1);
                    let nodes = states[..=now?].iter().rev();
                    nodes.filter_map(|state| state.node.as_ref()).map(|node| node.owner).next()
                });
                match owner {
                    Some(owner) if owner != 0 && self.replay.ended.contains_key(&owner) => {
                        ViolationKind::OutlivedSession
                    }
                    Some(owner) if owner != 0 => ViolationKind::EndedEarly,
                    _ => ViolationKind::LostWrite,
                }
            }
        }
    }
}

/// Whether the znode's own fields in a Stat match.
fn own_fields_match(node: &ModelZnode, actual: &Stat) -> bool {
    let own = |stat: &Stat| {
        (stat.czxid, stat.mzxid, stat.version, stat.aversion, stat.ephemeral_owner, stat.data_length)
    };
    own(&node.stat()) == own(actual)
}

/// Whether the fields about children in a Stat match.
fn children_fields_match(node: &ModelZnode, actual: &Stat) -> bool {
    let children = |stat: &Stat| (stat.pzxid, stat.cversion, stat.num_children);
    children(&node.stat()) == children(actual)
}
