//! Provides TLS for clients, members and operators, with certificates that can be renewed.
//!
//! The client port, the peer port and the AdminServer each have a `ReloadingTls` if they use TLS.
//! `key_store` reads its files, in the formats of ZooKeeper's configuration, and `context` builds
//! the `acceptor` and the [`Connector`] from them. `reload` replaces both when the files change,
//! unless `self_check` finds a new defect. `expiry` warns before a certificate expires, and
//! `cipher_suites` selects the algorithms.
//!
//! rustls implements the protocol and the encryption. OpenSSL validates chains (`trust`,
//! `revocation`) and handles `signatures`, because rustls' own libraries reject certificates that
//! Java accepts. As a result, the certificate of an unauthenticated caller reaches OpenSSL's
//! parser, which is not memory-safe.
//!
//! # The handshake of a client
//!
//! 1. `clients` limits the number of handshakes, and `handshake_queue` decides when each may begin.
//! 2. rustls performs the handshake with the current acceptor. `verifier` checks the client's
//!    certificate against the trust store and the revocation lists.
//! 3. `names` compares the certificate with the client's address, if that is configured. This is a
//!    separate step after the handshake, because it may need a DNS lookup.
//! 4. `subject` formats the subject of the certificate, which becomes the client's `x509` identity.

mod acceptor;
mod cipher_suites;
mod clients;
mod connector;
mod context;
mod expiry;
mod handshake_queue;
mod key_store;
mod names;
mod reload;
pub mod review;
mod revocation;
mod self_check;
mod signatures;
mod subject;
mod trust;
mod verifier;

use std::io;

pub use acceptor::Acceptor;
pub use clients::ClientTls;
pub use connector::Connector;
pub use names::CertificateNames;
pub use reload::ReloadingTls;
pub use self_check::Audience;
pub use subject::subject;
use tokio::net::TcpStream;

/// Returns whether the client starts a TLS handshake. A handshake begins with the byte 0x16, which
/// can start neither a four-letter word nor the length of a frame within the size limit.
pub async fn starts_with_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    Ok(stream.peek(&mut first).await? == 1 && first[0] == 0x16)
}
