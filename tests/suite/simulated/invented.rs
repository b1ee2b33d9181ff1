//! Checks that no event is invented: each one must report a change that has really happened.
//!
//! This also holds for a client that has fallen behind the history. Its events are inferred from
//! the tree, and carry no zxid.

use std::collections::BTreeMap;

use checkers::watch_checker::history::{Change, ChangeKind, Observation, ReconnectBehavior, SessionLog};
use proto::EventKind;

use super::applied::AppliedChanges;

/// Describes the first event that matches no change which its client could have missed. Inferred
/// deletions are checked only for clients that have seen the newest feature level.
pub(crate) fn first_invented(
    applied: &AppliedChanges,
    changes: &[Change],
    log: &SessionLog,
    has_stale_lists: bool,
) -> Option<String> {
    let paths = applied.paths();
    let promised_from = applied.newest_level_from.get().copied().unwrap_or(i64::MAX);

    let mut seen = 0;
    let mut first_watch = i64::MAX;
    let mut one_shots = BTreeMap::new();
    for observation in &log.observations {
        match *observation {
            Observation::Connected { last_zxid, .. } => seen = last_zxid,
            Observation::SettingWatch(watch, path) => {
                first_watch = first_watch.min(seen);
                // A member may replicate the watch, with its event, several connections later.
                if watch.is_one_shot() {
                    one_shots.entry(path).or_insert(seen);
                }
            }
            Observation::EventReceived { zxid, kind, path, .. } => {
                let lists_all = log.reconnect_behavior == ReconnectBehavior::SetWatches2;
                let since =
                    if lists_all { one_shots.get(&path).copied().unwrap_or(seen) } else { first_watch };

                let causes = |change: &&Change| match kind {
                    EventKind::ChildrenChanged => {
                        change.kind != ChangeKind::DataChanged && paths.parent(change.path) == Some(path)
                    }
                    _ => change.kind.event() == kind && change.path == path,
                };
                let is_true = changes
                    .iter()
                    .filter(causes)
                    .any(|change| if zxid > 0 { change.zxid == zxid } else { change.zxid > since });

                // A stale list does not say since when a znode is watched, so any change justifies
                // an event. So does a creation, if the client may have watched an earlier znode at
                // that path.
                let may_be_recreated = applied.pruned_to(i64::MAX) > 0
                    || changes.iter().any(|change| change.path == path && change.kind == ChangeKind::Deleted);
                let is_comparison =
                    zxid <= 0 && matches!(kind, EventKind::DataChanged | EventKind::ChildrenChanged);
                if has_stale_lists
                    && is_comparison
                    && (may_be_recreated || changes.iter().any(|change| causes(&change)))
                {
                    continue;
                }

                let is_checked = zxid > 0 || kind != EventKind::Deleted || seen >= promised_from;
                if is_checked && !is_true {
                    return Some(format!(
                        "{:#x}: event `{kind} {}` after {since:#x} is invented",
                        log.session,
                        paths.name(path)
                    ));
                }
            }
            _ => {}
        }
    }
    None
}
