//! Opens TLS connections to members and AdminServers.
use std::io;
use std::sync::Arc;

use consensus::HostNames as _;
use rustls::client::Resumption;
use rustls::crypto::ring;
use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::CertificateNames;
use super::key_store::{self, ChainAndKey};
use super::verifier::Verifier;
use crate::config::{ClientAuth, KeyStoreConfig};

/// The calling side of TLS.
#[derive(Clone)]
pub struct Connector(TlsConnector);

impl Connector {
    /// Reads the trusted certificates, and the caller's own if it has one.
    ///
    /// # Errors
    /// A store is unreadable.
    pub fn load(trust_store: &KeyStoreConfig, key_store: Option<&KeyStoreConfig>) -> anyhow::Result<Self> {
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let verifier = Verifier::load(trust_store, Vec::new(), ClientAuth::None)?;
        let own = key_store.map(key_store::key_and_certificates).transpose()?;
        Self::new(builder.with_safe_default_protocol_versions()?, verifier, own)
    }

    pub(super) fn new(
        builder: ConfigBuilder<ClientConfig, WantsVerifier>,
        verifier: Arc<Verifier>,
        own: Option<ChainAndKey>,
    ) -> anyhow::Result<Self> {
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let mut config = match own {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(Self(Arc::new(config).into()))
    }

    /// Performs the handshake. With a `host`, the server's certificate must name it.
    ///
    /// # Errors
    /// Network errors, and the reason why the certificate is rejected.
    pub async fn connect(&self, stream: TcpStream, host: Option<&str>) -> io::Result<TlsStream<TcpStream>> {
        let indicated = host.and_then(|host| ServerName::try_from(host.to_owned()).ok());
        let stream = self.0.connect(indicated.unwrap_or(stream.peer_addr()?.ip().into()), stream).await?;
        let names = CertificateNames::of_peer(stream.get_ref().1).unwrap_or_default();
        match host.filter(|host| !names.contains(host)) {
            Some(host) => Err(io::Error::other(format!("the certificate names {names}, not {host}"))),
            None => Ok(stream),
        }
    }
}
