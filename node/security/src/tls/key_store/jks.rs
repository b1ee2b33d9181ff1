//! Decodes key stores in Java's own format, JKS.
//!
//! A file has a magic number, a version, a count, the entries and a hash. An entry has a tag, an
//! alias, a date, and a certificate or an encrypted key with its chain. Numbers are big-endian.
use anyhow::{Context as _, ensure};
use bytes::Buf as _;
use der::Decode as _;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use sha1::{Digest as _, Sha1};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const VERSION: [u8; 4] = [0, 0, 0, 2];
const KEY_TAG: u32 = 1;
const CERTIFICATE_TAG: u32 = 2;
const HASH_BYTES: usize = 20;

/// The format puts these words between password and content in the hash of a file.
const HASH_PHRASE: &str = "Mighty Aphrodite";

const DAMAGED: &str = "the JKS file is damaged";

/// The content of a file.
#[derive(Debug, Default)]
pub(super) struct JavaKeyStore<'a> {
    /// The trusted certificates. As in Java, they include the certificate of each key.
    pub(super) trusted: Vec<&'a [u8]>,
    /// The first key.
    pub(super) key: Option<KeyEntry<'a>>,
}

/// A private key with its certificates.
#[derive(Debug)]
pub(super) struct KeyEntry<'a> {
    pub(super) chain: Vec<&'a [u8]>,
    encrypted: &'a [u8],
}

impl<'a> JavaKeyStore<'a> {
    /// Decodes a file. Without a password its hash is not checked, as trust stores often have none.
    pub(super) fn parse(file: &'a [u8], password: &str) -> anyhow::Result<Self> {
        let (content, expected) = file.split_last_chunk().context(DAMAGED)?;
        let store = Self::read_entries(content).context(DAMAGED)?;
        let is_intact =
            password.is_empty() || hash(password, &[HASH_PHRASE.as_bytes(), content]) == *expected;
        ensure!(is_intact, "the password is wrong, or {DAMAGED}");
        Ok(store)
    }

    fn read_entries(content: &'a [u8]) -> Option<Self> {
        let rest = &mut content.strip_prefix(&MAGIC)?.strip_prefix(&VERSION)?;
        let mut store = Self::default();
        for _ in 0..rest.try_get_u32().ok()? {
            let tag = rest.try_get_u32().ok()?;
            let _alias = read_field(rest, 2)?;
            let _date = rest.try_get_u64().ok()?;
            match tag {
                CERTIFICATE_TAG => store.trusted.push(read_certificate(rest)?),
                KEY_TAG => {
                    let encrypted = read_field(rest, 4)?;
                    let count = rest.try_get_u32().ok()?;
                    let chain: Vec<_> = (0..count).map(|_| read_certificate(rest)).collect::<Option<_>>()?;
                    store.trusted.extend(chain.first());
                    store.key.get_or_insert(KeyEntry { chain, encrypted });
                }
                _ => return None,
            }
        }
        rest.is_empty().then_some(store)
    }
}

impl KeyEntry<'_> {
    /// Returns the key as PKCS#8. JKS stores a salt, the key XORed with a chain of hashes, and a
    /// hash of the key.
    pub(super) fn decrypt(&self, password: &str) -> anyhow::Result<Vec<u8>> {
        let info = EncryptedPrivateKeyInfo::from_der(self.encrypted).context(DAMAGED)?;
        let (salt, rest) = info.encrypted_data.as_bytes().split_first_chunk().context(DAMAGED)?;
        let (masked, expected) = rest.split_last_chunk().context(DAMAGED)?;

        // The first block of the mask is the hash of the password and the salt. Each further block
        // is the hash of the password and the previous block.
        let mask =
            std::iter::successors(Some(*salt), |block| Some(hash(password, &[block]))).skip(1).flatten();
        let key: Vec<u8> = masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
        ensure!(hash(password, &[&key]) == *expected, "the configured password does not match the key");
        Ok(key)
    }
}

fn read_certificate<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let _kind = read_field(rest, 2)?;
    read_field(rest, 4)
}

/// Reads a length-prefixed field, whose prefix takes `length_bytes` bytes.
fn read_field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = usize::try_from(rest.try_get_uint(length_bytes).ok()?).ok()?;
    rest.split_off(..length)
}

/// The SHA-1 hash of the password in UTF-16, followed by `parts`.
fn hash(password: &str, parts: &[&[u8]]) -> [u8; HASH_BYTES] {
    let keyed = password.encode_utf16().map(u16::to_be_bytes).fold(Sha1::new(), Sha1::chain_update);
    parts.iter().fold(keyed, Sha1::chain_update).finalize().into()
}
