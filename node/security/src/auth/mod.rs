//! Authenticates client connections and returns their identities.
//!
//! An *identity* is a scheme with an id, such as `sasl:alice`. It belongs to a connection, not to a
//! session, so a client authenticates again after each reconnect. This module only decides which
//! identities a client has. `machine` compares them with ACLs.
//!
//! | scheme | proved by | checked in |
//! |---|---|---|
//! | `ip` | the address of the connection | `machine` |
//! | `digest` | an `auth` request with user and password | [`authenticate`], [`digest`] |
//! | `sasl` | a password (DIGEST-MD5) or a Kerberos ticket | [`sasl`], [`ticket_checker`] |
//! | `x509` | the certificate of a TLS client | [`crate::tls`], [`certificate_identities`] |
//!
//! For example, a client sends `auth` with `alice:secret`. Its connection gains the identity
//! `digest:alice:` followed by the hash of these credentials. No password is looked up: a wrong
//! password gives an identity that the ACLs for Alice do not name. Each later write carries the
//! identities of its connection into the log, so that all members check the same ones.
//!
//! [`peer_secret`] is not for clients: members use it to prove to each other that they know a
//! shared secret.

mod digest;
pub mod peer_secret;
mod sasl;
mod ticket_checker;

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

pub use digest::identity as digest_identity;
use machine::ANY_SASL_USER;
use node_config::{AuthConfig, SaslConfig};
use proto::limits::{CREDENTIALS_BYTES_MAX, IDENTITIES_BYTES_MAX, IDENTITIES_MAX};
use proto::request::Auth;
use proto::{Id, Text};
pub use sasl::digest_md5::respond as respond_to_sasl;
pub use sasl::name_of_password_user;
pub use sasl::{SaslAnswer, SaslExchange};
use subtle::ConstantTimeEq;
pub use ticket_checker::{TicketChecker, TicketLogin};

/// Why credentials were rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthError {
    /// The credentials are invalid.
    Rejected,
    /// The credentials are too long, or the connection has too many identities.
    BeyondLimit,
    /// The client expects a different ensemble. Its connection must be closed, so that it tries
    /// another server.
    OtherEnsemble,
}

/// The identities of a new connection, apart from its address. With `skipACL` every client is the
/// super user. This is decided here and sent with every write, so that all members apply the same
/// identities.
pub fn initial_identities(config: &AuthConfig) -> Vec<Id> {
    if config.skip_acl { vec![super_user()] } else { Vec::new() }
}

/// Checks credentials and adds the resulting identities to `identities`.
///
/// # Errors
/// [`AuthError`] if the credentials are rejected.
pub fn authenticate(auth: &Auth, config: &AuthConfig, identities: &mut Vec<Id>) -> Result<(), AuthError> {
    match (&*auth.scheme, config.digest, &config.ensemble) {
        // Hashing long credentials would delay other clients.
        ("digest", Some(_), _) if auth.credentials.len() > CREDENTIALS_BYTES_MAX => {
            Err(AuthError::BeyondLimit)
        }
        ("digest", Some(algorithm), _) => {
            let id = digest::identity(&auth.credentials, algorithm);
            let is_same = |secret: &String| secret.as_bytes().ct_eq(id.as_bytes()).into();
            if config.super_digest.as_ref().is_some_and(is_same) {
                add_identity(super_user(), identities)?;
            }
            add_identity(Id::new("digest", id), identities)
        }
        // The address of a client is known without credentials.
        ("ip", ..) => Ok(()),
        ("ensemble", _, Some(names))
            if compare_ensemble(names, &auth.credentials) == ExpectedEnsemble::Another =>
        {
            Err(AuthError::OtherEnsemble)
        }
        ("ensemble", _, Some(_)) => Ok(()),
        _ => Err(AuthError::Rejected),
    }
}

/// Which ensemble a client expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedEnsemble {
    /// The client names no ensemble, or this ensemble has no configured name.
    Any,
    /// The client names this ensemble.
    This,
    /// The client names another ensemble.
    Another,
}

/// Which ensemble a client expects; `None` if these credentials are not for the scheme
/// `ensemble`, or it is disabled.
pub fn expects_ensemble(auth: &Auth, config: &AuthConfig) -> Option<ExpectedEnsemble> {
    let names = config.ensemble.as_ref().filter(|_| &*auth.scheme == "ensemble")?;
    Some(compare_ensemble(names, &auth.credentials))
}

fn compare_ensemble(names: &BTreeSet<String>, name: &[u8]) -> ExpectedEnsemble {
    if name.is_empty() || names.is_empty() {
        ExpectedEnsemble::Any
    } else if names.contains(&*String::from_utf8_lossy(name)) {
        ExpectedEnsemble::This
    } else {
        ExpectedEnsemble::Another
    }
}

/// The identities for a certificate subject. The caller has verified the certificate.
pub fn certificate_identities(subject: String, config: &AuthConfig) -> Vec<Id> {
    let is_super = config.x509_super.as_ref() == Some(&subject);
    let super_id = is_super.then(|| Id::new("super", subject.clone()));
    super_id.into_iter().chain([Id::new("x509", subject)]).collect()
}

/// Adds the identities of a user who has logged in by SASL.
///
/// # Errors
/// The connection would have too many identities.
pub fn add_sasl_user(user: String, config: &SaslConfig, identities: &mut Vec<Id>) -> Result<(), AuthError> {
    let any = config.any_user.as_ref().map(|any| Id::new(ANY_SASL_USER, any.clone()));
    let super_id = config.super_users.contains(&user).then(super_user);
    [Id::new("sasl", user)]
        .into_iter()
        .chain(any)
        .chain(super_id)
        .try_for_each(|id| add_identity(id, identities))
}

/// Whether a connection with these identities may send requests.
pub fn may_send_requests(config: &AuthConfig, identities: &[Id]) -> bool {
    // Every client has an address, so the scheme `ip` is always satisfied.
    let is_satisfied = |scheme: &String| scheme == "ip" || identities.iter().any(|id| id.scheme == *scheme);
    config.required_schemes.is_empty() || config.required_schemes.iter().any(is_satisfied)
}

/// Whether a client must authenticate by SASL.
pub fn requires_sasl(config: &AuthConfig) -> bool {
    config.required_schemes.iter().any(|scheme| scheme == "sasl")
}

/// The answer to `whoAmI`: schemes and names, without secrets.
pub fn who_am_i(address: &Text, config: &AuthConfig, identities: &[Id]) -> Vec<Id> {
    // Leave out the identity that `skipACL` gives to all clients.
    let initial_count = initial_identities(config).len();
    let visible = identities.iter().skip(initial_count).filter(|id| id.scheme != ANY_SASL_USER);

    let mut all = vec![Id::new("ip", java_address(address))];
    all.extend(visible.map(|id| match &*id.scheme {
        "digest" => Id::new("digest", id.id.split(':').next().unwrap_or_default()),
        _ => id.clone(),
    }));
    all
}

/// Formats IPv6 addresses as Java does: without leading zeros, and without compressing groups of
/// zeros to `::`.
fn java_address(address: &Text) -> Text {
    match address.parse::<Ipv6Addr>() {
        Ok(address) => address.segments().map(|segment| format!("{segment:x}")).join(":").into(),
        Err(_) => address.clone(),
    }
}

fn super_user() -> Id {
    Id::new("super", "")
}

fn add_identity(id: Id, identities: &mut Vec<Id>) -> Result<(), AuthError> {
    if identities.contains(&id) {
        return Ok(());
    }

    let bytes = |id: &Id| id.scheme.len() + id.id.len();
    let total_bytes = identities.iter().map(bytes).sum::<usize>() + bytes(&id);
    if identities.len() >= IDENTITIES_MAX || total_bytes > IDENTITIES_BYTES_MAX {
        return Err(AuthError::BeyondLimit);
    }

    identities.push(id);
    Ok(())
}

#[cfg(test)]
mod tests;
