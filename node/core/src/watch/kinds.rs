//! Tells which kinds of watch a request sets, checks or removes.
use machine::WatchKind;
use proto::request::{List, Read, WatcherType};
use proto::{Code, Reply, Text};

/// Returns the watch that a read with this result sets.
pub(crate) const fn watch_of<'a>(
    read: &'a Read,
    result: &Result<Reply, Code>,
) -> Option<(&'a Text, WatchKind)> {
    match (read, result) {
        // A znode that does not exist can be watched only through `exists`.
        (Read::Exists { path, watch: true }, Err(Code::NoNode)) => Some((path, WatchKind::Exist)),
        (Read::Exists { path, watch: true } | Read::GetData { path, watch: true }, Ok(_)) => {
            Some((path, WatchKind::Data))
        }
        (
            Read::GetChildren { path, watch: true }
            | Read::GetChildren2 { path, watch: true }
            | Read::List(List { path, watch: true, .. }),
            Ok(_),
        ) => Some((path, WatchKind::Child)),
        _ => None,
    }
}

/// Returns the kinds of watch that a request to check or remove watches covers. A data watch covers
/// existing and missing znodes alike.
pub(crate) const fn kinds_of(watcher_type: WatcherType) -> &'static [WatchKind] {
    match watcher_type {
        WatcherType::Children => &[WatchKind::Child],
        WatcherType::Data => &[WatchKind::Data],
        WatcherType::Persistent => &[WatchKind::Persistent],
        WatcherType::PersistentRecursive => &[WatchKind::Recursive],
        WatcherType::Any => &[WatchKind::Data, WatchKind::Child, WatchKind::Persistent, WatchKind::Recursive],
    }
}
