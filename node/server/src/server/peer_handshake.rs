//! Chooses TLS, the shared secret or plain text for each connection between members.
//!
//! TLS and the secret are each introduced by rolling restarts, in stages ([`RolloutStage`]). A
//! member first *accepts* the feature from its peers, then also *sends* it on the connections that
//! it opens, and finally *requires* it. So the caller chooses by its own stage, and the callee
//! detects that choice from the first byte. The secret is used only on connections without TLS.
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use consensus::{AcceptedPeer, PeerHandshake, PeerStream};
use futures_util::future::BoxFuture;
use node_config::{Config, PeerSecurity, RolloutStage};
use node_security::auth::peer_secret;
use node_security::tls::{Audience, ReloadingTls, starts_with_tls};
use tokio::net::TcpStream;

/// Returns the configured handshake, or `None` if peer connections are unprotected. Warns if other
/// hosts can use the peer port without authentication.
pub(super) fn configure(config: &Config, tls: Option<Arc<ReloadingTls>>) -> Option<Arc<dyn PeerHandshake>> {
    let address = config.consensus.listen.as_ref()?;
    let security = config.peer_security.clone();
    let is_loopback = address.starts_with("localhost:")
        || address.parse().is_ok_and(|own: SocketAddr| own.ip().is_loopback());
    if security.is_open() && !is_loopback {
        tracing::warn!(
            address,
            "members do not authenticate each other: every host that reaches the peer port can read and \
             change all data. Require TLS (`sslQuorum`) or a secret (`corral.peerSecretFile`)"
        );
    }

    (security != PeerSecurity::default()).then(|| Arc::new(ConfiguredHandshake { security, tls }) as _)
}

/// How the other members verify this member's certificate.
pub(super) fn audience(config: &Config) -> Audience {
    let host = config.consensus.servers.0.get(&config.member).map(|line| line.address().host.as_str());

    // A member that lists itself as `0.0.0.0` has a different name in the others' configurations.
    let is_known = |host: &&str| !host.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
    let host = if config.peer_security.checks_callees { host.filter(is_known) } else { None };
    Audience::Members { host: host.map(str::to_owned) }
}

#[derive(Debug)]
struct ConfiguredHandshake {
    security: PeerSecurity,
    tls: Option<Arc<ReloadingTls>>,
}

impl PeerHandshake for ConfiguredHandshake {
    fn connect<'a>(
        &'a self,
        mut stream: TcpStream,
        host: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>> {
        let Self { security, tls } = self;
        Box::pin(async move {
            if security.tls_stage >= RolloutStage::Send {
                let connector =
                    tls.as_ref().and_then(|tls| tls.connector()).ok_or(io::ErrorKind::Unsupported)?;
                let connected = connector.connect(stream, security.checks_callees.then_some(host)).await;
                return Ok(Box::new(connected.map_err(|error| explain_tls_error(&error))?) as _);
            }

            if security.secret_stage >= RolloutStage::Send {
                peer_secret::connect(&mut stream, &security.secrets[0]).await?;
            }
            Ok(Box::new(stream) as _)
        })
    }

    fn accept(&self, stream: TcpStream) -> BoxFuture<'_, io::Result<AcceptedPeer>> {
        Box::pin(async move {
            if stream.peek(&mut [0]).await? == 0 {
                Err(io::ErrorKind::UnexpectedEof.into())
            } else if starts_with_tls(&stream).await? {
                self.accept_tls(stream).await
            } else {
                self.accept_plain(stream).await
            }
        })
    }
}

/// Adds context to a failed handshake. A peer without TLS closes the connection or answers in
/// HTTP/2, and neither error mentions TLS.
fn explain_tls_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the TLS handshake has failed ({error})"))
}

impl ConfiguredHandshake {
    async fn accept_tls(&self, stream: TcpStream) -> io::Result<AcceptedPeer> {
        let tls =
            self.tls.as_ref().ok_or_else(|| io::Error::other("the caller uses TLS, which is off here"))?;
        let acceptor = tls.acceptor();
        let stream = acceptor.accept(stream).await?;
        let names = acceptor.names(&stream).unwrap_or_default();
        let names = self.security.checks_callers.then(|| Arc::new(names) as _);
        Ok(AcceptedPeer { stream: Box::new(stream), names })
    }

    async fn accept_plain(&self, mut stream: TcpStream) -> io::Result<AcceptedPeer> {
        if self.security.tls_stage == RolloutStage::Require {
            return Err(io::Error::other("the caller does not use TLS, which `sslQuorum` requires"));
        }

        let mut first = [0];
        let offers_secret = stream.peek(&mut first).await? == 1 && peer_secret::MAGIC.starts_with(&first);
        if offers_secret || self.security.secret_stage == RolloutStage::Require {
            peer_secret::accept(&mut stream, &self.security.secrets).await?;
        }
        Ok(AcceptedPeer { stream: Box::new(stream), names: None })
    }
}
