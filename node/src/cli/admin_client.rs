//! Implements the HTTP client with which commands talk to an AdminServer.
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use anyhow::Context as _;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper::http::request::Builder;
use hyper::{HeaderMap, Request, Response, header};
use hyper_util::rt::TokioIo;
use node_server::admin::AdminToken;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::address::HTTPS;
use super::reason::Reason;
use super::servers::addresses_of;
use super::stream::start_tls;

const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// Sends `GET path` to the AdminServer at `address` and returns when the response headers have
/// arrived. The body follows as a stream. `authorization` is the value of the `Authorization`
/// header: `scheme credentials`.
///
/// # Errors
/// Connection and HTTP errors.
pub(super) async fn get(
    address: &str,
    path: &str,
    authorization: &str,
) -> anyhow::Result<Response<Incoming>> {
    send(Request::get(path), address, authorization).await
}

/// Like [`get`], but sends `POST path`.
///
/// # Errors
/// Connection and HTTP errors.
pub(super) async fn post(
    address: &str,
    path: &str,
    authorization: &str,
) -> anyhow::Result<Response<Incoming>> {
    send(Request::post(path), address, authorization).await
}

/// Like [`get`], for a route of the console. `accept` selects the format of the answer.
///
/// # Errors
/// Connection and HTTP errors.
pub(super) async fn ask(
    address: &str,
    path: &str,
    authorization: &str,
    accept: &str,
) -> anyhow::Result<Response<Incoming>> {
    send(Request::get(path).header(header::ACCEPT, accept), address, authorization).await
}

/// Reads the JSON document in a command's response.
///
/// # Errors
/// If the body is not JSON, or reports an error.
pub(super) async fn read_json(response: Response<Incoming>) -> anyhow::Result<Value> {
    let status = response.status();
    let body = response.into_body().collect().await?.to_bytes();
    let answer: Value =
        serde_json::from_slice(&body).with_context(|| format!("the answer {status} is not JSON"))?;
    match answer["error"].as_str() {
        Some(error) => Err(Reason::of_status(status.as_u16()).with(error).into()),
        None => Ok(answer),
    }
}

/// The advice to print if an AdminServer asks for a login.
pub(super) const LOGIN_ADVICE: &str = "Use --auth or CORRAL_AUTH: `digest:USER:PASSWORD`, or `x509` for a \
    certificate. The AdminServer has no SASL";

/// The `Authorization` header for the values of `--auth` and `--server`. Without credentials, it
/// names only the caller's address.
///
/// # Errors
/// Credentials without a scheme.
pub(super) fn authorization(credentials: Option<&str>, servers: Option<&str>) -> anyhow::Result<String> {
    let credentials = super::login::credentials(credentials, &addresses_of(servers));
    match credentials.split_once(':') {
        // The AdminServer has no SASL, and must not receive such a password.
        Some(("sasl" | "kerberos", _)) => Ok("ip".to_owned()),
        Some((scheme, credentials)) => Ok(format!("{scheme} {credentials}")),
        None if credentials == "x509" => Ok(credentials),
        None if matches!(credentials.as_str(), "" | "kerberos") => Ok("ip".to_owned()),
        None => anyhow::bail!("--auth and CORRAL_AUTH must be SCHEME:CREDENTIALS, `x509` or `kerberos`"),
    }
}

/// Sends a request without any credentials, and returns the headers of the response.
///
/// # Errors
/// Connection and HTTP errors.
pub(super) async fn probe(address: &str) -> anyhow::Result<HeaderMap> {
    let response = Connection::open(address).await?.send(Request::get("/")).await?;
    Ok(response.into_parts().0.headers)
}

/// Sends a request, with the member's token if this user can read it.
async fn send(request: Builder, address: &str, authorization: &str) -> anyhow::Result<Response<Incoming>> {
    let mut request = request.header(header::AUTHORIZATION, authorization);
    let mut connection = Connection::open(address).await?;

    // A connection carries one request, and the first must find out where the token is.
    if connection.local_server.is_some() {
        let response = connection.send(Request::get("/")).await?;
        connection = Connection::open(address).await?;

        if let Some(file) = response.headers().get(AdminToken::FILE_HEADER)
            && let Some(server) = connection.local_server
            && let Some(token) = AdminToken::read(OsStr::from_bytes(file.as_bytes()).as_ref(), server)
        {
            request = request.header(AdminToken::HEADER, token.text());
        }
    }
    connection.send(request).await
}

/// A connection to an AdminServer.
struct Connection<'a> {
    /// The server's host and port, as the user has named them.
    authority: &'a str,
    /// The server's address, if it belongs to this host.
    local_server: Option<SocketAddr>,
    stream: Either<TcpStream, TlsStream<TcpStream>>,
}

impl<'a> Connection<'a> {
    async fn open(address: &'a str) -> anyhow::Result<Self> {
        let (uses_tls, authority) = address.strip_prefix(HTTPS).map_or((false, address), |rest| (true, rest));
        let connect = async {
            let stream = TcpStream::connect(authority).await.context(
                "cannot connect; check that the member is running, and that its AdminServer is enabled",
            )?;
            let server = stream.peer_addr()?;
            let is_local =
                server.ip().to_canonical().is_loopback() || server.ip() == stream.local_addr()?.ip();

            let stream = if uses_tls {
                Either::Right(start_tls(stream, authority, |own| own.admin_security.tls).await?)
            } else {
                Either::Left(stream)
            };
            Ok(Self { authority, local_server: is_local.then_some(server), stream })
        };
        timeout(CONNECT_WAIT, connect).await.context("connection timed out")?
    }

    async fn send(self, request: Builder) -> anyhow::Result<Response<Incoming>> {
        let (mut sender, connection) = http1::handshake(TokioIo::new(self.stream)).await?;
        // The task ends with the connection, which ends after the response.
        tokio::spawn(connection);

        let request = request.header(header::HOST, self.authority).body(Empty::<Bytes>::new())?;
        let response = sender.send_request(request).await;
        response.context("no HTTP response: this may be ZooKeeper, or a port with TLS")
    }
}
