//! Checks that no event is invented: each one must report a change that has really happened.
//!
//! An event with a zxid must match a change with that zxid. But a member keeps only a bounded
//! history of changes. For a client that has fallen behind it, the member *infers* the events from
//! the tree, and these carry no zxid. Such an event must match some change that the client could
//! have missed.
//!
//! A client has *stale lists* if it resends its watches with an older zxid than the last one that
//! it has seen, as some libraries do. The member then cannot know which changes are new to the
//! client.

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

    // The zxid in the last connect request.
    let mut seen = 0;
    // The value of `seen` at the session's first watch, and at the first one-shot watch of each
    // path.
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
                // An inferred event must be about a change after `since`.
                let lists_all = log.reconnect_behavior == ReconnectBehavior::SetWatches2;
                let since =
                    if lists_all { one_shots.get(&path).copied().unwrap_or(seen) } else { first_watch };

                let causes = |change: &&Change| match kind {
                    EventKind::ChildrenChanged => {
                        change.kind != ChangeKind::DataChanged && paths.parent(change.path) == Some(path)
                    }
                    _ => change.kind.event() == kind && change.path == path,
                };
                let has_cause = changes
                    .iter()
                    .filter(causes)
                    .any(|change| if zxid > 0 { change.zxid == zxid } else { change.zxid > since });

                // A stale list does not say since when a znode is watched, so any change justifies
                // an event. So does a creation, if the client may have watched an earlier znode at
                // that path.
                let may_be_recreated = applied.pruned_to(i64::MAX) > 0
                    || changes.iter().any(|change| change.path == path && change.kind == ChangeKind::Deleted);
                let is_inferred_change =
                    zxid <= 0 && matches!(kind, EventKind::DataChanged | EventKind::ChildrenChanged);
                if has_stale_lists
                    && is_inferred_change
                    && (may_be_recreated || changes.iter().any(|change| causes(&change)))
                {
                    continue;
                }

                let is_checked = zxid > 0 || kind != EventKind::Deleted || seen >= promised_from;
                if is_checked && !has_cause {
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
