//! Tracks the watches of a client as client libraries do, to send them after a reconnect.

use std::collections::BTreeSet;

use proto::jute::read::Reader;

use super::encode::set_watches;
use super::normalized::{Message, MessageKind};
use super::step::{Request, ZxidRef};

/// Watched paths, by the lists of setWatches2.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientWatches {
    data: BTreeSet<String>,
    exist: BTreeSet<String>,
    child: BTreeSet<String>,
    persistent: BTreeSet<String>,
    recursive: BTreeSet<String>,
}

impl ClientWatches {
    /// Updates the lists from requests and what the server sent.
    pub(super) fn update(&mut self, requests: &[Request], messages: &[Message]) {
        let mut events = Vec::new();
        for message in messages {
            match message.kind {
                MessageKind::Event => {
                    self.fire(message);
                    events.push(message);
                }
                MessageKind::Reply(index) => {
                    if let Some(request) = requests.get(index) {
                        self.apply_reply(request, message);
                    }
                    // The events that a setWatches request caused precede its reply, but fire the
                    // watches in it.
                    if requests.get(index).is_some_and(|request| matches!(request.op, 101 | 105)) {
                        events.iter().for_each(|message| self.fire(message));
                    }
                    events.clear();
                }
                _ => {}
            }
        }
    }

    fn fire(&mut self, message: &Message) {
        let path = message.field("path").to_owned();
        match message.field("type") {
            "4" => {
                self.child.remove(&path);
            }
            "2" => {
                self.data.remove(&path);
                self.exist.remove(&path);
                self.child.remove(&path);
            }
            _ => {
                self.data.remove(&path);
                self.exist.remove(&path);
            }
        }
    }

    fn apply_reply(&mut self, request: &Request, message: &Message) {
        let err = message.field("err");
        let mut r = Reader::new(request.body.clone());
        let set = |list: &mut BTreeSet<String>, path: &str| {
            list.insert(path.to_owned());
        };
        match (request.op, err) {
            (3 | 4 | 8 | 12, "0" | "-101") => {
                let (Ok(path), Ok(true)) = (r.text(), r.boolean()) else { return };
                if path.is_empty() {
                    return; // ZooKeeper accepts it as the root, but never fires the watch.
                }
                match (request.op, err) {
                    (3, "-101") => set(&mut self.exist, &path),
                    (3 | 4, "0") => set(&mut self.data, &path),
                    (8 | 12, "0") => set(&mut self.child, &path),
                    _ => {}
                }
            }
            (106, "0") => match (r.text(), r.int()) {
                (Ok(path), Ok(0)) => set(&mut self.persistent, &path),
                (Ok(path), Ok(1)) => set(&mut self.recursive, &path),
                _ => {}
            },
            (18, "0") => {
                let (Ok(path), Ok(kind)) = (r.text(), r.int()) else { return };
                let (any, path) = (kind == 3, &*path);
                let lists = [
                    (1, &mut self.child),
                    (2, &mut self.data),
                    (2, &mut self.exist),
                    (4, &mut self.persistent),
                    (5, &mut self.recursive),
                ];
                for (_, list) in lists.into_iter().filter(|(of, _)| any || *of == kind) {
                    list.remove(path);
                }
            }
            (101 | 105, "0") => self.add_lists(request.op, r),
            // The session has ended. The client must not send its watches again in the next one.
            (-11, "0") => *self = Self::default(),
            _ => {}
        }
    }

    /// Adds the lists of a successful setWatches request.
    fn add_lists(&mut self, op: i32, mut r: Reader) {
        let _since = r.long();
        let lists =
            [&mut self.data, &mut self.exist, &mut self.child, &mut self.persistent, &mut self.recursive];
        for list in lists.into_iter().take(if op == 101 { 3 } else { 5 }) {
            let Ok(Some(paths)) = r.vector(Reader::text) else { return };
            list.extend(paths.iter().map(ToString::to_string));
        }
    }

    /// Removes a one-shot data watch.
    pub(super) fn remove_data_watch(&mut self, path: &str) {
        self.data.remove(path);
        self.exist.remove(path);
    }

    /// Returns the setWatches request to send after a reconnect. `None` without watches.
    pub(super) fn set_watches_request(&self) -> Option<Request> {
        let lists: Vec<Vec<String>> =
            [&self.data, &self.exist, &self.child, &self.persistent, &self.recursive]
                .map(|list| list.iter().cloned().collect())
                .into();
        if lists.iter().all(Vec::is_empty) {
            return None;
        }
        let only_one_shot = lists[3].is_empty() && lists[4].is_empty();
        Some(set_watches(if only_one_shot { 101 } else { 105 }, ZxidRef::Last(0), &lists))
    }
}
