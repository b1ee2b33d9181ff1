//! Lists the watches of all sessions, in the formats of ZooKeeper's words and commands.
//!
//! The data comes from the replicated watch table, so the answer is the same on all members. A
//! one-shot watch that has fired stays in the table until its client has confirmed the
//! notification. Such watches are left out.
//!
//! Corral also reports the member of each session, but only where that cannot break a parser of
//! ZooKeeper's formats: in extra lines of `wchs`, and in extra keys of the JSON.
//!
//! There may be millions of watches. So [`WatchListing::collect`] takes the lock for a limited
//! number at a time, and the output is an iterator of strings. That is why the JSON lists are
//! written by hand. The files in `snapshots/` show each format.
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::iter::once;

use hashbrown::HashSet;
use machine::Machine;
use node_core::context::ServerContext;
use proto::{MemberId, SessionId, ZnodePath, limits};
use serde_json::{Value, json};

/// The watches of all sessions. Paths are shared with the watch table, so each costs only 16 bytes
/// here.
#[derive(Debug, Default)]
pub(crate) struct WatchListing {
    /// Sessions with watches, sorted by id.
    sessions: Vec<SessionWatches>,
}

/// A session with its watches.
#[derive(Debug)]
struct SessionWatches {
    session: SessionId,
    /// The member that the client is, or was last, connected to.
    member: MemberId,
    /// The number of watches. One path may have several.
    watches: usize,
    /// The watched paths, sorted and without duplicates.
    paths: Vec<ZnodePath>,
}

/// The totals of a listing.
struct WatchCounts {
    sessions: usize,
    /// The number of distinct paths.
    paths: usize,
    watches: usize,
    /// The number of sessions and the number of watches on each member.
    members: BTreeMap<MemberId, [usize; 2]>,
}

/// The format of the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchFormat {
    /// Counts only.
    Summary,
    /// Paths by session.
    BySession,
    /// Sessions by path.
    ByPath,
}

/// An answer that is generated while it is sent, because a list of all watches can be very large.
pub(crate) type Chunks = Box<dyn Iterator<Item = String> + Send>;

impl WatchListing {
    /// Collects the watches in several steps. `read_state` must take the replica's lock, call its
    /// argument with the state machine, and release the lock. The result is therefore not a
    /// snapshot, but it contains every watch that exists for the whole duration.
    ///
    /// Each step is bounded. The first copies the ids of all sessions, 8 bytes each. Every other
    /// step visits [`limits::LISTING_WATCHES_PER_LOCK_MAX`] watches and copies references to their
    /// paths.
    pub(crate) fn collect(read_state: impl Fn(&mut dyn FnMut(&Machine))) -> Self {
        let mut sessions: Vec<SessionId> = Vec::new();
        read_state(&mut |machine| sessions.extend(machine.sessions().map(|session| session.id)));
        sessions.sort_unstable();

        let mut listing = Self::default();
        let mut rest = sessions.into_iter();
        // The current session, and the path after which to continue.
        let mut unfinished: Option<(SessionWatches, ZnodePath)> = None;
        while unfinished.is_some() || rest.len() > 0 {
            read_state(&mut |machine| {
                let mut budget = limits::LISTING_WATCHES_PER_LOCK_MAX;
                while budget > 0 {
                    let (mut watcher, after) = if let Some((watcher, after)) = unfinished.take() {
                        (watcher, Some(after))
                    } else if let Some(session) = rest.next() {
                        (SessionWatches::new(session), None)
                    } else {
                        break;
                    };

                    // Looking up a session without watches counts too.
                    budget -= 1;
                    match watcher.visit(machine, after.as_ref(), &mut budget) {
                        Some(after) => unfinished = Some((watcher, after)),
                        None if watcher.watches > 0 => listing.sessions.push(watcher),
                        None => {}
                    }
                }
            });
        }
        listing
    }

    /// Collects the watches from this member's replica.
    pub(crate) fn of_replica(context: &ServerContext) -> Self {
        Self::collect(|read| context.consensus.read(read))
    }

    /// The text answers of `wchs`, `wchc` and `wchp`. `wchs` appends a line for each member to
    /// ZooKeeper's lines. The other two match ZooKeeper's format exactly, because scripts treat
    /// every line as a session or a path.
    pub(crate) fn text(self, format: WatchFormat) -> Chunks {
        match format {
            WatchFormat::Summary => Box::new(once(self.summary_text())),
            WatchFormat::BySession => {
                let watchers =
                    self.sessions.into_iter().flat_map(|SessionWatches { session, paths, .. }| {
                        once(format!("{session}\n"))
                            .chain(paths.into_iter().map(|path| format!("\t{path}\n")))
                    });
                in_chunks(watchers.chain(once("\n".to_owned())))
            }
            WatchFormat::ByPath => {
                let lines = self.by_path().map(|(path, session)| match path {
                    Some(path) => format!("{path}\n\t{session}\n"),
                    None => format!("\t{session}\n"),
                });
                in_chunks(lines.chain(once("\n".to_owned())))
            }
        }
    }

    /// The JSON answers of the AdminServer. As in ZooKeeper, session ids are decimal numbers.
    /// Corral adds the member of each session.
    pub(crate) fn json(self, command: &str, format: WatchFormat) -> Chunks {
        let head = format!("{{\n  \"command\": {},\n  \"error\": null,\n", Value::from(command));
        match format {
            WatchFormat::Summary => Box::new(once(self.summary_json(command))),
            WatchFormat::BySession => {
                let members = self.members_json();
                let sessions = self.sessions.into_iter().enumerate().flat_map(|(n, watcher)| {
                    let SessionWatches { session, paths, .. } = watcher;
                    let separator = if n == 0 { "\n" } else { "\n    ],\n" };
                    let paths = paths.into_iter().enumerate().map(|(n, path)| {
                        let separator = if n == 0 { "" } else { "," };
                        format!("{separator}\n      {}", Value::from(path.as_str()))
                    });
                    once(format!("{separator}    \"{}\": [", session.to_wire())).chain(paths)
                });
                let open = once(format!("{head}{members}  \"session_id_to_watched_paths\": {{"));
                in_chunks(close_lists(open, sessions))
            }
            WatchFormat::ByPath => {
                let members = self.members_json();
                let paths = self.by_path().enumerate().map(|(n, (path, session))| {
                    let session = session.to_wire();
                    match path {
                        Some(path) => {
                            let separator = if n == 0 { "\n" } else { "\n    ],\n" };
                            format!("{separator}    {}: [\n      {session}", Value::from(path.as_str()))
                        }
                        None => format!(",\n      {session}"),
                    }
                });
                let open = once(format!("{head}{members}  \"path_to_session_ids\": {{"));
                in_chunks(close_lists(open, paths))
            }
        }
    }

    fn summary(&self) -> WatchCounts {
        let paths: HashSet<&ZnodePath, foldhash::fast::RandomState> =
            self.sessions.iter().flat_map(|watcher| &watcher.paths).collect();

        let mut members: BTreeMap<MemberId, [usize; 2]> = BTreeMap::new();
        for watcher in &self.sessions {
            let [sessions, watches] = members.entry(watcher.member).or_default();
            *sessions += 1;
            *watches += watcher.watches;
        }

        let watches = members.values().map(|[_, watches]| watches).sum();
        WatchCounts { sessions: self.sessions.len(), paths: paths.len(), watches, members }
    }

    fn summary_text(&self) -> String {
        let WatchCounts { sessions, paths, watches, members } = self.summary();
        let mut text = format!("{sessions} connections watching {paths} paths\nTotal watches:{watches}\n");
        for (member, [sessions, watches]) in members {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "Member {member}: {sessions} connections, {watches} watches");
        }
        text
    }

    fn summary_json(&self, command: &str) -> String {
        let WatchCounts { sessions, paths, watches, members } = self.summary();
        let members: serde_json::Map<String, Value> = members
            .into_iter()
            .map(|(member, [sessions, watches])| {
                (member.to_string(), json!({ "num_connections": sessions, "num_total_watches": watches }))
            })
            .collect();

        let answer = json!({
            "command": command,
            "error": null,
            "num_connections": sessions,
            "num_paths": paths,
            "num_total_watches": watches,
            "home_members": members,
        });
        format!("{answer:#}\n")
    }

    /// The JSON field that maps each session to its member, followed by a comma.
    fn members_json(&self) -> String {
        let members: Vec<String> = self
            .sessions
            .iter()
            .map(|SessionWatches { session, member, .. }| {
                format!("\n    \"{}\": {member}", session.to_wire())
            })
            .collect();
        format!("  \"session_id_to_home_member\": {{{}\n  }},\n", members.join(","))
    }

    /// All pairs of path and session, sorted by path. The path is `None` where it repeats the
    /// previous one.
    fn by_path(self) -> impl Iterator<Item = (Option<ZnodePath>, SessionId)> + Send {
        let mut pairs: Vec<(ZnodePath, SessionId)> = Vec::new();
        for SessionWatches { session, paths, .. } in self.sessions {
            pairs.extend(paths.into_iter().map(|path| (path, session)));
        }
        pairs.sort_unstable();

        let mut last: Option<ZnodePath> = None;
        pairs.into_iter().map(move |(path, session)| {
            if last.as_ref() == Some(&path) {
                return (None, session);
            }
            last = Some(path.clone());
            (Some(path), session)
        })
    }
}

impl SessionWatches {
    const fn new(session: SessionId) -> Self {
        Self { session, member: MemberId::new(0), watches: 0, paths: Vec::new() }
    }

    /// Adds the session's watches that follow the path `after`, or all of them if it is `None`.
    /// Stops when `budget` runs out, but always completes at least one path. If watches remain,
    /// returns the path after which to continue.
    fn visit(
        &mut self,
        machine: &Machine,
        after: Option<&ZnodePath>,
        budget: &mut usize,
    ) -> Option<ZnodePath> {
        let Some(session) = machine.session(self.session) else {
            // The session has ended since its id was copied.
            self.watches = 0;
            self.paths = Vec::new();
            return None;
        };
        self.member = session.connection.member;

        let mut last: Option<&ZnodePath> = None;
        for (path, watch) in machine.watches_of(self.session, after) {
            // The watches of one path are adjacent, and are never split across steps.
            if last != Some(path) {
                if *budget == 0 && last.is_some() {
                    return last.cloned();
                }
                last = Some(path);
            }

            *budget = budget.saturating_sub(1);
            if watch.fired.is_some() {
                continue;
            }
            self.watches += 1;
            if self.paths.last() != Some(path) {
                self.paths.push(path.clone());
            }
        }
        None
    }
}

/// Completes a JSON object of lists by appending the closing brackets to `open` and `entries`. The
/// entries must close all lists but the last themselves.
fn close_lists(
    open: impl Iterator<Item = String> + Send + 'static,
    entries: impl Iterator<Item = String> + Send + 'static,
) -> impl Iterator<Item = String> + Send + 'static {
    let mut entries = entries.peekable();
    let end = if entries.peek().is_some() { "\n    ]\n  }\n}\n" } else { "}\n}\n" };
    open.chain(entries).chain(once(end.to_owned()))
}

/// Joins lines into larger chunks, so that they are not sent one by one.
pub(super) fn in_chunks(lines: impl Iterator<Item = String> + Send + 'static) -> Chunks {
    let mut lines = lines;
    Box::new(std::iter::from_fn(move || {
        let mut chunk = lines.next()?;
        while chunk.len() < limits::LISTING_CHUNK_BYTES
            && let Some(line) = lines.next()
        {
            chunk.push_str(&line);
        }
        Some(chunk)
    }))
}

#[cfg(test)]
mod tests;
