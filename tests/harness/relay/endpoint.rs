//! Reads and writes one of the two sockets of a relayed connection, with or without TLS.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Mutex;

use tokio_rustls::rustls;

use crate::lock;

/// A socket that one thread reads while another writes.
#[derive(Debug)]
pub(super) struct Endpoint {
    socket: TcpStream,
    /// Never locked during I/O, so that neither direction waits for the other.
    tls: Option<Mutex<rustls::Connection>>,
}

impl Endpoint {
    pub(super) fn new(socket: TcpStream, mut tls: Option<rustls::Connection>) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        tls.iter_mut().for_each(|tls| tls.set_buffer_limit(None));
        Ok(Self { socket, tls: tls.map(Mutex::new) })
    }

    /// Completes the TLS handshake, if there is one.
    pub(super) fn handshake(&self) -> io::Result<()> {
        let Some(tls) = &self.tls else { return Ok(()) };
        while lock(tls).is_handshaking() {
            self.flush(tls)?;
            self.read_record(tls)?.ok_or(ErrorKind::UnexpectedEof)?;
        }
        self.flush(tls)
    }

    /// Returns the next piece of data, which is empty at the end of the stream. With TLS, a piece
    /// is the content of exactly one record.
    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        let Some(tls) = &self.tls else {
            let mut buffer = [0; 64 << 10];
            let length = (&self.socket).read(&mut buffer)?;
            return Ok(buffer[..length].to_vec());
        };

        loop {
            match self.read_record(tls)? {
                // A session ticket, for example, has no content.
                Some(content) if content.is_empty() => {}
                content => return Ok(content.unwrap_or_default()),
            }
        }
    }

    /// Like [`Self::read`], but the piece is one frame of the client protocol. It needs plain text.
    pub(super) fn read_frame(&self) -> io::Result<Vec<u8>> {
        self.read_with_header(|length| u32::from_be_bytes(length).into())
    }

    /// Sends a piece. With TLS, a piece that was one record becomes one record.
    pub(super) fn write(&self, piece: &[u8]) -> io::Result<()> {
        let Some(tls) = &self.tls else { return (&self.socket).write_all(piece) };
        lock(tls).writer().write_all(piece)?;
        self.flush(tls)
    }

    /// Closes the sending side.
    pub(super) fn close_write(&self) -> io::Result<()> {
        if let Some(tls) = &self.tls {
            lock(tls).send_close_notify();
            self.flush(tls)?;
        }
        self.socket.shutdown(Shutdown::Write)
    }

    /// Closes both sides, which also wakes the threads that wait for the socket.
    pub(super) fn close(&self) {
        let _already_closed = self.socket.shutdown(Shutdown::Both);
    }

    /// Decrypts the next record. Returns `None` at the end of the stream.
    fn read_record(&self, tls: &Mutex<rustls::Connection>) -> io::Result<Option<Vec<u8>>> {
        // A record begins with its type, its version and two bytes of length.
        let record = self.read_with_header(|[_, _, _, high, low]| u16::from_be_bytes([high, low]).into())?;

        let mut tls = lock(tls);
        let mut unread = &record[..];
        while !unread.is_empty() && tls.read_tls(&mut unread)? > 0 {}
        let state = tls.process_new_packets().map_err(io::Error::other)?;

        let mut content = vec![0; state.plaintext_bytes_to_read()];
        tls.reader().read_exact(&mut content)?;
        Ok((!record.is_empty() && !state.peer_has_closed()).then_some(content))
    }

    /// Reads a header and the body whose length it gives, or less at the end of the stream.
    fn read_with_header<const N: usize>(&self, body_length: fn([u8; N]) -> u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        (&self.socket).take(N as u64).read_to_end(&mut bytes)?;
        if let Some(&header) = bytes.first_chunk() {
            (&self.socket).take(body_length(header)).read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    }

    fn flush(&self, tls: &Mutex<rustls::Connection>) -> io::Result<()> {
        let mut records = Vec::new();
        while lock(tls).write_tls(&mut records)? > 0 {}
        (&self.socket).write_all(&records)
    }
}
