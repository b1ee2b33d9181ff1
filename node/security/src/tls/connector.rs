//! Opens TLS connections to members and AdminServers.
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use node_config::{ClientAuth, KeyStoreConfig};
use runtime::socket::HostNames as _;
use rustls::client::Resumption;
use rustls::crypto::ring;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, ConfigBuilder, WantsVerifier};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::CertificateNames;
use super::key_store;
use super::revocation::RevocationLists;
use super::trust::TrustStore;
use super::verifier::{Verifier, with_explanation};

/// The client side of TLS.
#[derive(Clone)]
pub struct Connector {
    tls: TlsConnector,
    verifier: Arc<Verifier>,
}

impl Connector {
    /// Reads the trusted certificates, and the client's own certificate if it has one.
    ///
    /// # Errors
    /// A store is unreadable.
    pub fn load(trust_store: &KeyStoreConfig, key_store: Option<&KeyStoreConfig>) -> anyhow::Result<Self> {
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but builds quickly")]
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let trust = TrustStore::new(key_store::certificates(trust_store)?, RevocationLists::default())?;
        let own = key_store.map(key_store::identity).transpose()?.map(|own| own.certified_key);
        Ok(Self::new(
            builder.with_safe_default_protocol_versions()?,
            Verifier::new(trust, ClientAuth::None),
            own,
        ))
    }

    pub(super) fn new(
        builder: ConfigBuilder<ClientConfig, WantsVerifier>,
        verifier: Arc<Verifier>,
        own: Option<Arc<CertifiedKey>>,
    ) -> Self {
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier.clone());
        let mut config = match own {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Self { tls: Arc::new(config).into(), verifier }
    }

    /// Performs the handshake. With a `host`, the server's certificate must name it.
    ///
    /// # Errors
    /// Network errors, and the reason why the certificate is rejected.
    pub async fn connect(&self, stream: TcpStream, host: Option<&str>) -> io::Result<TlsStream<TcpStream>> {
        let name = server_name(host, stream.peer_addr()?);
        let stream = self.tls.connect(name, stream).await.map_err(with_explanation)?;
        self.check_host(stream.get_ref().1, host)?;
        Ok(stream)
    }

    /// Like [`Self::connect`], on a blocking socket.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    pub fn connect_blocking(
        &self,
        socket: &mut std::net::TcpStream,
        host: Option<&str>,
    ) -> io::Result<ClientConnection> {
        let name = server_name(host, socket.peer_addr()?);
        let mut tls = ClientConnection::new(Arc::clone(self.tls.config()), name).map_err(io::Error::other)?;
        while tls.is_handshaking() {
            tls.complete_io(socket).map_err(with_explanation)?;
        }
        self.check_host(&tls, host)?;
        Ok(tls)
    }

    fn check_host(&self, tls: &ClientConnection, host: Option<&str>) -> io::Result<()> {
        let names = CertificateNames::of_peer(tls, &self.verifier.trust).unwrap_or_default();
        match host {
            Some(host) if !names.contains(host) => {
                Err(io::Error::other(format!("the certificate names {names}, not {host}")))
            }
            _ => Ok(()),
        }
    }
}

fn server_name(host: Option<&str>, peer: SocketAddr) -> ServerName<'static> {
    host.and_then(|host| ServerName::try_from(host.to_owned()).ok()).unwrap_or(peer.ip().into())
}
