//! Speaks the ZooKeeper client protocol over one connection, to Corral or to ZooKeeper.
//!
//! There is no background task. While a call waits for its reply, it also sends pings and queues
//! the watch events that arrive. A call returns two nested results: the outer error is a failed
//! connection, and the inner one is ZooKeeper's error code.
use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::{Bytes, BytesMut};
use proto::jute::{connect, frame, reply};
use proto::request::ConnectRequest;
use proto::{Code, EventKind, Op, SessionId, Xid, Zxid, op};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout};

/// The largest reply that is accepted, in bytes.
const REPLY_BYTES_MAX: usize = 256 << 20;

/// The first bytes of a TLS alert, which is how a TLS port answers plaintext.
pub(crate) const TLS_ALERT: [u8; 2] = [0x15, 3];

/// The default timeout of a new session. The server may grant a different one.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// A watch event. Servers before ZooKeeper 3.9 send no zxid, which reads as zero.
pub type RemoteEvent = (Zxid, EventKind, String);

/// A connection with a session.
pub struct RemoteConnection<S> {
    stream: S,
    /// Bytes that have been read, but not parsed yet.
    received: BytesMut,
    last_xid: Xid,
    /// The request that resumes the session on another connection.
    resume: ConnectRequest,
    /// The watch events that the caller has not taken yet.
    events: VecDeque<RemoteEvent>,
    /// How long the server may be silent, if that is longer than the usual limit.
    reply_timeout: Duration,
}

impl<S: AsyncRead + AsyncWrite + Unpin> RemoteConnection<S> {
    /// Opens a session, or resumes the one in `resume`. Returns `None` if that session has expired.
    ///
    /// # Errors
    /// Errors of the stream.
    pub async fn open(stream: S, resume: Option<ConnectRequest>) -> Result<Option<Self>> {
        let resume = resume.unwrap_or_else(|| new_session(SESSION_TIMEOUT));
        let mut out = BytesMut::new();
        op::put_connect_request(&mut out, &resume);
        let mut new = Self {
            stream,
            received: BytesMut::new(),
            last_xid: Xid::default(),
            resume,
            events: VecDeque::new(),
            reply_timeout: Duration::ZERO,
        };

        new.stream.write_all(&out).await?;
        new.stream.flush().await?;
        let response = new.frame().await;
        ensure!(!new.received.starts_with(b"HTTP"), "this port speaks HTTP: name the client port");
        ensure!(!new.received.starts_with(&TLS_ALERT), "this port accepts only TLS: use --tls");
        let response = response.map_err(|error| match error.to_string().contains("fatal alert") {
            true => {
                error.context("the server needs a client certificate that it trusts: set CORRAL_KEY_STORE")
            }
            // ZooKeeper's TLS port closes the connection without an alert.
            false => error.context("no session, so the server has no leader or needs --tls"),
        })?;

        let Some(timeout_ms) = connect::read_connect_response(response.clone())? else { return Ok(None) };
        new.resume.timeout_ms = timeout_ms.cast_signed();
        (new.resume.session, new.resume.password) = connect::read_session(response)?;
        Ok(Some(new))
    }

    /// The request that resumes the session on another connection.
    pub fn resume_request(&self) -> ConnectRequest {
        self.resume.clone()
    }

    /// Sends a request, and returns the body of its reply or its error code.
    ///
    /// # Errors
    /// The connection has failed. A write may have been applied.
    pub async fn call(&mut self, request: &Op) -> Result<Result<Bytes, i32>> {
        let xid = self.next_xid(request);
        self.send(xid, request).await?;
        self.reply_to(xid).await
    }

    /// Like [`Self::call`], but pipelines several requests.
    ///
    /// # Errors
    /// The connection has failed.
    pub async fn call_all(&mut self, requests: &[Op]) -> Result<Vec<Result<Bytes, i32>>> {
        let mut xids = Vec::new();
        let mut replies = Vec::new();
        let mut out = BytesMut::new();

        for request in requests {
            let xid = self.next_xid(request);
            request.put(&mut out, xid.get());
            xids.push(xid);
        }

        self.write(&out).await?;
        for xid in xids {
            replies.push(self.reply_to(xid).await?);
        }
        Ok(replies)
    }

    /// Waits at least this long for each reply. A server does not answer a ping while an earlier
    /// request is still in progress.
    pub const fn set_reply_timeout(&mut self, reply_timeout: Duration) {
        self.reply_timeout = reply_timeout;
    }

    /// Waits for the next watch event, and keeps the session alive meanwhile.
    ///
    /// # Errors
    /// The connection has failed.
    pub async fn next_event(&mut self) -> Result<RemoteEvent> {
        loop {
            match self.events.pop_front() {
                Some(event) => return Ok(event),
                None => drop(self.receive().await?),
            }
        }
    }

    /// Takes the events that have arrived while a reply was awaited. A resumed session does not
    /// receive them again.
    pub fn take_events(&mut self) -> impl Iterator<Item = RemoteEvent> {
        self.events.drain(..)
    }

    fn next_xid(&mut self, request: &Op) -> Xid {
        self.last_xid = self.last_xid.next();
        if request.opcode == proto::OpCode::Auth.to_wire() { Xid::AUTH } else { self.last_xid }
    }

    async fn reply_to(&mut self, xid: Xid) -> Result<Result<Bytes, i32>> {
        loop {
            match self.receive().await? {
                (replied, 0, body) if replied == xid => return Ok(Ok(body)),
                (replied, error, _) if replied == xid => return Ok(Err(error)),
                _ => {}
            }
        }
    }

    async fn send(&mut self, xid: Xid, request: &Op) -> Result<()> {
        let mut out = BytesMut::new();
        request.put(&mut out, xid.get());
        self.write(&out).await
    }

    /// A frozen server accepts no more bytes once its socket buffer is full, so writes need a
    /// timeout too.
    async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        let limit = self.reply_timeout.max(SESSION_TIMEOUT);
        let write = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        Ok(timeout(limit, write).await.context("the server is not responding")??)
    }

    /// Receives one packet. Like other clients, it pings after a third of the session timeout, and
    /// gives up after another third. A timeout above [`SESSION_TIMEOUT`] does not lengthen these
    /// intervals.
    async fn receive(&mut self) -> Result<(Xid, i32, Bytes)> {
        let granted = Duration::from_millis(self.resume.timeout_ms.unsigned_abs().into());
        let third = granted.min(SESSION_TIMEOUT) / 3;
        let deadline = Instant::now() + self.reply_timeout;
        let mut has_pinged = false;

        let frame = loop {
            if let Ok(frame) = timeout(third, self.frame()).await {
                break frame?;
            }
            ensure!(!has_pinged || Instant::now() < deadline, "the server is not responding");
            self.send(Xid::PING, &Op::ping()).await?;
            has_pinged = true;
        };

        let zxid = reply::read_zxid(&frame).unwrap_or_default();
        let (xid, error, body) = reply::read_header(frame.clone())?;
        if xid == Xid::NOTIFICATION {
            self.events.extend(reply::read_event(&frame).map(|(kind, path)| (zxid, kind, path.to_owned())));
        }

        // A transaction may have more events, so an event confirms only the earlier transactions.
        let seen = if xid == Xid::NOTIFICATION { Zxid::new(zxid.get().saturating_sub(1)) } else { zxid };
        self.resume.last_zxid = self.resume.last_zxid.max(seen);
        Ok((xid, error, body))
    }

    async fn frame(&mut self) -> Result<Bytes> {
        loop {
            if let Some(frame) = frame::take(&mut self.received, REPLY_BYTES_MAX)? {
                return Ok(frame);
            }
            self.received.reserve(4_096);
            ensure!(self.stream.read_buf(&mut self.received).await? > 0, "the server closed the connection");
        }
    }
}

/// The request for a new session with this timeout.
pub fn new_session(timeout: Duration) -> ConnectRequest {
    ConnectRequest {
        last_zxid: Zxid::ZERO,
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
        session: SessionId::NONE,
        password: Bytes::from_static(&[0; connect::PASSWORD_BYTES]),
        read_only: Some(false),
    }
}

/// Describes the error code of a failed znode request.
pub fn explain_error(error: i32) -> String {
    let explanations = [
        (Code::NoNode, "the znode or its parent does not exist"),
        (Code::NodeExists, "the znode already exists"),
        (Code::NotEmpty, "the znode has children"),
        (Code::NoAuth, "the ACL does not allow it"),
        (Code::InvalidAcl, "the ACL is invalid, or the server has not enabled its scheme"),
        (Code::BadVersion, "the znode has another version now"),
        (Code::BadArguments, "the path is invalid or reserved, or the data of a quota is mistyped"),
        (Code::NoChildrenForEphemerals, "an ephemeral znode cannot have children"),
        (Code::QuotaExceeded, "a quota is exceeded"),
        (Code::SystemError, "the server lacks memory or disk space"),
        (Code::OperationTimeout, "the server lacks memory or disk space"),
        (Code::ThrottledOp, "the server lacks memory or disk space, or is overloaded"),
        (Code::Unimplemented, "the server does not support this request"),
        (Code::AuthFailed, "the credentials were rejected"),
        (
            Code::SessionClosedRequireSaslAuth,
            "the server requires a login of another kind, such as --auth sasl:USER:PASSWORD",
        ),
    ];
    match explanations.into_iter().find(|(code, _)| code.to_wire() == error) {
        Some((code, text)) => format!("{text}: {code:?} ({error})"),
        None => format!("the server answered with error {error}"),
    }
}
