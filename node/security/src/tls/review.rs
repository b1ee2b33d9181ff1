//! Predicts from the key and trust stores which clients ZooKeeper accepts but Corral would reject.
//!
//! A migration runs these checks before the switch. *Old* stores are those of the ZooKeeper server,
//! and `config` has those of the member that replaces it. An *anchor* is a certificate in a trust
//! store. A chain begins with its owner's certificate, which is followed by the issuers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::Result;
use node_config::{KeyStoreConfig, TlsConfig};
use openssl::nid::Nid;
use openssl::x509::X509;
use rustls_pki_types::UnixTime;

use super::context::TlsContext;
use super::revocation::RevocationLists;
use super::signatures::{describe_key, is_supported};
use super::trust::TrustStore;
use super::{key_store, subject};

/// Names the weak keys and signatures that the certificates of clients have, or probably have.
///
/// # Errors
/// A store cannot be read.
pub fn weaknesses(config: &TlsConfig) -> Result<Vec<String>> {
    let context = TlsContext::load(config)?;
    let Some(trust) = context.trust() else { return Ok(Vec::new()) };

    let mut found = Vec::new();
    for certificate in trust.anchors.iter().chain(&context.chain) {
        let name = name_of(certificate);
        let key = certificate.public_key()?;
        let signature = certificate.signature_algorithm().object().nid().signature_algorithms();

        if !is_supported(&key) {
            found.push(format!(
                "{name} has a weak key ({}), so its clients will be rejected: replace it",
                describe_key(&key)
            ));
        } else if signature.is_some_and(|algorithms| [Nid::SHA1, Nid::MD5].contains(&algorithms.digest)) {
            found.push(format!(
                "{name} has a weak signature, and clients with such a signature by an authority will be \
                 rejected: renew their certificates with SHA-256, or add --force if they have it"
            ));
        }
    }
    Ok(found)
}

/// Names the certificates of the `old` trust store that the member does not trust.
///
/// # Errors
/// A store cannot be read.
pub fn lost_anchors(config: &TlsConfig, old: &KeyStoreConfig) -> Result<Vec<String>> {
    let context = TlsContext::load(config)?;
    let Some(trust) = context.trust() else { return Ok(Vec::new()) };
    let is_lost = |anchor: &&X509| trust.validate(&[(*anchor).clone()], None, UnixTime::now()).is_err();
    Ok(key_store::certificates(old)?.iter().filter(is_lost).map(name_of).collect())
}

/// Whether clients that trust the old server will also trust this member, assuming that their trust
/// stores resemble the old server's.
///
/// # Errors
/// A store cannot be read.
pub fn keeps_issuer(
    config: &TlsConfig,
    old_keys: &KeyStoreConfig,
    old_trust: Option<&KeyStoreConfig>,
) -> Result<bool> {
    let new = key_store::identity(&config.key_store)?.chain;
    let old = key_store::identity(old_keys)?.chain;
    // Approximate the clients' trust store by the old trust store and the issuers of the old chain.
    let anchors = old_trust.map(key_store::certificates).transpose()?.unwrap_or_default();
    let trust = TrustStore::new([anchors, old[1..].to_vec()].concat(), RevocationLists::load(&[])?)?;

    let is_trusted = |chain| trust.validate(chain, None, UnixTime::now()).is_ok();
    let is_self_signed = new[0].issuer_name_hash() == new[0].subject_name_hash();
    let has_same_issuer = !is_self_signed && new[0].issuer_name_hash() == old[0].issuer_name_hash();

    if new == old {
        return Ok(true);
    }
    Ok(if is_trusted(&old) { is_trusted(&new) } else { has_same_issuer })
}

/// The hosts that the certificate of a key store names: its alternative names, or its common name.
///
/// # Errors
/// The store cannot be read.
pub fn host_names(keys: &KeyStoreConfig) -> Result<BTreeSet<String>> {
    let chain = key_store::identity(keys)?.chain;
    let Some(names) = chain[0].subject_alt_names() else {
        let common = chain[0].subject_name().entries_by_nid(Nid::COMMONNAME);
        return Ok(common
            .map(|entry| String::from_utf8_lossy(entry.data().as_slice()).to_lowercase())
            .collect());
    };

    let address = |bytes: &[u8]| {
        let parsed = <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
        parsed.ok().map(|ip| ip.to_string())
    };

    Ok(names
        .iter()
        .filter_map(|name| name.dnsname().map(str::to_lowercase).or_else(|| address(name.ipaddress()?)))
        .collect())
}

/// The subject in quotes, for messages.
pub(super) fn name_of(certificate: &X509) -> String {
    format!("{:?}", certificate.to_der().ok().and_then(|der| subject(&der)).unwrap_or_default())
}
