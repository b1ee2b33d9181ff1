//! Detects when the processes of ZooKeeper's voters exit.
//!
//! A member may take over from ZooKeeper only if it has seen these exits, so the watch sends them
//! as events to the [proof](super::proof). It keeps an idle connection to the client port of each
//! voter, and tells three cases apart:
//!
//! | observation | event |
//! |---|---|
//! | the connection is closed, and no new one can be opened | `ServerDown`, after each probe |
//! | the connection is closed, and a new one stays open | `ServerReturned` |
//! | the connection stays open, but new ones are refused | `ServerSilent` |
//!
//! A process with a large heap takes seconds to exit. Meanwhile its clients fill its listen queue,
//! so new connections time out. That alone is no event.
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use proto::MemberId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::proof::Event;
use crate::old_servers::ServerState;
use crate::record::OldServer;

/// The connect timeout. The address of a stopped container drops connections instead of refusing
/// them.
const CONNECT_WAIT: Duration = Duration::from_millis(400);

/// ZooKeeper closes a connection without a session after ten seconds, so it is renewed earlier.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// The age from which the end of a connection that could not be renewed proves nothing, because
/// ZooKeeper may have closed it as idle.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(6);

/// Pause between two attempts to connect to a server that is down.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// An exiting process may accept one more connection. Only a connection that stays open this long
/// proves that the server is running.
const RUNNING_AFTER: Duration = Duration::from_millis(250);

/// Watches the voters until it is dropped.
pub(super) struct QuorumWatch {
    /// The followers that were reached.
    pub(super) followers: BTreeSet<MemberId>,
    pub(super) events: Receiver<Event>,
    _tasks: JoinSet<()>,
}

impl QuorumWatch {
    /// Connects to the voters among `servers`, whose leader has this epoch.
    ///
    /// # Errors
    /// Too few voters can be reached to detect the loss of the majority, two have the same address,
    /// or one does not follow this leader.
    pub(super) async fn start(
        servers: &BTreeMap<MemberId, OldServer>,
        leader: MemberId,
        epoch: u64,
    ) -> Result<Self> {
        let voters: Vec<_> = servers.iter().filter(|(_, server)| server.is_voter).collect();
        let connections = join_all(voters.iter().map(|(_, server)| connect_and_ask(&server.addresses))).await;

        let mut ids_by_address = BTreeMap::new();
        let mut tasks = JoinSet::new();
        let mut unreachable = Vec::new();
        let (sender, events) = mpsc::channel();
        let mut outside_quorum = None;
        for ((&id, server), connection) in voters.iter().copied().zip(connections) {
            let Some((address, stream, state)) = connection else {
                unreachable.push(format!("server {id} at {}", server.addresses.join(" or ")));
                continue;
            };

            // The exit of one process would otherwise count as the exit of several.
            if let Some(other) = ids_by_address.insert(stream.peer_addr()?, id) {
                bail!(
                    "the servers {other} and {id} both lead to {address}: add each client port to its \
                     server line in the copy of zoo.cfg, as `;PORT`, and start the member again"
                );
            }

            // From here on, a follower that leaves its leader closes the connection.
            let is_in_quorum = match state {
                ServerState::Serving { is_leader, epoch: its_epoch, .. } => {
                    is_leader == (id == leader) && its_epoch <= epoch
                }
                // A port with TLS does not show the state.
                ServerState::Unknown => true,
                ServerState::Closed | ServerState::NotServing | ServerState::Corral => false,
            };
            if !is_in_quorum && outside_quorum.is_none() {
                outside_quorum = Some(id);
            }

            tasks.spawn(
                ServerWatch { id, is_leader: id == leader, address, events: sender.clone() }.run(stream),
            );
        }

        if let Some(id) = outside_quorum {
            bail!("server {id} is not in the quorum of the leader {leader}: try again when it is");
        }

        let mut followers: BTreeSet<MemberId> = ids_by_address.into_values().collect();
        let has_leader = followers.remove(&leader);
        let can_see_loss_of_majority = followers.len() >= voters.len().div_ceil(2);
        ensure!(
            has_leader && can_see_loss_of_majority,
            "the end of {} cannot be seen, because there is no answer: start it, or open its client port",
            unreachable.join(" and ")
        );
        Ok(Self { followers, events, _tasks: tasks })
    }
}

/// The task for one voter.
struct ServerWatch {
    id: MemberId,
    is_leader: bool,
    address: String,
    events: Sender<Event>,
}

impl ServerWatch {
    /// Reports events until the server goes silent or returns. Either ends its watch.
    async fn run(self, mut stream: TcpStream) {
        let id = self.id;
        let last = loop {
            let Some(age) = self.wait_for_close(stream).await else { break Event::ServerSilent { id } };
            let (was_down, next) = self.wait_for_return(age >= CONNECTION_AGE_MAX).await;
            // A leader that steps down closes its connections, but keeps running.
            if was_down || !self.is_leader {
                break Event::ServerReturned { id };
            }
            stream = next;
        };
        let _ = self.events.send(last);
    }

    /// Waits until the server closes the connection, and returns its age. Returns `None` if the
    /// server refuses new connections instead.
    async fn wait_for_close(&self, mut stream: TcpStream) -> Option<Duration> {
        let mut opened_at = Instant::now();
        while timeout(RENEW_INTERVAL, stream.read_u8()).await.is_err() {
            match connect(&self.address).await {
                Ok(next) => {
                    opened_at = Instant::now();
                    // After a four-letter word, ZooKeeper logs no warning about the closed
                    // connection.
                    let _ = std::mem::replace(&mut stream, next).write_all(b"ruok").await;
                }
                Err(error)
                    if error.kind() != ErrorKind::TimedOut && opened_at.elapsed() >= CONNECTION_AGE_MAX =>
                {
                    return None;
                }
                Err(_) => {}
            }
        }
        Some(opened_at.elapsed())
    }

    /// Reports the server as down until a connection stays open. Returns whether it was down at
    /// all, and that connection. With `needs_refusal`, timeouts count only after a refused
    /// connection.
    async fn wait_for_return(&self, needs_refusal: bool) -> (bool, TcpStream) {
        let mut since = Instant::now();
        let mut was_down = false;
        loop {
            match connect(&self.address).await {
                Ok(mut stream) => {
                    if timeout(RUNNING_AFTER, stream.read_u8()).await.is_err() {
                        return (was_down, stream);
                    }
                }
                Err(error) if error.kind() == ErrorKind::TimedOut && needs_refusal && !was_down => {
                    since = Instant::now();
                }
                Err(_) => {
                    was_down = true;
                    let _ = self.events.send(Event::ServerDown { id: self.id, since, at: Instant::now() });
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    }
}

/// Connects to the first open address, and then queries the server's state.
async fn connect_and_ask(addresses: &[String]) -> Option<(String, TcpStream, ServerState)> {
    for address in addresses {
        if let Ok(stream) = connect(address).await {
            return Some((address.clone(), stream, ServerState::at(address).await));
        }
    }
    None
}

async fn connect(address: &str) -> io::Result<TcpStream> {
    timeout(CONNECT_WAIT, TcpStream::connect(address)).await?
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn voters_with_one_client_address_are_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = vec![listener.local_addr().unwrap().to_string()];
        let server = OldServer { host: String::new(), addresses, is_voter: true };
        let error = QuorumWatch::start(
            &[1, 2, 3].map(MemberId::new).map(|id| (id, server.clone())).into(),
            MemberId::new(3),
            1,
        )
        .await
        .err()
        .unwrap();
        assert!(error.to_string().starts_with("the servers 1 and 2 both lead to"), "{error}");
    }

    #[tokio::test]
    async fn follower_that_accepts_no_connections_is_reported_and_not_taken_for_stopped() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let stream = TcpStream::connect(&address).await.unwrap();
        let _open = listener.accept().await.unwrap();
        drop(listener);

        let (events, received) = mpsc::channel();
        ServerWatch { id: MemberId::new(1), is_leader: false, address, events }.run(stream).await;
        assert_eq!(received.iter().collect::<Vec<_>>(), [Event::ServerSilent { id: MemberId::new(1) }]);
    }
}
