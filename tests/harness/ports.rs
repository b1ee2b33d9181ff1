//! Reserves ports that no other test uses at the same time.
//!
//! The ports are below the kernel's range for outgoing connections. Otherwise the kernel could
//! assign the port of a stopped member to a client that dials it. The client would connect to
//! itself, and the member could not start again.

use std::fs::{File, OpenOptions};
use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result, bail};

const FIRST: u16 = 12_000;
const PORTS_IN_RANGE: u16 = 32;
const RANGES: u16 = 600;

/// A reserved range of ports. A locked file for each range keeps other tests away, in this process
/// and in others.
#[derive(Debug)]
pub struct PortRange {
    free: Vec<u16>,
    _lock_file: File,
}

impl PortRange {
    /// Reserves a range and selects its free ports.
    ///
    /// # Errors
    /// If every range is in use.
    pub fn reserve() -> Result<Self> {
        let directory = std::env::temp_dir().join("corral-test-ports");
        std::fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let start = fastrand::u16(..RANGES);
        for range in (0..RANGES).map(|offset| (start + offset) % RANGES) {
            // A file of another user cannot be opened. That user holds the range.
            let path = directory.join(range.to_string());
            let Ok(lock_file) = OpenOptions::new().create(true).append(true).open(path) else { continue };
            if lock_file.try_lock().is_err() {
                continue;
            }
            let first = FIRST + range * PORTS_IN_RANGE;
            let free: Vec<u16> = (first..first + PORTS_IN_RANGE).filter(|port| is_free(*port)).collect();
            if free.len() > usize::from(PORTS_IN_RANGE) / 2 {
                return Ok(Self { free, _lock_file: lock_file });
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
        let (one, two) = (PortRange::reserve().unwrap(), PortRange::reserve().unwrap());
        assert!(!one.free.is_empty());
        assert!(one.free.iter().all(|port| !two.free.contains(port)));
    }
}
