//! Abstracts over the streams that carry a client connection: TCP, TLS, or memory.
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
}

impl ClientStream for TcpStream {
    const NEEDS_FLUSH: bool = false;

    fn split_halves(&mut self) -> (impl AsyncRead + Unpin + Send, impl AsyncWrite + Unpin + Send) {
        self.split()
    }
}

impl ClientStream for TlsStream<TcpStream> {
    const NEEDS_FLUSH: bool = true;

    fn split_halves(&mut self) -> (impl AsyncRead + Unpin + Send, impl AsyncWrite + Unpin + Send) {
        tokio::io::split(self)
    }
}

/// Used in simulations.
#[cfg(simulation)]
impl ClientStream for tokio::io::DuplexStream {
    const NEEDS_FLUSH: bool = false;

    fn split_halves(&mut self) -> (impl AsyncRead + Unpin + Send, impl AsyncWrite + Unpin + Send) {
        tokio::io::split(self)
    }
}
