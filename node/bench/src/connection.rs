//! Connects to a server and exchanges requests and replies.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::OnceLock;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use indicatif::ProgressBar;
use proto::jute::{Malformed, connect, frame, reply};
use proto::request::ConnectRequest;
use proto::{Op, SessionId, Xid, Zxid, op};
use rustix::io::Errno;

/// Timeout for connecting, and for the connect response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Largest reply that is accepted, in bytes.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Sends a request, and returns the body of its reply or its error code.
pub type Call<'a> = &'a mut dyn FnMut(&Op) -> io::Result<Result<Bytes, i32>>;

type Login = dyn Fn(SocketAddr, Call<'_>) -> io::Result<()> + Send + Sync;

static LOGIN: OnceLock<Box<Login>> = OnceLock::new();

/// Registers the function that authenticates every connection that this process opens.
pub fn log_in_with(login: impl Fn(SocketAddr, Call<'_>) -> io::Result<()> + Send + Sync + 'static) {
    LOGIN.get_or_init(|| Box::new(login));
}

/// A message from the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerMessage {
    /// The reply to the oldest request.
    Reply { xid: i32, code: i32 },
    /// A watch event.
    Event,
    /// The reply to a ping.
    Pong,
}

/// Removes and decodes the next complete message from the received bytes.
pub(crate) fn next_message(received: &mut BytesMut) -> io::Result<Option<ServerMessage>> {
    let Some(packet) = frame::take(received, REPLY_BYTES_MAX).map_err(io::Error::other)? else {
        return Ok(None);
    };
    let (xid, code, _body) = reply::read_header(packet)
        .map_err(|Malformed| io::Error::new(ErrorKind::InvalidData, "malformed reply"))?;
    Ok(Some(match xid {
        Xid::NOTIFICATION => ServerMessage::Event,
        Xid::PING => ServerMessage::Pong,
        _ => ServerMessage::Reply { xid: xid.get(), code },
    }))
}

/// Connects and opens a session. The socket is in blocking mode. An error names the server.
pub(crate) fn open(server: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    open_session(server, timeout).map_err(|error| {
        let cause = match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                "the server closed the connection. It may have no leader, or allow fewer connections \
                 from one host (maxClientCnxns)"
                    .to_owned()
            }
            _ if Errno::from_io_error(&error) == Some(Errno::MFILE) => {
                "this program may open no more files. Raise `ulimit -n`, or use fewer connections".to_owned()
            }
            _ => error.to_string(),
        };
        io::Error::new(error.kind(), format!("open a session at {server}: {cause}"))
    })
}

fn open_session(server: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&server, CONNECT_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;

    let mut out = BytesMut::new();
    let request = ConnectRequest {
        last_zxid: Zxid::ZERO,
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
        session: SessionId::NONE,
        password: Bytes::from_static(&[0; 16]),
        read_only: Some(false),
    };
    op::put_connect_request(&mut out, &request);
    stream.write_all(&out)?;

    let mut received = BytesMut::new();
    let response = loop {
        let response = frame::take(&mut received, REPLY_BYTES_MAX)
            .map_err(|_| io::Error::other("this is not a client port, because it speaks another protocol"))?;
        if let Some(response) = response {
            break response;
        }
        receive(&mut stream, &mut received)?;
    };

    match connect::read_connect_response(response) {
        Ok(None) | Err(Malformed) => {
            Err(io::Error::new(ErrorKind::ConnectionRefused, "the server opened no session"))
        }
        Ok(Some(_)) => {
            LOGIN
                .get()
                .map_or(Ok(()), |login| login(server, &mut |request| call_for_body(&mut stream, request)))?;
            Ok(stream)
        }
    }
}

/// A [`Call`] on a connection that has no watches yet.
fn call_for_body(stream: &mut TcpStream, request: &Op) -> io::Result<Result<Bytes, i32>> {
    let mut out = BytesMut::new();
    let mut received = BytesMut::new();
    request.put(&mut out, 1);
    stream.write_all(&out)?;

    loop {
        if let Some(packet) = frame::take(&mut received, REPLY_BYTES_MAX).map_err(io::Error::other)? {
            let (_, code, body) = reply::read_header(packet).map_err(io::Error::other)?;
            return Ok(if code == 0 { Ok(body) } else { Err(code) });
        }
        receive(stream, &mut received)?;
    }
}

/// Sends a request and returns the error code of its reply. The socket must be in blocking mode.
pub(crate) fn call(stream: &mut TcpStream, request: &Op) -> io::Result<i32> {
    let mut out = BytesMut::new();
    let mut received = BytesMut::new();
    request.put(&mut out, 1);
    stream.write_all(&out)?;

    loop {
        if let Some(ServerMessage::Reply { code, .. }) = next_message(&mut received)? {
            return Ok(code);
        }
        receive(stream, &mut received)?;
    }
}

/// Returns the error for a connection that the server has closed.
pub(crate) fn closed(stream: &TcpStream) -> io::Error {
    let server = stream.peer_addr().map_or_else(|_| "the server".to_owned(), |address| address.to_string());
    io::Error::new(
        ErrorKind::UnexpectedEof,
        format!("{server} closed the connection. It may have stopped, or lost its leader"),
    )
}

/// Receives more bytes. The socket must be in blocking mode.
fn receive(stream: &mut TcpStream, received: &mut BytesMut) -> io::Result<()> {
    let mut chunk = [0; 4 << 10];
    match stream.read(&mut chunk)? {
        0 => Err(closed(stream)),
        count => {
            received.extend_from_slice(&chunk[..count]);
            Ok(())
        }
    }
}

/// Sends all requests in batches of `at_a_time`, and waits for the replies. Fails on an error code
/// that is not in `accepted`. The socket must be in blocking mode.
pub(crate) fn exchange(
    stream: &mut TcpStream,
    requests: impl Iterator<Item = Op>,
    at_a_time: usize,
    accepted: &[i32],
    progress: &ProgressBar,
) -> io::Result<()> {
    let mut requests = requests.peekable();
    let mut out = BytesMut::new();
    let mut received = BytesMut::new();

    while requests.peek().is_some() {
        out.clear();
        let mut unanswered = 0;
        for request in requests.by_ref().take(at_a_time) {
            request.put(&mut out, 1);
            unanswered += 1;
        }
        stream.write_all(&out)?;
        progress.inc(unanswered);

        while unanswered > 0 {
            match next_message(&mut received)? {
                Some(ServerMessage::Reply { code, .. }) if accepted.contains(&code) => unanswered -= 1,
                Some(ServerMessage::Reply { code, .. }) => {
                    return Err(io::Error::other(format!(
                        "the server rejected a request of the preparation with error code {code}"
                    )));
                }
                Some(_) => {}
                None => receive(stream, &mut received)?,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connection_names_its_server() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let mut stream = TcpStream::connect(server).unwrap();
        drop(listener.accept().unwrap());

        let error = receive(&mut stream, &mut BytesMut::new()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{server} closed the connection")), "{error}");
    }
}
