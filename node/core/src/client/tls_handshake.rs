//! Performs the TLS handshake of a client.

use std::io;

use proto::limits::CONNECT_TIMEOUT;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::server::TlsStream;

use super::close::ConnectionEnd;
use crate::context::ServerContext;
use node_security::tls::{Acceptor, ClientTls};

/// Corral sends these four-letter words in plain text to ports that it does not know: a command
/// looks for the AdminServer, and a member looks for ZooKeeper after a migration. That does not
/// count as a failed handshake.
const DISCOVERY_WORDS: [&[u8; 4]; 3] = [b"admn", b"adid", b"srvr"];

/// Waits for a handshake permit, and performs the handshake. The client's first message must arrive
/// by `deadline`. Returns the stream, and the deadline for the connect request.
pub(super) async fn accept(
    context: &ServerContext,
    tls: &ClientTls,
    stream: TcpStream,
    deadline: Instant,
) -> Result<(TlsStream<TcpStream>, Instant), ConnectionEnd> {
    let Some(_handshake) = tls.start_handshake() else {
        context.metrics.counts.tls_handshake_exceeded.inc();
        return Err(ConnectionEnd::TlsHandshakeLimit);
    };

    let mut first_bytes = [0; 4];
    timeout_at(deadline, stream.peek(&mut first_bytes))
        .await
        .map_err(|_| ConnectionEnd::ConnectTimeout)??;
    let permit = tls.queue.next_permit(&stream).await.ok_or(ConnectionEnd::ClientDisconnected)?;

    // The time in the queue does not count.
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let handshake = async {
        let acceptor = tls.certificates.acceptor();
        let stream = permit.perform(acceptor.accept(stream)).await?;
        if tls.checks_names {
            check_name(&acceptor, &stream).await?;
        }
        Ok(stream)
    };
    let accepted = timeout_at(deadline, handshake).await;

    match accepted.map_err(|_| ConnectionEnd::ConnectTimeout)? {
        Ok(stream) => Ok((stream, deadline)),
        Err(_) if DISCOVERY_WORDS.contains(&&first_bytes) => Err(ConnectionEnd::ClientDisconnected),
        Err(error) => {
            context.metrics.counts.unsuccessful_handshake.inc();
            context.metrics.levels.auth_failed_count.inc();
            Err(ConnectionEnd::TlsHandshakeFailed(error))
        }
    }
}

/// Checks that the client's certificate, if it has one, belongs to its address.
async fn check_name(acceptor: &Acceptor, stream: &TlsStream<TcpStream>) -> io::Result<()> {
    let address = stream.get_ref().0.peer_addr()?.ip().to_canonical();
    if let Some(names) = acceptor.names(stream)
        && !names.resolves_to(address).await
    {
        return Err(io::Error::other(format!("the certificate names {names}, not {address}")));
    }
    Ok(())
}
