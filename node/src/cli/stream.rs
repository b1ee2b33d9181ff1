//! Connects to a port of a member, with or without TLS.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use node_config::{Config, KeyStoreConfig, Secret, TlsConfig};
use node_security::tls::Connector;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::defaults;
use super::own_address::own_config;

pub(super) type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// Connects to a client port.
pub(super) async fn open_stream(address: &str, uses_tls: bool) -> Result<Stream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(match uses_tls {
        true => Either::Right(start_tls(stream, address, |own| own.tls.map(|clients| clients.tls)).await?),
        false => Either::Left(stream),
    })
}

/// Performs a TLS handshake with the stores named in the [`defaults`]. Falls back to the stores of
/// this host's member, which `own_stores` selects from its configuration.
pub(super) async fn start_tls(
    stream: TcpStream,
    address: &str,
    own_stores: fn(Config) -> Option<TlsConfig>,
) -> Result<TlsStream<TcpStream>> {
    let host = host_to_verify(address, stream.peer_addr()?);
    load_connector(own_stores)?.connect(stream, host).await.context("TLS handshake failed")
}

/// Reads the stores for [`start_tls`].
pub(super) fn load_connector(own_stores: fn(Config) -> Option<TlsConfig>) -> Result<Connector> {
    let store = |name| {
        let password = Secret(defaults::get(&format!("{name}_PASSWORD")).unwrap_or_default());
        Some(KeyStoreConfig {
            file: defaults::get(name).filter(|file| !file.is_empty())?.into(),
            password,
            password_file: None,
        })
    };

    let (trusted, identity) = match (store("CORRAL_TRUST_STORE"), store("CORRAL_KEY_STORE")) {
        (Some(trusted), identity) => (trusted, identity),
        (None, identity) => {
            let own = own_config().and_then(own_stores);
            let own = own.context("TLS needs CORRAL_TRUST_STORE, a file with the trusted certificates")?;
            (own.trust_store.unwrap_or_else(|| own.key_store.clone()), identity.or(Some(own.key_store)))
        }
    };

    Connector::load(&trusted, identity.as_ref())
}

/// The host of `address`, which the certificate of `peer` must name. There is none on loopback:
/// certificates rarely name that address, and no other host can answer there.
pub(super) fn host_to_verify(address: &str, peer: SocketAddr) -> Option<&str> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    (!peer.ip().to_canonical().is_loopback()).then_some(host)
}
