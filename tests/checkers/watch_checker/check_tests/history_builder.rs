//! Builds small histories by hand, for the tests of the watch checker.
//!
//! `create`, `write` and `delete` add changes of the tree. Most other methods add what the session
//! has observed. The first argument is a zxid, unless it has another name.

use proto::EventKind;

use crate::watch_checker::check::{Verdict, ViolationKind, check};
use crate::watch_checker::history::{
    Change, ChangeKind, FaultRecord, History, Millis, Observation, ReconnectBehavior, SessionLog, Watch,
};
use crate::watch_checker::paths::{PathId, Paths};

/// Builds a history of `/a`, `/a/b` and `/a/c` with one session. Each connect advances the clock by
/// a second.
pub(super) struct HistoryBuilder {
    paths: Paths,
    history: History,
    log: SessionLog,
    now: Millis,
}

impl HistoryBuilder {
    pub(super) fn new(behavior: ReconnectBehavior) -> Self {
        let mut paths = Paths::default();
        for path in ["/a", "/a/b", "/a/c"] {
            paths.add(path);
        }

        let log = SessionLog {
            session: 1,
            reconnect_behavior: behavior,
            observations: Vec::new(),
            violations: Vec::new(),
        };
        Self { paths, history: History::default(), log, now: 0 }.connect(0)
    }

    pub(super) fn path(&self, path: &str) -> PathId {
        self.paths.find(path).unwrap()
    }

    fn change(mut self, zxid: i64, path: &str, kind: ChangeKind) -> Self {
        self.history.changes.push(Change { zxid, path: self.path(path), kind });
        self
    }

    pub(super) fn create(self, zxid: i64, path: &str) -> Self {
        self.change(zxid, path, ChangeKind::Created)
    }

    pub(super) fn delete(self, zxid: i64, path: &str) -> Self {
        self.change(zxid, path, ChangeKind::Deleted)
    }

    pub(super) fn write(self, zxid: i64, path: &str) -> Self {
        self.change(zxid, path, ChangeKind::DataChanged)
    }

    pub(super) fn observe(mut self, observation: Observation) -> Self {
        self.log.observations.push(observation);
        self
    }

    pub(super) fn connect(mut self, last_zxid: i64) -> Self {
        self.now += 1_000;
        let at = self.now;
        self.observe(Observation::Connected { member: 1, last_zxid, at })
    }

    pub(super) fn disconnect(self) -> Self {
        let at = self.now;
        self.observe(Observation::Disconnected { at })
    }

    pub(super) fn reply(self, zxid: i64) -> Self {
        self.observe(Observation::ReplyReceived { zxid, op: 0, at: 0 })
    }

    pub(super) fn wait(mut self, time: Millis) -> Self {
        self.now += time;
        self
    }

    pub(super) fn set_watch(self, zxid: i64, watch: Watch, path: &str) -> Self {
        let path = self.path(path);
        let at = self.now;
        self.observe(Observation::SettingWatch(watch, path)).reply(zxid).observe(Observation::WatchSet {
            watch,
            path,
            zxid,
            at,
        })
    }

    pub(super) fn remove_watch(self, zxid: i64, watch: Watch, path: &str) -> Self {
        let path = self.path(path);
        let at = self.now;
        self.observe(Observation::RemovingWatch(watch, path)).reply(zxid).observe(Observation::WatchRemoved {
            watch,
            path,
            zxid,
            at,
        })
    }

    pub(super) fn receive(self, zxid: i64, kind: EventKind, path: &str) -> Self {
        let path = self.path(path);
        let at = self.now;
        self.observe(Observation::EventReceived { zxid, kind, path, at })
    }

    pub(super) fn kill_member(mut self) -> Self {
        let from = self.now;
        self.history.faults.push(FaultRecord { member: 1, is_kill: true, from, until: from + 700 });
        self
    }

    pub(super) fn freeze_member(mut self, from: Millis, until: Millis) -> Self {
        self.history.faults.push(FaultRecord { member: 1, is_kill: false, from, until });
        self
    }

    fn finish(mut self) -> Verdict {
        self.history.sessions.push(self.log);
        check(&self.paths, &self.history)
    }

    /// Runs the checker, and asserts the number of expected events and the violations.
    #[track_caller]
    pub(super) fn check(self, expected_events: u64, violations: &[ViolationKind]) -> Verdict {
        let verdict = self.finish();
        let found: Vec<ViolationKind> = verdict.violations.iter().map(|violation| violation.kind).collect();
        assert_eq!(found, violations, "{verdict:#?}");
        assert_eq!(verdict.counts.total().expected, expected_events, "{verdict:#?}");
        verdict
    }
}
