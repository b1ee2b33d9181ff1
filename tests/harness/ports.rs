//! Reserves ports that no other test uses at the same time.
//!
//! The ports are below the kernel's range for outgoing connections. Otherwise the kernel could
//! assign the port of a stopped member to a client that dials it. The client would connect to
//! itself, and the member could not start again.

use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use anyhow::{Context, Result, bail};

const FIRST: u16 = 12_000;
const PORTS_IN_RANGE: u16 = 32;
const RANGES: u16 = 600;

/// A reserved range of ports. An abstract Unix socket named after the range locks out other tests.
/// Unlike a locked file, it leaves nothing behind that belongs to one user.
#[derive(Debug)]
pub struct PortRange {
    free: Vec<u16>,
    _lock: UnixDatagram,
}

impl PortRange {
    /// Reserves a range and selects its free ports.
    ///
    /// # Errors
    /// If every range is in use.
    pub fn reserve() -> Result<Self> {
        let start = fastrand::u16(..RANGES);
        for range in (0..RANGES).map(|offset| (start + offset) % RANGES) {
            let name = SocketAddr::from_abstract_name(format!("corral-test-ports-{range}"))?;
            let Ok(lock) = UnixDatagram::bind_addr(&name) else { continue };

            let first = FIRST + range * PORTS_IN_RANGE;
            let free: Vec<u16> = (first..first + PORTS_IN_RANGE).filter(|port| is_free(*port)).collect();
            if free.len() > usize::from(PORTS_IN_RANGE) / 2 {
                return Ok(Self { free, _lock: lock });
            }
        }
        bail!("no free range of ports between {FIRST} and {}", FIRST + RANGES * PORTS_IN_RANGE);
    }

    /// Takes the next free port.
    ///
    /// # Errors
    /// If no port is left.
    pub fn take(&mut self) -> Result<u16> {
        self.free.pop().context("no port is left in the reserved range")
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_ranges_do_not_overlap() {
        let one = PortRange::reserve().unwrap();
        let two = PortRange::reserve().unwrap();
        assert!(!one.free.is_empty());
        assert!(one.free.iter().all(|port| !two.free.contains(port)));
    }
}
