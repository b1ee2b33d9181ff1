//! Connects to a member as a ZooKeeper client.
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::{Bytes, BytesMut};
use proto::jute::frame;
use proto::jute::read::Reader;
use proto::jute::write::Writer as _;
use proto::{Code, OpCode};

const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// Longest wait for an answer. A reconfiguration waits until new members are in sync.
const ANSWER_WAIT: Duration = Duration::from_secs(60);

/// As long as an answer may take. The member may grant a shorter timeout.
const SESSION_TIMEOUT_MS: i32 = 60_000;

/// The largest answer frame that is accepted.
const ANSWER_BYTES_MAX: usize = 256 << 20;

const CONFIG: &str = "/zookeeper/config";

/// A client session with a member.
pub(crate) struct MemberClient {
    stream: TcpStream,
    received: BytesMut,
    xid: i32,
}

/// A reconfiguration: server lines of joining members and ids of leaving ones, each separated by
/// commas.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ReconfigRequest {
    pub(super) joining: String,
    pub(super) leaving: String,
}

impl MemberClient {
    /// Opens a session and authenticates with `auth`, if it is not empty.
    ///
    /// # Errors
    /// Network errors, and a rejected session or authentication.
    pub(crate) fn connect(address: &str, auth: &str) -> anyhow::Result<Self> {
        let mut last = anyhow::anyhow!("the host name has no address");
        for address in address.to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, CONNECT_WAIT) {
                Ok(stream) => return Self::open_session(stream, auth),
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }

    fn open_session(stream: TcpStream, auth: &str) -> anyhow::Result<Self> {
        stream.set_read_timeout(Some(ANSWER_WAIT))?;
        stream.set_nodelay(true)?;
        let mut client = Self { stream, received: BytesMut::new(), xid: 0 };
        client.send(|out| {
            out.int(0);
            out.long(0);
            out.int(SESSION_TIMEOUT_MS);
            out.long(0);
            out.buffer(Some(&[0; 16]));
            out.boolean(false);
        })?;
        let response = client.receive(Instant::now() + ANSWER_WAIT);
        let mut response =
            Reader::new(response.context("the member gave no session: does it serve clients?")?);
        let (_version, timeout_ms) = (response.int()?, response.int()?);
        anyhow::ensure!(timeout_ms > 0, "the member rejected the session");
        // The client must send a ping within the session timeout, or the member closes the
        // connection.
        client.stream.set_read_timeout(Some(Duration::from_millis(timeout_ms.unsigned_abs().into()) / 3))?;
        if let Some((scheme, credentials)) = auth.split_once(':') {
            client.authenticate(scheme, credentials)?;
        } else {
            anyhow::ensure!(auth.is_empty(), "--auth must have the form scheme:credentials");
        }
        Ok(client)
    }

    fn authenticate(&mut self, scheme: &str, credentials: &str) -> anyhow::Result<()> {
        const XID: i32 = -4;
        self.send(|out| {
            out.int(XID);
            out.int(OpCode::Auth.to_wire());
            out.int(0);
            out.text(scheme);
            out.buffer(Some(credentials.as_bytes()));
        })?;
        self.receive_reply(XID).context("the member rejected the credentials").map(drop)
    }

    /// Reads the member list.
    ///
    /// # Errors
    /// Network errors, error codes of the member, and a standalone member.
    pub(super) fn members(&mut self) -> anyhow::Result<String> {
        let answer = self.request(OpCode::GetData, |out| {
            out.text(CONFIG);
            out.boolean(false);
        })?;
        let text = text(answer)?;
        anyhow::ensure!(!text.is_empty(), "the server is standalone and has no member list");
        Ok(text)
    }

    /// Changes the members, waits until the change is committed, and returns the new member list.
    ///
    /// # Errors
    /// Network errors and error codes of the member.
    pub(super) fn reconfigure(&mut self, request: &ReconfigRequest, version: i64) -> anyhow::Result<String> {
        text(self.request(OpCode::Reconfig, |out| {
            for list in [&request.joining, &request.leaving] {
                out.buffer(Some(list.as_bytes()).filter(|list| !list.is_empty()));
            }
            out.buffer(None);
            out.long(version);
        })?)
    }

    fn request(&mut self, op: OpCode, body: impl FnOnce(&mut BytesMut)) -> anyhow::Result<Reader> {
        let xid = self.send_request(op, body)?;
        self.receive_reply(xid)
    }

    /// Sends a request without waiting for its reply, and returns its xid.
    pub(crate) fn send_request(
        &mut self,
        op: OpCode,
        body: impl FnOnce(&mut BytesMut),
    ) -> anyhow::Result<i32> {
        self.xid += 1;
        let xid = self.xid;
        self.send(|out| {
            out.int(xid);
            out.int(op.to_wire());
            body(out);
        })?;
        Ok(xid)
    }

    fn receive_reply(&mut self, xid: i32) -> anyhow::Result<Reader> {
        self.receive_result(xid)?.map_err(|error| anyhow::Error::msg(explain_error(error)))
    }

    /// The body or the error code of a reply. Replies must be taken in the order of their requests.
    pub(crate) fn receive_result(&mut self, xid: i32) -> anyhow::Result<Result<Reader, i32>> {
        let deadline = Instant::now() + ANSWER_WAIT;
        loop {
            let mut answer = Reader::new(self.receive(deadline)?);
            let (reply_xid, _zxid, error) = (answer.int()?, answer.long()?, answer.int()?);
            if reply_xid != xid {
                continue;
            }
            return Ok(if error == 0 { Ok(answer) } else { Err(error) });
        }
    }

    fn send(&mut self, body: impl FnOnce(&mut BytesMut)) -> anyhow::Result<()> {
        let mut out = BytesMut::new();
        frame::put(&mut out, body);
        Ok(self.stream.write_all(&out)?)
    }

    fn ping(&mut self) -> anyhow::Result<()> {
        const XID: i32 = -2;
        self.send(|out| {
            out.int(XID);
            out.int(OpCode::Ping.to_wire());
        })
    }

    fn receive(&mut self, deadline: Instant) -> anyhow::Result<Bytes> {
        loop {
            if let Some(frame) = frame::take(&mut self.received, ANSWER_BYTES_MAX)? {
                return Ok(frame);
            }
            let mut chunk = [0; 4_096];
            let read = match self.stream.read(&mut chunk) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                    anyhow::ensure!(Instant::now() < deadline, "no answer within {ANSWER_WAIT:?}");
                    self.ping()?;
                    continue;
                }
                read => read?,
            };
            anyhow::ensure!(read > 0, "the member closed the connection");
            self.received.extend_from_slice(&chunk[..read]);
        }
    }
}

impl Drop for MemberClient {
    /// Closes the session. If this request is lost, the session expires.
    fn drop(&mut self) {
        let xid = self.xid + 1;
        let _ = self.send(|out| {
            out.int(xid);
            out.int(OpCode::CloseSession.to_wire());
        });
    }
}

fn text(mut answer: Reader) -> anyhow::Result<String> {
    Ok(String::from_utf8_lossy(&answer.buffer()?.unwrap_or_default()).into_owned())
}

/// Explains an error code of a reconfiguration.
fn explain_error(error: i32) -> String {
    let code = |code: Code| code.to_wire() == error;
    let text = if code(Code::ReconfigDisabled) {
        "reconfiguration is disabled: set reconfigEnabled=true on all members"
    } else if code(Code::ReconfigInProgress) {
        "another reconfiguration is in progress"
    } else if code(Code::NewConfigNoQuorum) {
        "no majority of the new voters is in sync: check that they run and that their peer ports can be reached"
    } else if code(Code::NoAuth) {
        "no WRITE permission on /zookeeper/config: use --auth digest:super:PASSWORD"
    } else if code(Code::BadVersion) {
        "the member list has changed since this version"
    } else if code(Code::BadArguments) {
        "invalid member list: too few voters would remain, two members have the same address, or a server line has no client address"
    } else if code(Code::Unimplemented) {
        "the server is standalone and has no member list"
    } else {
        return format!("the member answered with error {error}");
    };
    format!("{text} ({error})")
}
