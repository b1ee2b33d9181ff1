//! Reconstructs the watches that a session had at an earlier zxid.
//!
//! The inputs are the recorded requests that set and removed watches, and the replicated watch
//! table. The result is one [`WatchSpan`] for each watch.
use machine::{Millis, WatchKind};
use node_telemetry::recorder::sessions::{KnownWatch, WatchRequest};
use proto::{EventKind, ZnodePath, Zxid};

use super::facts::PathHistory;
use crate::answer::{Evidence, watch_name};

/// The lifetime of one watch, from the request that set it to its removal.
#[derive(Clone, Debug)]
pub(crate) struct WatchSpan {
    pub(super) path: ZnodePath,
    pub(super) kind: WatchKind,
    pub(super) set_at: Zxid,
    /// When it was replicated, if that is recorded.
    pub(super) time: Option<Millis>,
    /// The position, among the session's requests, of the last request that set this watch, if
    /// recorded.
    pub(super) last_request: Option<(u32, u32, u16)>,
    /// Whether the watch was replicated only after the session had moved. In that case the client
    /// may never have got the reply, and the watch list sent at the reconnect cannot have removed
    /// the watch.
    pub(super) is_late: bool,
    /// The first removal after the watch was set.
    pub(super) removal: Option<WatchRequest>,
    pub(super) in_table: TableEntry,
}

/// What the replicated table of watches says about a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TableEntry {
    Absent,
    Unfired,
    /// This transaction has fired the watch, and the client has not confirmed the event.
    Fired(Zxid),
}

/// The state of a watch at the time of a change that matches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchState {
    Active,
    /// The watch had already fired, at this zxid or before the history begins.
    UsedUp(Zxid),
    Removed,
    /// A change that is older than the history may have fired the watch.
    Uncertain,
}

/// The watches at `path` and its ancestors, ordered by the zxid at which they were set. `requests`
/// must be in session order, and `table` holds the session's current or final watches.
pub(super) fn rebuild(path: &ZnodePath, requests: &[WatchRequest], table: &[KnownWatch]) -> Vec<WatchSpan> {
    let mut spans: Vec<WatchSpan> = Vec::new();
    for request in requests {
        let is_open =
            |span: &&mut WatchSpan| span.removal.is_none() && span.is_in_slot(&request.path, request.kind);
        if !request.is_set {
            spans.iter_mut().filter(is_open).for_each(|span| span.removal = Some(request.clone()));
        } else if let Some(span) =
            spans.iter_mut().filter(is_open).find(|span| !span.is_late && !is_one_shot(span.kind))
        {
            span.last_request = Some(request.order);
        } else {
            let WatchRequest { path, kind, zxid, at, order, is_late, .. } = request.clone();
            let time = Some(at.time);
            let last_request = Some(order);
            spans.push(WatchSpan {
                path,
                kind,
                set_at: zxid,
                time,
                last_request,
                is_late,
                removal: None,
                in_table: TableEntry::Absent,
            });
        }
    }

    // The table adds the watches whose requests are no longer recorded.
    let concerns =
        |watched: &ZnodePath| watched == path || proto::path::ancestors(path).any(|up| **watched == *up);
    for KnownWatch { path, kind, set_at, fired } in
        table.iter().filter(|watch| concerns(&watch.path)).cloned()
    {
        let in_table = fired.map_or(TableEntry::Unfired, TableEntry::Fired);
        match spans.iter_mut().rfind(|span| span.set_at == set_at && span.is_in_slot(&path, kind)) {
            Some(span) => span.in_table = in_table,
            None => spans.push(WatchSpan {
                path,
                kind,
                set_at,
                time: None,
                last_request: None,
                is_late: false,
                removal: None,
                in_table,
            }),
        }
    }

    spans.sort_by_key(|span| span.set_at);
    spans
}

/// Whether a watch of this kind ends with its first event.
pub(super) const fn is_one_shot(kind: WatchKind) -> bool {
    matches!(kind, WatchKind::Data | WatchKind::Exist | WatchKind::Child)
}

impl WatchSpan {
    /// Whether this watch reports `event` at `path`, which is the watched path or a descendant.
    pub(super) fn reports(&self, path: &ZnodePath, event: EventKind) -> bool {
        match self.kind {
            WatchKind::Recursive => event != EventKind::ChildrenChanged,
            _ if self.path != *path => false,
            WatchKind::Persistent => true,
            WatchKind::Data | WatchKind::Exist => event != EventKind::ChildrenChanged,
            WatchKind::Child => matches!(event, EventKind::ChildrenChanged | EventKind::Deleted),
        }
    }

    /// The state of this watch at a later transaction.
    pub(super) fn state_at(&self, zxid: Zxid, history: &PathHistory) -> WatchState {
        let removed = self.removal.as_ref().map(|removal| removal.zxid).filter(|removed| *removed < zxid);
        if is_one_shot(self.kind) {
            // A change with the same zxid as the removal happened before the removal.
            let is_between =
                |at: Zxid| self.set_at < at && at < zxid && removed.is_none_or(|removed| at <= removed);
            if let TableEntry::Fired(fired) = self.in_table
                && is_between(fired)
            {
                return WatchState::UsedUp(fired);
            }

            for change in history.changes.iter().rev() {
                if self.reports(&history.path, change.event) && is_between(change.zxid) {
                    return WatchState::UsedUp(change.zxid);
                }
            }

            if self.set_at < history.since && self.in_table == TableEntry::Absent {
                return WatchState::Uncertain;
            }
        }
        removed.map_or(WatchState::Active, |_| WatchState::Removed)
    }

    /// Evidence of when the watch was removed, if it was.
    pub(super) fn removal_evidence(&self) -> Option<Evidence> {
        let WatchRequest { at, path, zxid, .. } = self.removal.as_ref()?;
        Some(Evidence::recorded(at.time, format!("The watch at {path} was removed at zxid {zxid}.")))
    }

    /// Evidence of when the watch was set.
    pub(super) fn evidence(&self) -> Evidence {
        let Self { path, kind, set_at, time, .. } = self;
        Evidence::recorded(
            *time,
            format!("The session set its {} watch at {path}, at zxid {set_at}.", watch_name(*kind)),
        )
    }

    /// A session has at most one watch of each kind per path. Data and exists watches share a slot.
    pub(super) fn is_in_slot(&self, path: &ZnodePath, kind: WatchKind) -> bool {
        let slot = |kind| if kind == WatchKind::Exist { WatchKind::Data } else { kind };
        self.path == *path && slot(self.kind) == slot(kind)
    }
}
