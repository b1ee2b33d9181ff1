//! Compares the TLS settings of ZooKeeper's client port with those of a member.
//!
//! `old` has ZooKeeper's settings, and `new` the member's. Each difference that could make a
//! handshake fail after a switch, or admit other clients, becomes a [`Finding`] for the operator.

use node_config::{ClientAuth, ClientTlsConfig, KeyStoreConfig, Secret};
use node_security::tls::review::{host_names, keeps_issuer, lost_anchors, weaknesses};

use super::finding::FindingKind::{Change, Note};
use super::finding::{Finding, advise_setting};
use super::settings::{Settings, is_on};

/// Finds what would break TLS clients. `host` is the host in the member's server line.
pub(super) fn review_tls(old: &Settings, new: &ClientTlsConfig, host: &str) -> Vec<Finding> {
    if !old.contains_key("secureClientPort") && !old.contains_key("ssl.keyStore.location") {
        return Vec::new();
    }

    // Errors are ignored here, because the review of the start reports the member's unreadable
    // stores.
    let mut findings: Vec<_> =
        weaknesses(&new.tls).into_iter().flatten().map(|text| Change.with(text)).collect();
    findings.push(Note.with(
        "the clients' own certificates and settings cannot be seen: each needs TLS 1.2 or 1.3 with GCM or \
         ChaCha20, no RSA key below 2,048 bits, and no signature with SHA-1",
    ));

    let old_client_auth =
        old.get("ssl.clientAuth").map_or_else(|| "need".to_owned(), |value| value.to_ascii_lowercase());
    let new_client_auth = match new.tls.client_auth {
        ClientAuth::None => "none",
        ClientAuth::Want => "want",
        ClientAuth::Need => "need",
    };
    if old_client_auth != new_client_auth {
        findings.push(advise_setting(
            "ssl.clientAuth",
            &old_client_auth,
            "other clients will be admitted, or have other names",
        ));
    }

    if new.checks_names && !is_on(old, "ssl.clientHostnameVerification") {
        findings.push(advise_setting(
            "ssl.clientHostnameVerification",
            &false,
            "certificates must name their hosts",
        ));
    }

    let protocols = old.get("ssl.enabledProtocols").unwrap_or(&"TLSv1.2,TLSv1.3");
    let lacks_tls12 = !new.tls.tls12 && protocols.contains("TLSv1.2");
    let lacks_tls13 = !new.tls.tls13 && *protocols == "TLSv1.3";
    if lacks_tls12 || lacks_tls13 {
        findings.push(advise_setting("ssl.enabledProtocols", protocols, "clients may have no other version"));
    }

    let has_all = |listed: &&str| {
        listed.split(',').all(|suite| new.tls.cipher_suites.iter().any(|own| own == suite.trim()))
    };
    if !new.tls.cipher_suites.is_empty() && !old.get("ssl.ciphersuites").is_some_and(has_all) {
        findings.push(
            Change.with(
                "remove `ssl.ciphersuites`, or list all of ZooKeeper's: clients may have no other suite",
            ),
        );
    }

    findings.extend(compare_stores(old, new, host).unwrap_or_else(|error| {
        vec![Note.with(format!(
            "ZooKeeper's stores cannot be compared ({error:#}): compare their authorities yourself"
        ))]
    }));
    findings
}

/// Compares the key stores and the trust stores of the two sides.
fn compare_stores(old: &Settings, new: &ClientTlsConfig, host: &str) -> anyhow::Result<Vec<Finding>> {
    let store = |name: &str| {
        let value = |part: &str| old.get(format!("ssl.{name}.{part}").as_str()).copied();
        let password = Secret(value("password").unwrap_or_default().to_owned());
        Some(KeyStoreConfig {
            file: value("location")?.into(),
            password,
            password_file: value("passwordPath").map(Into::into),
        })
    };
    let keys = store("keyStore").ok_or_else(|| anyhow::anyhow!("its file names none"))?;
    let trusted = store("trustStore");

    // The member must trust all clients that ZooKeeper trusts.
    let lost = trusted.as_ref().map(|old| lost_anchors(&new.tls, old)).transpose()?.unwrap_or_default();
    let mut findings: Vec<_> = lost
        .iter()
        .map(|name| Change.with(format!("add {name} to the trust store: ZooKeeper accepts its clients")))
        .collect();

    // The clients must trust the member's certificate.
    if !keeps_issuer(&new.tls, &keys, trusted.as_ref())? {
        findings.push(Change.with(
            "the key store's issuer differs from ZooKeeper's: use the old one, or add --force if all \
             clients trust both",
        ));
    }

    // The certificate should have all names under which clients have reached ZooKeeper.
    let before = host_names(&keys)?;
    let after = host_names(&new.tls.key_store)?;
    if let Some(name) = before.difference(&after).next() {
        // A member on a new host has other names. That is only a note if the certificate names this
        // host, or keeps one of the old names.
        let is_plausible = after.iter().any(|own| {
            before.contains(own)
                || host == own
                || own.strip_prefix('*').is_some_and(|domain| host.ends_with(domain))
        });
        let text = format!(
            "the certificate lacks the name {name:?}: clients that use and verify that name will reject it"
        );
        findings.push(if is_plausible { Note } else { Change }.with(text));
    }
    Ok(findings)
}
