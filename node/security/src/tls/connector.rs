//! Opens TLS connections to members and AdminServers.
use std::io;
use std::sync::Arc;

use node_config::{ClientAuth, KeyStoreConfig};
use runtime::socket::HostNames as _;
use rustls::client::Resumption;
use rustls::crypto::ring;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};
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
        let host_name = host.and_then(|host| ServerName::try_from(host.to_owned()).ok());
        let server_name = host_name.unwrap_or(stream.peer_addr()?.ip().into());
        let stream = self.tls.connect(server_name, stream).await.map_err(with_explanation)?;

        let names = CertificateNames::of_peer(stream.get_ref().1, &self.verifier.trust).unwrap_or_default();
        if let Some(host) = host
            && !names.contains(host)
        {
            return Err(io::Error::other(format!("the certificate names {names}, not {host}")));
        }
        Ok(stream)
    }
}
