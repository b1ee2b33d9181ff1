//! Speaks the client protocol over an in-memory stream to a simulated member.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use harness::connection::{
    ConnectRequest, FrameStream, decode_connect_response, decode_packet, encode_connect_request,
    encode_request,
};
use harness::{ConnectResponse, Op, Packet};
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, timeout_at};

/// Opcode and xid of pings.
const PING: i32 = 11;
const PING_XID: i32 = -2;

/// The connection has ended, or has delivered a malformed packet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionLost;

/// A client connection.
pub(crate) struct ClientConnection {
    frames: FrameStream<DuplexStream>,
    next_xid: i32,
}

impl ClientConnection {
    /// Sends a connect request and waits for the response.
    pub(crate) async fn connect(
        stream: DuplexStream,
        connect_request: &ConnectRequest,
        timeout: Duration,
    ) -> Result<(Self, ConnectResponse), ConnectionLost> {
        let mut connection = Self { frames: FrameStream::new(stream), next_xid: 1 };
        let until = Instant::now() + timeout;
        connection.write(&encode_connect_request(connect_request), until).await?;
        let frame = connection.frame(until).await?.ok_or(ConnectionLost)?;
        Ok((connection, decode_connect_response(frame).map_err(|_| ConnectionLost)?))
    }

    /// Sends a connect request, and closes the stream before the member can read the request.
    pub(crate) fn abandon(mut stream: DuplexStream, connect_request: &ConnectRequest) {
        let written = stream.write_all(&encode_connect_request(connect_request)).now_or_never();
        drop(written);
    }

    /// Sends a request and returns its xid.
    pub(crate) async fn send(&mut self, op: &Op, until: Instant) -> Result<i32, ConnectionLost> {
        let xid = if op.opcode == PING { PING_XID } else { self.next_xid };
        self.next_xid += 1;
        self.write(&encode_request(xid, op), until).await.map(|()| xid)
    }

    /// Returns the next packet, or `None` if none arrives by `until`.
    pub(crate) async fn receive(&mut self, until: Instant) -> Result<Option<Packet>, ConnectionLost> {
        match self.frame(until).await? {
            Some(frame) => decode_packet(frame).map(Some).map_err(|_| ConnectionLost),
            None => Ok(None),
        }
    }

    async fn write(&mut self, bytes: &[u8], until: Instant) -> Result<(), ConnectionLost> {
        timeout_at(until, self.frames.write(bytes))
            .await
            .map_err(|_| ConnectionLost)?
            .map_err(|_| ConnectionLost)
    }

    async fn frame(&mut self, until: Instant) -> Result<Option<Bytes>, ConnectionLost> {
        match timeout_at(until, self.frames.read_frame()).await {
            Ok(Ok(frame)) => Ok(Some(frame)),
            Ok(Err(_)) => Err(ConnectionLost),
            Err(_) => Ok(None),
        }
    }
}
