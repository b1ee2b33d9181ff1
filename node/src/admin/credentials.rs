//! Checks the credentials of operators.
use std::net::IpAddr;

use axum::http::{HeaderMap, header};
use machine::Identities;
use proto::request::Auth;
use proto::{Id, Permissions, Text};

use crate::auth;
use crate::context::ServerContext;

/// The other side of a connection to the AdminServer.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) address: IpAddr,
    /// Whether it has connected to `localhost`. Its own address says less: a service mesh forwards
    /// the requests of other hosts from a loopback address.
    pub(super) is_local: bool,
    pub(super) uses_tls: bool,
    /// The subject of its verified certificate.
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
    /// The caller is authenticated, but lacks all permissions on the root znode.
    Unauthorized,
    /// The caller has all permissions on the root znode.
    Authorized,
}

/// Checks the `Authorization` header of a request.
pub(super) fn check_credentials(
    context: &ServerContext,
    headers: &HeaderMap,
    caller: &Caller,
) -> CredentialCheck {
    let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let Some(authorization) = authorization else { return CredentialCheck::Missing };
    let mut parts = authorization.split(' ');
    let (scheme, secret, rest) = (parts.next().unwrap_or_default(), parts.next(), parts.next());
    let secret = secret.unwrap_or_default().to_owned();
    let auth = Auth { scheme: scheme.into(), credentials: secret.into() };
    let mut identities = Vec::new();
    if let ("x509", Some(subject)) = (scheme, &caller.subject) {
        identities = auth::certificate_identities(subject.clone(), &context.config.auth);
    } else if rest.is_some() || auth::authenticate(&auth, &context.config.auth, &mut identities).is_err() {
        return CredentialCheck::Invalid;
    }
    // The address authenticates only clients of the `ip` scheme.
    let address = if scheme == "ip" { Text::from(caller.address.to_string()) } else { Text::default() };
    if identities.is_empty() && address.is_empty() {
        return CredentialCheck::Invalid;
    }
    let is_permitted = context.consensus.read(|machine| {
        let permits = |address: &Text, authenticated: &[Id]| {
            machine.permits_all("/", Identities { address, authenticated }, Permissions::ALL)
        };
        // The scheme `digest` accepts every password. So an open root proves nothing for a login.
        if context.config.admin_security.requires_login && permits(&Text::default(), &[]) {
            return identities.iter().any(|id| id.scheme == "super");
        }
        permits(&address, &identities)
    });
    if is_permitted { CredentialCheck::Authorized } else { CredentialCheck::Unauthorized }
}
