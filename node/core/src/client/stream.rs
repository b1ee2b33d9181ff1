//! Abstracts over the streams that carry a client connection: TCP, TLS, or memory.
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// A client's stream. The connection's loop is compiled once for each implementation, so a plain
/// TCP stream pays nothing for the others.
pub(super) trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Whether written data may stay in the stream until it is flushed.
    const NEEDS_FLUSH: bool;

    /// Splits the stream into a reader and a writer that are used at the same time.
    fn split_halves(&mut self) -> (impl AsyncRead + Unpin + Send, impl AsyncWrite + Unpin + Send);

    /// Whether the client has closed the connection, even if unread data precedes the end.
    fn is_closed_by_client(&self) -> bool;

    /// Returns the socket that carries the stream, if there is one.
    fn socket(&mut self) -> Option<&mut TcpStream>;
}

/// A stream of any kind, for the answer to a four-letter word.
pub trait WordStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: ClientStream> WordStream for S {}

impl ClientStream for TcpStream {
    const NEEDS_FLUSH: bool = false;

    fn split_halves(&mut self) -> (impl AsyncRead + Unpin + Send, impl AsyncWrite + Unpin + Send) {
        self.split()
    }

    /// Asks the kernel. A read would not do: after a short read, tokio makes no system call until
    /// its event loop has reported the socket again.
    fn is_closed_by_client(&self) -> bool {
        let mut socket = [PollFd::new(self, PollFlags::RDHUP)];
        poll(&mut socket, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    fn socket(&mut self) -> Option<&mut TcpStream> {
        Some(self)
    }
}

impl ClientStream for TlsStream<TcpStream> {
    const NEEDS_FLUSH: bool = true;

    fn split_halves(&mut self) -> (impl AsyncRead + Unpin + Send, impl AsyncWrite + Unpin + Send) {
        tokio::io::split(self)
    }

    fn is_closed_by_client(&self) -> bool {
        self.get_ref().0.is_closed_by_client()
    }

    fn socket(&mut self) -> Option<&mut TcpStream> {
        Some(self.get_mut().0)
    }
}

/// Used by the console, and in simulations.
impl ClientStream for tokio::io::DuplexStream {
    const NEEDS_FLUSH: bool = false;

    fn split_halves(&mut self) -> (impl AsyncRead + Unpin + Send, impl AsyncWrite + Unpin + Send) {
        tokio::io::split(self)
    }

    /// Only a read can tell.
    fn is_closed_by_client(&self) -> bool {
        false
    }

    fn socket(&mut self) -> Option<&mut TcpStream> {
        None
    }
}
