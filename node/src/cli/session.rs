//! Opens a client session with any server of a connect string, with or without TLS.
//!
//! Every command that uses the client protocol connects here, so all accept the same logins.
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use clap::Args;
use node_remote::{RemoteConnection, SESSION_TIMEOUT, new_session};
use proto::Op;
use proto::request::ConnectRequest;
use tokio::time::timeout;

use super::login::{credentials, log_in};
use super::reason::{Reason, rejection};
use super::servers::{ConnectString, no_answer};
use super::stream::{Stream, open_stream};

/// How long to wait for one server to open a session.
const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// The largest request that a server accepts by default, without its header.
const FRAME_BYTES_DEFAULT: usize = (1 << 20) - 9;

/// How long to wait for the server to confirm that a session is closed.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

type Connection = RemoteConnection<Stream>;

/// How to log in at a client port.
#[derive(Debug, Args)]
pub(super) struct LoginOptions {
    /// `digest:USER:PASSWORD`, `sasl:USER:PASSWORD` or `kerberos` [default: $CORRAL_AUTH]
    #[arg(long, value_name = "CREDENTIALS", global = true)]
    pub(super) auth: Option<String>,

    /// Use TLS, with the stores in $CORRAL_TRUST_STORE and $CORRAL_KEY_STORE [default: $CORRAL_TLS]
    #[arg(long, global = true)]
    pub(super) tls: bool,
}

/// The servers of a connect string, and how to log in there.
pub(super) struct Servers {
    addresses: Vec<String>,
    /// Empty, or a path without a trailing slash.
    pub(super) chroot: String,
    uses_tls: bool,
    auth: String,
    /// The timeout that a new session asks for.
    pub(super) session_timeout: Duration,
}

/// A session, and the index of the server that it is connected to.
pub(super) struct Session {
    pub(super) connection: Connection,
    pub(super) server: usize,
}

impl Servers {
    pub(super) fn new(
        ConnectString { addresses, chroot, needs_tls, .. }: ConnectString,
        login: &LoginOptions,
    ) -> Self {
        Self {
            auth: credentials(login.auth.as_deref(), &addresses),
            addresses,
            chroot,
            uses_tls: login.tls || needs_tls,
            session_timeout: SESSION_TIMEOUT,
        }
    }

    /// Opens a new session on the first server that accepts one.
    pub(super) async fn open_session(&self) -> Result<Session> {
        // The `//` of a URL is parsed as the start of a chroot.
        ensure!(
            !self.chroot.starts_with("//"),
            Reason::Usage.with(
                "this command needs client ports, not a URL. They serve all commands, with CORRAL_TLS=true \
                 also over TLS"
            )
        );
        self.connect(0, None).await?.context("the server rejected the session")
    }

    /// Tries each server once, beginning with the one at `first`. Returns `None` if the session to
    /// resume has expired.
    pub(super) async fn connect(
        &self,
        first: usize,
        resume: Option<&ConnectRequest>,
    ) -> Result<Option<Session>> {
        let mut failures = Vec::new();
        for server in (first..first + self.addresses.len()).map(|at| at % self.addresses.len()) {
            let address = &self.addresses[server];
            let opened = timeout(CONNECT_WAIT, self.open(address, resume))
                .await
                .context("timed out while opening a session");
            match opened.and_then(|opened| opened) {
                Ok(None) => return Ok(None),
                Ok(Some(connection)) => return self.log_in(Session { connection, server }).await.map(Some),
                Err(error) => failures.push((address.as_str(), error)),
            }
        }
        Err(no_answer(failures))
    }

    /// Fails unless sessions have a login that an ACL can name. `purpose` says in the error what
    /// needs the login.
    pub(super) fn require_login(&self, purpose: &str) -> Result<()> {
        let remedy = "any will do, such as --auth digest:USER:PASSWORD";
        // Over TLS, the certificate is a login.
        ensure!(
            self.uses_tls || !self.auth.is_empty(),
            Reason::NoAuth.with(format_args!("{purpose} needs a login: {remedy}"))
        );

        ensure!(
            !self.auth.starts_with("digest:")
                || self.auth.splitn(3, ':').nth(2).is_some_and(|password| !password.is_empty()),
            Reason::Refused
                .with(format_args!("{purpose} needs a login with a password: is a variable empty?"))
        );
        Ok(())
    }

    /// The address of a session's server.
    pub(super) fn address(&self, session: &Session) -> &str {
        &self.addresses[session.server]
    }

    async fn open(&self, address: &str, resume: Option<&ConnectRequest>) -> Result<Option<Connection>> {
        let request = resume.cloned().unwrap_or_else(|| new_session(self.session_timeout));
        RemoteConnection::open(open_stream(address, self.uses_tls).await?, Some(request)).await
    }

    async fn log_in(&self, mut session: Session) -> Result<Session> {
        log_in(&self.auth, self.address(&session), async |request| session.try_call("login", request).await)
            .await?;
        Ok(session)
    }
}

impl Session {
    /// Sends a request and returns the body of the reply. Errors name `subject`.
    pub(super) async fn call(&mut self, subject: &str, request: &Op) -> Result<Bytes> {
        self.try_call(subject, request).await?.map_err(|code| rejection(subject, code))
    }

    /// Ends the session. If that fails, the session expires.
    pub(super) async fn close(&mut self) {
        let _ = timeout(CLOSE_WAIT, self.connection.call(&Op::close_session())).await;
    }

    /// Like [`Self::call`], but returns an error code for the caller to handle.
    pub(super) async fn try_call(&mut self, subject: &str, request: &Op) -> Result<Result<Bytes, i32>> {
        let hint = if request.body.len() > FRAME_BYTES_DEFAULT {
            "; a server closes the connection if a request exceeds its `jute.maxbuffer`, by default 1 MiB"
        } else {
            ""
        };

        self.connection.call(request).await.with_context(|| {
            Reason::ConnectionLoss.with(format_args!("{subject}: the outcome is unknown{hint}"))
        })
    }
}
