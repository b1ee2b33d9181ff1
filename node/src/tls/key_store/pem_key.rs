//! Decodes the private key in a PEM file, which may be encrypted.
use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt as _, KeyIvInit as _};
use der::Decode as _;
use pkcs8::EncryptedPrivateKeyInfoRef;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use sha1::Sha1;

/// The first private key in the text.
pub(super) fn decode(text: &str, password: &str) -> anyhow::Result<PrivateKeyDer<'static>> {
    reject_traditional_encryption(text)?;
    let Some((_, rest)) = text.split_once("-----BEGIN ENCRYPTED PRIVATE KEY-----") else {
        return PrivateKeyDer::from_pem_slice(text.as_bytes()).context("it contains no private key");
    };
    let encoded: String = rest.split_whitespace().take_while(|line| !line.starts_with('-')).collect();
    let encrypted = BASE64_STANDARD.decode(encoded).context("it is not valid PEM")?;
    let key = decrypt_pbes2(&encrypted, password).or_else(|| decrypt_sha1_3des(&encrypted, password));
    let key = key
        .context("cannot decrypt the private key: the password is wrong, or the cipher is not AES or 3DES")?;
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

/// ZooKeeper does not read this form of OpenSSL either.
pub(super) fn reject_traditional_encryption(text: &str) -> anyhow::Result<()> {
    ensure!(
        !text.contains("Proc-Type: 4,ENCRYPTED"),
        "the key is not PKCS#8: convert it with `openssl pkcs8 -topk8`"
    );
    Ok(())
}

fn decrypt_pbes2(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    Some(EncryptedPrivateKeyInfoRef::try_from(encrypted).ok()?.decrypt(password).ok()?.as_bytes().to_vec())
}

/// Operators of ZooKeeper use this older scheme, because it is the one that Java reads.
fn decrypt_sha1_3des(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let info = EncryptedPrivateKeyInfo::from_der(encrypted).ok()?;
    let algorithm = info.encryption_algorithm;
    let parameters =
        algorithm.parameters.filter(|_| algorithm.oid == pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC);
    let Pkcs12PbeParams { salt, iterations } = parameters?.decode_as().ok()?;
    let derive =
        |purpose, bytes| derive_key_utf8::<Sha1>(password, salt.as_bytes(), purpose, iterations, bytes).ok();
    let (key, iv) = (derive(Pkcs12KeyType::EncryptionKey, 24)?, derive(Pkcs12KeyType::Iv, 8)?);
    let cipher = cbc::Decryptor::<des::TdesEde3>::new_from_slices(&key, &iv).ok()?;
    cipher.decrypt_padded_vec::<Pkcs7>(info.encrypted_data.as_bytes()).ok()
}
