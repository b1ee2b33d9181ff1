//! Writes packets to a TLS stream so that no record holds bytes of two packets.
//!
//! kazoo and the C client wait until their socket is readable, read one packet, and wait again.
//! OpenSSL takes a whole record from the socket, so a second packet in that record would stay
//! unread until the next record arrives. ZooKeeper flushes each packet, and so never sends such a
//! record. Here each packet is encrypted by itself too, but many records share a system call.

use std::io::{self, ErrorKind, IoSlice, Write};
use std::task::{Context, Poll, ready};

use bytes::Buf;
use proto::jute::frame;
use proto::limits::TLS_UNSENT_BYTES_MAX;
use rustls::ServerConnection;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// The most plaintext that TLS allows in a record.
const RECORD_BYTES_MAX: usize = 16 << 10;

/// The most records that rustls passes to one system call.
const RECORDS_PER_WRITE_MAX: usize = 64;

/// The most chunks of a large packet that are gathered into one record.
const CHUNKS_PER_RECORD_MAX: usize = 16;

/// The length prefix of a packet.
const LENGTH_BYTES: usize = 4;

/// Tracks the packet boundaries in the bytes that a connection sends.
#[derive(Debug, Default)]
pub(super) struct RecordWriter {
    /// The bytes of the current packet that are not encrypted yet.
    packet_bytes_left: usize,
}

impl RecordWriter {
    /// Encrypts and sends the first of `packets`, and returns how many bytes it has taken. That is
    /// 0 if the socket has only accepted records of an earlier call.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut TlsStream<TcpStream>,
        packets: &mut impl Buf,
    ) -> Poll<io::Result<usize>> {
        let (socket, tls) = stream.get_mut();
        let mut bytes = 0;

        loop {
            // Records wait only for a full socket, so a slow client holds one batch at most.
            if !tls.wants_write() {
                bytes += self.encrypt_batch(tls, packets)?;
            }

            let sent = poll_send(cx, socket, tls)?;
            if sent.is_pending() && bytes == 0 {
                return Poll::Pending;
            }

            let is_socket_full = tls.wants_write();
            if is_socket_full || !packets.has_remaining() || bytes >= TLS_UNSENT_BYTES_MAX {
                return Poll::Ready(Ok(bytes));
            }
        }
    }

    /// Encrypts the records for one system call, and returns the bytes of their plaintext.
    fn encrypt_batch(&mut self, tls: &mut ServerConnection, packets: &mut impl Buf) -> io::Result<usize> {
        let mut bytes = 0;
        for _ in 0..RECORDS_PER_WRITE_MAX {
            if !packets.has_remaining() || bytes >= TLS_UNSENT_BYTES_MAX {
                break;
            }
            bytes += self.encrypt_record(tls, packets)?;
        }
        Ok(bytes)
    }

    /// Encrypts the rest of the current packet, as far as it fits into one record.
    fn encrypt_record(&mut self, tls: &mut ServerConnection, packets: &mut impl Buf) -> io::Result<usize> {
        if self.packet_bytes_left == 0 {
            let length = frame::next_length(packets.chunk()).ok_or(ErrorKind::InvalidData)?;
            self.packet_bytes_left = LENGTH_BYTES + length;
        }

        let wanted = self.packet_bytes_left.min(RECORD_BYTES_MAX);
        let bytes = if let Some(plaintext) = packets.chunk().get(..wanted) {
            tls.writer().write(plaintext)?
        } else {
            let plaintext = (&mut *packets).take(wanted);
            let mut chunks = [IoSlice::new(&[]); CHUNKS_PER_RECORD_MAX];
            let count = plaintext.chunks_vectored(&mut chunks);
            tls.writer().write_vectored(&chunks[..count])?
        };
        if bytes == 0 {
            return Err(ErrorKind::WriteZero.into());
        }

        packets.advance(bytes);
        self.packet_bytes_left -= bytes;
        Ok(bytes)
    }
}

/// Passes the waiting records to the socket, in one system call.
fn poll_send(cx: &mut Context<'_>, socket: &TcpStream, tls: &mut ServerConnection) -> Poll<io::Result<()>> {
    while tls.wants_write() {
        ready!(socket.poll_write_ready(cx))?;
        match socket.try_io(Interest::WRITABLE, || tls.write_tls(&mut &*SockRef::from(socket))) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            result => return Poll::Ready(result.map(drop)),
        }
    }
    Poll::Ready(Ok(()))
}
