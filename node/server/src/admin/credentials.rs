//! Authenticates and authorizes the callers of the AdminServer.
//!
//! As in ZooKeeper, the `Authorization` header names an ACL scheme and its credentials:
//!
//! | header | the caller is identified by |
//! |---|---|
//! | `digest USER:PASSWORD`, or HTTP's `Basic` | its password |
//! | `x509` | its TLS certificate |
//! | `ip` | its address |
//! | `ip x509` | its address, and its certificate if it has one |
//!
//! An [`AdminRule`] then decides whether that identity is an administrator.
use std::net::IpAddr;

use axum::http::{HeaderMap, header};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use machine::Identities;
use node_core::context::ServerContext;
use node_security::auth;
use proto::request::Auth;
use proto::{Permissions, Text};

/// The client of an AdminServer connection.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) address: IpAddr,
    /// Whether the caller connected to `localhost`. The source address is weaker evidence, because
    /// a service mesh forwards remote requests from a loopback address.
    pub(super) is_local: bool,
    /// Whether the caller runs on this member's host, whichever name it connected to.
    pub(super) is_on_own_host: bool,
    pub(super) uses_tls: bool,
    /// The subject of the caller's verified certificate.
    pub(super) subject: Option<String>,
}

/// The result of checking an operator's credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum CredentialCheck {
    /// The request has no credentials.
    #[default]
    Missing,
    /// The credentials are invalid.
    Invalid,
    /// The caller is authenticated, but is not an administrator.
    Unauthorized,
    /// The caller is an administrator. If a login is required, that means a user named in the
    /// configuration. Otherwise it means anyone with all permissions on the root znode, as in
    /// ZooKeeper.
    Authorized,
}

/// Who counts as an administrator.
#[derive(Clone, Copy)]
enum AdminRule {
    /// Anyone with all permissions on the root znode, as in ZooKeeper.
    RootAcl,
    /// The super user, and the users that the configuration names.
    NamedUsers,
}

/// User names are truncated to this length in the log.
const LOGGED_USER_CHARS_MAX: usize = 128;

/// The `Authorization` header in ZooKeeper's format. `Basic`, which browsers and `curl --user`
/// send, is translated to the `digest` scheme.
fn authorization(headers: &HeaderMap) -> Option<String> {
    let text = headers.get(header::AUTHORIZATION)?.to_str().unwrap_or_default();
    let basic = text.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
    let decoded =
        basic.and_then(|(_, encoded)| String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok());
    Some(decoded.map_or_else(|| text.to_owned(), |credentials| format!("digest {credentials}")))
}

/// Returns the scheme and the user that a request claims, for the log. Any other part of the header
/// is omitted, because it may be a password.
pub(super) fn claimed_user(headers: &HeaderMap, caller: &Caller) -> Option<String> {
    let authorization = authorization(headers)?;
    let user = match authorization.split_once(' ').unwrap_or((&authorization, "")) {
        ("ip", "x509") if caller.subject.is_some() => format!("x509:{}", caller.subject.as_deref()?),
        ("digest", secret) => format!("digest:{}", secret.split_once(':').map_or("", |(user, _)| user)),
        ("x509", _) => format!("x509:{}", caller.subject.as_deref().unwrap_or_default()),
        ("ip", _) => format!("ip:{}", caller.address),
        _ => "unknown scheme".to_owned(),
    };
    Some(user.chars().take(LOGGED_USER_CHARS_MAX).collect())
}

/// Checks the `Authorization` header of a request.
pub(super) fn check_credentials(
    context: &ServerContext,
    headers: &HeaderMap,
    caller: &Caller,
) -> CredentialCheck {
    authorize(context, headers, caller).err().unwrap_or(CredentialCheck::Authorized)
}

/// Like [`check_credentials`], but returns the administrator's address and identities for ACL
/// checks.
pub(super) fn authorize(
    context: &ServerContext,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<(Text, Vec<proto::Id>), CredentialCheck> {
    let requires_login = context.config.admin_security.requires_login;
    let rule = if requires_login { AdminRule::NamedUsers } else { AdminRule::RootAcl };
    authorize_by(context, headers, caller, rule)
}

/// Authorizes a command that disrupts clients. As with ZooKeeper's `reconfig`, an open root znode
/// is not enough, except on `localhost`: see `docs/reference/security.md`, "AdminServer".
pub(super) fn authorize_maintenance(
    context: &ServerContext,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<(Text, Vec<proto::Id>), CredentialCheck> {
    match authorize_by(context, headers, caller, AdminRule::NamedUsers) {
        Err(_) if caller.is_local => authorize(context, headers, caller),
        result => result,
    }
}

/// Authenticates the caller, and checks that it is an administrator under `rule`.
fn authorize_by(
    context: &ServerContext,
    headers: &HeaderMap,
    caller: &Caller,
    rule: AdminRule,
) -> Result<(Text, Vec<proto::Id>), CredentialCheck> {
    let Some(authorization) = authorization(headers) else { return Err(CredentialCheck::Missing) };
    let (scheme, secret) = authorization.split_once(' ').unwrap_or((&authorization, ""));
    let auth = Auth { scheme: scheme.into(), credentials: secret.to_owned().into() };

    let mut identities = Vec::new();
    // The console sends `ip x509`, because a script cannot know if its browser has a certificate.
    let offers_certificate = matches!((scheme, secret), ("x509", _) | ("ip", "x509"));
    if offers_certificate && let Some(subject) = &caller.subject {
        identities = auth::certificate_identities(subject.clone(), &context.config.auth);
    } else if auth::authenticate(&auth, &context.config.auth, &mut identities).is_err() {
        return Err(CredentialCheck::Invalid);
    }

    // The address authenticates only clients of the `ip` scheme.
    let address = if scheme == "ip" { Text::from(caller.address.to_string()) } else { Text::default() };
    if identities.is_empty() && address.is_empty() {
        return Err(CredentialCheck::Invalid);
    }

    let security = &context.config.admin_security;
    let is_permitted = match rule {
        AdminRule::RootAcl => {
            let identities = Identities { address: &address, authenticated: &identities };
            context.consensus.read(|machine| machine.permits_all("/", identities, Permissions::ALL))
        }
        // The ACL of the root proves nothing: while it was open, any client could have written it.
        AdminRule::NamedUsers => {
            let is_named = |scheme: &str, id: &str| security.users.contains(&format!("{scheme}:{id}"));
            is_named("ip", &address)
                || identities.iter().any(|id| id.scheme == "super" || is_named(&id.scheme, &id.id))
        }
    };
    if is_permitted { Ok((address, identities)) } else { Err(CredentialCheck::Unauthorized) }
}
