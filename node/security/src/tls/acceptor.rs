//! Accepts TLS connections of clients, members and operators.
use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::CertificateNames;
use super::verifier::{Verifier, with_explanation};

/// The server side of TLS.
#[derive(Clone)]
pub struct Acceptor {
    pub(super) tls: TlsAcceptor,
    /// `None` if the port asks for no certificates.
    pub(super) verifier: Option<Arc<Verifier>>,
}

impl Acceptor {
    /// Performs the handshake.
    ///
    /// # Errors
    /// Network errors, and the reason why the certificate is rejected.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.tls.accept(stream).await.map_err(with_explanation)
    }

    /// Returns the names in the certificate of an accepted client; `None` if it sent no
    /// certificate.
    pub fn names(&self, stream: &TlsStream<TcpStream>) -> Option<CertificateNames> {
        CertificateNames::of_peer(stream.get_ref().1, &self.verifier.as_ref()?.trust)
    }
}
