//! Reads keys and certificates from PEM and PKCS#12 files.
use anyhow::{Context, bail};
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::config::KeyStoreConfig;

#[derive(Debug, PartialEq, Eq)]
enum KeyStoreFormat {
    Pem,
    Pkcs12,
}

/// All certificates of a store.
///
/// # Errors
/// The file is unreadable or contains no certificate.
pub(super) fn certificates(store: &KeyStoreConfig) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let (format, bytes) = read(store)?;
    let certificates = match format {
        KeyStoreFormat::Pem => pem_certificates(store, &bytes)?,
        KeyStoreFormat::Pkcs12 => {
            let archive =
                Pkcs12Archive::from_pkcs12(&bytes, &store.password.0).with_context(|| cannot_open(store))?;
            archive.certs.iter().map(|bag| CertificateDer::from(bag.cert.as_der().to_vec())).collect()
        }
    };
    if certificates.is_empty() {
        bail!("{} contains no certificate", store.file.display());
    }
    Ok(certificates)
}

/// The private key with its certificate chain.
///
/// # Errors
/// The file is unreadable, or key or certificate is missing.
pub(super) fn key_and_certificates(
    store: &KeyStoreConfig,
) -> anyhow::Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    let (format, bytes) = read(store)?;
    match format {
        KeyStoreFormat::Pem => Ok((certificates(store)?, pem_key(store, &bytes)?)),
        KeyStoreFormat::Pkcs12 => {
            let archive = KeyStore::from_pkcs12(&bytes, &store.password.0, Pkcs12ImportPolicy::Relaxed)
                .with_context(|| cannot_open(store))?;
            let Some((_, chain)) = archive.private_key_chain() else {
                bail!("{} contains no private key", store.file.display());
            };
            let certificates =
                chain.certs().iter().map(|cert| CertificateDer::from(cert.as_der().to_vec())).collect();
            Ok((certificates, PrivatePkcs8KeyDer::from(chain.key().as_der().to_vec()).into()))
        }
    }
}

fn pem_certificates(store: &KeyStoreConfig, pem: &[u8]) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .with_context(|| format!("{} is not a valid PEM file", store.file.display()))
}

/// The private key, which may be encrypted with the password of the store.
fn pem_key(store: &KeyStoreConfig, pem: &[u8]) -> anyhow::Result<PrivateKeyDer<'static>> {
    let text = String::from_utf8_lossy(pem);
    let begin = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
    let end = "-----END ENCRYPTED PRIVATE KEY-----";
    let Some((start, stop)) = text.find(begin).zip(text.find(end)) else {
        return PrivateKeyDer::from_pem_slice(pem)
            .with_context(|| format!("{} contains no private key", store.file.display()));
    };
    let section = text.get(start..stop + end.len()).unwrap_or_default();
    let (_, encrypted) = der::Document::from_pem(section).with_context(|| cannot_open(store))?;
    let key = EncryptedPrivateKeyInfoRef::try_from(encrypted.as_bytes())
        .map_err(|_| ())
        .and_then(|info| info.decrypt(&store.password.0).map_err(|_| ()));
    match key {
        Ok(key) => Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into()),
        Err(()) => {
            bail!("{}: cannot decrypt the private key with the configured password", store.file.display())
        }
    }
}

fn read(store: &KeyStoreConfig) -> anyhow::Result<(KeyStoreFormat, Vec<u8>)> {
    let bytes = std::fs::read(&store.file).with_context(|| cannot_open(store))?;
    let Some(format) = detect_format(&bytes) else {
        bail!(
            "{} is neither PEM nor PKCS#12. Convert a JKS or BCFKS file with `keytool -importkeystore \
             -srckeystore OLD -destkeystore NEW.p12 -deststoretype PKCS12`",
            store.file.display()
        );
    };
    Ok((format, bytes))
}

/// The name says nothing: `keytool` has written PKCS#12 into `.jks` files since Java 9.
fn detect_format(bytes: &[u8]) -> Option<KeyStoreFormat> {
    const SEQUENCE: u8 = 0x30;
    const VERSION_3: [u8; 3] = [2, 1, 3];
    if bytes.first() == Some(&SEQUENCE) && bytes.windows(3).take(7).any(|field| field == VERSION_3) {
        return Some(KeyStoreFormat::Pkcs12);
    }
    String::from_utf8_lossy(bytes).contains("-----BEGIN").then_some(KeyStoreFormat::Pem)
}

fn cannot_open(store: &KeyStoreConfig) -> String {
    format!("cannot open {}", store.file.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_bytes_decide_the_format() {
        assert_eq!(detect_format(b"\x30\x82\x09\xcf\x02\x01\x03\x30"), Some(KeyStoreFormat::Pkcs12));
        assert_eq!(detect_format(b"0 s:CN=a\n-----BEGIN CERTIFICATE-----"), Some(KeyStoreFormat::Pem));
        assert_eq!(detect_format(b"\xfe\xed\xfe\xed\0\0\0\x02"), None, "JKS");
        assert_eq!(detect_format(b"\x30\x82\x09\xcf\x30\x82\x09\x01"), None, "BCFKS");
    }
}
