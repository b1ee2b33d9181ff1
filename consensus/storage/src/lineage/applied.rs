//! Remembers the lineage of applied entries, so that it outlives log compaction.
//!
//! The *lineage* of a log is the evidence that tells it apart from a diverged log with the same
//! terms and indexes ([`lineage`](crate::lineage)). The log has a hash, or *fingerprint*, for each
//! entry, but loses them when it is compacted. So the state keeps a summary: the fingerprint of the
//! last applied entry, and for each recent term its first index and one fingerprint.

use std::sync::Arc;

use proto::limits::TERMS_REMEMBERED_MAX;
use proto::state;

use super::fingerprint::{Fingerprint, HashedLogId};
use crate::raft::convert;
use crate::raft::types::{Entry, LogId, term_of};

/// The evidence of a state's lineage. It is empty if an older build has written the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedLineage {
    /// The fingerprint of the last applied entry.
    pub(super) fingerprint: Fingerprint,
    /// The latest terms with entries, oldest first and without a gap.
    terms: Arc<Vec<TermStart>>,
}

/// Where a term begins in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TermStart {
    /// The first entry of the term.
    at: LogId,
    /// Identifies this use of the term, in case a restore has caused another. It is the fingerprint
    /// of the term's second entry, because the first one is blank in every log.
    leadership: Fingerprint,
}

impl AppliedLineage {
    /// Adds an entry that follows `previous`.
    pub fn advance(&mut self, previous: Option<LogId>, entry: &Entry) {
        self.fingerprint = self.fingerprint.next(entry);
        if term_of(previous) != term_of(Some(entry.log_id)) {
            // The entry begins a term.
            let terms = Arc::make_mut(&mut self.terms);
            terms.push(TermStart { at: entry.log_id, leadership: Fingerprint::UNKNOWN });
            let remembered = TERMS_REMEMBERED_MAX;
            #[cfg(any(test, feature = "simulation"))]
            let remembered = runtime::tiny_stores::limit_or(remembered, 2);
            terms.drain(..terms.len().saturating_sub(remembered));
        } else if self.terms.last().is_some_and(|start| Some(start.at) == previous)
            && let Some(start) = Arc::make_mut(&mut self.terms).last_mut()
        {
            // The entry is the second one of its term.
            start.leadership = self.fingerprint;
        }
    }

    /// What is known about the applied entry at `index`, without its own fingerprint.
    pub(super) fn look_up(&self, index: u64) -> Option<HashedLogId> {
        let start = self.terms.iter().rfind(|start| start.at.index() <= index)?;
        // Two logs may share the blank entry, and diverge only after it.
        let leadership = if index > start.at.index() { start.leadership } else { Fingerprint::UNKNOWN };
        Some(HashedLogId {
            leadership,
            ..HashedLogId::bare(LogId::new_term_index(term_of(Some(start.at)), index))
        })
    }

    /// Sets the fields of the state's record.
    pub(crate) fn encode(&self, progress: &mut state::Progress) {
        let encode = |start: &TermStart| state::TermStart {
            at: Some(convert::encode_log_id(&start.at)),
            leadership: start.leadership.0,
        };
        progress.fingerprint = self.fingerprint.0;
        progress.terms = self.terms.iter().map(encode).collect();
    }

    /// Reads the fields of the state's record.
    pub(crate) fn decode(progress: &state::Progress) -> Self {
        let decode = |start: &state::TermStart| TermStart {
            at: convert::decode_log_id(start.at.unwrap_or_default()),
            leadership: Fingerprint(start.leadership),
        };
        let terms = Arc::new(progress.terms.iter().map(decode).collect());
        Self { fingerprint: Fingerprint(progress.fingerprint), terms }
    }
}
