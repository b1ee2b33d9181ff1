//! Limits how many TLS clients may begin their handshakes at once.
//!
//! The server's first response takes most of the CPU time of a handshake. When thousands of clients
//! reconnect together after a restart, each would wait for the first responses to all the others,
//! and all would time out together. With a queue, handshakes that have begun finish quickly, and
//! connected clients are served in between.
//!
//! A FIFO queue alone never recovers once its delay reaches the clients' timeout: each permit goes
//! to a client that is about to give up, and that then queues again. So half of the permits are
//! reserved for new arrivals. The other half is granted in FIFO order, so no client starves.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Permits of each kind per CPU core. More than one, so that the cores stay busy while other tasks
/// run in between.
const STARTS_PER_CORE: usize = 2;

/// The clients that wait for the server's first response.
pub struct HandshakeQueue {
    /// Granted in the order of arrival.
    permits: Semaphore,
    /// Reserved for new arrivals. No client waits for one of these.
    arrival_permits: Semaphore,
}

/// The right to begin a handshake.
pub struct HandshakePermit<'a> {
    permit: SemaphorePermit<'a>,
}

impl HandshakeQueue {
    pub(super) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self::with_permits(cores * STARTS_PER_CORE)
    }

    fn with_permits(count: usize) -> Self {
        Self { permits: Semaphore::new(count), arrival_permits: Semaphore::new(count) }
    }

    /// Waits for a permit for a client that has sent its first message. Returns `None` if the
    /// client disconnected while it waited.
    pub async fn next_permit(&self, stream: &TcpStream) -> Option<HandshakePermit<'_>> {
        if let Ok(permit) = self.permits.try_acquire().or_else(|_| self.arrival_permits.try_acquire()) {
            return Some(HandshakePermit { permit });
        }

        let permit = self.permits.acquire().await.ok()?;
        let is_gone = stream.ready(Interest::READABLE).await.is_ok_and(Ready::is_read_closed);
        (!is_gone).then_some(HandshakePermit { permit })
    }
}

impl HandshakePermit<'_> {
    /// Performs a handshake. The permit is released after the server's first response, so a slow
    /// client delays no other.
    pub async fn perform<F: Future>(self, handshake: F) -> F::Output {
        let mut handshake = pin!(handshake);
        let begun = poll_fn(|context| Poll::Ready(handshake.as_mut().poll(context))).await;
        if let Poll::Ready(output) = begun {
            return output;
        }

        // Let other tasks run first: requests, and handshakes that have begun.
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
        let queue = HandshakeQueue::with_permits(1);
        let (_client, stream) = connect().await;
        let stalled = queue.next_permit(&stream).await.expect("the first permit");
        let _second = queue.next_permit(&stream).await;

        tokio::select! {
            () = stalled.perform(pending()) => panic!("the handshake never ends"),
            next = queue.next_permit(&stream) => assert!(next.is_some()),
        }
    }

    #[tokio::test]
    async fn permits_go_to_both_the_newest_client_and_the_oldest() {
        let queue = HandshakeQueue::with_permits(1);
        let (_client, stream) = connect().await;
        let arrive = || Box::pin(queue.next_permit(&stream));
        let begun = [poll_once(&mut arrive()), poll_once(&mut arrive())];
        let mut waiting = [arrive(), arrive()];
        assert!(waiting.iter_mut().all(|client| poll_once(client).is_pending()));

        drop(begun);
        let newest = poll_once(&mut arrive());
        assert!(matches!(newest, Poll::Ready(Some(_))));
        assert!(poll_once(&mut arrive()).is_pending(), "the other permit belongs to the oldest");
        assert!(matches!(poll_once(&mut waiting[0]), Poll::Ready(Some(_))));
    }

    #[tokio::test]
    async fn client_that_gave_up_in_the_queue_gets_no_permit() {
        let queue = HandshakeQueue::with_permits(1);
        let (client, stream) = connect().await;
        let first = queue.next_permit(&stream).await.expect("the first permit");
        let _second = queue.next_permit(&stream).await;

        drop(client);
        while !stream.ready(Interest::READABLE).await.expect("a registered socket").is_read_closed() {
            tokio::task::yield_now().await;
        }

        let (third, ()) = tokio::join!(queue.next_permit(&stream), async { drop(first) });
        assert!(third.is_none());
        assert!(queue.permits.try_acquire().is_ok(), "the permit was not returned");
    }
}
