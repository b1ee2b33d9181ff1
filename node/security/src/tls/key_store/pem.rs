//! Decodes certificates and private keys in PEM files.
use anyhow::{Context as _, ensure};
use openssl::pkey::{PKey, Private};
use openssl::x509::X509;

/// Repairs what editors and `cat` do to a file, and OpenSSL does not accept: byte order marks,
/// indentation, non-Unix line endings, and a missing line break between two sections.
pub(in crate::tls) fn normalize_pem(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "").replace("\r\n", "\n");
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    text.split(['\n', '\r']).flat_map(|line| [line.trim(), "\n"]).collect()
}

/// All certificates in the text.
pub(super) fn certificates(text: &str) -> anyhow::Result<Vec<X509>> {
    // A `TRUSTED CERTIFICATE` is a certificate followed by trust settings, which Java ignores too.
    let text = text.replace(" TRUSTED CERTIFICATE-----", " CERTIFICATE-----");
    X509::stack_from_pem(text.as_bytes()).ok().context("it is not valid PEM")
}

/// Whether the text has a private key.
pub(super) fn has_key(text: &str) -> bool {
    text.contains("PRIVATE KEY-----")
}

/// The first private key in the text, which may be encrypted.
pub(super) fn private_key(text: &str, password: &str) -> anyhow::Result<PKey<Private>> {
    ensure!(has_key(text), "it contains no private key");

    // Without a callback, OpenSSL would prompt for the password on the terminal.
    let key = PKey::private_key_from_pem_callback(text.as_bytes(), |buffer| {
        let length = password.len().min(buffer.len());
        buffer[..length].copy_from_slice(&password.as_bytes()[..length]);
        Ok(length)
    });
    key.ok().context(if text.contains("ENCRYPTED") {
        "cannot decrypt the private key: the password is wrong, or the cipher is not AES or 3DES"
    } else {
        "the private key is damaged"
    })
}
