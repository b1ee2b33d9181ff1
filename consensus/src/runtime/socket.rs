//! Opens listening sockets with the behaviour that ZooKeeper's have in Java.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::net::sockopt::set_ipv6_v6only;
use tokio::net::{TcpListener, TcpSocket, ToSocketAddrs, lookup_host};

/// Listens on the first address of a name that can be bound. The IPv4 wildcard also covers IPv6, if
/// the host supports it. `backlog` connections may wait to be accepted.
///
/// # Errors
/// If the name cannot be resolved, or none of its addresses can be bound.
pub async fn listen(name: impl ToSocketAddrs, backlog: u32) -> io::Result<TcpListener> {
    let mut last = io::Error::new(io::ErrorKind::AddrNotAvailable, "the host name has no address");
    for address in lookup_host(name).await? {
        let dual_stack =
            (address.ip() == Ipv4Addr::UNSPECIFIED).then(|| (Ipv6Addr::UNSPECIFIED, address.port()).into());
        for address in dual_stack.into_iter().chain([address]) {
            match bind(address, backlog) {
                Ok(listener) => return Ok(listener),
                Err(error) => last = error,
            }
        }
    }
    Err(last)
}

fn bind(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // After a restart, connections of the previous process may still occupy the address.
    socket.set_reuseaddr(true)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        set_ipv6_v6only(&socket, false)?;
    }
    socket.bind(address)?;
    socket.listen(backlog)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn wildcard_covers_all_address_families_of_the_host() {
        let listener = listen("0.0.0.0:0", 8).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(TcpStream::connect(("127.0.0.1", port)).await.is_ok());
        assert_eq!(TcpStream::connect(("::1", port)).await.is_ok(), listen("[::1]:0", 8).await.is_ok());
    }
}
