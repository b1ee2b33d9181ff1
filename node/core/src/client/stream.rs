//! Abstracts over the streams that carry a client connection: TCP, TLS, or memory.
use std::task::{Context, Poll};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionread;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::coop;
use tokio_rustls::server::TlsStream;

/// A client's stream. The connection's driver is compiled once for each implementation, so a plain
/// TCP stream pays nothing for the others.
pub trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Waits until the connection may make its next pass. A connection that always has work must
    /// let the other tasks of its thread run. A simulation lets time pass here.
    fn poll_pass(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        coop::poll_proceed(cx).map(|budget| budget.made_progress())
    }

    /// Whether a simulation injects the bug that a connection with a backlog does not read.
    fn write_starves_read(&self) -> bool {
        false
    }

    /// Whether the client is known to have closed the connection, even if unread data precedes the
    /// end.
    fn is_closed_by_client(&self) -> bool {
        false
    }

    /// Whether bytes of the client are known to wait for a read.
    fn has_unread_bytes(&self) -> bool {
        false
    }

    /// Whether the stream is known to have room for a write.
    fn is_writable(&self) -> bool {
        false
    }

    /// Returns the socket that carries the stream, if there is one.
    fn socket(&mut self) -> Option<&mut TcpStream> {
        None
    }

    /// Returns the stream itself if it is TLS.
    fn tls(&mut self) -> Option<&mut TlsStream<TcpStream>> {
        None
    }
}

/// A stream of any kind, for the answer to a four-letter word.
pub trait WordStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: ClientStream> WordStream for S {}

impl ClientStream for TcpStream {
    fn has_unread_bytes(&self) -> bool {
        ioctl_fionread(self).is_ok_and(|bytes| bytes > 0)
    }

    /// Asks the kernel. A read would not do: after a short read, tokio makes no system call until
    /// its event loop has reported the socket again.
    fn is_closed_by_client(&self) -> bool {
        is_ready(self, PollFlags::RDHUP)
    }

    fn is_writable(&self) -> bool {
        is_ready(self, PollFlags::OUT)
    }

    fn socket(&mut self) -> Option<&mut TcpStream> {
        Some(self)
    }
}

fn is_ready(socket: &TcpStream, condition: PollFlags) -> bool {
    poll(&mut [PollFd::new(socket, condition)], Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

impl ClientStream for TlsStream<TcpStream> {
    fn has_unread_bytes(&self) -> bool {
        let (socket, tls) = self.get_ref();
        // rustls wants no further record while it holds decrypted bytes.
        socket.has_unread_bytes() || !tls.wants_read()
    }

    fn is_closed_by_client(&self) -> bool {
        self.get_ref().0.is_closed_by_client()
    }

    fn is_writable(&self) -> bool {
        self.get_ref().0.is_writable()
    }

    fn socket(&mut self) -> Option<&mut TcpStream> {
        Some(self.get_mut().0)
    }

    fn tls(&mut self) -> Option<&mut Self> {
        Some(self)
    }
}

/// Used by the console.
impl ClientStream for tokio::io::DuplexStream {}
