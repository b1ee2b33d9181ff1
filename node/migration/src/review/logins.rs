//! Compares the authentication settings: who must log in, with which schemes, and the super user.
//!
//! `old` has ZooKeeper's settings, and `new` the member's. Each difference that clients would
//! notice after a switch becomes a [`Finding`] that tells the operator what to change.

use std::collections::BTreeSet;

use node_config::AuthConfig;

use super::finding::FindingKind::Change;
use super::finding::{Finding, advise_setting};
use super::settings::{Settings, is_on};

/// The authentication providers that Corral implements, without the suffix
/// `AuthenticationProvider`.
const PROVIDERS: [&str; 5] = ["SASL", "X509", "Ensemble", "IP", "Digest"];

pub(super) fn review_logins(old: &Settings, new: &AuthConfig) -> Vec<Finding> {
    let mut findings = Vec::from_iter(review_requirement(old, new));
    if new.skip_acl && !is_on(old, "skipACL") {
        findings.push(Change.with("remove `skipACL`: ZooKeeper enforces ACLs, and Corral would not"));
    }

    // The scheme `digest` is on by default, and must use the same hash.
    let key = "DigestAuthenticationProvider.enabled";
    if !old.contains_key(key) || is_on(old, key) {
        let name = old.get("DigestAuthenticationProvider.digestAlg").unwrap_or(&"SHA1");
        if new.digest.is_none() {
            findings.push(advise_setting(key, &true, "clients cannot log in by `digest`"));
        } else if name.parse().ok() != new.digest {
            findings.push(advise_setting(
                "DigestAuthenticationProvider.digestAlg",
                name,
                "passwords will not fit their ACLs",
            ));
        }
    }

    // The super users must be the same. The finding does not show their values.
    for (key, own) in [
        ("DigestAuthenticationProvider.superDigest", &new.super_digest),
        ("X509AuthenticationProvider.superUser", &new.x509_super),
    ] {
        if old.get(key).is_some_and(|value| Some(*value) != own.as_deref()) {
            findings.push(advise_setting(key, &"…", "ACLs will bind the super user"));
        }
    }

    if is_on(old, "allowSaslFailedClients") && new.sasl.as_ref().is_some_and(|sasl| !sasl.failed_may_stay) {
        findings.push(advise_setting(
            "allowSaslFailedClients",
            &true,
            "clients whose login fails will be disconnected",
        ));
    }

    // Each of ZooKeeper's provider classes needs its counterpart.
    for (key, class) in old.iter().filter(|(key, _)| key.starts_with("authProvider.")) {
        match class.rsplit('.').next().and_then(|name| name.strip_suffix("AuthenticationProvider")) {
            Some("SASL") if !new.sasl_acls => {
                findings.push(advise_setting(key, class, "new ACLs cannot name `sasl`"));
            }
            Some("X509") if !new.x509_acls => {
                findings.push(advise_setting(key, class, "new ACLs cannot name `x509`"));
            }
            Some("Ensemble") if new.ensemble.is_none() => {
                findings.push(advise_setting(
                    key,
                    class,
                    "clients that name their ensemble will be disconnected",
                ));
            }
            Some(name) if PROVIDERS.contains(&name) => {}
            _ => findings.push(Change.with(format!(
                "Corral cannot run the class {class:?} of `{key}`: move its clients to another scheme"
            ))),
        }
    }
    findings
}

/// Compares the schemes with which clients are required to log in. ZooKeeper takes them from
/// `sessionRequireClientSASLAuth`, or else from `enforce.auth.schemes`.
fn review_requirement(old: &Settings, new: &AuthConfig) -> Option<Finding> {
    const SASL: &str = "sessionRequireClientSASLAuth";
    let listed = old.get("enforce.auth.schemes").filter(|_| is_on(old, "enforce.auth.enabled"));
    let list = if is_on(old, SASL) { Some(&"sasl") } else { listed };
    let schemes: BTreeSet<&str> = list.into_iter().flat_map(|list| list.split(',')).map(str::trim).collect();
    if schemes == new.required_schemes.iter().map(String::as_str).collect() {
        return None;
    }

    let consequence = if new.required_schemes.is_empty() {
        "clients without a login will be served"
    } else {
        "other logins will count"
    };
    Some(match list {
        Some(_) if is_on(old, SASL) => advise_setting(SASL, &true, consequence),
        Some(list) => {
            let consequence = format!("without it and `enforce.auth.enabled`, {consequence}");
            advise_setting("enforce.auth.schemes", list, &consequence)
        }
        None => Change.with(format!(
            "remove `{SASL}` and `enforce.auth.enabled` until after the switch: ZooKeeper serves \
             clients without a login"
        )),
    })
}
