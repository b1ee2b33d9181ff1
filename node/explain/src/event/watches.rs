//! Reconstructs the watches that a session had at an earlier zxid.
//!
//! Members record each request that sets or removes a watch, but forget old requests. The
//! replicated *watch table* has only the watches that a session has now. [`rebuild`] combines the
//! two into one [`WatchSpan`] for each watch.
//!
//! A span does not end when a one-shot watch fires, because no request says so.
//! [`WatchSpan::state_at`] works that out from the *history*, the list of recent changes. For
//! example, if a data watch was set at zxid 5 and its znode was written at 7 and 9, the watch is
//! active at 7, and has already fired at 9.
use machine::{Millis, WatchKind};
use node_telemetry::recorder::sessions::{KnownWatch, RequestOrder, WatchRequest};
use proto::{EventKind, ZnodePath, Zxid};

use super::facts::PathHistory;
use crate::answer::{Evidence, watch_name};

/// The lifetime of one watch, from the request that set it to its removal.
#[derive(Clone, Debug)]
pub(crate) struct WatchSpan {
    pub(super) path: ZnodePath,
    pub(super) kind: WatchKind,
    /// The last zxid that the client had seen when it set the watch.
    pub(super) set_at: Zxid,
    /// When it was replicated, if that is recorded.
    pub(super) time: Option<Millis>,
    /// The position of the last request that set this watch, if that request is recorded.
    pub(super) last_request: Option<RequestOrder>,
    /// Whether the watch was replicated only after the session had moved to another connection.
    /// The client may then never have got the reply to its request. And the watch was not in the
    /// table yet when the list of watches that the client sent at its reconnect replaced the table.
    pub(super) is_late: bool,
    /// The first removal after the watch was set.
    pub(super) removal: Option<WatchRequest>,
    /// What the watch table says about it now, or said when the session ended.
    pub(super) in_table: TableEntry,
}

/// What the replicated table of watches says about a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TableEntry {
    /// The table does not have the watch.
    Absent,
    /// The watch is waiting for an event.
    Unfired,
    /// This transaction has fired the watch, and the client has not confirmed the event.
    Fired(Zxid),
}

/// The state of a watch at the time of a change that matches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchState {
    /// The change fires the watch.
    Active,
    /// The one-shot watch had already fired: at this zxid, or at an earlier one that the history
    /// has dropped.
    AlreadyFired(Zxid),
    /// The watch had been removed.
    Removed,
    /// A change that is older than the history may have fired the watch.
    Uncertain,
}

/// The watches at `path` and its ancestors, ordered by the zxid at which they were set. `requests`
/// must be in session order, and `table` holds the session's current or final watches.
pub(super) fn rebuild(path: &ZnodePath, requests: &[WatchRequest], table: &[KnownWatch]) -> Vec<WatchSpan> {
    let mut spans = spans_of_requests(requests);

    // The table adds the watches whose requests are no longer recorded.
    for watch in table.iter().filter(|watch| proto::path::is_within(path, &watch.path)) {
        add_table_entry(&mut spans, watch);
    }

    spans.sort_by_key(|span| span.set_at);
    spans
}

/// Replays the requests of a session, which begin and end its watches.
fn spans_of_requests(requests: &[WatchRequest]) -> Vec<WatchSpan> {
    let mut spans: Vec<WatchSpan> = Vec::new();
    for request in requests {
        let is_open =
            |span: &&mut WatchSpan| span.removal.is_none() && span.is_in_slot(&request.path, request.kind);
        if !request.is_set {
            spans.iter_mut().filter(is_open).for_each(|span| span.removal = Some(request.clone()));
            continue;
        }

        // Setting a persistent watch again only continues it, as in the watch table. A one-shot
        // watch may have fired in between, and the client may never have had a late watch. In these
        // two cases, the request begins a span of its own.
        let continued =
            spans.iter_mut().filter(is_open).find(|span| !span.is_late && !span.kind.is_one_shot());
        match continued {
            Some(span) => span.last_request = Some(request.order),
            None => spans.push(WatchSpan {
                path: request.path.clone(),
                kind: request.kind,
                set_at: request.zxid,
                time: Some(request.at.time),
                last_request: Some(request.order),
                is_late: request.is_late,
                removal: None,
                in_table: TableEntry::Absent,
            }),
        }
    }
    spans
}

/// Notes a watch of the table in its span, or adds a span if it has none.
fn add_table_entry(spans: &mut Vec<WatchSpan>, watch: &KnownWatch) {
    let KnownWatch { path, kind, set_at, fired } = watch.clone();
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

impl WatchSpan {
    /// Whether the change behind `event` at `path` fires this watch. A recursive watch gets the
    /// event of the child instead of one for the list of children.
    pub(super) fn reports(&self, path: &ZnodePath, event: EventKind) -> bool {
        self.kind.covers(&self.path, path) && (self.kind.reports(event) || self.kind == WatchKind::Recursive)
    }

    /// Whether the watch was set before a transaction, and not removed before it.
    pub(super) fn was_open_at(&self, zxid: Zxid) -> bool {
        self.set_at < zxid && self.removal.as_ref().is_none_or(|removal| removal.zxid >= zxid)
    }

    /// The state of this watch at a later transaction.
    pub(super) fn state_at(&self, zxid: Zxid, history: &PathHistory) -> WatchState {
        let removed = self.removal.as_ref().map(|removal| removal.zxid).filter(|removed| *removed < zxid);
        if self.kind.is_one_shot() {
            // A change with the same zxid as the removal happened before the removal.
            let is_between =
                |at: Zxid| self.set_at < at && at < zxid && removed.is_none_or(|removed| at <= removed);
            if let TableEntry::Fired(fired) = self.in_table
                && is_between(fired)
            {
                return WatchState::AlreadyFired(fired);
            }

            let mut between = history.after(self.set_at).take_while(|change| is_between(change.zxid));
            if let Some(first) = between.find(|change| self.reports(&history.path, change.event)) {
                return WatchState::AlreadyFired(first.zxid);
            }

            if self.set_at < history.since && self.in_table == TableEntry::Absent {
                return WatchState::Uncertain;
            }
        }

        if removed.is_some() { WatchState::Removed } else { WatchState::Active }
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

    /// Whether a request for this path and kind refers to this watch. A session has at most one
    /// watch of each kind per path, and data and exists watches count as one kind.
    pub(super) fn is_in_slot(&self, path: &ZnodePath, kind: WatchKind) -> bool {
        let slot = |kind| if kind == WatchKind::Exist { WatchKind::Data } else { kind };
        self.path == *path && slot(self.kind) == slot(kind)
    }
}
