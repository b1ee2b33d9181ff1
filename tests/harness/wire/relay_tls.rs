//! Terminates TLS on both sides of a relay, and decrypts the member's records one at a time.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use anyhow::Result;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use crate::certificates::Certificates;

/// The most plain text that a record can hold.
pub(super) const RECORD_BYTES_MAX: usize = 1 << 14;

/// A record begins with its type, its version and two bytes of length.
const HEADER_BYTES: usize = 5;

/// The certificates that a [relay](super::CheckingRelay) presents to the library and the member.
#[derive(Clone, Debug)]
pub struct RelayTls {
    for_library: Arc<ServerConfig>,
    for_member: Arc<ClientConfig>,
}

impl RelayTls {
    /// The library sees the certificate `server.pem`, and needs none itself. The member sees the
    /// one in `client`, a PEM file that also has its key.
    ///
    /// # Errors
    /// If a file is missing or malformed.
    pub fn new(certificates: &Certificates, client: &Path) -> Result<Self> {
        let (chain, key) = read_identity(&certificates.file("server.pem"))?;
        let mut for_library = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;
        // Tickets would be records that the member has not sent.
        for_library.send_tls13_tickets = 0;

        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(certificates.file("authority.pem"))?)?;
        let (chain, key) = read_identity(client)?;
        let for_member = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;

        Ok(Self { for_library: Arc::new(for_library), for_member: Arc::new(for_member) })
    }

    pub(super) async fn accept(&self, library: TcpStream) -> io::Result<server::TlsStream<TcpStream>> {
        TlsAcceptor::from(self.for_library.clone()).accept(library).await
    }

    /// Each read of the result returns one record, if its buffer has [`RECORD_BYTES_MAX`].
    pub(super) async fn connect(
        &self,
        socket: TcpStream,
        member: IpAddr,
    ) -> io::Result<client::TlsStream<RecordSplitter>> {
        let socket = RecordSplitter { socket, header: Vec::new(), body_left: 0, has_ended_record: false };
        TlsConnector::from(self.for_member.clone()).connect(member.into(), socket).await
    }
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "the server uses this provider")]
    Arc::new(ring::default_provider())
}

fn read_identity(file: &Path) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    Ok((vec![CertificateDer::from_pem_file(file)?], PrivateKeyDer::from_pem_file(file)?))
}

/// A socket that seems to receive one TLS record at a time.
///
/// A TLS stream joins the plain text of all records that are ready. So no read of this socket
/// crosses the end of a record, and the read after a record returns `Pending` once.
#[derive(Debug)]
pub(super) struct RecordSplitter {
    socket: TcpStream,
    /// The part of the next header that has been read.
    header: Vec<u8>,
    /// Unread bytes of the current record.
    body_left: usize,
    /// Whether the last read has completed a record.
    has_ended_record: bool,
}

impl AsyncRead for RecordSplitter {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.has_ended_record) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let is_in_body = self.body_left > 0;
        let wanted = if is_in_body { self.body_left } else { HEADER_BYTES - self.header.len() };
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(wanted.min(buffer.remaining())));
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut part))?;
        let length = part.filled().len();

        if is_in_body {
            self.body_left -= length;
            self.has_ended_record = self.body_left == 0;
        } else {
            self.header.extend_from_slice(part.filled());
        }
        if let [_, _, _, high, low] = self.header[..] {
            self.body_left = u16::from_be_bytes([high, low]).into();
            self.header.clear();
        }

        buffer.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RecordSplitter {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
