//! Moves the bytes of one connection at the pace of its client, and pings as a library does.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use harness::connection::{ClientProtocol, ConnectRequest, PING_XID, decode_connect_response};
use harness::{ConnectResponse, Op};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};

use super::profile::Pace;
use super::{Shared, WorkloadStream};

/// The most that a fast client reads at once. A thousand clients may share one thread, and each has
/// to wait for one read by all the others.
const FAST_READ_BYTES: usize = 64 << 10;

/// One connection.
pub(super) struct Link {
    stream: Box<dyn WorkloadStream>,
    pace: Pace,
    timeout: Duration,
    protocol: ClientProtocol,
    unsent: VecDeque<BytesMut>,
    /// When the socket last accepted outgoing bytes.
    sent_at: Instant,
    /// When bytes last arrived.
    pub(super) heard_at: Instant,
    /// The most that it reads at once at a fast pace.
    pub(super) fast_read_bytes: usize,
    /// When the socket first accepted outgoing bytes after `heard_at`.
    asked_at: Option<Instant>,
    /// A client with a limited pace does not read before this time.
    next_read_at: Instant,
}

impl Link {
    /// Sends a connect request, and waits for the response.
    pub(super) async fn open(
        shared: &Shared,
        member: usize,
        pace: Pace,
        request: &ConnectRequest,
    ) -> Option<(Self, ConnectResponse)> {
        let timeout = shared.settings.timeout;
        let now = Instant::now();
        let until = now + timeout / 3;
        let stream = timeout_at(until, shared.network.dial(member, pace != Pace::Fast)).await.ok()??;

        let mut link = Self {
            stream,
            pace,
            timeout,
            protocol: ClientProtocol::default(),
            unsent: VecDeque::new(),
            sent_at: now,
            heard_at: now,
            fast_read_bytes: FAST_READ_BYTES,
            asked_at: None,
            next_read_at: now,
        };
        link.unsent.push_back(link.protocol.connect_request(request));

        while Instant::now() < until {
            link.transfer(until).await.ok()?;
            if let Some(frame) = link.next_frame() {
                return Some((link, decode_connect_response(frame).ok()?));
            }
        }
        None
    }

    pub(super) fn send(&mut self, xid: i32, op: &Op) {
        self.unsent.push_back(self.protocol.request_as(xid, op));
    }

    pub(super) fn next_frame(&mut self) -> Option<Bytes> {
        self.protocol.next_frame().expect("the member sends frames")
    }

    /// Returns when bytes have moved, or at `until`. Fails if a library would give up.
    pub(super) async fn transfer(&mut self, until: Instant) -> io::Result<()> {
        let now = Instant::now();
        if self.unsent.is_empty() && now - self.sent_at >= self.timeout / 4 {
            self.send(PING_XID, &Op::ping());
        }

        let until = if self.next_read_at > now { until.min(self.next_read_at) } else { until };
        match timeout_at(until, poll_fn(|cx| self.poll_transfer(cx))).await {
            Ok(moved) => moved?,
            Err(_) if self.is_member_silent() => return Err(ErrorKind::TimedOut.into()),
            Err(_) => {}
        }

        // A client with a backlog must not delay the pings of the others.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// A library pings after a third of its timeout, and waits another third for the reply. If this
    /// process was too busy to send the ping in time, the member still gets that full third.
    fn is_member_silent(&self) -> bool {
        self.heard_at.elapsed() > self.timeout * 2 / 3
            && self.asked_at.is_none_or(|at| at.elapsed() > self.timeout / 3)
    }

    /// Writes a part of the oldest request, and reads as much as the pace allows. Ready if any
    /// bytes have moved.
    fn poll_transfer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let now = Instant::now();
        let mut has_moved = false;
        let mut is_within_request = false;

        if let Some(request) = self.unsent.front_mut() {
            if pin!(self.stream.write_buf(request)).poll(cx)?.is_ready() {
                self.sent_at = now;
                self.asked_at.get_or_insert(now);
                has_moved = true;
            }
            is_within_request = self.unsent.pop_front_if(|request| request.is_empty()).is_none();
        }
        let _unflushed = pin!(self.stream.flush()).poll(cx)?;

        let (mut bytes_left, interval) = match self.pace {
            Pace::OneThread if is_within_request => (0, Duration::ZERO),
            Pace::Limited { .. } if now < self.next_read_at => (0, Duration::ZERO),
            Pace::Limited { bytes, interval } => (bytes, interval),
            Pace::Fast | Pace::OneThread => (self.fast_read_bytes, Duration::ZERO),
        };
        while bytes_left > 0 {
            self.protocol.received.reserve(bytes_left.min(32 << 10));
            let mut buffer = (&mut self.protocol.received).limit(bytes_left);
            let read = pin!(self.stream.read_buf(&mut buffer)).poll(cx);
            match read {
                Poll::Ready(Ok(bytes @ 1..)) => bytes_left -= bytes,
                Poll::Ready(_) if !has_moved => return Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
                _ => break,
            }
            self.heard_at = now;
            self.asked_at = None;
            self.next_read_at = now + interval;
            has_moved = true;
        }

        if has_moved { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}
