//! Keeps the kernel's receive buffer of a socket within the connection's equal share.
//!
//! The kernel enlarges that buffer as far as a distant client needs it, and counts it towards the
//! memory limit of a container. A thousand clients that the member holds back would fill gigabytes.

use std::io;

use proto::limits::CLIENT_RECEIVE_BUFFER_BYTES;
use socket2::SockRef;
use tokio::net::TcpStream;

use crate::budget::Pool;

/// The size of one socket's receive buffer.
#[derive(Debug, Default)]
pub(super) struct ReceiveWindow {
    /// The size that the member has set. From then on, the kernel no longer chooses one.
    fixed_bytes: Option<usize>,
}

impl ReceiveWindow {
    /// Follows the share in the pool for requests. Only a client that sends much needs this.
    pub(super) fn limit(&mut self, socket: &TcpStream, requests: &Pool) -> io::Result<()> {
        // The share does not count the connections that wait, but they have buffers too.
        let share = if requests.is_contended() { 0 } else { requests.share() };
        // The kernel doubles the size that it is given. Powers of two make changes rare.
        let bytes = 1 << CLIENT_RECEIVE_BUFFER_BYTES.max(share / 2).ilog2();

        let socket = SockRef::from(socket);
        let must_change = match self.fixed_bytes {
            Some(fixed_bytes) => fixed_bytes != bytes,
            None => bytes == CLIENT_RECEIVE_BUFFER_BYTES || socket.recv_buffer_size()? > share,
        };
        if must_change {
            socket.set_recv_buffer_size(bytes)?;
            self.fixed_bytes = Some(bytes);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::budget::{Charge, ClientBudget};

    #[tokio::test]
    async fn buffer_is_small_only_while_the_pool_is_exhausted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let size = || SockRef::from(&socket).recv_buffer_size().unwrap();
        let pool = ClientBudget::default().requests;
        let mut window = ReceiveWindow::default();

        window.limit(&socket, &pool).unwrap();
        assert_eq!(window.fixed_bytes, None, "the kernel chooses");

        let crowd = Charge::new(&pool, 1 << 30);
        window.limit(&socket, &pool).unwrap();
        assert_eq!(size(), 2 * CLIENT_RECEIVE_BUFFER_BYTES);

        drop(crowd);
        window.limit(&socket, &pool).unwrap();
        assert!(size() > 2 * CLIENT_RECEIVE_BUFFER_BYTES);
    }
}
