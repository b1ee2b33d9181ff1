//! Remembers the lineage of applied entries, so that it outlives log compaction.

use std::sync::Arc;

use proto::limits::TERMS_REMEMBERED_MAX;
use proto::state;

use super::fingerprint::{Fingerprint, HashedLogId};
use crate::raft::convert;
use crate::raft::types::{Entry, LogId, term_of};

/// The evidence of a state's lineage. It is empty if an older build has written the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AppliedLineage {
    /// The fingerprint of the last applied entry.
    pub(super) fingerprint: Fingerprint,
    /// The latest terms with entries, oldest first and without a gap.
    terms: Arc<Vec<TermStart>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TermStart {
    at: LogId,
    /// The fingerprint of the second entry, because the first one is blank in every log.
    leadership: Fingerprint,
}

impl AppliedLineage {
    /// Adds an entry that follows `previous`.
    pub(crate) fn advance(&mut self, previous: Option<LogId>, entry: &Entry) {
        self.fingerprint = self.fingerprint.next(entry);
        if term_of(previous) != term_of(Some(entry.log_id)) {
            let terms = Arc::make_mut(&mut self.terms);
            terms.push(TermStart { at: entry.log_id, leadership: Fingerprint::UNKNOWN });
            let remembered = TERMS_REMEMBERED_MAX;
            #[cfg(any(test, feature = "simulation"))]
            let remembered = crate::runtime::tiny_stores::limit_or(remembered, 2);
            terms.drain(..terms.len().saturating_sub(remembered));
        } else if self.terms.last().is_some_and(|start| Some(start.at) == previous)
            && let Some(start) = Arc::make_mut(&mut self.terms).last_mut()
        {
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
