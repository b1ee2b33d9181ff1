//! Builds both sides of TLS from the present content of the stores.
use std::sync::Arc;

use anyhow::{Context, bail};
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::NoServerSessionStorage;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio_rustls::TlsAcceptor;

use super::expiry::Expiry;
use super::verifier::{Verifier, is_valid_at};
use super::{Connector, key_store};
use crate::config::{ClientAuth, TlsConfig};

/// The certificates of one port at one time.
pub(super) struct TlsContext {
    pub(super) acceptor: TlsAcceptor,
    /// `None` if the port asks for no certificates, and so has no use for a trust store.
    pub(super) connector: Option<Connector>,
    pub(super) expiry: Expiry,
    /// The certificate that belongs to the private key.
    certificate: CertificateDer<'static>,
}

impl TlsContext {
    /// Reads the stores and the revocation lists.
    ///
    /// # Errors
    /// An unreadable file, or protocols and cipher suites that exclude each other.
    pub(super) fn load(config: &TlsConfig) -> anyhow::Result<Self> {
        let provider = Arc::new(crypto_provider(config)?);
        let versions = [config.tls12.then_some(&TLS12), config.tls13.then_some(&TLS13)];
        let versions: Vec<_> = versions.into_iter().flatten().collect();
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&versions)
            .context("no cipher suite is left for the TLS protocols that are enabled")?;
        let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions)?;

        let lists = key_store::revocation_lists(&config.revocation_lists)?;
        let (chain, key) = key_store::key_and_certificates(&config.key_store)?;
        let certificate = chain.first().context("the key store has no certificate")?.clone();
        let expiry = Expiry::of(&chain, &lists);
        let trust_store = config.trust_store.as_ref().filter(|_| config.client_auth != ClientAuth::None);
        let verifier =
            trust_store.map(|store| Verifier::load(store, lists, config.client_auth)).transpose()?;
        let server = match verifier.clone() {
            Some(verifier) => server.with_client_cert_verifier(verifier),
            None => server.with_no_client_auth(),
        };
        let mut server = server.with_single_cert(chain.clone(), key.clone_key()).with_context(|| {
            format!("the private key in {} does not match its certificate", config.key_store.file.display())
        })?;
        // No session resumption: every connection verifies the client's certificate again, which
        // may have expired. Connections live long, so this costs little.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let connector =
            verifier.map(|verifier| Connector::new(client, verifier, Some((chain, key)))).transpose()?;
        Ok(Self { acceptor: TlsAcceptor::from(Arc::new(server)), connector, expiry, certificate })
    }

    /// Whether the member's own certificate is valid now, by its dates.
    pub(super) fn is_valid(&self) -> bool {
        is_valid_at(&self.certificate, UnixTime::now())
    }
}

/// The enabled algorithms. For TLS 1.3, rustls prefixes the names of cipher suites with `TLS13_`,
/// Java with `TLS_`.
fn crypto_provider(config: &TlsConfig) -> anyhow::Result<CryptoProvider> {
    let mut provider = ring::default_provider();
    if !config.cipher_suites.is_empty() {
        let java_name = |suite: &rustls::SupportedCipherSuite| {
            let name = suite.suite().as_str().unwrap_or_default();
            name.strip_prefix("TLS13_").map_or_else(|| name.to_owned(), |rest| format!("TLS_{rest}"))
        };
        provider.cipher_suites.retain(|suite| config.cipher_suites.contains(&java_name(suite)));
        if provider.cipher_suites.is_empty() {
            let known: Vec<_> = ring::ALL_CIPHER_SUITES.iter().map(java_name).collect();
            bail!("`ciphersuites` contains no supported cipher suite; supported are {}", known.join(", "));
        }
    }
    Ok(provider)
}
