//! Authenticates and authorizes the callers of the AdminServer.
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
    authorize_by(context, headers, caller, !context.config.admin_security.requires_login)
}

/// Authorizes a command that disrupts clients. As with ZooKeeper's `reconfig`, an open root znode
/// is not enough, except on `localhost`: see `docs/reference/security.md`, "AdminServer".
pub(super) fn authorize_maintenance(
    context: &ServerContext,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<(Text, Vec<proto::Id>), CredentialCheck> {
    let as_named_user = authorize_by(context, headers, caller, false);
    as_named_user
        .or_else(|check| if caller.is_local { authorize(context, headers, caller) } else { Err(check) })
}

/// Authorizes the caller against the root znode's ACL if `uses_root_acl` is set, and otherwise
/// against the users in the configuration.
fn authorize_by(
    context: &ServerContext,
    headers: &HeaderMap,
    caller: &Caller,
    uses_root_acl: bool,
) -> Result<(Text, Vec<proto::Id>), CredentialCheck> {
    let Some(authorization) = authorization(headers) else { return Err(CredentialCheck::Missing) };
    let (scheme, secret) = authorization.split_once(' ').unwrap_or((&authorization, ""));
    let auth = Auth { scheme: scheme.into(), credentials: secret.to_owned().into() };

    let mut identities = Vec::new();
    // The console sends `ip x509`, because a script cannot know if its browser has a certificate.
    if let (("x509", _) | ("ip", "x509"), Some(subject)) = ((scheme, secret), &caller.subject) {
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
    let is_permitted = if uses_root_acl {
        let identities = Identities { address: &address, authenticated: &identities };
        context.consensus.read(|machine| machine.permits_all("/", identities, Permissions::ALL))
    } else {
        // The ACL of the root proves nothing: while it was open, any client could have written it.
        let is_named = |scheme: &str, id: &str| security.users.contains(&format!("{scheme}:{id}"));
        is_named("ip", &address)
            || identities.iter().any(|id| id.scheme == "super" || is_named(&id.scheme, &id.id))
    };
    if is_permitted { Ok((address, identities)) } else { Err(CredentialCheck::Unauthorized) }
}
