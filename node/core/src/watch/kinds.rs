//! Tells which kinds of watch a request sets, checks or removes.
use machine::WatchKind;
use node_telemetry::recorder::Recorder;
use proto::request::{List, Read, WatcherType};
use proto::{Code, Reply, SessionId, Text};

/// Returns the watch that a read asks for.
pub(crate) const fn requested_watch(read: &Read) -> Option<(&Text, WatchKind)> {
    match read {
        Read::Exists { path, watch: true } | Read::GetData { path, watch: true } => {
            Some((path, WatchKind::Data))
        }
        Read::GetChildren { path, watch: true }
        | Read::GetChildren2 { path, watch: true }
        | Read::List(List { path, watch: true, .. }) => Some((path, WatchKind::Child)),
        _ => None,
    }
}

/// Returns the watch that a read of `session` with this result sets. A read that fails sets none,
/// which its client may overlook, so that is recorded.
pub(crate) fn watch_of<'a>(
    read: &'a Read,
    result: &Result<Reply, Code>,
    session: SessionId,
    recorder: &Recorder,
) -> Option<(&'a Text, WatchKind)> {
    let (path, kind) = requested_watch(read)?;
    match (read, result) {
        (_, Ok(_)) => return Some((path, kind)),
        // A znode that does not exist can be watched only through `exists`.
        (Read::Exists { .. }, Err(Code::NoNode)) => return Some((path, WatchKind::Exist)),
        (_, Err(code @ (Code::NoNode | Code::NoAuth))) => {
            recorder.watch_failed(session, path, kind, *code == Code::NoAuth);
        }
        (_, Err(_)) => {}
    }
    None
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
