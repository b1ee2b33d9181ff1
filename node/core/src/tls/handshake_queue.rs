//! Lets TLS clients begin their handshakes in the order of arrival.
//!
//! The server's first answer takes most of the CPU time of a handshake. When thousands of
//! clients return together after a restart, each would wait for the first answers to all others,
//! and all would exceed their time limits together. With a queue, those that have begun finish
//! soon, and connected clients are served in between.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Clients for each CPU core that the server begins to answer at once. More than one, so that the
/// cores are busy while other tasks run in between.
const STARTS_PER_CORE: usize = 2;

/// The clients that wait for the server's first answer.
pub struct HandshakeQueue {
    turns: Semaphore,
}

/// The right to begin a handshake.
pub(crate) struct Turn<'a> {
    permit: SemaphorePermit<'a>,
}

impl HandshakeQueue {
    pub(super) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { turns: Semaphore::new(cores * STARTS_PER_CORE) }
    }

    /// Waits for the turn of a client that has sent its first message. `None` if it has
    /// disconnected while it waited.
    pub(crate) async fn next_turn(&self, stream: &TcpStream) -> Option<Turn<'_>> {
        if let Ok(permit) = self.turns.try_acquire() {
            return Some(Turn { permit });
        }
        let permit = self.turns.acquire().await.ok()?;
        let is_gone = stream.ready(Interest::READABLE).await.is_ok_and(Ready::is_read_closed);
        (!is_gone).then_some(Turn { permit })
    }
}

impl Turn<'_> {
    /// Performs a handshake. The next client's turn comes after the first answer to this one, so a
    /// slow client delays no other.
    pub(crate) async fn perform<F: Future>(self, handshake: F) -> F::Output {
        let mut handshake = pin!(handshake);
        let begun = poll_fn(|context| Poll::Ready(handshake.as_mut().poll(context))).await;
        if let Poll::Ready(output) = begun {
            return output;
        }
        // Other tasks run first: requests, and handshakes that have begun.
        tokio::task::yield_now().await;
        drop(self.permit);
        handshake.await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::Ipv4Addr;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    /// A client that has sent its first message, and the server's side of its connection.
    async fn connect() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("a bound socket");
        let mut client = TcpStream::connect(address).await.expect("the listener accepts");
        client.write_all(b"hello").await.expect("a connected socket");
        let (stream, _) = listener.accept().await.expect("the client has connected");
        stream.readable().await.expect("a registered socket");
        (client, stream)
    }

    #[tokio::test]
    async fn stalled_client_does_not_delay_the_next_one() {
        let queue = HandshakeQueue { turns: Semaphore::new(1) };
        let (_client, stream) = connect().await;
        let stalled = queue.next_turn(&stream).await.expect("the first turn");
        tokio::select! {
            () = stalled.perform(pending()) => panic!("the handshake never ends"),
            next = queue.next_turn(&stream) => assert!(next.is_some()),
        }
    }

    #[tokio::test]
    async fn client_that_gave_up_in_the_queue_gets_no_turn() {
        let queue = HandshakeQueue { turns: Semaphore::new(1) };
        let (client, stream) = connect().await;
        let first = queue.next_turn(&stream).await.expect("the first turn");
        drop(client);
        while !stream.ready(Interest::READABLE).await.expect("a registered socket").is_read_closed() {
            tokio::task::yield_now().await;
        }
        let (second, ()) = tokio::join!(queue.next_turn(&stream), async { drop(first) });
        assert!(second.is_none());
        assert!(queue.turns.try_acquire().is_ok(), "the turn was not returned");
    }
}
