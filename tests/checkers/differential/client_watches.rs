//! Tracks the watches of a client as libraries do, in order to resend them after a reconnect.

use std::collections::BTreeSet;

use harness::codes::event_kind;
use harness::watches::{ANY_WATCHER_TYPE, Watch};
use proto::EventKind;
use proto::jute::read::Reader;

use super::encode::set_watches;
use super::normalized::{Message, MessageKind};
use super::opcode;
use super::step::{Request, ZxidRef};

/// The watches of a client, with their paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientWatches(BTreeSet<(Watch, String)>);

impl ClientWatches {
    /// Updates the watches from the client's requests and the server's replies and events.
    pub(super) fn update(&mut self, requests: &[Request], messages: &[Message]) {
        // A group is a reply with the events that precede it.
        for group in messages.split_inclusive(|message| message.kind != MessageKind::Event) {
            let events = group.iter().filter(|message| message.kind == MessageKind::Event);
            let reply = group.last().and_then(|message| match message.kind {
                MessageKind::Reply(index) => Some((requests.get(index)?, message)),
                _ => None,
            });

            // The events that a setWatches request caused precede its reply, but fire the watches
            // in it.
            if let Some((request @ Request { op: opcode::SET_WATCHES | opcode::SET_WATCHES2, .. }, reply)) =
                reply
            {
                self.apply_reply(request, reply);
                events.for_each(|event| self.fire(event, is_cause_of_missed_event));
            } else {
                events.for_each(|event| self.fire(event, Watch::is_fired_by));
                reply.into_iter().for_each(|(request, reply)| self.apply_reply(request, reply));
            }
        }
    }

    /// Removes the one-shot watches that an event fires.
    fn fire(&mut self, message: &Message, is_fired: fn(Watch, EventKind) -> bool) {
        let Some(event) = message.field("type").parse().ok().and_then(event_kind) else { return };
        self.remove(message.field("path"), |watch| watch.is_one_shot() && is_fired(watch, event));
    }

    /// Adds or removes the watches that a request concerns, given its reply. The code 0 is success.
    fn apply_reply(&mut self, request: &Request, message: &Message) {
        let Ok(err) = message.field("err").parse() else { return };
        let mut reader = Reader::new(request.body.clone());
        match (request.op, err) {
            (opcode::EXISTS | opcode::GET_DATA | opcode::GET_CHILDREN | opcode::GET_CHILDREN2, _) => {
                let (Ok(path), Ok(true)) = (reader.text(), reader.boolean()) else { return };
                if path.is_empty() {
                    return; // ZooKeeper accepts it as the root, but never fires the watch.
                }
                let requested = match request.op {
                    opcode::EXISTS => Watch::Exists,
                    opcode::GET_DATA => Watch::Data,
                    _ => Watch::Child,
                };
                self.0.extend(requested.after_reply(err).map(|watch| (watch, path.to_string())));
            }
            (opcode::ADD_WATCH, 0) => {
                let (Ok(path), Ok(mode @ (0 | 1))) = (reader.text(), reader.int()) else { return };
                let watch = if mode == 0 { Watch::Persistent } else { Watch::Recursive };
                self.0.insert((watch, path.to_string()));
            }
            (opcode::REMOVE_WATCHES, 0) => {
                let (Ok(path), Ok(kind)) = (reader.text(), reader.int()) else { return };
                self.remove(&path, |watch| kind == ANY_WATCHER_TYPE || kind == watch.watcher_type());
            }
            (opcode::SET_WATCHES | opcode::SET_WATCHES2, 0) => self.add_lists(request.op, reader),
            // The session has ended. The client must not send its watches again in the next one.
            (opcode::CLOSE_SESSION, 0) => self.0.clear(),
            _ => {}
        }
    }

    /// Adds the lists of a successful setWatches request.
    fn add_lists(&mut self, op: i32, mut reader: Reader) {
        let _since = reader.long();
        for watch in Watch::ALL.into_iter().filter(|watch| op == opcode::SET_WATCHES2 || watch.is_one_shot())
        {
            let Ok(Some(paths)) = reader.vector(Reader::text) else { return };
            self.0.extend(paths.iter().map(|path| (watch, path.to_string())));
        }
    }

    /// Removes a one-shot data watch.
    pub(super) fn remove_data_watch(&mut self, path: &str) {
        self.remove(path, |watch| watch.slot() == Watch::Data);
    }

    fn remove(&mut self, path: &str, is_removed: impl Fn(Watch) -> bool) {
        self.0.retain(|(watch, watched)| !(watched == path && is_removed(*watch)));
    }

    /// Returns the setWatches request to send after a reconnect. `None` without watches.
    pub(super) fn set_watches_request(&self) -> Option<Request> {
        let mut lists: [Vec<String>; 5] = Default::default();
        for (watch, path) in &self.0 {
            lists[*watch as usize].push(path.clone());
        }
        let op = if self.0.iter().all(|(watch, _)| watch.is_one_shot()) {
            opcode::SET_WATCHES
        } else {
            opcode::SET_WATCHES2
        };
        (!self.0.is_empty()).then(|| set_watches(op, ZxidRef::Last(0), &lists))
    }
}

/// Whether ZooKeeper answers a watch in a setWatches request with this event, instead of setting
/// the watch again.
///
/// A client can list both an exists watch and another watch on the same path, if an ACL has hidden
/// an event from it. When the event for one of them arrives, libraries drop both, but both servers
/// keep the other. This client keeps it too, because Corral deliberately differs for watches that a
/// client drops silently (`proto/protocol.md`, "What Corral does instead").
fn is_cause_of_missed_event(watch: Watch, event: EventKind) -> bool {
    watch.is_fired_by(event) && (watch == Watch::Exists) == (event == EventKind::Created)
}
