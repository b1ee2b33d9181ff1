//! Reads revocation lists, and looks certificates up in them.
//!
//! An authority publishes a signed list (CRL) of the certificates that it has revoked. It may
//! divide its certificates among several lists, each of which has its own *scope*. Only the newest
//! list of each scope counts. Once any list is configured, a certificate whose issuer has none is
//! rejected.
//!
//! The lists are local files, because a download during a handshake would make elections depend on
//! a web server. For the same reason, an outdated list does not cause all certificates to be
//! rejected.
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use der::Decode as _;
use der::oid::db::rfc5280::{ID_CE_DELTA_CRL_INDICATOR, ID_CE_ISSUING_DISTRIBUTION_POINT};
use openssl::bn::BigNum;
use openssl::x509::{CrlNumber, CrlStatus, X509, X509Crl, X509Ref};
use rustls::CertificateError;
use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject as _;
use x509_cert::certificate::Raw;
use x509_cert::crl::CertificateList;

use super::key_store::normalize_pem;
use super::trust::unix_seconds;

/// The lists of `corral.crlFiles`, newest first. Without any, revocation is not checked.
#[derive(Default)]
pub(super) struct RevocationLists(Vec<RevocationList>);

struct RevocationList {
    crl: X509Crl,
    file: PathBuf,
    /// Identifies the partition, if an authority divides its certificates among several lists.
    scope: Option<Vec<u8>>,
}

impl RevocationLists {
    /// Reads files in PEM or DER.
    pub(super) fn load(files: &[PathBuf]) -> anyhow::Result<Self> {
        let mut all = Vec::new();
        for file in files {
            all.extend(read_file(file).with_context(|| format!("cannot open {}", file.display()))?);
        }

        all.sort_by_cached_key(|list| (list.number(), unix_seconds(list.crl.last_update())));
        all.reverse();
        Ok(Self(all))
    }

    /// Looks a certificate up in the newest list of each scope that its issuer has signed.
    pub(super) fn check(&self, certificate: &X509, issuer: &X509Ref) -> Result<(), CertificateError> {
        let mut scopes = HashSet::new();
        let signed =
            self.0.iter().filter(|list| list.is_issued_in_name_of(issuer) && list.is_signed_by(issuer));
        for list in signed {
            let is_newest = scopes.insert(&list.scope);
            if is_newest && matches!(list.crl.get_by_cert(certificate), CrlStatus::Revoked(_)) {
                return Err(CertificateError::Revoked);
            }
        }

        if scopes.is_empty() && !self.0.is_empty() {
            return Err(CertificateError::UnknownRevocationStatus);
        }
        Ok(())
    }

    /// Whether certificates of this authority can pass [`Self::check`].
    pub(super) fn covers(&self, authority: &X509Ref) -> bool {
        self.0.is_empty()
            || self.0.iter().any(|list| list.is_issued_in_name_of(authority) && list.is_signed_by(authority))
    }

    /// Returns the reason if these lists do not match these authorities: a list names one of them
    /// but lacks its signature, or no list is from any of them.
    pub(super) fn mismatch(&self, authorities: &[&X509]) -> Option<String> {
        let mut is_any_signed = false;
        for list in &self.0 {
            let mut named =
                authorities.iter().filter(|authority| list.is_issued_in_name_of(authority)).peekable();
            if named.peek().is_none() {
                continue;
            }
            if !named.any(|authority| list.is_signed_by(authority)) {
                let file = list.file.display();
                return Some(format!("a list in {file} is not signed by the authority that it names"));
            }
            is_any_signed = true;
        }

        (!is_any_signed && !self.0.is_empty())
            .then(|| "no list in `corral.crlFiles` is from an authority in the trust store".to_owned())
    }

    /// The earliest time at which one of the newest lists becomes outdated, in Unix seconds.
    pub(super) fn next_update(&self) -> Option<i64> {
        let mut seen = HashSet::new();
        let newest =
            self.0.iter().filter(|list| seen.insert((list.crl.issuer_name().to_der().ok(), &list.scope)));
        newest.filter_map(|list| unix_seconds(list.crl.next_update()?)).min()
    }
}

impl RevocationList {
    /// The sequence number, which the authority increases with each new list.
    fn number(&self) -> Option<BigNum> {
        self.crl.extension::<CrlNumber>().ok()??.1.to_bn().ok()
    }

    fn is_issued_in_name_of(&self, issuer: &X509Ref) -> bool {
        self.crl.issuer_name().try_cmp(issuer.subject_name()).is_ok_and(std::cmp::Ordering::is_eq)
    }

    fn is_signed_by(&self, issuer: &X509Ref) -> bool {
        issuer.public_key().and_then(|key| self.crl.verify(&key)).unwrap_or(false)
    }
}

fn read_file(file: &Path) -> anyhow::Result<Vec<RevocationList>> {
    let bytes = fs::read(file)?;
    let mut encoded: Vec<_> = CertificateRevocationListDer::pem_slice_iter(normalize_pem(&bytes).as_bytes())
        .collect::<Result<_, _>>()
        .ok()
        .context("it is not valid PEM")?;

    if encoded.is_empty() {
        // An empty file then fails as DER, and does not turn the check off.
        encoded.push(bytes.into());
    }

    let decode = |der: &CertificateRevocationListDer<'_>| {
        let crl = X509Crl::from_der(der).ok().context("it contains no revocation list")?;
        // Version 1 lists fail to decode here, which is harmless because they have no extensions.
        let extensions = CertificateList::<Raw>::from_der(der)
            .ok()
            .and_then(|decoded| decoded.tbs_cert_list.crl_extensions);
        let extension = |id| extensions.iter().flatten().find(|extension| extension.extn_id == id);
        ensure!(extension(ID_CE_DELTA_CRL_INDICATOR).is_none(), "it is a delta CRL: use the complete list");
        let scope =
            extension(ID_CE_ISSUING_DISTRIBUTION_POINT).map(|point| point.extn_value.as_bytes().to_vec());
        Ok(RevocationList { crl, file: file.to_owned(), scope })
    };
    encoded.iter().map(decode).collect()
}
