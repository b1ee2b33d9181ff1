//! Records what one session observes, and tracks its watches as a client library does.
//!
//! It does no I/O, so the sessions of a [round](super::round) and those of the simulation share it.

use std::collections::BTreeMap;

use harness::Op;
use harness::codes::{NO_NODE, NO_WATCHER, event_kind};
use harness::connection::Reply;
use proto::EventKind;

use super::history::{Millis, Observation, ReconnectBehavior, SessionLog, Watch};
use super::paths::{PathId, Paths};

/// A watch that is set, as far as the client knows.
#[derive(Clone, Copy, Debug)]
pub struct ActiveWatch {
    /// Its kind.
    pub watch: Watch,
    /// Zxid of the reply that set it.
    pub zxid: i64,
    /// Time of that reply.
    pub at: Millis,
    /// Whether a write was acknowledged afterwards. Then all members know the watch.
    pub is_replicated: bool,
}

/// The log and the watches of one session.
#[derive(Debug)]
pub struct SessionRecorder {
    /// What the session has observed so far.
    pub log: SessionLog,
    /// Its watches, by path and [slot](Watch::slot).
    pub watches: BTreeMap<(PathId, Watch), ActiveWatch>,
    /// The events since the last call of [`Self::remove_fired_watches`].
    pub events: Vec<(i64, EventKind, PathId)>,
}

impl SessionRecorder {
    /// Begins the log of a session that has no id yet.
    pub fn new(reconnect_behavior: ReconnectBehavior) -> Self {
        let log =
            SessionLog { session: 0, reconnect_behavior, observations: Vec::new(), violations: Vec::new() };
        Self { log, watches: BTreeMap::new(), events: Vec::new() }
    }

    /// Appends to the log.
    pub fn observe(&mut self, observation: Observation) {
        self.log.observations.push(observation);
    }

    /// Records a violation that does not depend on watches.
    pub fn report(&mut self, violation: String) {
        self.log.violations.push(violation);
    }

    /// Records a watch event.
    pub fn record_event(&mut self, paths: &Paths, (zxid, kind, path): (i64, i32, &str), at: Millis) {
        if let (Some(kind), Some(path)) = (event_kind(kind), paths.find(path)) {
            self.observe(Observation::EventReceived { zxid, kind, path, at });
            self.events.push((zxid, kind, path));
        } else {
            let text = format!("unknown event of type {kind} for {path}, zxid {zxid:#x}");
            self.observe(Observation::InvalidEvent(text.into()));
        }
    }

    /// Records the reply to a request that sets a watch.
    pub fn record_watch(&mut self, watch: Watch, path: PathId, reply: &Reply, at: Millis) {
        let Some(watch) = watch.after_reply(reply.err) else {
            if reply.err != NO_NODE || !watch.is_one_shot() {
                self.report(format!("cannot set watch {watch:?}: {reply:?}"));
            }
            return self.observe(Observation::RequestFailed);
        };

        // Events before the reply belong to an older watch.
        self.remove_fired_watches();
        let zxid = reply.zxid;
        self.observe(Observation::WatchSet { watch, path, zxid, at });
        self.watches.insert((path, watch.slot()), ActiveWatch { watch, zxid, at, is_replicated: false });
    }

    /// Records the reply to a request that removes a watch.
    pub fn record_removal(&mut self, watch: Watch, path: PathId, reply: &Reply, at: Millis) {
        if ![0, NO_WATCHER].contains(&reply.err) {
            self.report(format!("cannot remove watch {watch:?}: {reply:?}"));
        }
        self.observe(Observation::WatchRemoved { watch, path, zxid: reply.zxid, at });
    }

    /// Removes the one-shot watches that the received events have fired.
    pub fn remove_fired_watches(&mut self) {
        for (zxid, kind, path) in self.events.drain(..) {
            for slot in [Watch::Data, Watch::Child] {
                let is_older = |active: &ActiveWatch| zxid <= 0 || zxid > active.zxid;
                if slot.is_fired_by(kind) && self.watches.get(&(path, slot)).is_some_and(is_older) {
                    self.watches.remove(&(path, slot));
                }
            }
        }
    }

    /// The request that resends the watches after a reconnect, if this session sends one.
    pub fn watch_list(&self, paths: &Paths, last_zxid: i64) -> Option<Op> {
        let watches = self.watches.iter().map(|((path, _), active)| (active.watch, paths.name(*path)));
        self.log.reconnect_behavior.request(last_zxid, watches)
    }
}
