//! Finds the servers that a command should talk to.
//!
//! All commands look in the same places, in this order: the `--server` option, `CORRAL_SERVER` in
//! the [`defaults`], the member that is configured on this host, and the members of `corral
//! ensemble`.
//!
//! Users usually name client ports, but many commands need an AdminServer. [`admin_server_of`]
//! finds it in three steps:
//!
//! 1. The four-letter word `admn` returns the AdminServer's port.
//! 2. The word `adid` returns the member's [`ServerIdentity`].
//! 3. The AdminServer must report a matching identity in its responses. If a container's ports are
//!    mapped to others on the host (*published*), the port may lead to a different server.
use std::io;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::select_ok;
use node_server::admin::ServerIdentity;
use tokio::time::timeout;

use super::admin_client::{HTTPS, probe, with_admin_port};
use super::container::user::is_in_image;
use super::defaults;
use super::four_letter::{WordPort, with_client_port};
use super::output::print_error;
use super::own_address::{
    OwnAddress, check_own_file, is_installed, own_address, own_admin_address, own_config_error,
};
use super::reason::Reason;

/// The client ports of `corral ensemble`.
const LOCAL_CLIENT_PORTS: [&str; 3] = ["127.0.0.1:2181", "127.0.0.1:2182", "127.0.0.1:2183"];

/// The AdminServers of `corral ensemble`.
const LOCAL_ADMIN_SERVERS: [&str; 3] = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"];

/// How long to wait for a member to report the port of its AdminServer.
const DISCOVERY_WAIT: Duration = Duration::from_secs(2);

/// The client ports of a connect string.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ConnectString {
    /// Each as `host:port`.
    pub(super) addresses: Vec<String>,
    /// Empty, or a path without a trailing slash.
    pub(super) chroot: String,
    /// Whether this host's member accepts only TLS, or `$CORRAL_TLS` asks for it.
    pub(super) needs_tls: bool,
    /// Whether the chroot had a trailing slash, as `/$name` does if the variable is empty.
    pub(super) chroot_ends_in_slash: bool,
}

impl ConnectString {
    /// The servers for the value of `--server`.
    pub(super) fn find(option: Option<&str>) -> Result<Self> {
        if let Some(text) = named(option) {
            return Ok(Self { needs_tls: is_tls_default(), ..Self::parse(&text) });
        }

        check_own_file()?;
        Ok(match own_address() {
            // Without an installed member, the default port stands for all of `corral ensemble`.
            OwnAddress::Plain(own) if !is_installed() && own == LOCAL_CLIENT_PORTS[0] => {
                Self::parse(&LOCAL_CLIENT_PORTS.join(","))
            }
            OwnAddress::Plain(own) => Self::parse(&own),
            OwnAddress::Secure(own) => Self { needs_tls: true, ..Self::parse(&own) },
        })
    }

    /// Reads `host:port,host:port/chroot`.
    pub(super) fn parse(text: &str) -> Self {
        let (hosts, chroot) = text.split_at(text.find('/').unwrap_or(text.len()));
        Self {
            addresses: entries(hosts).map(with_client_port).collect(),
            chroot: chroot.trim().trim_end_matches('/').to_owned(),
            needs_tls: false,
            chroot_ends_in_slash: chroot.trim().ends_with('/'),
        }
    }
}

/// Calls `request` with the address of each AdminServer until it succeeds. `request` must therefore
/// fail only if it is safe to retry on another member.
///
/// # Errors
/// If all servers fail. The error lists each failure.
pub(super) async fn first_admin_server<T>(
    option: Option<&str>,
    request: impl AsyncFn(&str) -> Result<T>,
) -> Result<T> {
    let servers = match named(option) {
        Some(servers) => servers,
        None => own_admin_servers().await?,
    };

    let mut failures = Vec::new();
    for entry in entries(&servers) {
        match async { request(&admin_server_of(entry).await?).await }.await {
            Ok(answer) => return Ok(answer),
            Err(error) => failures.push((entry, error)),
        }
    }

    if named(option).is_none()
        && let Some(error) = own_config_error()
    {
        print_error(format_args!("trying the default ports, because of an invalid configuration: {error}"));
    }
    Err(no_answer(failures))
}

/// The AdminServer of this host's member, or those of `corral ensemble`.
async fn own_admin_servers() -> Result<String> {
    check_own_file()?;

    let own = own_admin_address();
    if is_installed() {
        // Verify the identity: a member keeps running if another server has taken its AdminServer's
        // port.
        if let OwnAddress::Plain(client_address) = own_address()
            && let Some(expected) = identity_of(&client_address).await
        {
            check_identity(expected, &client_address, &own).await?;
        }
    } else if own == LOCAL_ADMIN_SERVERS[0] {
        if has_local_ensemble().await {
            return Ok(LOCAL_CLIENT_PORTS.join(","));
        }
        return Ok(LOCAL_ADMIN_SERVERS.map(|address| format!("http://{address}")).join(","));
    }
    Ok(if own.starts_with(HTTPS) { own } else { format!("http://{own}") })
}

/// Whether a member answers on the client ports of `corral ensemble`. Its AdminServers may not be
/// on their usual ports, if another program had those.
async fn has_local_ensemble() -> bool {
    let is_default = matches!(own_address(), OwnAddress::Plain(own) if own == LOCAL_CLIENT_PORTS[0]);
    let questions =
        LOCAL_CLIENT_PORTS.map(|address| Box::pin(async move { identity_of(address).await.ok_or(()) }));
    is_default && !is_in_image() && select_ok(questions).await.is_ok()
}

/// The identity of the server on this client port. ZooKeeper does not report one.
async fn identity_of(client_address: &str) -> Option<ServerIdentity> {
    ServerIdentity::parse(&discover("adid", client_address).await.ok()?)
}

/// Checks that the AdminServer belongs to the server on this client port. With port mapping, it may
/// belong to a different one.
async fn check_identity(expected: ServerIdentity, client_address: &str, admin_address: &str) -> Result<()> {
    let advice = "name its AdminServer as `http://HOST:PORT`, or map that port to the same number";
    let headers = timeout(DISCOVERY_WAIT, probe(admin_address)).await.context("timed out").flatten();
    let headers = headers.with_context(|| {
        format!("the AdminServer at {admin_address} (if its port is mapped, name it as `http://HOST:PORT`)")
    })?;

    let header = headers.get(ServerIdentity::HEADER).and_then(|value| value.to_str().ok());
    ensure!(
        header.and_then(ServerIdentity::parse).is_some_and(|found| expected.is_served_by(found)),
        "{admin_address} belongs to a different server than {client_address}: {advice}"
    );
    Ok(())
}

/// The advice in the error of [`no_answer`].
pub(super) const NAME_OTHERS: &str = " Choose other servers with --server.";

/// The error for a command that failed on all these servers.
pub(super) fn no_answer(failures: Vec<(&str, anyhow::Error)>) -> anyhow::Error {
    let lines =
        Vec::from_iter(failures.into_iter().map(|(server, error)| format!("\n  {server}: {error:#}")));
    let text = format!("no server could handle the request.{NAME_OTHERS}{}", lines.concat());
    Reason::Unreachable.with(text).into()
}

/// The chroot at the end of the connect string; empty if there is none.
pub(super) fn chroot(option: Option<&str>) -> String {
    let named = named(option).filter(|text| !text.contains("://"));
    named.map(|text| ConnectString::parse(&text).chroot).unwrap_or_default()
}

/// The address for a command that concerns a single member. `CORRAL_SERVER` is ignored, because it
/// is set for other commands and must not redirect a health check. The user is told so.
pub(super) fn one_member(given: Option<String>) -> Result<OwnAddress> {
    if given.is_none() {
        check_own_file()?;
    }

    let is_variable_ignored = given.is_none() && named(None).is_some();
    let found = given.map_or_else(own_address, OwnAddress::Plain);
    if is_variable_ignored {
        let (OwnAddress::Plain(address) | OwnAddress::Secure(address)) = &found;
        print_error(format_args!(
            "using {address}: this command checks a single member, and ignores CORRAL_SERVER"
        ));
    }
    Ok(found)
}

/// Whether `$CORRAL_TLS` implies `--tls` for the client ports that the user has named.
pub(super) fn is_tls_default() -> bool {
    // Treat unknown values as true, so that a typo cannot send a password in plain text.
    defaults::get("CORRAL_TLS").is_some_and(|value| {
        !matches!(value.trim().to_lowercase().as_str(), "" | "false" | "0" | "no" | "off")
    })
}

/// The servers that the user has named. An empty string counts as none, because scripts pass it for
/// an unset variable.
pub(super) fn named(option: Option<&str>) -> Option<String> {
    let texts = [option.map(str::to_owned), defaults::get("CORRAL_SERVER")];
    texts.into_iter().flatten().find(|text| !text.trim().is_empty())
}

/// The servers that a command uses for this value of `--server`, each with its port.
pub(super) fn addresses_of(option: Option<&str>) -> Vec<String> {
    match named(option) {
        Some(list) if list.contains("://") => entries(&list).map(with_admin_port).collect(),
        _ => ConnectString::find(option).map(|found| found.addresses).unwrap_or_default(),
    }
}

/// Rejects an empty `--server`. A command that changes something must not fall back to a different
/// ensemble than its script intended.
pub(super) fn check_not_empty(option: Option<&str>) -> Result<()> {
    let is_empty = option.is_some_and(|text| entries(text).next().is_none());
    ensure!(!is_empty, Reason::Refused.with("--server names no server: is a variable empty?"));
    Ok(())
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Resolves one entry, which names either a client port or an AdminServer, to the AdminServer's
/// address.
async fn admin_server_of(entry: &str) -> Result<String> {
    if entry.contains("://") {
        return Ok(with_admin_port(entry));
    }

    let entry = entry.split('/').next().unwrap_or_default();
    let client_address = with_client_port(entry);
    let has_explicit_port = client_address == entry;
    // The line feed makes an HTTP server reject the word at once.
    let answer = match discover("admn\n", &client_address).await {
        // Give up only if the entry has an explicit port. Otherwise the default AdminServer port
        // may still answer, because a firewall may block only the client port.
        Err(error) if error.kind() == io::ErrorKind::TimedOut && has_explicit_port => {
            bail!("timed out")
        }
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && has_explicit_port => {
            bail!("connection refused: the member is down, or its AdminServer is disabled")
        }
        Err(error) if error.kind() == io::ErrorKind::Unsupported => return Err(error.into()),
        answer => answer.unwrap_or_default(),
    };

    let host = client_address.rsplit_once(':').map_or(entry, |(host, _)| host);
    let (prefix, port) = match answer.trim().split_once(' ') {
        Some(("http", port)) => ("", port),
        Some(("https", port)) => (HTTPS, port),
        _ if answer.trim() == "off" => {
            bail!("this command needs the AdminServer: set `admin.enableServer=true`")
        }
        _ => return Ok(with_admin_port(entry)),
    };

    let admin_address = format!("{prefix}{host}:{port}");
    let Some(expected) = identity_of(&client_address).await else { return Ok(admin_address) };

    // Try the published port first. It is the right one from the host, whereas other containers
    // need the member's own port.
    let mut published_error = None;
    if let Some(published) = expected.published_port.map(|port| format!("{prefix}{host}:{port}")) {
        match check_identity(expected, &client_address, &published).await {
            Ok(()) => return Ok(published),
            Err(error) => published_error = Some(error),
        }
    }

    match (check_identity(expected, &client_address, &admin_address).await, published_error) {
        (Err(own), Some(published)) => {
            bail!("{own:#}. `corral.adminPublishedPort` does not help: {published:#}")
        }
        (own, _) => own.map(|()| admin_address),
    }
}

/// Sends a word to a client port, with TLS if the port requires it. The words carry no secrets, so
/// it is safe to try plain text first.
///
/// # Errors
/// Those of `send_word`, and `Unsupported` if the port needs TLS and that fails.
async fn discover(word: &str, address: &str) -> io::Result<String> {
    match (WordPort { address, uses_tls: false }).send(word, DISCOVERY_WAIT).await {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            let answer = WordPort { address, uses_tls: true }.send(word, DISCOVERY_WAIT).await;
            answer.map_err(|cause| {
                let advice = "check CORRAL_TRUST_STORE and CORRAL_KEY_STORE, or name https://HOST:PORT";
                io::Error::new(error.kind(), format!("this port accepts only TLS: {cause}; {advice}"))
            })
        }
        answer => answer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_strings_are_read_as_people_write_them() {
        for (text, addresses, chroot) in [
            ("a", &["a:2181"][..], ""),
            ("a:1, b:2,", &["a:1", "b:2"], ""),
            ("a,[::1]:2/app/", &["a:2181", "[::1]:2"], "/app"),
            ("a/", &["a:2181"], ""),
        ] {
            let found = ConnectString::parse(text);
            assert!(found.addresses == addresses && found.chroot == chroot, "{text}: {found:?}");
        }
    }
}
