//! Opens listening sockets that are reachable at the same addresses as ZooKeeper's would be.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::task::Poll;

use rustix::net::sockopt::set_ipv6_v6only;
use tokio::net::{TcpListener, TcpSocket, TcpStream, ToSocketAddrs, lookup_host};

/// The hosts for which a certificate is valid.
pub trait HostNames: std::fmt::Display + Send + Sync {
    /// Whether this name or address is among them.
    fn contains(&self, host: &str) -> bool;
}

/// The listening sockets of a name: at least one, and at most one for each address family.
#[derive(Debug)]
pub struct ListeningSockets(Vec<TcpListener>);

impl ListeningSockets {
    /// Waits for a connection at any of the sockets. It is safe to cancel.
    ///
    /// # Errors
    /// Errors of the socket.
    pub async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        // Rotate the sockets, so that a busy one does not starve the other.
        self.0.rotate_left(1);
        poll_fn(|context| {
            let mut polls = self.0.iter().map(|socket| socket.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }

    /// One of the bound addresses: before the first connection, that of IPv4 if there is one.
    ///
    /// # Errors
    /// Errors of the socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0[0].local_addr()
    }

    /// All bound addresses.
    pub fn local_addrs(&self) -> Vec<SocketAddr> {
        self.0.iter().filter_map(|socket| socket.local_addr().ok()).collect()
    }
}

/// Listens on the first IPv4 address and the first IPv6 address of `name` that belong to this host,
/// because Java prefers IPv4 and the C library prefers IPv6. The IPv4 wildcard also covers IPv6, if
/// the host supports it. Up to `backlog` connections may wait to be accepted.
///
/// # Errors
/// If the name cannot be resolved, none of its addresses can be bound, or the port is in use.
pub async fn listen(name: impl ToSocketAddrs, backlog: u32) -> io::Result<ListeningSockets> {
    let (ipv4, ipv6): (Vec<_>, Vec<_>) = lookup_host(name).await?.partition(SocketAddr::is_ipv4);
    let mut last = io::Error::new(io::ErrorKind::AddrNotAvailable, "the host name has no address");
    let mut sockets: Vec<TcpListener> = Vec::new();

    for family in [ipv4, ipv6] {
        for mut address in family {
            // The kernel may have chosen the port.
            if let Some(first) = sockets.first() {
                address.set_port(first.local_addr()?.port());
            }
            match bind_dual_stack(address, backlog) {
                Ok(socket) => {
                    sockets.push(socket);
                    break;
                }
                // Otherwise some callers of this name would reach the other program.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
                Err(error) => last = error,
            }
        }
    }

    if sockets.is_empty() { Err(last) } else { Ok(ListeningSockets(sockets)) }
}

fn bind_dual_stack(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    if address.ip() == Ipv4Addr::UNSPECIFIED
        && let Ok(socket) = bind((Ipv6Addr::UNSPECIFIED, address.port()).into(), backlog)
    {
        return Ok(socket);
    }
    bind(address, backlog)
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
    use super::*;

    #[tokio::test]
    async fn wildcard_covers_all_address_families_of_the_host() {
        let listener = listen("0.0.0.0:0", 8).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(TcpStream::connect(("127.0.0.1", port)).await.is_ok());
        assert_eq!(TcpStream::connect(("::1", port)).await.is_ok(), listen("[::1]:0", 8).await.is_ok());
    }

    #[tokio::test]
    async fn name_is_reached_by_each_of_its_address_families() {
        // The first address belongs to no host, and a hosts file may repeat an address.
        let addresses =
            ["192.0.2.1:0", "[::1]:0", "127.0.0.1:0", "127.0.0.1:0"].map(|address| address.parse().unwrap());
        let mut sockets = listen(addresses.as_slice(), 8).await.unwrap();
        let port = sockets.local_addr().unwrap().port();
        let has_ipv6 = listen("[::1]:0", 8).await.is_ok();
        for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("::1")) {
            let client = TcpStream::connect((host, port)).await.unwrap();
            assert_eq!(sockets.accept().await.unwrap().1, client.local_addr().unwrap());
        }
    }

    #[tokio::test]
    async fn port_that_another_program_has_in_one_family_is_refused() {
        let other = listen("127.0.0.1:0", 8).await.unwrap();
        let taken = other.local_addr().unwrap();
        let addresses = [(Ipv6Addr::LOCALHOST, taken.port()).into(), taken];
        assert_eq!(listen(addresses.as_slice(), 8).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
