//! Fuzzes the decoder of Java key stores (JKS).

// Included by path, so that this target needs no build of the server.
#[path = "../../../node/security/src/tls/key_store/jks.rs"]
mod jks;

/// Decodes a key store and its key. Without a password, the integrity check does not reject mutated
/// files.
pub fn key_store(data: &[u8]) {
    let Ok(store) = jks::JavaKeyStore::parse(data, "") else { return };
    assert!(store.trusted.concat().len() < data.len());
    if let Some(entry) = store.key {
        let key = entry.decrypt("secret").unwrap_or_default();
        assert!(key.len() + entry.chain.concat().len() < data.len());
    }
}
