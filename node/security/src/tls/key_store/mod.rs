//! Reads keys and certificates from PEM, PKCS#12 and JKS files.
//!
//! As in Java, a *key store* holds the member's private key with its certificate chain
//! ([`identity`]), and a *trust store* holds the certificates that it trusts ([`certificates`]).
//!
//! OpenSSL does not read the PKCS#12 files, although it is linked. Archives that use RC2, such as
//! those of cert-manager, need its legacy provider, which a static binary does not contain.
mod jks;
mod pem;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use jks::JavaKeyStore;
use node_config::{HostEnvironment as _, KeyStoreConfig, LocalHost};
use openssl::pkey::{PKey, Private};
use openssl::x509::X509;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
pub(super) use pem::normalize_pem;
use rustls::sign::CertifiedKey;

use super::signatures::PrivateKey;

/// The content of a key store.
pub(super) struct Identity {
    /// The certificate of the private key, followed by its issuers. Never empty.
    pub(super) chain: Vec<X509>,
    /// The same chain with the key, for rustls.
    pub(super) certified_key: Arc<CertifiedKey>,
}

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
pub(super) fn certificates(store: &KeyStoreConfig) -> anyhow::Result<Vec<X509>> {
    decode(store, |format, bytes, password| {
        at_least_one(match format {
            KeyStoreFormat::Pem => pem::certificates(&normalize_pem(bytes))?,
            KeyStoreFormat::Pkcs12 => {
                // A *bag* is PKCS#12's term for an entry. Only the certificate of a key has a
                // `local_key_id`.
                let mut bags = Pkcs12Archive::from_pkcs12(bytes, password).map_err(pkcs12_error)?.certs;
                // As in Java, the issuers of a key are not trusted. But `openssl` marks nothing as
                // trusted, so in an archive without such marks, all certificates are trusted.
                if bags.iter().any(|bag| bag.trusted) {
                    bags.retain(|bag| bag.trusted || bag.local_key_id.is_some());
                }
                from_der(bags.iter().map(|bag| bag.cert.as_der()))?
            }
            KeyStoreFormat::Jks => from_der(JavaKeyStore::parse(bytes, password)?.trusted)?,
        })
    })
}

/// The private key with its certificate chain.
///
/// # Errors
/// The file is unreadable, key or certificate is missing, or the key is not supported.
pub(super) fn identity(store: &KeyStoreConfig) -> anyhow::Result<Identity> {
    let from_pkcs8 = |der: &[u8]| PKey::private_key_from_der(der).ok().context("the private key is damaged");
    decode(store, |format, bytes, password| match format {
        KeyStoreFormat::Pem => {
            let mut text = normalize_pem(bytes);
            let key_file = separate_key_file(store);
            let chain = at_least_one(pem::certificates(&text)?)?;
            if !pem::has_key(&text) && key_file.exists() {
                text = normalize_pem(&fs::read(&key_file).with_context(|| cannot_open(&key_file))?);
            }
            Identity::new(chain, &pem::private_key(&text, password)?)
        }
        KeyStoreFormat::Pkcs12 => {
            let archive =
                KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed).map_err(pkcs12_error)?;
            let (_, entry) = archive.private_key_chain().context("it contains no private key")?;
            let chain = at_least_one(from_der(entry.certs().iter().map(p12_keystore::Certificate::as_der))?)?;
            Identity::new(chain, &from_pkcs8(entry.key().as_der())?)
        }
        KeyStoreFormat::Jks => {
            let entry = JavaKeyStore::parse(bytes, password)?.key.context("it contains no private key")?;
            Identity::new(at_least_one(from_der(&entry.chain)?)?, &from_pkcs8(&entry.decrypt(password)?)?)
        }
    })
}

impl Identity {
    fn new(mut chain: Vec<X509>, key: &PKey<Private>) -> anyhow::Result<Self> {
        let signing_key = PrivateKey::load(key)?;

        // Some tools write the CA's certificate first, so move the key's own to the front.
        let own = chain.iter().position(|one| one.public_key().is_ok_and(|public| public.public_eq(key)));
        let own = own.context("the private key does not match its certificate")?;
        chain[..=own].rotate_right(1);

        let encoded = chain.iter().map(|one| one.to_der().map(Into::into)).collect::<Result<_, _>>()?;
        Ok(Self { chain, certified_key: Arc::new(CertifiedKey::new(encoded, signing_key)) })
    }
}

/// The files that may belong to a store.
pub(super) fn files(store: &KeyStoreConfig) -> impl Iterator<Item = PathBuf> {
    [store.file.clone(), separate_key_file(store)].into_iter().chain(store.password_file.clone())
}

/// A Kubernetes secret keeps the key in `tls.key`, next to `tls.crt`.
fn separate_key_file(store: &KeyStoreConfig) -> PathBuf {
    store.file.with_extension("key")
}

/// Calls `decoder` with the format, content and password of a store.
fn decode<T>(
    store: &KeyStoreConfig,
    decoder: impl FnOnce(KeyStoreFormat, &[u8], &str) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let password = match &store.password_file {
        Some(file) => &LocalHost.read(file).with_context(|| cannot_open(file))?,
        None => &store.password.0,
    };

    let bytes = fs::read(&store.file).with_context(|| cannot_open(&store.file))?;
    ensure!(!bytes.trim_ascii().is_empty(), "{} is empty", store.file.display());
    let Some(format) = detect_format(&bytes) else {
        bail!(
            "{} is not PEM, PKCS#12 or JKS. Convert JCEKS and BCFKS with `keytool -importkeystore \
             -srckeystore OLD -destkeystore NEW.p12 -deststoretype PKCS12`",
            store.file.display()
        );
    };

    decoder(format, &bytes, password.trim_end_matches(['\n', '\r'])).with_context(|| cannot_open(&store.file))
}

fn pkcs12_error(error: p12_keystore::error::Error) -> anyhow::Error {
    use p12_keystore::error::Error::{MacError, UnpadError};
    match error {
        MacError(_) => anyhow!("the password is wrong, or the file is damaged"),
        UnpadError => anyhow!("the configured password does not match the key"),
        error => error.into(),
    }
}

fn from_der(encoded: impl IntoIterator<Item: AsRef<[u8]>>) -> anyhow::Result<Vec<X509>> {
    let certificates = encoded.into_iter().map(|der| X509::from_der(der.as_ref()).ok());
    certificates.collect::<Option<_>>().context("a certificate is damaged")
}

fn at_least_one(certificates: Vec<X509>) -> anyhow::Result<Vec<X509>> {
    ensure!(!certificates.is_empty(), "it contains no certificate");
    Ok(certificates)
}

/// Detects the format from the content. The file name is unreliable: since Java 9, `keytool` writes
/// PKCS#12 into `.jks` files.
fn detect_format(bytes: &[u8]) -> Option<KeyStoreFormat> {
    // A PKCS#12 file is an ASN.1 sequence, whose length is followed by the integer 3.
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
