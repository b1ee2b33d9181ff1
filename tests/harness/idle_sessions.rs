//! Keeps thousands of idle sessions open on a few threads.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use crate::codes::NODE_EXISTS;
use crate::connection::{AsyncConnection, ConnectRequest, ConnectionLost, Packet, SessionLost};
use crate::lock;
use crate::op::flags;
use crate::watches::{ReconnectBehavior, Watch};
use crate::{Op, wait};

/// Limit for connect requests in flight.
const CONNECTS_IN_FLIGHT_MAX: usize = 300;

/// Delay before a session tries the next member.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Number of sessions in this process, over all instances.
static TOTAL_SESSIONS: AtomicUsize = AtomicUsize::new(0);

/// Options of the sessions.
#[derive(Clone, Debug)]
pub struct IdleSessionOptions {
    /// Number of sessions.
    pub sessions: usize,
    /// Requested session timeout in milliseconds.
    pub timeout_ms: i32,
    /// Parent of the ephemeral znodes. Each session creates one, named `e` and its number.
    /// `None` for no znodes.
    pub ephemerals_parent: Option<String>,
    /// Number of missing znodes that each session watches. It sets them again at each reconnect.
    pub watches: usize,
}

/// Idle sessions. Dropping it closes their connections.
#[derive(Debug)]
pub struct IdleSessions {
    runtime: Option<Runtime>,
    shared: Arc<IdleSessionsState>,
}

#[derive(Debug)]
struct IdleSessionsState {
    options: IdleSessionOptions,
    members: Vec<SocketAddr>,
    connect_permits: Semaphore,
    connected: AtomicUsize,
    expired: AtomicUsize,
    connections_lost: AtomicUsize,
    longest_disconnect: Mutex<Duration>,
    /// Sessions whose task has panicked, which happens when a member breaks a rule of the wire.
    panicked: AtomicUsize,
}

impl IdleSessions {
    /// Opens the sessions without waiting for them. Each one first connects to a member of `first`
    /// and tries `members` in turn after a disconnect.
    ///
    /// # Panics
    /// If the limit for open files is too low.
    pub fn start(options: &IdleSessionOptions, first: &[SocketAddr], members: &[SocketAddr]) -> Self {
        let limit = take_all_file_descriptors();
        let total = TOTAL_SESSIONS.fetch_add(options.sessions, Ordering::SeqCst) + options.sessions;
        assert!(
            limit > total as u64 + 500,
            "{total} sessions need more than the limit of {limit} open files"
        );

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("start a runtime for idle sessions");
        let shared = Arc::new(IdleSessionsState {
            options: options.clone(),
            members: members.to_vec(),
            connect_permits: Semaphore::new(CONNECTS_IN_FLIGHT_MAX),
            connected: AtomicUsize::new(0),
            expired: AtomicUsize::new(0),
            connections_lost: AtomicUsize::new(0),
            longest_disconnect: Mutex::default(),
            panicked: AtomicUsize::new(0),
        });

        for number in 0..options.sessions {
            let first = first[number % first.len()];
            let session = IdleSession {
                shared: shared.clone(),
                number,
                request: ConnectRequest::new(options.timeout_ms),
                has_ephemeral: false,
            };
            let task = runtime.spawn(session.run(first));

            let shared = shared.clone();
            runtime.spawn(async move {
                if task.await.is_err_and(|error| error.is_panic()) {
                    shared.panicked.fetch_add(1, Ordering::SeqCst);
                }
            });
        }

        Self { runtime: Some(runtime), shared }
    }

    /// Number of connected sessions that also have their ephemeral znode.
    pub fn connected(&self) -> usize {
        self.shared.connected.load(Ordering::SeqCst)
    }

    /// Number of sessions that were reported as expired.
    pub fn expired(&self) -> usize {
        self.shared.expired.load(Ordering::SeqCst)
    }

    /// Number of connections that broke.
    pub fn connections_lost(&self) -> usize {
        self.shared.connections_lost.load(Ordering::SeqCst)
    }

    /// Longest time that a session was disconnected since the last call.
    pub fn longest_disconnect(&self) -> Duration {
        std::mem::take(&mut *lock(&self.shared.longest_disconnect))
    }

    /// Waits until all sessions are connected.
    ///
    /// # Panics
    /// If this takes too long, or a session expires.
    #[track_caller]
    pub fn wait_until_connected(&self) {
        let total = self.shared.options.sessions;
        wait::until("all idle sessions were connected", || {
            assert_eq!(self.expired(), 0, "number of expired sessions");
            (self.connected() == total).then_some(())
        });
    }

    /// Closes all connections. The sessions do not reconnect.
    pub fn disconnect_all(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(Duration::from_secs(10));
        }
    }
}

impl Drop for IdleSessions {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        TOTAL_SESSIONS.fetch_sub(self.shared.options.sessions, Ordering::SeqCst);

        let panicked = self.shared.panicked.load(Ordering::SeqCst);
        assert!(
            panicked == 0 || std::thread::panicking(),
            "{panicked} idle sessions have panicked; see above"
        );
    }
}

/// Raises the limit for open files to the hard limit and returns it.
pub fn take_all_file_descriptors() -> u64 {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // If this fails, the returned limit shows it.
    let _refused = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// One idle session. It is not a [`Session`](crate::Session), because that would need a thread.
struct IdleSession {
    shared: Arc<IdleSessionsState>,
    number: usize,
    /// The next connect request.
    request: ConnectRequest,
    /// Whether its ephemeral znode exists.
    has_ephemeral: bool,
}

impl IdleSession {
    async fn run(mut self, first: SocketAddr) {
        let shared = self.shared.clone();
        let others = shared.members.iter().cycle().skip(self.number % shared.members.len() + 1);
        let mut disconnected_at = Instant::now();

        for address in [&first].into_iter().chain(others) {
            let mut connection = match self.connect(*address).await {
                Ok(Ok(connection)) => connection,
                Ok(Err(_lost)) => {
                    shared.expired.fetch_add(1, Ordering::SeqCst);
                    return;
                }
                Err(ConnectionLost) => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            {
                let mut longest = lock(&shared.longest_disconnect);
                *longest = disconnected_at.elapsed().max(*longest);
            }

            // Spread the pings of all sessions over time.
            let timeout = self.request.timeout();
            let first_ping_at = Instant::now() + timeout.mul_f64(fastrand::f64() / 3.0);
            let note_zxid = |packet| {
                if let Packet::Reply(reply) = packet {
                    self.request.last_zxid = self.request.last_zxid.max(reply.zxid);
                }
            };

            shared.connected.fetch_add(1, Ordering::SeqCst);
            connection.keep_alive(timeout, first_ping_at, note_zxid).await;
            shared.connected.fetch_sub(1, Ordering::SeqCst);
            shared.connections_lost.fetch_add(1, Ordering::SeqCst);
            disconnected_at = Instant::now();
        }
    }

    /// Connects, creates the ephemeral znode if it is missing, and sets the watches. The outer
    /// error means that this attempt has failed, and the inner one that the session has ended.
    async fn connect(
        &mut self,
        address: SocketAddr,
    ) -> Result<Result<AsyncConnection<TcpStream>, SessionLost>, ConnectionLost> {
        let shared = self.shared.clone();
        let _permit = shared.connect_permits.acquire().await;

        // A frozen member accepts the connection and never answers.
        let deadline = Instant::now() + self.request.timeout() / 3;
        let Ok(Ok(stream)) = timeout_at(deadline, TcpStream::connect(address)).await else {
            return Err(ConnectionLost);
        };
        stream.set_nodelay(true).or(Err(ConnectionLost))?;
        let (mut connection, response) =
            AsyncConnection::connect(stream, &self.request, deadline - Instant::now()).await?;
        if let Err(lost) = self.request.accept(&response) {
            return Ok(Err(lost));
        }

        let parent = shared.options.ephemerals_parent.as_ref().filter(|_| !self.has_ephemeral);
        let create =
            parent.map(|parent| Op::create(&format!("{parent}/e{}", self.number), b"", flags::EPHEMERAL));
        let path = |number| format!("/missing/{:x}-{number}", self.request.session);
        let paths: Vec<String> = (0..shared.options.watches).map(path).collect();
        let watches = paths.iter().map(|path| (Watch::Exists, path.as_str()));
        let list = ReconnectBehavior::SetWatches.request(self.request.last_zxid, watches);

        for op in [create, list].into_iter().flatten() {
            let reply = connection.call(&op, deadline).await?;
            self.request.last_zxid = self.request.last_zxid.max(reply.zxid);
            // The znode may have been created over a connection that broke before the reply.
            if reply.err != 0 && reply.err != NODE_EXISTS {
                return Err(ConnectionLost);
            }
            self.has_ephemeral = true;
        }
        Ok(Ok(connection))
    }
}
