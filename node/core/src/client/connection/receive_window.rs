//! Limits how many sockets have a large receive buffer in the kernel.
//!
//! The kernel enlarges that buffer as far as a distant client needs it, and counts it towards the
//! memory limit of a container. A thousand clients that the member holds back would fill gigabytes.
//!
//! A buffer that has grown must never shrink, because its space has been advertised to the client.
//! The kernel would drop what no longer fits, and the client would retransmit with exponential
//! backoff. Once the member reads again, the client would pause about as long as it has waited, and
//! count as stalled. So the member decides once for each socket, before the buffer grows.

use std::io;

use proto::limits::CLIENT_RECEIVE_BUFFER_BYTES;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Who chooses the size of one socket's receive buffer.
#[derive(Debug)]
pub(super) enum ReceiveWindow<'a> {
    /// The client has sent too little for the buffer to grow.
    Undecided,
    /// The kernel chooses the size, until the connection ends.
    Wide { _permit: SemaphorePermit<'a> },
    /// The member has fixed the size.
    Narrow,
}

impl<'a> ReceiveWindow<'a> {
    /// Decides for a client that begins to send a lot of data. A further call changes nothing.
    pub(super) fn decide(&mut self, socket: &TcpStream, wide_windows: &'a Semaphore) -> io::Result<()> {
        if !matches!(self, Self::Undecided) {
            return Ok(());
        }
        if let Ok(permit) = wide_windows.try_acquire() {
            *self = Self::Wide { _permit: permit };
            return Ok(());
        }

        // The kernel doubles the size that it is given, and reports the result.
        let socket = SockRef::from(socket);
        let present_bytes = socket.recv_buffer_size()?.div_ceil(2);
        socket.set_recv_buffer_size(CLIENT_RECEIVE_BUFFER_BYTES.max(present_bytes))?;
        *self = Self::Narrow;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn socket_of(listener: &TcpListener, bytes: usize) -> TcpStream {
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        SockRef::from(&socket).set_recv_buffer_size(bytes / 2).unwrap();
        socket
    }

    fn size_of_buffer(socket: &TcpStream) -> usize {
        SockRef::from(socket).recv_buffer_size().unwrap()
    }

    #[tokio::test]
    async fn wide_window_keeps_its_permit_until_it_is_dropped() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = socket_of(&listener, 64 << 10).await;
        let wide_windows = Semaphore::new(1);
        let mut window = ReceiveWindow::Undecided;

        window.decide(&socket, &wide_windows).unwrap();
        assert_eq!(wide_windows.available_permits(), 0);
        window.decide(&socket, &wide_windows).unwrap();
        assert_eq!(size_of_buffer(&socket), 64 << 10, "the member has set no size");

        drop(window);
        assert_eq!(wide_windows.available_permits(), 1);
    }

    #[tokio::test]
    async fn narrow_window_is_never_smaller_than_before() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let wide_windows = Semaphore::new(0);

        for (before_kib, after_kib) in [(64, 256), (256, 256), (384, 384)] {
            let socket = socket_of(&listener, before_kib << 10).await;
            ReceiveWindow::Undecided.decide(&socket, &wide_windows).unwrap();
            assert_eq!(size_of_buffer(&socket), after_kib << 10);
        }
    }
}
