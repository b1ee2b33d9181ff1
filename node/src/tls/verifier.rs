//! Verifies certificates against a trust store and revocation lists, but not their names.
use std::sync::Arc;

use anyhow::Context as _;
use der::Decode;
use rustls::CertificateError::{
    Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet, NotValidYetContext,
    Revoked,
};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use x509_cert::Certificate;

use super::key_store;
use crate::config::{ClientAuth, KeyStoreConfig};

/// The verifiers of rustls, with two rules of Java. A certificate may be in the trust store itself,
/// also one of an authority, as `openssl req -x509` creates it. And names are checked after the
/// handshake, by [`super::CertificateNames`].
#[derive(Debug)]
pub(super) struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
    client_auth: ClientAuth,
}

impl Verifier {
    /// Reads the trust store. If there are lists, each issuer in a chain needs one.
    pub(super) fn load(
        store: &KeyStoreConfig,
        lists: Vec<CertificateRevocationListDer<'static>>,
        client_auth: ClientAuth,
    ) -> anyhow::Result<Arc<Self>> {
        let trusted = key_store::certificates(store)?;
        let mut roots = RootCertStore::empty();
        for certificate in &trusted {
            roots.add(certificate.clone()).with_context(|| {
                format!("{} contains a certificate that cannot be a trust anchor", store.file.display())
            })?;
        }
        let (roots, provider) = (Arc::new(roots), Arc::new(ring::default_provider()));
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .with_crls(lists.clone())
            .build()
            .context(
                "`corral.crlFiles` must have lists of version 2, which `openssl ca` writes with `crlnumber`",
            )?;
        let servers =
            WebPkiServerVerifier::builder_with_provider(roots, provider).with_crls(lists).build()?;
        Ok(Arc::new(Self { trusted, clients, servers, client_auth }))
    }

    /// Applies Java's rules to the result of rustls.
    fn review<T>(
        &self,
        result: Result<T, Error>,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let Err(Error::InvalidCertificate(error)) = result else { return result.map(drop) };
        match error {
            // rustls checks the name last, after all else has passed.
            NotValidForName | NotValidForNameContext { .. } => Ok(()),
            Revoked => Err(Revoked.into()),
            // Without the current time, so that the log recognizes repetitions.
            ExpiredContext { .. } => Err(Expired.into()),
            NotValidYetContext { .. } => Err(NotValidYet.into()),
            _ if self.trusted.contains(certificate) && is_valid_at(certificate, now) => Ok(()),
            error => Err(error.into()),
        }
    }
}

impl ClientCertVerifier for Verifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.review(self.clients.verify_client_cert(end_entity, intermediates, now), end_entity, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Need
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.review(
            self.servers.verify_server_cert(end_entity, intermediates, name, ocsp, now),
            end_entity,
            now,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.servers.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.servers.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.servers.supported_verify_schemes()
    }
}

/// Whether a certificate is valid at this time, by its own dates.
pub(super) fn is_valid_at(certificate: &[u8], now: UnixTime) -> bool {
    Certificate::from_der(certificate).is_ok_and(|certificate| {
        let validity = certificate.tbs_certificate().validity();
        let [from, to] =
            [validity.not_before, validity.not_after].map(|time| time.to_unix_duration().as_secs());
        (from..=to).contains(&now.as_secs())
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn certificate_is_valid_between_its_dates() {
        // Created by `openssl req -new -x509 -subj /CN=own -days 1`.
        let hex = "3082017130820117a00302010202147220c32c7bec7e3e3706b1de542c98d1e8a11c63300a06082a8648ce3d040302300e310c\
                   300a06035504030c036f776e301e170d3236313232323038333133345a170d3236313232333038333133345a300e310c300a06\
                   035504030c036f776e3059301306072a8648ce3d020106082a8648ce3d03010703420004804b3d127f99e0ed79c44c9422ecb9\
                   4329c56530688a9a50b7248473f166e33273eac436021bbab24463070bf39dd4c6fc39177b2bb168f15d7d66db7223c000a353\
                   3051301d0603551d0e041604143168cd8be331aa772ddbd7f2a11e19d78dbe42ad301f0603551d230418301680143168cd8be3\
                   31aa772ddbd7f2a11e19d78dbe42ad300f0603551d130101ff040530030101ff300a06082a8648ce3d04030203480030450220\
                   5d44b1458a412461e5481b1ce1f3be0aaa5ebcfa6922a6d012e520af664cb527022100e50697f55c2070e266489a9024afd8c5\
                   29c5d5380ec60a1304aa90b3bd0c2655";
        let digits = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("two hex digits");
        let certificate: Vec<u8> = (0..hex.len()).step_by(2).map(digits).collect();
        let (from, day) = (1_797_928_294, 86_400);
        let is_good = |secs| is_valid_at(&certificate, UnixTime::since_unix_epoch(Duration::from_secs(secs)));
        assert_eq!([from - 1, from, from + day, from + day + 1].map(is_good), [false, true, true, false]);
        assert!(!is_valid_at(b"no certificate", UnixTime::now()));
    }
}
