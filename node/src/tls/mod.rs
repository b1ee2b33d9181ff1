//! Provides TLS for clients, members and operators, with certificates that can be renewed.

mod clients;
mod connector;
mod context;
mod expiry;
mod handshake_queue;
mod key_store;
mod names;
mod reload;
mod subject;
mod verifier;

use std::io;

use tokio::net::TcpStream;

pub(crate) use clients::ClientTls;
pub use connector::Connector;
pub(crate) use names::CertificateNames;
pub(crate) use reload::ReloadingTls;
pub(crate) use subject::subject;

/// Returns whether the client starts a TLS handshake. The first byte of a handshake, 0x16, begins
/// neither a four-letter word nor the length of a frame within the limit.
pub(crate) async fn starts_with_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    Ok(stream.peek(&mut first).await? == 1 && first[0] == 0x16)
}
