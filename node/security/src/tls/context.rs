//! Builds the TLS acceptor and connector from the current key and trust stores.
use std::sync::Arc;

use anyhow::Context;
use node_config::{ClientAuth, TlsConfig};
use openssl::x509::X509;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig};

use super::acceptor::Acceptor;
use super::cipher_suites::crypto_provider;
use super::expiry::Expiry;
use super::key_store::{self, Identity};
use super::revocation::RevocationLists;
use super::trust::TrustStore;
use super::verifier::Verifier;
use super::{CertificateNames, Connector};

/// One loaded version of a port's certificates.
pub(super) struct TlsContext {
    pub(super) acceptor: Acceptor,
    /// `None` if the port asks for no certificates, and so has no use for a trust store.
    pub(super) connector: Option<Connector>,
    pub(super) expiry: Expiry,
    /// The member's own certificate, followed by its issuers.
    pub(super) chain: Vec<X509>,
}

impl TlsContext {
    /// Reads the stores and the revocation lists.
    ///
    /// # Errors
    /// An unreadable file, or protocols and cipher suites that are incompatible.
    pub(super) fn load(config: &TlsConfig) -> anyhow::Result<Self> {
        let provider = Arc::new(crypto_provider(&config.cipher_suites)?);
        let versions = [config.tls12.then_some(&TLS12), config.tls13.then_some(&TLS13)];
        let versions: Vec<_> = versions.into_iter().flatten().collect();
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&versions)
            .context("no cipher suite is left for the TLS protocols that are enabled")?;
        let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions)?;

        let lists = RevocationLists::load(&config.revocation_lists)?;
        let Identity { chain, certified_key } = key_store::identity(&config.key_store)?;
        let expiry = Expiry::of(&chain, &lists);
        let asks_for_certificates = config.client_auth != ClientAuth::None;
        let verifier = match &config.trust_store {
            Some(store) if asks_for_certificates => {
                let trust = TrustStore::new(key_store::certificates(store)?, lists)?;
                Some(Verifier::new(trust, config.client_auth))
            }
            _ => None,
        };

        let server = match verifier.clone() {
            Some(verifier) => server.with_client_cert_verifier(verifier),
            None => server.with_no_client_auth(),
        };
        let mut server = server.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified_key.clone())));

        // No session resumption: every connection verifies the client's certificate again, which
        // may have expired. Connections are long-lived, so this costs little.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        let connector =
            verifier.clone().map(|verifier| Connector::new(client, verifier, Some(certified_key)));
        Ok(Self { acceptor: Acceptor { tls: Arc::new(server).into(), verifier }, connector, expiry, chain })
    }

    /// The trust store, if the port asks for certificates.
    pub(super) fn trust(&self) -> Option<&TrustStore> {
        self.acceptor.verifier.as_ref().map(|verifier| &verifier.trust)
    }

    /// Whether the member's own certificate is self-signed and in the trust store, as in
    /// ZooKeeper's guide. Java and the other members then ignore its dates.
    pub(super) fn is_self_trusted(&self) -> bool {
        let own = &self.chain[0];
        own.issuer_name_hash() == own.subject_name_hash()
            && self.trust().is_some_and(|trust| trust.anchors.contains(own))
    }

    /// The names in the member's own certificate.
    pub(super) fn names(&self) -> CertificateNames {
        CertificateNames::of(&self.chain, self.trust())
    }
}
