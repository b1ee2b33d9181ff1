//! Defines the results of a review.

use serde::{Deserialize, Serialize};

/// A finding that tells the operator to set `key` to ZooKeeper's `value`. `consequence` is what
/// happens otherwise.
pub(super) fn advise_setting(key: &str, value: &dyn std::fmt::Display, consequence: &str) -> Finding {
    FindingKind::Change.with(format!("set `{key}={value}` as in ZooKeeper: {consequence}"))
}

/// One result of a review.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub(crate) kind: FindingKind,
    pub(crate) text: String,
}

/// What a finding means for the switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum FindingKind {
    /// Information that the operator may want to compare with expectations.
    Fact,
    /// A difference that most applications do not notice.
    Note,
    /// The member will listen at none of ZooKeeper's client addresses, so clients may not find it.
    /// The coordinator turns this into a `Change` if it holds for all members, and otherwise into a
    /// `Note`. `--clients-prepared` drops it.
    NewAddress,
    /// Something to change before the switch. It blocks the switch, unless the operator forces it.
    Change,
}

impl FindingKind {
    /// A finding of this kind.
    pub(crate) fn with(self, text: impl Into<String>) -> Finding {
        Finding { kind: self, text: text.into() }
    }
}

impl Finding {
    pub(crate) fn is_warning(&self) -> bool {
        self.kind != FindingKind::Fact
    }
}
