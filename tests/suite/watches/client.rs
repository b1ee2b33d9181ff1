//! Simulates a client library: it tracks its watches, and may send them again after a reconnect.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use harness::codes::event_kind;
use harness::connection::Reply;
use harness::session::{MemberChoice, SessionLost, SessionOptions};
use harness::wait::TIMEOUT;
use harness::watches::{ReconnectBehavior, Watch};
use harness::{Op, Packet, Session};
use proto::EventKind;

use crate::Fallible;

/// Something that a client has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// A watch event.
    Event {
        zxid: i64,
        kind: EventKind,
        path: String,
        /// Whether an earlier reply has already shown its zxid.
        late: bool,
        /// Whether the client has a matching watch.
        expected: bool,
    },
    /// Description of a reply. Successful writes have a zxid.
    Reply { zxid: Option<i64>, text: String },
    /// No packet, although the client has read.
    Nothing,
}

pub(crate) struct Client {
    session: Session,
    behavior: ReconnectBehavior,
    /// Highest zxid that a reply on this connection has shown. Events up to it should have arrived.
    shown: i64,
    pub(crate) watches: BTreeSet<(Watch, String)>,
    received: Vec<Received>,
}

impl Client {
    /// Opens a client with a new session at the member with this index.
    pub(crate) fn open(
        members: &[SocketAddr],
        member: usize,
        behavior: ReconnectBehavior,
        timeout_ms: i32,
    ) -> Fallible<Self> {
        let options = SessionOptions {
            member_choice: MemberChoice::Only(member),
            // Only the script decides when a client gives up a connection.
            silence_limit: Some(TIMEOUT..=TIMEOUT),
            ignores_ping_zxid: true,
            seed: 0,
        };
        let mut session = Session::new(members, timeout_ms, options);
        session.connect().map_err(|lost| format!("cannot open a session: {lost:?}"))?;
        Ok(Self { session, behavior, shown: 0, watches: BTreeSet::new(), received: Vec::new() })
    }

    /// Returns everything received since the last call.
    pub(crate) fn take_received(&mut self) -> Vec<Received> {
        std::mem::take(&mut self.received)
    }

    /// Records the description of a reply.
    pub(crate) fn record_reply(&mut self, text: String) {
        self.received.push(Received::Reply { zxid: None, text });
    }

    /// Records [`Received::Nothing`] if nothing was received.
    pub(crate) fn record_if_nothing(&mut self) {
        if self.received.is_empty() {
            self.received.push(Received::Nothing);
        }
    }

    /// Records the outcome of a write.
    pub(crate) fn record_write(&mut self, reply: &Reply, text: String) {
        let zxid = (reply.err == 0).then_some(reply.zxid);
        self.received.push(Received::Reply { zxid, text });
    }

    /// Sends a request, and receives everything up to its reply.
    pub(crate) fn call(&mut self, op: &Op) -> Fallible<Reply> {
        let xid = self.send(op)?;
        self.reply_to(xid)
    }

    /// Sends a request without waiting for the reply.
    pub(crate) fn send(&mut self, op: &Op) -> Fallible<i32> {
        Ok(self.session.send(op)?)
    }

    /// Receives everything up to the reply to request `xid`, which must be the next reply.
    pub(crate) fn reply_to(&mut self, xid: i32) -> Fallible<Reply> {
        loop {
            if let Some(reply) = self.packet()? {
                if reply.xid != xid {
                    return Err(format!("expected the reply to request {xid}, got {reply:?}").into());
                }
                return Ok(reply);
            }
        }
    }

    /// Waits for the next event.
    pub(crate) fn await_event(&mut self) -> Fallible<()> {
        match self.packet()? {
            None => Ok(()),
            Some(reply) => Err(format!("expected an event, got {reply:?}").into()),
        }
    }

    /// Adds enough watches on znodes that will never exist to fill a `SetWatches` packet.
    pub(crate) fn fill_watch_list(&mut self) -> Vec<String> {
        let paths: Vec<String> = (0..140).map(|number| format!("/never/{number:0>1000}")).collect();
        self.watches.extend(paths.iter().map(|path| (Watch::Exists, path.clone())));
        paths
    }

    /// Closes the connection.
    pub(crate) fn disconnect(&mut self) {
        self.session.disconnect();
    }

    /// Receives everything until the member closes the connection.
    pub(crate) fn read_until_disconnected(&mut self) -> Fallible<()> {
        if !self.session.is_connected() {
            return Err("the client has no connection".into());
        }
        while let Ok(packet) = self.session.receive_until(Instant::now() + TIMEOUT) {
            if let Some(reply) = self.accept(packet.ok_or("the member did not close the connection")?)? {
                return Err(format!("expected the end of the connection, got {reply:?}").into());
            }
        }
        self.disconnect();
        Ok(())
    }

    /// Reconnects to the member with this index. Returns `false` if the session has expired.
    pub(crate) fn reconnect(&mut self, member: usize) -> Fallible<bool> {
        self.shown = 0;
        self.session.pin_to(member);
        match self.session.connect() {
            Ok(_) => Ok(true),
            Err(SessionLost::Expired) => {
                self.watches.clear();
                Ok(false)
            }
            Err(lost) => Err(format!("cannot reconnect: {lost:?}").into()),
        }
    }

    /// Resends its watches: all of them, or only those on `paths` in a separate packet.
    pub(crate) fn set_watches(&mut self, paths: Option<&[String]>) -> Fallible<()> {
        let wanted = self.watches.iter().filter(|(_, path)| paths.is_none_or(|paths| paths.contains(path)));
        let wanted = wanted.map(|(watch, path)| (*watch, path.as_str()));
        let Some(op) = self.behavior.request(self.session.last_zxid(), wanted) else { return Ok(()) };
        let reply = self.call(&op)?;
        self.record_reply(match (self.behavior, reply.err) {
            (ReconnectBehavior::SetWatches, 0) => "set-watches".to_owned(),
            (_, 0) => "set-watches-2".to_owned(),
            (_, err) => format!("error {err}"),
        });
        Ok(())
    }

    /// Receives the next packet. Returns `None` if it is an event.
    fn packet(&mut self) -> Fallible<Option<Reply>> {
        let packet = self.session.receive_until(Instant::now() + TIMEOUT)?;
        self.accept(packet.ok_or("the member sent nothing")?)
    }

    /// Records an event, or returns a reply.
    fn accept(&mut self, packet: Packet) -> Fallible<Option<Reply>> {
        match packet {
            Packet::Event { zxid, kind, path } => {
                let kind = event_kind(kind).ok_or_else(|| format!("unknown event type {kind}"))?;
                let late = (0..=self.shown).contains(&zxid);
                let expected = self.fire(kind, &path);
                self.received.push(Received::Event { zxid, kind, path, late, expected });
                Ok(None)
            }
            Packet::Reply(reply) => {
                self.shown = self.shown.max(reply.zxid);
                Ok(Some(reply))
            }
        }
    }

    /// Removes the one-shot watches that an event fires. Returns whether any watch matched the
    /// event.
    fn fire(&mut self, kind: EventKind, path: &str) -> bool {
        let is_fired = |(watch, watched): &(Watch, String)| {
            let is_below = || Path::new(path).starts_with(watched);
            watch.is_fired_by(kind) && (watched == path || *watch == Watch::Recursive && is_below())
        };
        let matched = self.watches.iter().any(is_fired);
        self.watches.retain(|entry| !(entry.0.is_one_shot() && is_fired(entry)));
        matched
    }
}
