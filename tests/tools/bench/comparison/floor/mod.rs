//! Measures the floor: the lowest cost at which this machine can run a replicated store.
//!
//! The floor is three mock members that make only the necessary system calls. They answer
//! `corral bench` with replies of the right size. A write goes to the leader, is fsynced by a
//! majority, and is answered after the commit message, as in ZooKeeper and Corral. But each member
//! is one thread, with no tree, no checks and no fault tolerance. So a server's distance from the
//! floor is the cost of its own code.

mod clients;
mod member;

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, anyhow};
use harness::idle_sessions::take_all_file_descriptors;

use crate::load::{self, LoadOptions};
use crate::results::Measured;
use member::Member;

/// Runs a load of `corral bench` against new members.
pub(crate) fn measure(load: LoadOptions, reported: &str) -> Result<Measured> {
    take_all_file_descriptors();

    let (to_first, first) = connected_pair()?;
    let (to_second, second) = connected_pair()?;
    // The leader is last, as in the addresses of the real servers.
    let members = [
        Member::follower(1, first)?,
        Member::follower(2, second)?,
        Member::leader(3, [to_first, to_second])?,
    ];
    let addresses: Vec<SocketAddr> = members.iter().map(Member::address).collect::<Result<_, _>>()?;

    let stop = &AtomicBool::new(false);
    let (outcome, syncs) = std::thread::scope(|scope| {
        let threads = members.map(|member| scope.spawn(move || member.run(stop)));
        let outcome = load::run(load, &addresses, &[]);
        stop.store(true, Ordering::SeqCst);
        let mut syncs = 0;
        for thread in threads {
            syncs += thread.join().map_err(|_| anyhow!("a member panicked"))?.context("run a member")?;
        }
        anyhow::Ok((outcome?, syncs))
    })?;

    let figures = outcome.operation(reported)?.figures().into();
    Ok(Measured { figures, syncs, raw: outcome.raw, ..Measured::default() })
}

fn connected_pair() -> Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let outgoing = TcpStream::connect(listener.local_addr()?)?;
    Ok((outgoing, listener.accept()?.0))
}
