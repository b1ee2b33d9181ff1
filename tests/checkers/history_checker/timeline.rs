//! Records the successive states of each path during the replay, to classify wrong replies.

use std::collections::HashMap;
use std::sync::Arc;

use super::model::{Changes, ModelZnode};

/// State of a path from a zxid on.
#[derive(Clone, Debug)]
pub(super) struct PathState {
    pub(super) zxid: i64,
    pub(super) node: Option<Arc<ModelZnode>>,
}

/// The states of all paths.
#[derive(Debug, Default)]
pub(super) struct Timeline(HashMap<String, Vec<PathState>>);

impl Timeline {
    pub(super) fn add(&mut self, zxid: i64, changed: Changes) {
        for (path, node) in changed {
            self.0.entry(path).or_default().push(PathState { zxid, node });
        }
    }

    /// All states of a path, oldest first, and the index of the state at `zxid`. The index is
    /// `None` if there was no state yet.
    pub(super) fn states_at(&self, path: &str, zxid: i64) -> (&[PathState], Option<usize>) {
        let states = self.0.get(path).map_or(&[][..], Vec::as_slice);
        let end = states.partition_point(|state| state.zxid <= zxid);
        (states, end.checked_sub(1))
    }
}
