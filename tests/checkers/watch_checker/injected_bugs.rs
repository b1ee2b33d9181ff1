//! Injects bugs into received messages, to show that the checker finds them.
//!
//! The injector sits between a connection and the session's log. For most bugs it holds an event
//! back until a later event arrives, or a reply that *confirms* its delivery: one whose zxid is at
//! least that of the event.

use std::collections::VecDeque;

use harness::Packet;
use harness::codes::{DATA_CHANGED, DELETED};
use harness::connection::PING_XID;

/// A bug that affects a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventBug {
    /// The event is lost.
    Drop,
    /// The event is repeated after a reply that confirms its delivery.
    Duplicate,
    /// The event comes after the next event, which has a higher zxid.
    Reorder,
    /// The event comes after the next reply that shows the change.
    Delay,
    /// The event has the wrong type.
    ChangeType,
}

/// Applies a bug to the messages of a connection.
#[derive(Debug, Default)]
pub struct EventBugInjector {
    /// The bug, and how often to inject it: into one event in this many.
    bug: Option<(EventBug, u32)>,
    /// Events since the last injection.
    events_since_bug: u32,
    /// Highest zxid of an event. A lower one may be a permitted repetition, where the bug would do
    /// no harm.
    highest_zxid: i64,
    /// The event that the bug is being applied to.
    held_event: Option<Packet>,
    /// The messages that the session may take.
    ready: VecDeque<Packet>,
}

impl EventBugInjector {
    /// Injects the bug repeatedly. A single injection may do no harm: the event may belong to a
    /// watch that was set just before a disconnect, and such events may be repeated.
    pub fn new(bug: Option<(EventBug, u32)>) -> Self {
        Self { bug, ..Self::default() }
    }

    /// Adds a received message.
    pub fn push(&mut self, packet: Packet) {
        let Some((bug, one_in)) = self.bug else { return self.ready.push_back(packet) };

        match packet {
            Packet::Event { zxid, kind, path } => {
                self.events_since_bug += 1;
                let is_new = zxid > self.highest_zxid;
                self.highest_zxid = self.highest_zxid.max(zxid);
                let packet = Packet::Event { zxid, kind, path: path.clone() };

                if self.held_event.is_some() {
                    self.push_after_held(zxid, packet);
                } else if self.events_since_bug >= one_in && is_new {
                    self.events_since_bug = 0;
                    match bug {
                        EventBug::ChangeType => {
                            let kind = if kind == DELETED { DATA_CHANGED } else { DELETED };
                            self.ready.push_back(Packet::Event { zxid, kind, path });
                        }
                        EventBug::Duplicate => {
                            self.held_event = Some(packet.clone());
                            self.ready.push_back(packet);
                        }
                        EventBug::Drop | EventBug::Reorder | EventBug::Delay => {
                            self.held_event = Some(packet);
                        }
                    }
                } else {
                    self.ready.push_back(packet);
                }
            }
            Packet::Reply(reply) => {
                // Some clients ignore the zxid in replies to pings, so these do not confirm the
                // delivery.
                let confirms = |held: &Packet| {
                    let is_shown = |zxid| zxid <= reply.zxid && reply.xid != PING_XID;
                    matches!(held, Packet::Event { zxid, .. } if is_shown(*zxid))
                };
                let is_confirmed = self.held_event.as_ref().is_some_and(confirms);
                let packet = Packet::Reply(reply);

                if !is_confirmed {
                    self.ready.push_back(packet);
                } else if bug == EventBug::Reorder {
                    // There was no later event to swap with.
                    self.ready.extend(self.held_event.take());
                    self.ready.push_back(packet);
                } else if bug == EventBug::Drop {
                    self.ready.push_back(packet);
                    self.held_event = None;
                } else {
                    self.ready.push_back(packet);
                    self.ready.extend(self.held_event.take());
                }
            }
        }
    }

    /// Drops all messages of a closed connection. Events whose delivery was not confirmed may come
    /// again on the next one.
    pub fn disconnect(&mut self) {
        self.held_event = None;
        self.ready.clear();
    }

    fn push_after_held(&mut self, zxid: i64, packet: Packet) {
        let is_later = matches!(self.held_event, Some(Packet::Event { zxid: held, .. }) if held < zxid);
        self.ready.push_back(packet);
        if is_later && matches!(self.bug, Some((EventBug::Reorder, _))) {
            self.ready.extend(self.held_event.take());
        }
    }

    /// Takes the next message to record.
    pub fn pop(&mut self) -> Option<Packet> {
        self.ready.pop_front()
    }
}
