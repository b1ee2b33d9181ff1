//! Validates a certificate chain against a trust store and revocation lists, but not its names.
//!
//! A peer sends a *chain*: its own certificate (the *leaf*), followed by issuers. The chain is
//! trusted if there is a *path* of signatures from the leaf to an *anchor*, a certificate in the
//! trust store. The *purpose* of a certificate says whether servers or clients may use it.
//!
//! OpenSSL builds and verifies the path. Dates and purposes are checked here, because OpenSSL is
//! stricter about them than Java, and ZooKeeper's users have certificates that rely on Java's
//! rules:
//!
//! * Every certificate in the trust store is a trust anchor, even an intermediate one.
//! * The validity period of an anchor is ignored.
//! * Only the leaf certificate's purpose is checked, and `anyExtendedKeyUsage` allows any purpose.
//! * A certificate that is itself in the trust store needs no issuer, purpose or valid dates.

use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::{X509Store, X509StoreBuilder};
use openssl::x509::verify::{X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509ExtendedKeyUsage, X509Ref, X509StoreContext, X509StoreContextRef};
use rustls::CertificateError;
use rustls_pki_types::{CertificateDer, UnixTime};

use super::revocation::RevocationLists;
use super::signatures::{describe_key, other_error};

/// OpenSSL's level for 112 bits of security: RSA from 2,048 bits, and no SHA-1.
const SECURITY_LEVEL: i32 = 2;

/// Maximum number of certificates read from a peer's chain. Java accepts no more.
const CHAIN_LENGTH_MAX: usize = 10;

/// The side of a connection for which a certificate is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Server,
    Client,
}

/// The trusted certificates of one port, with its revocation lists.
pub(super) struct TrustStore {
    pub(super) anchors: Vec<X509>,
    pub(super) lists: RevocationLists,
    store: X509Store,
}

impl TrustStore {
    pub(super) fn new(anchors: Vec<X509>, lists: RevocationLists) -> Result<Self, ErrorStack> {
        let mut parameters = X509VerifyParam::new()?;
        parameters.set_flags(X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::NO_CHECK_TIME)?;
        parameters.set_auth_level(SECURITY_LEVEL);

        let mut store = X509StoreBuilder::new()?;
        store.set_param(&parameters)?;
        anchors.iter().try_for_each(|anchor| store.add_cert(anchor.clone()))?;
        Ok(Self { anchors, lists, store: store.build() })
    }

    /// Validates a chain, whose first certificate belongs to the peer. Without a `purpose`,
    /// any is accepted.
    pub(super) fn validate(
        &self,
        chain: &[X509],
        purpose: Option<Purpose>,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let leaf = chain.first().ok_or(CertificateError::BadEncoding)?;
        let validated = self.path(chain).and_then(|path| {
            for (certificate, issuer) in path.iter().zip(&path[1..]) {
                self.lists.check(certificate, issuer)?;
            }
            path[..path.len() - 1].iter().try_for_each(|certificate| check_dates(certificate, now))?;
            purpose.map_or(Ok(()), |purpose| check_purpose(leaf, purpose))
        });

        match validated {
            Err(error) if error != CertificateError::Revoked && self.anchors.contains(leaf) => Ok(()),
            validated => validated,
        }
    }

    /// Returns the verified path from the first certificate of `chain` to an anchor, inclusive.
    pub(super) fn path(&self, chain: &[X509]) -> Result<Vec<X509>, CertificateError> {
        let (leaf, issuers) = chain.split_first().ok_or(CertificateError::BadEncoding)?;
        let verify = || {
            let mut untrusted = Stack::new()?;
            issuers.iter().try_for_each(|issuer| untrusted.push(issuer.clone()))?;
            X509StoreContext::new()?.init(&self.store, leaf, &untrusted, |context| {
                Ok(match (context.verify_cert()?, context.chain()) {
                    (true, Some(path)) => Ok(path.iter().map(X509Ref::to_owned).collect()),
                    _ => Err(rejection(context)),
                })
            })
        };
        verify().unwrap_or(Err(CertificateError::BadEncoding))
    }
}

/// Decodes the chain that the peer has sent.
pub(super) fn decode<'a>(
    chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
) -> Result<Vec<X509>, CertificateError> {
    let decoded = chain.into_iter().take(CHAIN_LENGTH_MAX).map(|certificate| X509::from_der(certificate));
    decoded.collect::<Result<_, _>>().map_err(|_| CertificateError::BadEncoding)
}

pub(super) fn check_dates(certificate: &X509Ref, now: UnixTime) -> Result<(), CertificateError> {
    let now = now.as_secs().cast_signed();
    match [certificate.not_before(), certificate.not_after()].map(unix_seconds) {
        [Some(start), _] if now < start => Err(CertificateError::NotValidYet),
        [_, Some(end)] if now > end => Err(CertificateError::Expired),
        [Some(_), Some(_)] => Ok(()),
        _ => Err(CertificateError::BadEncoding),
    }
}

pub(super) fn check_purpose(certificate: &X509Ref, purpose: Purpose) -> Result<(), CertificateError> {
    let (needed, name) = match purpose {
        Purpose::Server => (X509ExtendedKeyUsage::SSL_SERVER, "serverAuth"),
        Purpose::Client => (X509ExtendedKeyUsage::SSL_CLIENT, "clientAuth"),
    };
    match certificate.extended_key_usage() {
        Some(allowed) if !allowed.intersects(needed | X509ExtendedKeyUsage::ANYEKU) => {
            Err(other_error(format!("its extended key usage lacks {name}")))
        }
        _ => Ok(()),
    }
}

/// Seconds since 1970; `None` for an invalid time.
pub(super) fn unix_seconds(time: &Asn1TimeRef) -> Option<i64> {
    let since = Asn1Time::from_unix(0).ok()?.diff(time).ok()?;
    Some(i64::from(since.days) * 86_400 + i64::from(since.secs))
}

/// Translates OpenSSL's verdict. The result determines which alert rustls sends to the peer.
fn rejection(context: &X509StoreContextRef) -> CertificateError {
    let certificate = context.current_cert();
    // The numbers are those of OpenSSL's `X509_V_ERR_*`.
    match context.error().as_raw() {
        // The issuer is missing, or a self-signed certificate is not trusted.
        2 | 18..=21 => CertificateError::UnknownIssuer,
        // `CERT_SIGNATURE_FAILURE`
        7 => CertificateError::BadSignature,
        // `EE_KEY_TOO_SMALL` and `CA_KEY_TOO_SMALL`
        66 | 67 => {
            let key = certificate.and_then(|certificate| certificate.public_key().ok());
            other_error(format!(
                "its chain has a weak key: {}",
                key.map_or_else(String::new, |key| describe_key(&key))
            ))
        }
        // `CA_MD_TOO_WEAK`
        68 => {
            let algorithm =
                certificate.map(|certificate| certificate.signature_algorithm().object().to_string());
            other_error(format!("its chain has a weak signature: {}", algorithm.unwrap_or_default()))
        }
        _ => other_error(context.error().to_string()),
    }
}

/// Says why a certificate is rejected, for the log.
pub(super) fn explain(error: &CertificateError) -> String {
    let cause = match error {
        CertificateError::Other(reason) => return reason.to_string(),
        CertificateError::Expired => "it or one of its issuers has expired",
        CertificateError::NotValidYet => "it or one of its issuers is not valid yet",
        CertificateError::UnknownIssuer => {
            "its authority is not in the trust store, or an intermediate is missing"
        }
        CertificateError::BadSignature => "a signature does not fit its key",
        CertificateError::Revoked => "it or one of its issuers is revoked",
        CertificateError::UnknownRevocationStatus => "one of its issuers has no list in `corral.crlFiles`",
        _ => "it cannot be decoded",
    };
    format!("{cause} ({error:?})")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn certificate_is_valid_between_its_dates() {
        let start = 1_800_000_000;
        let end = 4_000_000_000;
        let mut certificate = X509::builder().unwrap();
        certificate.set_not_before(&Asn1Time::from_unix(start).unwrap()).unwrap();
        certificate.set_not_after(&Asn1Time::from_unix(end).unwrap()).unwrap();
        let certificate = certificate.build();

        let check =
            |at: i64| check_dates(&certificate, UnixTime::since_unix_epoch(Duration::from_secs(at as u64)));
        assert_eq!(
            [start - 1, start, end, end + 1].map(check),
            [Err(CertificateError::NotValidYet), Ok(()), Ok(()), Err(CertificateError::Expired)]
        );
    }
}
