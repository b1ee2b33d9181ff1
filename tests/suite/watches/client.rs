//! Simulates a client library: it tracks its watches, and may send them again after a reconnect.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use harness::connection::{ConnectRequest, Reply};
use harness::wait::TIMEOUT;
use harness::{ConnectResponse, Connection, Op, Packet};

use crate::Fallible;

/// The watches that a client sends after a reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReconnectStyle {
    /// All watches, as the Java and C clients do.
    SetWatches2,
    /// Only one-shot watches, as older clients do.
    SetWatches,
    /// No watches, as kazoo.
    Nothing,
}

impl ReconnectStyle {
    pub(crate) fn parse(word: &str) -> Fallible<Self> {
        match word {
            "set-watches-2" => Ok(Self::SetWatches2),
            "set-watches" => Ok(Self::SetWatches),
            "nothing" => Ok(Self::Nothing),
            other => Err(format!("unknown reconnect style: {other}").into()),
        }
    }
}

/// Something that a client has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// A watch event.
    Event {
        zxid: i64,
        kind: i32,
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

/// Kinds of watches, in the order of the lists of `SetWatches2`.
const DATA: usize = 0;
const EXIST: usize = 1;
const CHILD: usize = 2;
const PERSISTENT: usize = 3;
const RECURSIVE: usize = 4;

const CREATED: i32 = 1;
const DELETED: i32 = 2;
const DATA_CHANGED: i32 = 3;
const CHILDREN_CHANGED: i32 = 4;

pub(crate) struct Client {
    style: ReconnectStyle,
    connection: Option<Connection>,
    response: ConnectResponse,
    /// Zxid for the next connect request and the next `SetWatches`.
    last_zxid: i64,
    /// Highest zxid that a reply on this connection has shown. Events up to it should have arrived.
    shown: i64,
    watches: [BTreeSet<String>; 5],
    received: Vec<Received>,
}

impl Client {
    /// Opens a client with a new session.
    pub(crate) fn open(address: SocketAddr, style: ReconnectStyle, timeout_ms: i32) -> Self {
        let (connection, response) = Connection::open(address, timeout_ms);
        Self {
            style,
            connection: Some(connection),
            response,
            last_zxid: 0,
            shown: 0,
            watches: Default::default(),
            received: Vec::new(),
        }
    }

    /// Returns everything received since the last call.
    pub(crate) fn take_received(&mut self) -> Vec<Received> {
        std::mem::take(&mut self.received)
    }

    /// Records the description of a reply.
    pub(crate) fn record_reply(&mut self, text: String) {
        self.received.push(Received::Reply { zxid: None, text });
    }

    /// Records that nothing was received, if so.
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
        let xid = self.connection()?.send(op)?;
        self.reply_to(xid)
    }

    /// Sends a request without waiting for the reply.
    pub(crate) fn send(&mut self, op: &Op) -> Fallible<i32> {
        Ok(self.connection()?.send(op)?)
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

    /// Adds a watch after the reply that confirmed it.
    pub(crate) fn add_watch(&mut self, kind: &str, path: &str) -> Fallible<()> {
        self.watches[list_index(kind)?].insert(path.to_owned());
        Ok(())
    }

    /// Adds enough watches on znodes that will never exist to fill a `SetWatches` packet.
    pub(crate) fn fill_watch_list(&mut self) -> Vec<String> {
        let paths: Vec<String> = (0..140).map(|number| format!("/never/{number:0>1000}")).collect();
        self.watches[EXIST].extend(paths.iter().cloned());
        paths
    }

    /// Removes a watch that the client has cancelled.
    pub(crate) fn remove_watch(&mut self, kind: &str, path: &str) -> Fallible<()> {
        self.watches[list_index(kind)?].remove(path);
        Ok(())
    }

    /// Closes the connection.
    pub(crate) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Receives everything until the member closes the connection.
    pub(crate) fn read_until_disconnected(&mut self) -> Fallible<()> {
        loop {
            match self.connection()?.receive() {
                Ok(packet) => {
                    if let Some(reply) = self.accept(packet) {
                        return Err(format!("expected the end of the connection, got {reply:?}").into());
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error.into()),
                Err(_) => break,
            }
        }
        self.connection = None;
        Ok(())
    }

    /// Reconnects with its session. Returns `false` if the session has expired.
    pub(crate) fn reconnect(&mut self, address: SocketAddr) -> Fallible<bool> {
        let request = ConnectRequest::resume(&self.response, self.last_zxid);
        let end = Instant::now() + TIMEOUT;
        // Retries as libraries do, because a member without a leader closes the connection.
        let (connection, response) = loop {
            match Connection::try_connect(address, &request, TIMEOUT) {
                Ok(connected) => break connected,
                Err(error) if Instant::now() > end => return Err(error.into()),
                Err(_) => std::thread::sleep(Duration::from_millis(20)),
            }
        };
        self.shown = 0;
        if response.session == 0 {
            self.watches = Default::default();
            return Ok(false);
        }
        self.connection = Some(connection);
        self.response = response;
        Ok(true)
    }

    /// Sends its watches in its reconnect style: all of them, or only those on `paths` in a
    /// separate packet.
    pub(crate) fn set_watches(&mut self, paths: Option<&[String]>) -> Fallible<()> {
        let lists = self.watches.each_ref().map(|list| {
            let wanted = list.iter().map(String::as_str);
            wanted
                .filter(|path| paths.is_none_or(|paths| paths.iter().any(|it| it == path)))
                .collect::<Vec<_>>()
        });
        let [data, exist, child, persistent, recursive] = lists.each_ref().map(Vec::as_slice);
        let op = match self.style {
            // Libraries send no empty lists.
            ReconnectStyle::SetWatches2 if lists.iter().all(Vec::is_empty) => return Ok(()),
            ReconnectStyle::SetWatches if lists[..PERSISTENT].iter().all(Vec::is_empty) => return Ok(()),
            ReconnectStyle::SetWatches2 => {
                Op::set_watches2(self.last_zxid, [data, exist, child, persistent, recursive])
            }
            ReconnectStyle::SetWatches => Op::set_watches(self.last_zxid, [data, exist, child]),
            ReconnectStyle::Nothing => return Ok(()),
        };
        let reply = self.call(&op)?;
        self.record_reply(match (self.style, reply.err) {
            (ReconnectStyle::SetWatches, 0) => "set-watches".to_owned(),
            (_, 0) => "set-watches-2".to_owned(),
            (_, err) => format!("error {err}"),
        });
        Ok(())
    }

    fn connection(&mut self) -> Fallible<&mut Connection> {
        self.connection.as_mut().ok_or_else(|| "the client has no connection".into())
    }

    /// Receives the next packet. Returns `None` if it is an event.
    fn packet(&mut self) -> Fallible<Option<Reply>> {
        let packet = self.connection()?.receive()?;
        Ok(self.accept(packet))
    }

    fn accept(&mut self, packet: Packet) -> Option<Reply> {
        match packet {
            Packet::Event { zxid, kind, path } => {
                let (late, expected) = (zxid >= 0 && zxid <= self.shown, self.fire(kind, &path));
                self.received.push(Received::Event { zxid, kind, path, late, expected });
                None
            }
            Packet::Reply(reply) => {
                self.shown = self.shown.max(reply.zxid);
                // Libraries update their last zxid from replies to requests, but not to pings.
                if reply.xid > 0 {
                    self.last_zxid = self.last_zxid.max(reply.zxid);
                }
                Some(reply)
            }
        }
    }

    /// Removes the one-shot watches that an event fires. Returns whether any watch matched the
    /// event.
    fn fire(&mut self, kind: i32, path: &str) -> bool {
        let fired: &[usize] = match kind {
            CREATED | DATA_CHANGED => &[DATA, EXIST],
            DELETED => &[DATA, EXIST, CHILD],
            CHILDREN_CHANGED => &[CHILD],
            _ => &[],
        };
        let mut matched = self.watches[PERSISTENT].contains(path);
        for &list in fired {
            matched |= self.watches[list].remove(path);
        }
        let covers = |root: &String| {
            path.strip_prefix(root.trim_end_matches('/'))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        matched || kind != CHILDREN_CHANGED && self.watches[RECURSIVE].iter().any(covers)
    }
}

fn list_index(kind: &str) -> Fallible<usize> {
    let names = ["data", "exist", "child", "persistent", "recursive"];
    names.iter().position(|name| *name == kind).ok_or_else(|| format!("unknown kind of watch: {kind}").into())
}
