//! Encodes the requests of one connection, and decodes the server's messages.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use proto::jute::{Malformed, connect, frame, reply};
use proto::request::ConnectRequest;
use proto::{Op, SessionId, Xid, Zxid, op};

use crate::stream::Stream;

/// Session timeout that the clients request.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for connecting, and for each read in blocking mode.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Largest reply that is accepted, in bytes.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// A message from the server.
#[derive(Debug)]
pub(crate) enum ServerMessage {
    /// The reply to the oldest request.
    Reply { xid: i32, code: i32, body: Bytes },
    /// A watch event.
    Event,
    /// The reply to a ping.
    Pong,
}

/// A connection to one server. The methods that wait for a reply need a blocking socket.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: Stream,
    /// Received bytes that are not a complete message yet.
    received: BytesMut,
    /// Encoded requests that the stream has not accepted yet.
    out: BytesMut,
    next_xid: i32,
}

impl Connection {
    /// Sends nothing yet.
    pub(crate) fn new(stream: Stream) -> Self {
        Self { stream, received: BytesMut::new(), out: BytesMut::new(), next_xid: 1 }
    }

    /// Returns the socket.
    pub(crate) const fn socket(&self) -> &TcpStream {
        &self.stream.socket
    }

    /// Encodes a request, and returns its xid.
    pub(crate) fn queue(&mut self, request: &Op) -> i32 {
        let xid = self.next_xid;
        self.next_xid = xid.checked_add(1).unwrap_or(1);
        request.put(&mut self.out, xid);
        xid
    }

    /// Encodes a ping.
    pub(crate) fn queue_ping(&mut self) {
        Op::ping().put(&mut self.out, Xid::PING.get());
    }

    /// Whether encoded requests are still waiting to be written to the socket.
    pub(crate) fn has_unsent_bytes(&self) -> bool {
        !self.out.is_empty() || self.stream.needs_flush()
    }

    /// Writes the encoded requests. After [`ErrorKind::WouldBlock`], the next call continues.
    pub(crate) fn send(&mut self) -> io::Result<()> {
        while !self.out.is_empty() {
            match self.stream.write(&self.out)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.out.advance(count),
            }
        }
        self.stream.flush()
    }

    /// Reads once, through `buffer`, and returns the number of bytes.
    pub(crate) fn receive(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        if count == 0 {
            let server = self.socket().peer_addr().map_or("the server".to_owned(), |peer| peer.to_string());
            let text = format!("{server} closed the connection. It may have stopped, or lost its leader");
            return Err(io::Error::new(ErrorKind::UnexpectedEof, text));
        }
        self.received.extend_from_slice(&buffer[..count]);
        Ok(count)
    }

    /// Removes and decodes the next complete message that was received.
    pub(crate) fn next_message(&mut self) -> io::Result<Option<ServerMessage>> {
        let Some(packet) = frame::take(&mut self.received, REPLY_BYTES_MAX).map_err(io::Error::other)? else {
            return Ok(None);
        };
        let (xid, code, body) = reply::read_header(packet)
            .map_err(|Malformed| io::Error::new(ErrorKind::InvalidData, "malformed reply"))?;
        Ok(Some(match xid {
            Xid::NOTIFICATION => ServerMessage::Event,
            Xid::PING => ServerMessage::Pong,
            _ => ServerMessage::Reply { xid: xid.get(), code, body },
        }))
    }

    /// Sends the connect request, and waits for its response.
    pub(crate) fn open_session(&mut self) -> io::Result<()> {
        let request = ConnectRequest {
            last_zxid: Zxid::ZERO,
            timeout_ms: SESSION_TIMEOUT.as_millis() as i32,
            session: SessionId::NONE,
            password: Bytes::from_static(&[0; 16]),
            read_only: Some(false),
        };
        op::put_connect_request(&mut self.out, &request);
        self.send()?;

        let response = loop {
            let response = frame::take(&mut self.received, REPLY_BYTES_MAX).map_err(|_| {
                io::Error::other("this port speaks another protocol. If that is TLS, add --tls")
            })?;
            match response {
                Some(response) => break response,
                None => self.wait_for_bytes()?,
            }
        };
        match connect::read_connect_response(response) {
            Ok(Some(_)) => Ok(()),
            Ok(None) | Err(Malformed) => Err(io::Error::other("the server opened no session")),
        }
    }

    /// Sends a request, and waits for the body of its reply or its error code.
    pub(crate) fn call(&mut self, request: &Op) -> io::Result<Result<Bytes, i32>> {
        self.queue(request);
        self.send()?;
        self.wait_for_reply()
    }

    /// Waits for the body or the error code of the next reply, and skips other messages.
    pub(crate) fn wait_for_reply(&mut self) -> io::Result<Result<Bytes, i32>> {
        loop {
            match self.next_message()? {
                Some(ServerMessage::Reply { code: 0, body, .. }) => return Ok(Ok(body)),
                Some(ServerMessage::Reply { code, .. }) => return Ok(Err(code)),
                Some(_) => {}
                None => self.wait_for_bytes()?,
            }
        }
    }

    /// Sends `closeSession` without waiting for any reply. If that fails, the session expires.
    pub(crate) fn request_close(mut self) -> Self {
        self.queue(&Op::close_session());
        let _sent = self.socket().set_nonblocking(false).and_then(|()| self.send());
        self
    }

    /// Waits until the server confirms [`Self::request_close`], and returns the error code.
    pub(crate) fn wait_until_closed(mut self) -> io::Result<i32> {
        match self.wait_for_reply() {
            Ok(reply) => Ok(reply.err().unwrap_or(0)),
            // ClickHouse Keeper closes the connection instead of replying.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            Err(error) => Err(error),
        }
    }

    fn wait_for_bytes(&mut self) -> io::Result<()> {
        match self.receive(&mut [0; 4 << 10]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Err(io::Error::new(ErrorKind::TimedOut, format!("no reply within {REPLY_TIMEOUT:?}")))
            }
            result => result.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connection_names_its_server() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let socket = TcpStream::connect(server).unwrap();
        drop(listener.accept().unwrap());

        let error = Connection::new(Stream { socket, tls: None }).wait_for_reply().unwrap_err().to_string();
        assert!(error.starts_with(&format!("{server} closed the connection")), "{error}");
    }
}
