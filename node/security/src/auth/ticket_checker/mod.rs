//! Checks Kerberos tokens in the child process `corral-kerberos`.
//!
//! One thread passes the tokens to the [`child`], one at a time, and replaces a child that has
//! exited or hangs. The threads that serve clients therefore never block on a keytab or on the
//! Kerberos library.
//!
//! A token that cannot be checked is retried until its client times out and moves to another
//! member. No other response is safe: clients abandon their session after an authentication error,
//! and kazoo does so even if the connection merely closes during its login.
//!
//! A check takes this path:
//!
//! 1. [`TicketChecker::ask`] makes attempts until the child accepts or refuses the token.
//! 2. Each attempt queues a [`Job`] for the thread, and waits for its result.
//! 3. The thread ([`run`]) makes sure that a child is running, and executes the job.
//!
//! The Kerberos library records each token in a *replay cache*, and refuses one that it has seen.
mod child;
mod krb5_conf;

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
pub use child::TicketLogin;
use child::{Child, NoAnswer};
use kerberos::protocol::{Accepted, Failure, Refusal, Request, Service};
use node_config::{AuthConfig, KerberosConfig, SaslConfig};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use proto::limits::KERBEROS_QUEUE_MAX;
use runtime::log_limiter::LogLimiter;
use rustix::fs::{MemfdFlags, memfd_create};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// The variables by which an operator chooses another replay cache.
const REPLAY_CACHE_VARIABLES: [&str; 3] = ["KRB5RCACHENAME", "KRB5RCACHETYPE", "KRB5RCACHEDIR"];

/// The pause before a token is retried. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// How often the member sends a probe token.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Checks tokens. The thread and its child end when this is dropped.
pub struct TicketChecker {
    jobs: mpsc::Sender<Job>,
    /// Counts the attempts that could neither accept nor refuse a token.
    unchecked: Counter,
    /// When the current run of failed attempts began. An answer from the child resets it.
    failing_since: Mutex<Option<Instant>>,
    log_limiter: LogLimiter<String>,
}

/// Sends a request to the child and passes the answer on. If no child could be started, the job
/// receives the reason instead.
type Job = Box<dyn FnOnce(Result<&mut Child, &str>) -> Result<(), NoAnswer> + Send>;

/// The result of one attempt. The outer error means that the child did not answer. The inner one is
/// its answer that the token is invalid, or cannot be checked now.
type Attempt<T> = Result<Result<T, Failure>, NoAnswer>;

impl TicketChecker {
    /// Checks at startup that clients can log in, if Kerberos is configured. This blocks.
    ///
    /// # Errors
    /// As [`Self::find_service`]. If there are password users, the error is only logged as a
    /// warning, because they can still log in.
    pub fn check(config: &AuthConfig) -> anyhow::Result<()> {
        let Some(sasl) = &config.sasl else { return Ok(()) };
        match Self::find_service(sasl) {
            Ok(None) => {}
            Ok(Some(Service { principal, default_realm })) => {
                tracing::info!(principal, default_realm, "clients can log in by Kerberos");
            }
            Err(error) if sasl.users.is_empty() => return Err(error.context("Kerberos")),
            Err(error) => {
                tracing::warn!(cause = format!("{error:#}"), "only clients with a password can log in");
            }
        }
        Ok(())
    }

    /// Starts a temporary child to look up the member's principal and default realm. Returns `None`
    /// if Kerberos is not configured. This blocks.
    ///
    /// # Errors
    /// Names what is missing: the program, the library, the member's key or the default realm.
    pub fn find_service(sasl: &SaslConfig) -> anyhow::Result<Option<Service>> {
        let Some(kerberos) = &sasl.kerberos else { return Ok(None) };
        let (_, Service { principal, default_realm }) = Child::start(kerberos, None)?;
        let default_realm = kerberos.default_realm.clone().or(default_realm);

        let needs_realm = (sasl.strip_host || sasl.strip_realm) && sasl.auth_to_local.has_default_rule();
        ensure!(
            default_realm.is_some() || !needs_realm,
            "the library finds no `default_realm` in krb5.conf, so the rule DEFAULT would shorten no \
             principal: set `java.security.krb5.conf` or `java.security.krb5.realm`"
        );

        Ok(Some(Service { principal, default_realm }))
    }

    /// Starts the thread; `None` if Kerberos is not configured. `unchecked` counts failed attempts.
    pub fn start(config: &AuthConfig, unchecked: Counter) -> Option<Self> {
        let config = config.sasl.as_ref()?.kerberos.clone()?;
        let (sender, jobs) = mpsc::channel(KERBEROS_QUEUE_MAX);
        if let Err(error) =
            std::thread::Builder::new().name("kerberos".to_owned()).spawn(move || run(&config, jobs))
        {
            tracing::error!(%error, "cannot start the thread for Kerberos, so no ticket is checked");
        }

        Some(Self {
            jobs: sender,
            unchecked,
            failing_since: Mutex::default(),
            log_limiter: LogLimiter::default(),
        })
    }

    /// Periodically sends an invalid token, so that the loss and the return of the keytab are
    /// noticed even if no client logs in. Runs until it is cancelled.
    pub async fn probe(&self) {
        loop {
            sleep(PROBE_INTERVAL).await;
            let _ = timeout(PROBE_INTERVAL, self.accept(&[0], &[])).await;
        }
    }

    /// How long token checks have been failing.
    pub fn failing_for(&self) -> Duration {
        self.failing_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Checks the client's first token, and signs `offer`, the list of SASL security layers, for
    /// it.
    pub(super) async fn accept(&self, token: &[u8], offer: &[u8]) -> Result<Accepted, Refusal> {
        self.ask(Request::Accept { token: token.to_vec(), offer: offer.to_vec() }).await
    }

    /// Returns the message that the client of this context has signed.
    pub(super) async fn unwrap(&self, context: Vec<u8>, token: &[u8]) -> Result<Vec<u8>, Refusal> {
        self.ask(Request::Unwrap { context, token: token.to_vec() }).await
    }

    /// Repeats the request, with growing pauses, until the child accepts or refuses it.
    async fn ask<T: DeserializeOwned + Send + 'static>(&self, request: Request) -> Result<T, Refusal> {
        let request = Arc::new(request);
        let mut pause = FIRST_PAUSE;
        let mut may_be_cached = false;

        loop {
            let attempt = self.attempt(request.clone()).await;
            if matches!(attempt, Ok(Ok(_) | Err(Failure::Refused(_)))) {
                *self.failing_since.lock() = None;
            }

            let cause = match attempt {
                Ok(Ok(answer)) => return Ok(answer),
                // A child may have put the token into the replay cache before it failed, so this
                // refusal may be wrong. Stay silent: the client gets a reliable answer to its next
                // token.
                Ok(Err(Failure::Refused(_))) if may_be_cached => return std::future::pending().await,
                Ok(Err(Failure::Refused(refusal))) => return Err(refusal),
                Ok(Err(Failure::Unchecked(cause))) => cause,
                Err(no_answer) => {
                    may_be_cached = true;
                    no_answer.to_string()
                }
            };

            self.unchecked.inc();
            self.failing_since.lock().get_or_insert_with(Instant::now);
            if self.log_limiter.allows(&cause) {
                tracing::warn!(cause, "cannot check Kerberos tickets: logins wait, and are tried again");
            }

            sleep(pause).await;
            pause = pause.saturating_mul(2);
        }
    }

    /// Passes the request to the child once.
    async fn attempt<T: DeserializeOwned + Send + 'static>(&self, request: Arc<Request>) -> Attempt<T> {
        let unchecked = |reason: &str| Ok(Err(Failure::Unchecked(reason.to_owned())));
        let (sender, attempt) = oneshot::channel();
        let job: Job = Box::new(move |child| {
            if sender.is_closed() {
                return Ok(());
            }
            let attempt: Attempt<T> = child.map_or_else(unchecked, |child| child.ask(&request));
            let outcome = attempt.as_ref().map(drop).map_err(|no_answer| *no_answer);
            // The client may have disconnected.
            let _ = sender.send(attempt);
            outcome
        });

        // A job that is not queued is dropped, and with it the sender.
        let _ = self.jobs.send(job).await;
        attempt.await.unwrap_or_else(|_| unchecked("the thread for Kerberos does not run"))
    }
}

/// Executes the jobs one at a time. A child that fails a job is replaced before the next one.
fn run(config: &KerberosConfig, mut jobs: mpsc::Receiver<Job>) {
    let replay_cache = create_replay_cache();
    let start = || Child::start(config, replay_cache.as_ref()).map(|(child, _)| child);
    let mut running = start().ok();

    while let Some(job) = jobs.blocking_recv() {
        let live_child = running.take().and_then(|mut child| child.is_running().then_some(child));
        match live_child.map_or_else(start, Ok) {
            Ok(mut child) => {
                if job(Ok(&mut child)).is_ok() {
                    running = Some(child);
                }
            }
            // One failed start fails the current attempt of every queued token.
            Err(error) => {
                let reason = format!("{error:#}");
                let waiting = jobs.len();
                let queued = std::iter::from_fn(|| jobs.try_recv().ok()).take(waiting);
                for job in [job].into_iter().chain(queued) {
                    let _ = job(Err(&reason));
                }
            }
        }
    }
}

/// Creates an in-memory replay cache that all children inherit, unless the operator has configured
/// another one. The cache outlives each child, and a full or slow disk cannot fail a login.
fn create_replay_cache() -> Option<OwnedFd> {
    if REPLAY_CACHE_VARIABLES.iter().any(|name| std::env::var_os(name).is_some()) {
        return None;
    }
    memfd_create("kerberos-replay-cache", MemfdFlags::empty())
        .inspect_err(
            |error| tracing::warn!(%error, "no replay cache in memory: Kerberos uses a file in /var/tmp"),
        )
        .ok()
}
