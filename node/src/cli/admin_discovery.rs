//! Finds the AdminServer of a member.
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

use super::address::{HTTPS, with_admin_port, with_client_port};
use super::admin_client::probe;
use super::container::user::is_in_image;
use super::four_letter::WordPort;
use super::output::print_error;
use super::own_address::{
    OwnAddress, check_own_file, is_installed, own_address, own_admin_address, own_config_error,
};
use super::servers::{LOCAL_CLIENT_PORTS, entries, named, no_answer};

/// The AdminServers of `corral ensemble`.
const LOCAL_ADMIN_SERVERS: [&str; 3] = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"];

/// How long to wait for a member to report the port of its AdminServer.
const DISCOVERY_WAIT: Duration = Duration::from_secs(2);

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
