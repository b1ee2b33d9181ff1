//! Reads keys and certificates from PEM, PKCS#12 and JKS files, and revocation lists.
mod jks;
mod pem_key;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use der::Decode as _;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_cert::crl::CertificateList;

use crate::config::{HostEnvironment as _, KeyStoreConfig, LocalHost};
use jks::JavaKeyStore;

/// A certificate chain, with the private key of its first certificate.
pub(super) type ChainAndKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

#[derive(Debug, PartialEq, Eq)]
enum KeyStoreFormat {
    Pem,
    Pkcs12,
    Jks,
}

/// The trusted certificates of a store.
///
/// # Errors
/// The file is unreadable or contains no certificate.
pub(super) fn certificates(store: &KeyStoreConfig) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    decode(store, |format, bytes, password| match format {
        KeyStoreFormat::Pem => pem_certificates(bytes),
        KeyStoreFormat::Pkcs12 => {
            let mut bags = Pkcs12Archive::from_pkcs12(bytes, password)?.certs;
            // As in Java, the issuers of a key are not trusted. `openssl` marks nothing as trusted,
            // so all certificates count in an archive without such marks.
            if bags.iter().any(|bag| bag.trusted) {
                bags.retain(|bag| bag.trusted || bag.local_key_id.is_some());
            }
            at_least_one(bags.iter().map(|bag| bag.cert.as_der()))
        }
        KeyStoreFormat::Jks => at_least_one(JavaKeyStore::parse(bytes, password)?.trusted),
    })
}

/// The private key with its certificate chain.
///
/// # Errors
/// The file is unreadable, or key or certificate is missing.
pub(super) fn key_and_certificates(store: &KeyStoreConfig) -> anyhow::Result<ChainAndKey> {
    decode(store, |format, bytes, password| match format {
        KeyStoreFormat::Pem => {
            let (chain, key_file) = (pem_certificates(bytes)?, separate_key_file(store));
            let mut text = String::from_utf8_lossy(bytes);
            if !text.contains("PRIVATE KEY-----") && key_file.exists() {
                text = fs::read_to_string(&key_file).with_context(|| cannot_open(&key_file))?.into();
            }
            Ok((chain, pem_key::decode(&text, password)?))
        }
        KeyStoreFormat::Pkcs12 => {
            let archive = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed)?;
            let (_, entry) = archive.private_key_chain().context("it contains no private key")?;
            let chain = at_least_one(entry.certs().iter().map(p12_keystore::Certificate::as_der))?;
            Ok((chain, PrivateKeyDer::Pkcs8(entry.key().as_der().to_vec().into())))
        }
        KeyStoreFormat::Jks => {
            let entry = JavaKeyStore::parse(bytes, password)?.key.context("it contains no private key")?;
            Ok((at_least_one(&entry.chain)?, PrivateKeyDer::Pkcs8(entry.decrypt(password)?.into())))
        }
    })
}

/// The lists in these files, each of which is PEM or DER. The newest come first, because rustls
/// reads only the first list of an issuer.
///
/// # Errors
/// A file is unreadable.
pub(super) fn revocation_lists(
    files: &[PathBuf],
) -> anyhow::Result<Vec<CertificateRevocationListDer<'static>>> {
    let mut all = Vec::new();
    for file in files {
        let bytes = fs::read(file).with_context(|| cannot_open(file))?;
        let lists: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(without_mark(&bytes)).collect();
        let lists = lists.with_context(|| cannot_open(file))?;
        // An empty file then fails as DER, and does not turn the check off.
        all.extend(if lists.is_empty() { vec![bytes.into()] } else { lists });
    }
    all.sort_by_cached_key(|list| {
        <CertificateList>::from_der(list).ok().map(|list| list.tbs_cert_list.this_update.to_unix_duration())
    });
    all.reverse();
    Ok(all)
}

/// The files that may belong to a store.
pub(super) fn files(store: &KeyStoreConfig) -> impl Iterator<Item = PathBuf> {
    [store.file.clone(), separate_key_file(store)].into_iter().chain(store.password_file.clone())
}

/// A secret of Kubernetes has `tls.key` beside `tls.crt`.
fn separate_key_file(store: &KeyStoreConfig) -> PathBuf {
    store.file.with_extension("key")
}

/// Calls `decoder` with format, content and password of a store.
fn decode<T>(
    store: &KeyStoreConfig,
    decoder: impl FnOnce(KeyStoreFormat, &[u8], &str) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let password = match &store.password_file {
        Some(file) => &LocalHost.read(file).with_context(|| cannot_open(file))?,
        None => &store.password.0,
    };
    let bytes = fs::read(&store.file).with_context(|| cannot_open(&store.file))?;
    let Some(format) = detect_format(&bytes) else {
        bail!(
            "{} is not PEM, PKCS#12 or JKS. Convert JCEKS and BCFKS with `keytool -importkeystore \
             -srckeystore OLD -destkeystore NEW.p12 -deststoretype PKCS12`",
            store.file.display()
        );
    };
    decoder(format, without_mark(&bytes), password.trim_end_matches(['\n', '\r']))
        .with_context(|| cannot_open(&store.file))
}

/// A byte order mark would hide the first section of a PEM file.
fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
}

fn pem_certificates(pem: &[u8]) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    pem_key::reject_traditional_encryption(&String::from_utf8_lossy(pem))?;
    at_least_one(
        CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().context("it is not valid PEM")?,
    )
}

fn at_least_one(
    encoded: impl IntoIterator<Item: AsRef<[u8]>>,
) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let certificates: Vec<_> = encoded.into_iter().map(|der| der.as_ref().to_vec().into()).collect();
    ensure!(!certificates.is_empty(), "it contains no certificate");
    Ok(certificates)
}

/// The name says nothing: `keytool` has written PKCS#12 into `.jks` files since Java 9.
fn detect_format(bytes: &[u8]) -> Option<KeyStoreFormat> {
    const SEQUENCE: u8 = 0x30;
    const VERSION_3: [u8; 3] = [2, 1, 3];
    if bytes.first() == Some(&SEQUENCE) && bytes.windows(3).take(7).any(|field| field == VERSION_3) {
        return Some(KeyStoreFormat::Pkcs12);
    }
    if bytes.starts_with(&jks::MAGIC) {
        return Some(KeyStoreFormat::Jks);
    }
    String::from_utf8_lossy(bytes).contains("-----BEGIN").then_some(KeyStoreFormat::Pem)
}

fn cannot_open(file: &Path) -> String {
    format!("cannot open {}", file.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_bytes_decide_the_format() {
        assert_eq!(detect_format(b"\x30\x82\x09\xcf\x02\x01\x03\x30"), Some(KeyStoreFormat::Pkcs12));
        assert_eq!(detect_format(b"0 s:CN=a\n-----BEGIN CERTIFICATE-----"), Some(KeyStoreFormat::Pem));
        assert_eq!(detect_format(b"\xfe\xed\xfe\xed\0\0\0\x02"), Some(KeyStoreFormat::Jks));
        assert_eq!(detect_format(b"\x30\x82\x09\xcf\x30\x82\x09\x01"), None, "BCFKS");
    }
}
