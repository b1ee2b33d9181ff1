//! Reads and writes a socket, with or without TLS.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use rustls::ClientConnection;

/// A socket in blocking or non-blocking mode.
///
/// Unlike `rustls::StreamOwned`, a read never writes and a write never reads. So a full socket does
/// not hold back replies, and no decrypted reply waits where epoll cannot see it.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) socket: TcpStream,
    /// Its handshake is complete.
    pub(crate) tls: Option<ClientConnection>,
}

impl Stream {
    /// Whether encrypted bytes are waiting for a flush.
    pub(crate) fn needs_flush(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(buffer) };
        while tls.wants_read() {
            // Servers often close the socket without TLS's `close_notify`.
            if tls.read_tls(&mut self.socket)? == 0 {
                return Ok(0);
            }
            tls.process_new_packets().map_err(io::Error::other)?;
        }
        tls.reader().read(buffer)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // TLS buffers only 64 KiB, so make room first.
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write(bytes),
            None => self.socket.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.socket)?;
        }
        Ok(())
    }
}
