//! Drives the client protocol over any asynchronous stream: TCP, TLS, or a simulated one.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout_at};

use super::messages::{
    ConnectRequest, ConnectResponse, Packet, Reply, decode_connect_response, decode_packet,
};
use super::protocol::ClientProtocol;
use crate::Op;

/// The connection has ended, has missed a deadline, or has delivered a malformed packet. It is the
/// error of all methods of [`AsyncConnection`].
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLost;

/// A connection for tests with many clients, or with a simulated clock.
#[derive(Debug)]
pub struct AsyncConnection<S> {
    stream: S,
    protocol: ClientProtocol,
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncConnection<S> {
    /// Sends a connect request and waits for the response.
    pub async fn connect(
        stream: S,
        request: &ConnectRequest,
        timeout: Duration,
    ) -> Result<(Self, ConnectResponse), ConnectionLost> {
        let until = Instant::now() + timeout;
        let mut protocol = ClientProtocol::default();
        let request = protocol.connect_request(request);
        let mut connection = Self { stream, protocol };

        connection.write(&request, until).await?;
        let response = connection.read_frame(until).await?.ok_or(ConnectionLost)?;
        Ok((connection, decode_connect_response(response).or(Err(ConnectionLost))?))
    }

    /// Sends a request and returns its xid.
    pub async fn send(&mut self, op: &Op, until: Instant) -> Result<i32, ConnectionLost> {
        let (xid, request) = self.protocol.request(op);
        self.write(&request, until).await.map(|()| xid)
    }

    /// Returns the next packet, or `None` if none arrives by `until`.
    pub async fn receive(&mut self, until: Instant) -> Result<Option<Packet>, ConnectionLost> {
        self.read_frame(until).await?.map(decode_packet).transpose().or(Err(ConnectionLost))
    }

    /// Returns the next packet, which must be a reply and must arrive by `until`.
    pub async fn receive_reply(&mut self, until: Instant) -> Result<Reply, ConnectionLost> {
        match self.receive(until).await? {
            Some(Packet::Reply(reply)) => Ok(reply),
            _ => Err(ConnectionLost),
        }
    }

    /// Sends a request, and returns the [next reply](Self::receive_reply).
    pub async fn call(&mut self, op: &Op, until: Instant) -> Result<Reply, ConnectionLost> {
        self.send(op, until).await?;
        self.receive_reply(until).await
    }

    /// Pings after each third of the session timeout, as a library does, and passes all packets to
    /// `on_packet`. Returns when the connection ends, or has been silent for two thirds.
    pub async fn keep_alive(
        &mut self,
        timeout: Duration,
        mut ping_at: Instant,
        mut on_packet: impl FnMut(Packet),
    ) -> ConnectionLost {
        let mut heard_at = Instant::now();
        while let Ok(packet) = self.receive(ping_at).await {
            if let Some(packet) = packet {
                heard_at = Instant::now();
                on_packet(packet);
                continue;
            }

            ping_at += timeout / 3;
            let is_silent = heard_at.elapsed() > timeout * 2 / 3;
            if is_silent || self.send(&Op::ping(), Instant::now() + timeout / 3).await.is_err() {
                break;
            }
        }
        ConnectionLost
    }

    async fn write(&mut self, bytes: &[u8], until: Instant) -> Result<(), ConnectionLost> {
        let write = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        timeout_at(until, write).await.or(Err(ConnectionLost))?.or(Err(ConnectionLost))
    }

    async fn read_frame(&mut self, until: Instant) -> Result<Option<Bytes>, ConnectionLost> {
        loop {
            if let Some(frame) = self.protocol.next_frame().or(Err(ConnectionLost))? {
                return Ok(Some(frame));
            }

            self.protocol.received.reserve(256);
            match timeout_at(until, self.stream.read_buf(&mut self.protocol.received)).await {
                Ok(Ok(1..)) => {}
                Ok(_) => return Err(ConnectionLost),
                Err(_) => return Ok(None),
            }
        }
    }
}
