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
//! An *administrator* has the member's [token](super::token), or logs in as a user that the
//! configuration names. An address proves nothing, because other users share it and proxies forward
//! from it. Neither does the ACL of `/`: while it was open, any client could have written it.
use std::net::IpAddr;

use axum::http::{HeaderMap, header};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use node_explain::Rejection;
use node_security::auth;
use proto::request::Auth;
use proto::{Id, Text};

use super::{AdminState, AdminToken};

/// The client of an AdminServer connection.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) address: IpAddr,
    /// Whether the caller connected to `localhost`. The source address is weaker evidence, because
    /// a service mesh forwards remote requests from a loopback address.
    pub(super) is_local: bool,
    /// Whether the caller seems to run on this member's host, whichever name it connected to.
    pub(super) is_on_own_host: bool,
    pub(super) uses_tls: bool,
    /// The subject of the caller's verified certificate.
    pub(super) subject: Option<String>,
}

/// An administrator's identities, for ACL checks and the audit log.
#[derive(Default)]
pub(super) struct Administrator {
    /// The user that the configuration names, for the log. `None` if only the token is the proof.
    pub(super) user: Option<String>,
    /// Empty unless the caller has chosen the scheme `ip`.
    pub(super) address: Text,
    pub(super) identities: Vec<Id>,
}

/// Why a caller does not count as an administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// The request has no credentials.
    Missing,
    /// The credentials are invalid.
    Invalid,
    /// The caller has named only its address.
    Anonymous,
    /// The caller's login is somebody else's. A wrong password looks the same.
    OtherLogin,
}

/// How a command can prove that an administrator runs it.
pub(super) const PROOF_ADVICE: &str = "Run the command on the member's host, as root or as the member's \
    user. For a container, put `docker compose exec SERVICE` before it, and leave `--server` out. From \
    elsewhere, log in as a super user or a user in `corral.adminUser.NAME`";

impl From<Denial> for Rejection {
    /// Each text begins like ZooKeeper's.
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Missing => Self::login_needed(401, "Auth info is missing for the command"),
            Denial::Invalid => Self::login_needed(401, "Not authenticated"),
            Denial::Anonymous => Self::login_needed(403, format!("Not authorized. {PROOF_ADVICE}")),
            Denial::OtherLogin => Self::login_needed(
                403,
                "Not authorized: the password is wrong, or this login is no administrator's. Add it to \
                 `corral.adminUser.NAME`, or run the command on the member's host as root",
            ),
        }
    }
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

/// Authenticates the caller, and checks that it is an administrator.
pub(super) fn authorize(
    context: &AdminState,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<Administrator, Denial> {
    let has_token = context.token.get().is_some_and(|token| token.is_in(headers));
    let Some(authorization) = authorization(headers) else {
        let denial = if headers.contains_key(AdminToken::HEADER) { Denial::Invalid } else { Denial::Missing };
        return has_token.then(Administrator::default).ok_or(denial);
    };
    let (scheme, secret) = authorization.split_once(' ').unwrap_or((&authorization, ""));
    let auth = Auth { scheme: scheme.into(), credentials: secret.to_owned().into() };

    let mut identities = Vec::new();
    // The console sends `ip x509`, because a script cannot know if its browser has a certificate.
    let offers_certificate = matches!((scheme, secret), ("x509", _) | ("ip", "x509"));
    if offers_certificate && let Some(subject) = &caller.subject {
        identities = auth::certificate_identities(subject.clone(), &context.config.auth);
    } else if auth::authenticate(&auth, &context.config.auth, &mut identities).is_err() {
        return Err(Denial::Invalid);
    }

    let address = if scheme == "ip" { Text::from(caller.address.to_string()) } else { Text::default() };
    if identities.is_empty() && address.is_empty() {
        return Err(Denial::Invalid);
    }

    let users = &context.config.admin_security.users;
    let is_named = |id: &Id| id.scheme == "super" || users.contains(&format!("{}:{}", id.scheme, id.id));
    let user = claimed_user(headers, caller).filter(|_| identities.iter().any(is_named));
    if user.is_none() && !has_token {
        return Err(if identities.is_empty() { Denial::Anonymous } else { Denial::OtherLogin });
    }
    Ok(Administrator { user, address, identities })
}
