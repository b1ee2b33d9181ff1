//! Lets rustls verify the peer with [`super::trust`] and [`super::signatures`].
use std::sync::Arc;
use std::{fmt, io, iter};

use node_config::ClientAuth;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::signatures::{self, Version};
use super::trust::{self, Purpose, TrustStore};

/// Verifies servers and clients. Their names are checked after the handshake, by
/// [`super::CertificateNames`].
pub(super) struct Verifier {
    pub(super) trust: TrustStore,
    /// The subjects of the trusted certificates, by which a client selects its certificate.
    subjects: Vec<DistinguishedName>,
    client_auth: ClientAuth,
}

impl Verifier {
    pub(super) fn new(trust: TrustStore, client_auth: ClientAuth) -> Arc<Self> {
        let subjects = trust.anchors.iter().flat_map(|anchor| anchor.subject_name().to_der());
        Arc::new(Self { subjects: subjects.map(Into::into).collect(), trust, client_auth })
    }

    fn validate(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let chain = trust::decode(iter::once(leaf).chain(issuers))?;
        Ok(self.trust.validate(&chain, Some(purpose), now)?)
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("client_auth", &self.client_auth).finish_non_exhaustive()
    }
}

/// The methods that both traits have.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            signatures::verify(Version::Tls12, certificate, message, signed)?;
            Ok(HandshakeSignatureValid::assertion())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            signatures::verify(Version::Tls13, certificate, message, signed)?;
            Ok(HandshakeSignatureValid::assertion())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            signatures::supported_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.validate(leaf, issuers, Purpose::Client, now).map(|()| ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Need
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    signature_methods!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.validate(leaf, issuers, Purpose::Server, now).map(|()| ServerCertVerified::assertion())
    }

    signature_methods!();
}

/// Adds an explanation for operators to a handshake error, if a certificate was rejected.
pub(super) fn with_explanation(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(cause)) => {
            io::Error::new(error.kind(), format!("certificate rejected: {}", trust::explain(cause)))
        }
        _ => error,
    }
}
