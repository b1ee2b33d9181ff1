//! Sends a command's requests in pipelined batches, and moves its session if a server fails.
//!
//! A *window* is a group of separate requests that are sent before any reply is read. A *batch* is
//! a group of writes that go into one multi. If the connection is lost, the whole window is sent
//! again on a new one, so a write may arrive twice. Callers that use [`Client::session`] directly
//! get no such retry.
use std::iter::Peekable;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use bytes::Bytes;
use proto::Op;
use proto::jute::reply::read_multi_failure;
use proto::op::MULTI_HEADER_BYTES;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::target::{join, without_chroot};
use crate::cli::output::print_note;
use crate::cli::reason::Reason;
use crate::cli::session::{Servers, Session};

/// The most operations in one multi, as in zkCli's `deleteall`. Other clients wait while it is
/// applied.
pub(super) const BATCH_OPERATIONS_MAX: usize = 1_000;

/// Multis do not shrink below this size, even for a server with a low `jute.maxbuffer`.
const BATCH_BYTES_MIN: usize = 512;

/// The size limit of a multi, chosen so that it does not hold up other clients.
const BATCH_BYTES_MAX: usize = 128 << 10;

/// The most request bytes to send before reading the replies. They must fit into the socket
/// buffers, because a server stops reading while its replies go unread.
const WINDOW_BYTES_MAX: usize = 32 << 10;

/// How many times the same requests are sent, each time on a new connection.
const ATTEMPTS_MAX: usize = 5;

/// How long a command tries to reconnect before it gives up.
const RECONNECT_WAIT: Duration = Duration::from_secs(60);

/// The pause between two rounds of reconnection attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The body of a reply, or its error code.
pub(super) type Reply = Result<Bytes, i32>;

/// A session, and the servers on which it can continue.
pub(super) struct Client {
    pub(super) servers: Servers,
    pub(super) session: Session,
    /// The number of lost connections. If it grows during a write, the write may have been sent
    /// twice.
    pub(super) lost_connections: usize,
    /// Describes what would be left behind if the command failed now. It is added to any error.
    pub(super) unfinished: Option<String>,
}

/// Runs `work` in a new session, until it ends or a signal arrives, and then closes the session.
pub(super) async fn with_client<T>(
    servers: Servers,
    work: impl AsyncFnOnce(&mut Client) -> Result<T>,
) -> Result<T> {
    let mut client = Client::open(servers).await?;
    let result = tokio::select! {
        result = work(&mut client) => result,
        stopped = stop_signal() => stopped.and(Err(anyhow!("interrupted"))),
    };

    client.session.close().await;
    match client.unfinished {
        Some(unfinished) => result.context(unfinished),
        None => result,
    }
}

/// Completes at Ctrl-C or `SIGTERM`.
pub(super) async fn stop_signal() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        _ = terminate.recv() => Ok(()),
    }
}

impl Client {
    /// Opens a session that sees all earlier writes.
    pub(super) async fn open(servers: Servers) -> Result<Self> {
        let mut session = servers.open_session().await?;
        // Sync, because the previous command may have written through another server.
        session.call(servers.address(&session), &Op::sync("/")).await?;
        Ok(Self { servers, session, lost_connections: 0, unfinished: None })
    }

    /// Prepends the chroot to a path from the command line.
    pub(super) fn full_path(&self, path: &str) -> String {
        join(&self.servers.chroot, path)
    }

    /// Strips the chroot from a path, for output.
    pub(super) fn shown_path<'a>(&self, path: &'a str) -> &'a str {
        without_chroot(&self.servers.chroot, path)
    }

    /// Sends a request, and sends it again if its connection is lost.
    pub(super) async fn call(&mut self, request: &Op) -> Result<Reply> {
        self.call_window(std::slice::from_ref(request)).await?.pop().context("no reply")
    }

    /// Like [`Self::call`], but pipelines many requests.
    pub(super) async fn call_all(&mut self, requests: impl IntoIterator<Item = Op>) -> Result<Vec<Reply>> {
        let mut requests = requests.into_iter().peekable();
        let mut replies = Vec::new();
        while let Some(window) = next_batch(&mut requests, WINDOW_BYTES_MAX) {
            replies.extend(self.call_window(&window).await?);
        }
        Ok(replies)
    }

    /// Performs the writes atomically. If one fails, returns its index and error code.
    pub(super) async fn transact(&mut self, writes: &[Op]) -> Result<Option<(usize, i32)>> {
        // Send a single write as it is: a multi would add bytes to a value that may be near the
        // limit.
        if let [write] = writes {
            return Ok(self.call(write).await?.err().map(|code| (0, code)));
        }
        match self.call(&Op::multi(writes)).await? {
            Ok(body) => Ok(read_multi_failure(body)?),
            Err(code) => Ok(Some((0, code))),
        }
    }

    /// Whether the server accepts a request body of this size. A server does not reveal its
    /// `jute.maxbuffer`, and just closes the connection above it, so this probes with a padded
    /// read.
    pub(super) async fn accepts(&mut self, bytes: usize) -> Result<bool> {
        // Try twice, because the first connection may break for an unrelated reason.
        for _ in 0..2 {
            if self.session.connection.call(&Op::exists("/", false).padded(bytes)).await.is_ok() {
                return Ok(true);
            }
            self.reconnect().await?;
        }
        Ok(false)
    }

    /// Finds a size for multis that the server accepts, and that does not hold up other clients.
    pub(super) async fn batch_bytes(&mut self) -> Result<usize> {
        let mut bytes = BATCH_BYTES_MAX;
        while bytes > BATCH_BYTES_MIN && !self.accepts(bytes).await? {
            bytes /= 4;
        }
        Ok(bytes)
    }

    /// Keeps the session alive while the command does other work.
    pub(super) async fn while_idle<T>(&mut self, work: impl Future<Output = T>) -> T {
        let ping = async {
            // Ignore errors: the next request replaces a lost connection.
            let _ = self.session.connection.next_event().await;
            std::future::pending().await
        };
        tokio::select! {
            result = work => result,
            never = ping => never,
        }
    }

    /// Continues the same session on any server after `error`, and sends `first` there. Retries
    /// until a server answers, because only a server knows whether the session has expired.
    /// `consequence` says in the error what an expiry means.
    pub(super) async fn resume(
        &mut self,
        error: &anyhow::Error,
        first: &Op,
        consequence: &str,
    ) -> Result<()> {
        print_note(format_args!("{}: {error:#}", self.servers.address(&self.session)));
        let resume = self.session.connection.resume_request();

        loop {
            if let Ok(resumed) = self.servers.connect(self.session.server + 1, Some(&resume)).await {
                self.session =
                    resumed.with_context(|| format!("the session has expired, so {consequence}"))?;
                if let Ok(Ok(_)) = self.session.connection.call(first).await {
                    let address = self.servers.address(&self.session);
                    print_note(format_args!("session {} continues on {address}", resume.session));
                    return Ok(());
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Sends the requests together. Repeats them on a new connection, up to [`ATTEMPTS_MAX`] times
    /// in all.
    async fn call_window(&mut self, requests: &[Op]) -> Result<Vec<Reply>> {
        let losses_max = self.lost_connections + ATTEMPTS_MAX - 1;
        loop {
            match self.session.connection.call_all(requests).await {
                Ok(replies) => return Ok(replies),
                Err(_) if self.lost_connections < losses_max => self.reconnect().await?,
                Err(error) => {
                    return Err(error.context(Reason::ConnectionLoss.with("each connection is lost")));
                }
            }
        }
    }

    /// Resumes the session on any server. Afterwards, each request of the old connection has either
    /// been applied or never will be.
    async fn reconnect(&mut self) -> Result<()> {
        self.lost_connections += 1;
        let resume = self.session.connection.resume_request();
        let deadline = Instant::now() + RECONNECT_WAIT;
        let mut is_reported = false;

        loop {
            let attempt = async {
                let mut session = match self.servers.connect(self.session.server + 1, Some(&resume)).await? {
                    Some(session) => session,
                    // These commands own no znodes or watches, so a new session is just as good.
                    None => self.servers.open_session().await?,
                };
                session.call("sync", &Op::sync("/")).await?;
                anyhow::Ok(session)
            };

            match attempt.await {
                Ok(session) => {
                    self.session = session;
                    return Ok(());
                }
                Err(error) if Instant::now() > deadline => {
                    return Err(error.context(Reason::ConnectionLoss.with("the connection is lost")));
                }
                Err(_) => {
                    if !std::mem::replace(&mut is_reported, true) {
                        print_note(format_args!(
                            "no server is responding; retrying for {} s",
                            RECONNECT_WAIT.as_secs()
                        ));
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

/// Takes as many requests as fit into a multi of `bytes_max`, but at least one.
pub(super) fn next_batch(
    requests: &mut Peekable<impl Iterator<Item = Op>>,
    bytes_max: usize,
) -> Option<Vec<Op>> {
    let size = |request: &Op| MULTI_HEADER_BYTES + request.body.len();
    let mut batch = vec![requests.next()?];
    let mut bytes = MULTI_HEADER_BYTES + size(&batch[0]);
    while batch.len() < BATCH_OPERATIONS_MAX
        && let Some(request) = requests.next_if(|request| bytes + size(request) <= bytes_max)
    {
        bytes += size(&request);
        batch.push(request);
    }
    Some(batch)
}
