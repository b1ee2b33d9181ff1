//! Prevents other sites from using the AdminServer through an operator's browser.
//!
//! There are two such attacks. In cross-site request forgery, a page sends a request whose answer
//! it cannot read; the browser marks that request with `Origin` or `Sec-Fetch-Site`. In DNS
//! rebinding, a page makes its own name resolve to the member, and only `Host` gives the request
//! away.
use std::net::IpAddr;

use axum::Extension;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use node_config::Config;

use crate::admin::credentials::Caller;

/// Returns whether a browser sent the request on behalf of a page from another origin.
pub(super) fn is_from_another_origin(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match (text("sec-fetch-site"), text("origin")) {
        // Prefer this header, which stays accurate behind a proxy that rewrites `Host`.
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => origin.split_once("://").map(|(_, authority)| authority) != text("host"),
        (None, None) => false,
    }
}

/// Returns whether `Host` is an IP address or one of this member's names. A request without the
/// header passes, because browsers always send it.
pub(super) fn names_this_member(headers: &HeaderMap, config: &Config) -> bool {
    let Some(authority) = headers.get(header::HOST) else { return true };
    let host = without_port(authority.to_str().unwrap_or_default()).trim_end_matches('.');

    let system = rustix::system::uname();
    let server_line = config.consensus.servers.listed_address(config.member);
    let configured = config.admin.iter().flat_map(|admin| admin.hosts.iter().chain([&admin.listen.host]));
    let mut names = ["localhost", system.nodename().to_str().unwrap_or("localhost")]
        .into_iter()
        .chain(server_line.as_deref().map(without_port))
        .chain(configured.map(String::as_str));

    host.parse::<IpAddr>().is_ok() || names.any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(host))
}

/// Adds the headers that forbid browsers to cache, execute or frame a response, that keep them on
/// HTTPS, and that tell them how to log in.
pub(super) async fn add_protective_headers(
    Extension(caller): Extension<Caller>,
    mut response: Response,
) -> Response {
    const POLICY: &str = "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'";
    let needs_login = response.status() == StatusCode::UNAUTHORIZED;
    let headers = response.headers_mut();

    if needs_login {
        // A browser prompts for a password only on a `Basic` challenge. Do not invite it to send
        // one over the network in plain text.
        let is_private = caller.uses_tls || caller.is_local;
        let challenge = if is_private { r#"Basic realm="Corral", charset="UTF-8""# } else { "Corral" };
        headers.entry(header::WWW_AUTHENTICATE).or_insert(HeaderValue::from_static(challenge));
    }

    if caller.uses_tls {
        headers.insert(header::STRICT_TRANSPORT_SECURITY, HeaderValue::from_static("max-age=86400"));
    }

    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response
}

/// Returns the host of `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`.
fn without_port(authority: &str) -> &str {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    host.unwrap_or_default()
}
