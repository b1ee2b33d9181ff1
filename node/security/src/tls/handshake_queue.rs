//! Lets only a few TLS clients begin their handshakes at once.
//!
//! The server's first answer takes most of the CPU time of a handshake. When thousands of
//! clients return together after a restart, each would wait for the first answers to all others,
//! and all would exceed their time limits together. With a queue, those that have begun finish
//! soon, and connected clients are served in between.
//!
//! A queue alone never recovers once its wait is as long as the clients' time limit: each turn goes
//! to a client that is about to give up, and that then queues again. So half of the turns are kept
//! for clients that have just arrived. The others go by the order of arrival, so nobody starves.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Turns of either kind for each CPU core. More than one, so that the cores are busy while other
/// tasks run in between.
const STARTS_PER_CORE: usize = 2;

/// The clients that wait for the server's first answer.
pub struct HandshakeQueue {
    turns: Semaphore,
    /// No client waits for one of these.
    turns_on_arrival: Semaphore,
}

/// The right to begin a handshake.
pub struct HandshakePermit<'a> {
    permit: SemaphorePermit<'a>,
}

impl HandshakeQueue {
    pub(super) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self::with_turns(cores * STARTS_PER_CORE)
    }

    fn with_turns(count: usize) -> Self {
        Self { turns: Semaphore::new(count), turns_on_arrival: Semaphore::new(count) }
    }

    /// Waits for the turn of a client that has sent its first message. `None` if it has
    /// disconnected while it waited.
    pub async fn next_turn(&self, stream: &TcpStream) -> Option<HandshakePermit<'_>> {
        if let Ok(permit) = self.turns.try_acquire().or_else(|_| self.turns_on_arrival.try_acquire()) {
            return Some(HandshakePermit { permit });
        }

        let permit = self.turns.acquire().await.ok()?;
        let is_gone = stream.ready(Interest::READABLE).await.is_ok_and(Ready::is_read_closed);
        (!is_gone).then_some(HandshakePermit { permit })
    }
}

impl HandshakePermit<'_> {
    /// Performs a handshake. The next client's turn comes after the first answer to this one, so a
    /// slow client delays no other.
    pub async fn perform<F: Future>(self, handshake: F) -> F::Output {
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
    use std::task::{Context, Waker};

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

    fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn stalled_client_does_not_delay_the_next_one() {
        let queue = HandshakeQueue::with_turns(1);
        let (_client, stream) = connect().await;
        let stalled = queue.next_turn(&stream).await.expect("the first turn");
        let _second = queue.next_turn(&stream).await;
        tokio::select! {
            () = stalled.perform(pending()) => panic!("the handshake never ends"),
            next = queue.next_turn(&stream) => assert!(next.is_some()),
        }
    }

    #[tokio::test]
    async fn turns_go_to_both_the_newest_client_and_the_oldest() {
        let queue = HandshakeQueue::with_turns(1);
        let (_client, stream) = connect().await;
        let arrive = || Box::pin(queue.next_turn(&stream));
        let begun = [poll_once(&mut arrive()), poll_once(&mut arrive())];
        let mut waiting = [arrive(), arrive()];
        assert!(waiting.iter_mut().all(|client| poll_once(client).is_pending()));

        drop(begun);
        let newest = poll_once(&mut arrive());
        assert!(matches!(newest, Poll::Ready(Some(_))));
        assert!(poll_once(&mut arrive()).is_pending(), "the other turn belongs to the oldest");
        assert!(matches!(poll_once(&mut waiting[0]), Poll::Ready(Some(_))));
    }

    #[tokio::test]
    async fn client_that_gave_up_in_the_queue_gets_no_turn() {
        let queue = HandshakeQueue::with_turns(1);
        let (client, stream) = connect().await;
        let first = queue.next_turn(&stream).await.expect("the first turn");
        let _second = queue.next_turn(&stream).await;
        drop(client);
        while !stream.ready(Interest::READABLE).await.expect("a registered socket").is_read_closed() {
            tokio::task::yield_now().await;
        }
        let (third, ()) = tokio::join!(queue.next_turn(&stream), async { drop(first) });
        assert!(third.is_none());
        assert!(queue.turns.try_acquire().is_ok(), "the turn was not returned");
    }
}
