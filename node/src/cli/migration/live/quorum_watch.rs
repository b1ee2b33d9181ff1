//! Observes when the followers of ZooKeeper end, after which its leader can commit nothing.
//!
//! It keeps a connection to the client port of each. A follower counts as stopped if that one
//! closes and no new one opens. Silence never counts, because it may be a partition.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use node::config::with_brackets;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::old_ensemble::Servers;

/// Longest wait for a connection. The address of a stopped container refuses nothing.
pub(super) const CONNECT_WAIT: Duration = Duration::from_millis(400);

/// ZooKeeper closes a connection without a session after ten seconds, so it is renewed earlier.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// How often to look whether a stopped follower has returned.
const RETURN_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FollowerState {
    Running,
    Stopped(Instant),
    /// It has dropped its clients and runs on, or again. It may follow another leader.
    Disturbed,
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
            let port = line.client.as_ref().or(line.secure.as_ref()).map(|client| client.port).or(port);
            let address = format!("{}:{}", with_brackets(&line.address().host), port.unwrap_or(2181));
            let Some(stream) = connect(&address).await else {
                unreachable.push(address);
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
    /// A follower has restarted or left its leader.
    pub(super) fn lost_at(&self) -> Result<Option<Instant>> {
        let mut times = Vec::new();
        for (id, state) in &self.followers {
            match *state.lock() {
                FollowerState::Running => {}
                FollowerState::Stopped(at) => times.push(at),
                FollowerState::Disturbed => anyhow::bail!("server {id} has restarted or left its leader"),
            }
        }
        times.sort_unstable();
        Ok(times.get(self.needed - 1).copied())
    }
}

async fn watch(address: String, mut stream: TcpStream, state: Arc<Mutex<FollowerState>>) {
    while timeout(RENEW_INTERVAL, stream.read_u8()).await.is_err() {
        let Some(next) = connect(&address).await else { return };
        // After a four-letter word, ZooKeeper logs no warning about the closed connection.
        let _ = std::mem::replace(&mut stream, next).write_all(b"ruok").await;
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

async fn connect(address: &str) -> Option<TcpStream> {
    timeout(CONNECT_WAIT, TcpStream::connect(address)).await.ok()?.ok()
}
