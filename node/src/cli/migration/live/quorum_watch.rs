//! Observes when the followers of ZooKeeper end, after which its leader can commit nothing.
//!
//! It keeps a connection to the client port of each. A follower counts as stopped if that one
//! closes and no new one opens. Silence never counts, because it may be a partition.
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use proto::server_line::{ServerLine, is_wildcard, with_brackets};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::old_ensemble::Servers;

/// Longest wait for a connection. The address of a stopped container refuses nothing.
pub(super) const CONNECT_WAIT: Duration = Duration::from_millis(400);

/// ZooKeeper closes a connection without a session after ten seconds, so it is renewed earlier.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// Age at which a connection that could not be renewed is given up. Its end by ZooKeeper's limit
/// must not count as the end of the follower.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(6);

/// How often to look whether a stopped follower has returned.
const RETURN_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FollowerState {
    Running,
    Stopped(Instant),
    /// It has dropped its clients and runs on, or again. It may follow another leader.
    Disturbed,
    /// It accepts no connections, and has not closed the old one.
    Silent,
}

/// Watches the followers until it is dropped.
pub(super) struct QuorumWatch {
    followers: BTreeMap<u64, Arc<Mutex<FollowerState>>>,
    /// The number of stopped followers that leaves no majority.
    needed: usize,
    _tasks: JoinSet<()>,
}

impl QuorumWatch {
    /// Connects to the followers. `port` is the client port of those whose line has none.
    ///
    /// # Errors
    /// Too few can be reached to see the end of the majority.
    pub(super) async fn start(voters: &Servers, leader: u64, port: Option<u16>) -> Result<Self> {
        let (mut followers, mut tasks, mut unreachable) = (BTreeMap::new(), JoinSet::new(), Vec::new());
        for (id, line) in voters.iter().filter(|(id, _)| **id != leader) {
            let addresses = client_addresses(line, port);
            let Some((address, stream)) = connect_to_any(&addresses).await else {
                unreachable.extend(addresses);
                continue;
            };
            let state = followers.entry(*id).or_insert_with(|| Arc::new(Mutex::new(FollowerState::Running)));
            tasks.spawn(watch(address, stream, state.clone()));
        }
        let needed = voters.len().div_ceil(2);
        ensure!(followers.len() >= needed, "the followers at {} do not answer", unreachable.join(", "));
        Ok(Self { followers, needed, _tasks: tasks })
    }

    /// The ids of the watched followers.
    pub(super) fn followers(&self) -> Vec<u64> {
        self.followers.keys().copied().collect()
    }

    /// The time since which no majority runs; `None` while one may.
    ///
    /// # Errors
    /// A follower has restarted or left its leader, or too few answer.
    pub(super) fn lost_at(&self) -> Result<Option<Instant>> {
        let (mut times, mut watched) = (Vec::new(), self.followers.len());
        for (id, state) in &self.followers {
            match *state.lock() {
                FollowerState::Running => {}
                FollowerState::Stopped(at) => times.push(at),
                FollowerState::Disturbed => anyhow::bail!("server {id} has restarted or left its leader"),
                FollowerState::Silent => {
                    watched -= 1;
                    ensure!(watched >= self.needed, "server {id} does not answer");
                }
            }
        }
        times.sort_unstable();
        Ok(times.get(self.needed - 1).copied())
    }
}

async fn watch(address: String, mut stream: TcpStream, state: Arc<Mutex<FollowerState>>) {
    let mut opened_at = Instant::now();
    while timeout(RENEW_INTERVAL, stream.read_u8()).await.is_err() {
        if let Some(next) = connect(&address).await {
            opened_at = Instant::now();
            // After a four-letter word, ZooKeeper logs no warning about the closed connection.
            let _ = std::mem::replace(&mut stream, next).write_all(b"ruok").await;
        } else if opened_at.elapsed() >= CONNECTION_AGE_MAX {
            *state.lock() = FollowerState::Silent;
            return;
        }
    }
    let closed_at = Instant::now();
    loop {
        match connect(&address).await {
            None => {
                *state.lock() = FollowerState::Stopped(closed_at);
                sleep(RETURN_INTERVAL).await;
            }
            // A process that ends may accept one more connection, and closes it at once.
            Some(mut again) => {
                if timeout(RETURN_INTERVAL, again.read_u8()).await.is_err() {
                    *state.lock() = FollowerState::Disturbed;
                    return;
                }
                sleep(Duration::from_millis(5)).await;
            }
        }
    }
}

/// The client port at the host of the quorum port, and at its own host if the line names another.
/// A loopback address there would lead to this host instead.
fn client_addresses(line: &ServerLine, port: Option<u16>) -> Vec<String> {
    let (client, host) = (line.client.as_ref().or(line.secure.as_ref()), &line.address().host);
    let port = client.map(|client| client.port).or(port).unwrap_or(2181);
    let is_local = |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let own_host = client.map(|client| &client.host);
    let own_host = own_host.filter(|own| *own != host && !is_wildcard(own) && !is_local(own));
    [host].into_iter().chain(own_host).map(|host| format!("{}:{port}", with_brackets(host))).collect()
}

async fn connect_to_any(addresses: &[String]) -> Option<(String, TcpStream)> {
    for address in addresses {
        if let Some(stream) = connect(address).await {
            return Some((address.clone(), stream));
        }
    }
    None
}

async fn connect(address: &str) -> Option<TcpStream> {
    timeout(CONNECT_WAIT, TcpStream::connect(address)).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn client_port_is_also_tried_at_its_own_host() {
        for (client, expected) in [
            ("", "zoo1:2199"),
            (";2182", "zoo1:2182"),
            (";127.0.0.1:2182", "zoo1:2182"),
            (";front1:2182", "zoo1:2182 front1:2182"),
        ] {
            let line = ServerLine::parse(&format!("zoo1:2888:3888{client}")).unwrap();
            assert_eq!(client_addresses(&line, Some(2199)).join(" "), expected);
        }
    }

    #[tokio::test]
    async fn follower_that_accepts_no_connections_is_reported_and_not_taken_for_stopped() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let stream = TcpStream::connect(&address).await.unwrap();
        let _open = listener.accept().await.unwrap();
        drop(listener);
        let state = Arc::new(Mutex::new(FollowerState::Running));
        watch(address, stream, state.clone()).await;
        assert_eq!(*state.lock(), FollowerState::Silent);
    }
}
