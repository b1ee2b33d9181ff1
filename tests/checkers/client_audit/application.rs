//! Tracks what one audited application has seen, and compares it with the tree and its changes.
//!
//! Each program prints its cache updates and events as lines. [`Application`] rebuilds the cache
//! from those lines, so that stale znodes and lost events can be found.
//!
//! The writers change only *leaves*, the znodes at `ROOT/DIRECTORY/LEAF`. The *listener* is the
//! Java program with a persistent recursive watch: it never reads, so each of its events is
//! checked. The [overview](super) lists the lines that the programs print.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use harness::codes::DELETED;

/// The mzxid of each leaf that exists, by path.
pub(super) type Leaves = BTreeMap<String, i64>;

/// The state of an application, rebuilt from the output of its program.
#[derive(Debug, Default)]
pub(super) struct Application {
    pub(super) is_ready: bool,
    /// Why the library failed, or which guarantee its events violated.
    pub(super) failure: Option<String>,
    /// How often its callbacks were called, excluding repeated events.
    pub(super) notifications: u64,
    /// The number of events that the Java listener received more than once.
    pub(super) repeated: u64,
    leaves: Leaves,
    /// The cached paths of the children of each directory.
    directories: BTreeMap<String, BTreeSet<String>>,
    /// Path and type of the listener's events, by zxid.
    events: BTreeMap<i64, (String, i32)>,
    /// The zxid of the listener's last event on its current connection.
    last_on_connection: i64,
}

impl Application {
    /// Records one line of output. Lines that a library prints on its own are ignored.
    pub(super) fn record(&mut self, line: &str) {
        let number = |word: &str| word.parse::<i64>().unwrap_or(-1);
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["ready"] => self.is_ready = true,
            ["notified"] => self.notifications += 1,
            ["disconnected"] => self.last_on_connection = 0,
            ["leaf", path, mzxid] => self.set_leaf(path, number(mzxid)),
            ["folder", path, ref names @ ..] => {
                self.directories
                    .insert(path.into(), names.iter().map(|name| format!("{path}/{name}")).collect());
            }
            ["event", path, kind, zxid] => self.record_event(path, kind.parse().unwrap_or(-1), number(zxid)),
            ["failed", ..] => self.fail(line.into()),
            _ => {}
        }
    }

    /// Returns the zxid of the listener's newest event.
    pub(super) fn newest_event(&self) -> i64 {
        self.events.last_key_value().map_or(0, |(zxid, _)| *zxid)
    }

    /// Returns the leaves and directories at which the cache differs from the tree.
    pub(super) fn stale_paths(&self, tree: &Leaves) -> BTreeSet<String> {
        let leaves =
            tree.keys().chain(self.leaves.keys()).filter(|path| tree.get(*path) != self.leaves.get(*path));
        let directories =
            self.directories.iter().filter(|(directory, cached)| **cached != children(tree, directory));
        leaves.chain(directories.map(|(directory, _)| directory)).cloned().collect()
    }

    /// Replaces the cache with the tree, so that a lost event is counted only once.
    pub(super) fn repair(&mut self, tree: &Leaves) {
        self.leaves.clone_from(tree);
        for (directory, cached) in &mut self.directories {
            *cached = children(tree, directory);
        }
    }

    /// Returns how many of these changes the listener has not received. `changes` has the types of
    /// the changes of each path, in order.
    pub(super) fn lost_events(&mut self, changes: &BTreeMap<String, Vec<i32>>) -> u64 {
        let mut remaining: HashMap<&str, _> =
            changes.iter().map(|(path, kinds)| (path.as_str(), kinds.iter())).collect();
        // `any` consumes the changes up to its match, so the events of a path must be a subsequence
        // of its changes.
        let unexplained = self.events.iter().find(|(_, (path, kind))| {
            !remaining.get_mut(path.as_str()).is_some_and(|kinds| kinds.any(|due| due == kind))
        });

        if let Some(event) = unexplained {
            self.fail(format!("no change explains the event {event:?}"));
        }

        changes.values().map(Vec::len).sum::<usize>().saturating_sub(self.events.len()) as u64
    }

    fn record_event(&mut self, path: &str, kind: i32, zxid: i64) {
        let event = (path.to_owned(), kind);
        let previous = std::mem::replace(&mut self.last_on_connection, zxid);

        if zxid <= previous {
            self.fail(format!("event {zxid:#x} is out of order on its connection"));
        } else if zxid > self.newest_event() {
            self.notifications += 1;
            self.events.insert(zxid, event);
        } else if self.events.get(&zxid) == Some(&event) {
            self.repeated += 1;
        } else {
            self.fail(format!("event {zxid:#x} follows a newer one, and repeats none"));
        }

        self.set_leaf(path, if kind == DELETED { 0 } else { zxid });
    }

    /// Caches this version of a leaf. An `mzxid` of 0 means that the leaf does not exist.
    fn set_leaf(&mut self, path: &str, mzxid: i64) {
        if mzxid == 0 {
            self.leaves.remove(path);
        } else {
            self.leaves.insert(path.into(), mzxid);
        }
    }

    fn fail(&mut self, reason: String) {
        self.failure.get_or_insert(reason);
    }
}

fn children(tree: &Leaves, directory: &str) -> BTreeSet<String> {
    let is_child = |path: &&String| path.rsplit_once('/').is_some_and(|(parent, _)| parent == directory);
    tree.keys().filter(is_child).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn application(lines: &str) -> Application {
        let mut application = Application::default();
        lines.split(", ").for_each(|line| application.record(line));
        application
    }

    #[test]
    fn listener_is_checked_event_by_event() {
        let changes = BTreeMap::from([("/a".to_owned(), vec![1, 3, 2])]);
        for (lines, lost, repeated, has_failed) in [
            ("event /a 1 5, event /a 3 6, event /a 2 7", 0, 0, false),
            ("event /a 1 5, event /a 2 7", 1, 0, false),
            ("event /a 1 5, event /a 3 6, disconnected, event /a 3 6, event /a 2 7", 0, 1, false),
            ("event /a 1 5, event /a 3 6, event /a 3 6, event /a 2 7", 0, 0, true),
            ("event /a 1 5, event /a 2 7, disconnected, event /a 3 6", 1, 0, true),
            ("event /a 1 5, event /a 2 6, event /a 3 7", 0, 0, true),
            ("event /a 1 5, event /a 3 6, event /b 2 7", 0, 0, true),
        ] {
            let mut listener = application(lines);
            let found = (listener.lost_events(&changes), listener.repeated, listener.failure.is_some());
            assert_eq!(found, (lost, repeated, has_failed), "{lines}");
        }
    }

    #[test]
    fn old_missing_and_deleted_znodes_are_stale() {
        let tree = Leaves::from([("/f/a".into(), 5), ("/f/b".into(), 6)]);
        for (lines, stale) in [
            ("leaf /f/a 5, leaf /f/b 6, leaf /f/c 4, leaf /f/c 0, folder /f b a", ""),
            ("leaf /f/a 3, leaf /f/c 4, folder /f a", "/f /f/a /f/b /f/c"),
        ] {
            let mut cache = application(lines);
            assert_eq!(Vec::from_iter(cache.stale_paths(&tree)).join(" "), stale);
            cache.repair(&tree);
            assert!(cache.stale_paths(&tree).is_empty());
        }
    }
}
