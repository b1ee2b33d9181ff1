//! Authenticates a command's connection: with an `auth` request, or with SASL.
//!
//! | `--auth` | login |
//! |---|---|
//! | `sasl:USER:PASSWORD` | SASL with DIGEST-MD5 |
//! | `kerberos`, `kerberos:SERVICE` | SASL with the user's Kerberos ticket |
//! | any other `SCHEME:CREDENTIALS` | an `auth` request |
//! | empty, or `x509` | none: a certificate is presented in the TLS handshake |
use std::env;
use std::sync::Once;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use kerberos::protocol::CLIENT_TOKENS;
use node_config::Secret;
use node_security::auth::{TicketLogin, respond_to_sasl};
use proto::Op;
use proto::jute::read::Reader;

use super::defaults;
use super::output::print_note;
use super::reason::{Reason, rejection};
use super::servers::addresses_of;

/// The default SASL service name, as in ZooKeeper's clients.
const SERVICE: &str = "zookeeper";

const REFUSED: &str = "the server has refused the SASL login, or offers none: its log has the cause";

/// The body of a reply or its error code. The outer error means that the connection failed.
type Reply = Result<Result<Bytes, i32>>;

/// The credentials for the servers at `addresses`: those in `--auth`, in `$CORRAL_AUTH`, or in the
/// user's file.
///
/// A password in the file goes only to the servers that it was stored for: those that the file
/// names, or else those that a command would use without `--server`.
pub(super) fn credentials(option: Option<&str>, addresses: &[String]) -> String {
    if let Some(given) = option.map(str::to_owned).or_else(|| env::var("CORRAL_AUTH").ok()) {
        return given;
    }

    let stored = defaults::in_file("CORRAL_AUTH").unwrap_or_default();
    let has_password = stored.split_once(':').is_some_and(|(scheme, _)| scheme != "kerberos");
    if !has_password {
        return stored;
    }

    let intended = addresses_of(defaults::in_file("CORRAL_SERVER").as_deref());
    let is_intended = |address: &&String| intended.iter().any(|known| known.eq_ignore_ascii_case(address));
    let Some(other) = addresses.iter().find(|address| !is_intended(address)) else { return stored };

    static NOTE: Once = Once::new();
    NOTE.call_once(|| {
        print_note(format_args!(
            "continuing without a login: the stored password is for {}, not for {other}",
            intended.join(",")
        ));
    });
    String::new()
}

/// Logs in with the value of `--auth`. `call` sends a request to the server at `address`.
pub(super) async fn log_in(auth: &str, address: &str, mut call: impl AsyncFnMut(&Op) -> Reply) -> Result<()> {
    match auth.split_once(':') {
        Some(("sasl", credentials)) => {
            with_password(&mut call, credentials).await.context(address.to_owned())
        }
        Some(("kerberos", service)) => {
            with_ticket(&mut call, service, address).await.context(address.to_owned())
        }
        Some((scheme, credentials)) => call(&Op::auth(scheme, credentials.as_bytes()))
            .await?
            .map(drop)
            .map_err(|code| rejection("login", code)),
        None if auth == "kerberos" => with_ticket(&mut call, "", address).await.context(address.to_owned()),
        None if matches!(auth, "" | "x509") => Ok(()),
        None => bail!(
            Reason::Usage.with("--auth and CORRAL_AUTH must be SCHEME:CREDENTIALS, `x509` or `kerberos`")
        ),
    }
}

/// Logs in with DIGEST-MD5. The credentials are `USER:PASSWORD`.
async fn with_password(call: &mut impl AsyncFnMut(&Op) -> Reply, credentials: &str) -> Result<()> {
    let (user, password) = credentials
        .split_once(':')
        .context(Reason::Usage.with("--auth must have the form sasl:USER:PASSWORD"))?;

    let challenge = exchange(call, &[]).await?;
    let (response, proof) = respond_to_sasl(&challenge, SERVICE, user, &Secret(password.to_owned()))
        .context(Reason::NoAuth.with(REFUSED))?;
    ensure!(exchange(call, response.as_bytes()).await? == proof.as_bytes(), Reason::NoAuth.with(REFUSED));
    Ok(())
}

/// Logs in to the server at `address` with GSSAPI. `service` is the server's principal, its first
/// component, or empty for the default.
async fn with_ticket(call: &mut impl AsyncFnMut(&Op) -> Reply, service: &str, address: &str) -> Result<()> {
    let principal = principal_of(service, address);
    let failed = || {
        Reason::NoAuth.with(format_args!(
            "no Kerberos login at {principal}: run `kinit`, or name the server with --auth kerberos:PRINCIPAL"
        ))
    };

    let mut login = TicketLogin::start(&principal)?;
    let mut answer = None::<Vec<u8>>;
    for _ in 0..CLIENT_TOKENS {
        // Only the server's answer to the last token may be empty.
        ensure!(answer.as_ref().is_none_or(|token| !token.is_empty()), Reason::NoAuth.with(REFUSED));
        let token = login.next_token(answer.as_ref()).with_context(failed)?;
        answer = Some(exchange(call, &token).await?);
    }
    Ok(())
}

fn principal_of(service: &str, address: &str) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).to_lowercase();
    match service {
        "" => format!("{SERVICE}/{host}"),
        name if !name.contains(['/', '@']) => format!("{name}/{host}"),
        principal => principal.replace("_HOST", &host),
    }
}

/// Sends a SASL token and returns the server's, which may be empty.
async fn exchange(call: &mut impl AsyncFnMut(&Op) -> Reply, token: &[u8]) -> Result<Vec<u8>> {
    let body = call(&Op::sasl(token)).await?.or(Err(Reason::NoAuth.with(REFUSED)))?;
    Ok(Reader::new(body).buffer()?.unwrap_or_default().into())
}
