//! Starts the child process `corral-kerberos`, and exchanges messages with it.
//!
//! The child loads the Kerberos library. Messages travel over a Unix socket, which is the child's
//! standard input. The server uses a [`Child`] to check tickets, and the command line uses a
//! [`TicketLogin`] to log in with one. All calls block.
use std::io::{self, BufReader, ErrorKind};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{PathBuf, absolute};
use std::process::{self, Command};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use kerberos::protocol::{self, ClientToken, Greeting, Request, Service};
use node_config::KerberosConfig;
use proto::limits::{KERBEROS_START_TIMEOUT, KERBEROS_TIMEOUT};
use serde::de::DeserializeOwned;

const PROGRAM: &str = "corral-kerberos";

/// A running child. It is killed on drop, and exits on its own if the server is killed.
pub(super) struct Child {
    /// `None` only during the drop.
    process: Option<process::Child>,
    socket: BufReader<UnixStream>,
}

/// Why a child did not answer.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum NoAnswer {
    #[error("{PROGRAM} has not answered within {0:?}")]
    Hung(Duration),
    #[error("{PROGRAM} has ended without an answer")]
    Ended,
}

impl Child {
    /// Starts a child, and waits until it has found the member's key. The child inherits
    /// `replay_cache`, the file in which the library records tokens so that none is accepted twice.
    ///
    /// # Errors
    /// Names what is missing: the program, the library, the keytab or the key.
    pub(super) fn start(
        config: &KerberosConfig,
        replay_cache: Option<&OwnedFd>,
    ) -> anyhow::Result<(Self, Service)> {
        let mut command = Command::new(find_program());
        // Ctrl-C must not reach the child, because the server still answers logins while it stops.
        command.args([protocol::VERSION, &config.principal]).process_group(0);
        if let Some(keytab) = &config.keytab {
            // Absolute, so that messages show where a relative path leads.
            command.env("KRB5_KTNAME", format!("FILE:{}", absolute(keytab)?.display()));
        }

        // The child reads `krb5.conf`, or a corrected copy that it inherits as a file descriptor.
        let named = config.krb5_conf.clone().or_else(|| std::env::var_os("KRB5_CONFIG").map(PathBuf::from));
        let krb5_conf = named.unwrap_or_else(|| "/etc/krb5.conf".into());
        let copy = super::krb5_conf::corrected_copy(&krb5_conf);
        let krb5_conf = krb5_conf.display().to_string();
        let path_for_child = copy
            .as_ref()
            .map_or_else(|| krb5_conf.clone(), |file| format!("/proc/self/fd/{}", file.as_raw_fd()));
        command.env("KRB5_CONFIG", &path_for_child);

        if let Some(file) = replay_cache {
            command.env("KRB5RCACHENAME", format!("file2:/proc/self/fd/{}", file.as_raw_fd()));
        }

        let mut child = Self::spawn(command)?;
        // The child speaks first. Its errors must name the operator's file, not the copy.
        let greeting: Greeting = child.exchange(KERBEROS_START_TIMEOUT, None::<&Request>)?;
        Ok((child, greeting.map_err(|reason| anyhow!(reason.replace(&path_for_child, &krb5_conf)))?))
    }

    /// Consumes the command, because it holds the child's end of the socket. While that stays open
    /// here, the child's exit cannot be detected.
    fn spawn(mut command: Command) -> anyhow::Result<Self> {
        let (socket, other_end) = UnixStream::pair()?;
        let process = command.stdin(OwnedFd::from(other_end)).spawn().with_context(|| {
            format!(
                "cannot start {}, which must be installed beside the server, and needs glibc",
                command.get_program().display()
            )
        })?;
        Ok(Self { process: Some(process), socket: BufReader::new(socket) })
    }

    /// Whether the process is still running.
    pub(super) fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Returns the answer to a request. After an error the child must be replaced.
    pub(super) fn ask<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, NoAnswer> {
        self.exchange(KERBEROS_TIMEOUT, Some(request))
    }

    /// Sends the request, if there is one, and waits for the next message of the child.
    fn exchange<T: DeserializeOwned>(
        &mut self,
        limit: Duration,
        request: Option<&impl serde::Serialize>,
    ) -> Result<T, NoAnswer> {
        let mut exchange = || -> io::Result<T> {
            let socket = self.socket.get_ref();
            socket.set_write_timeout(Some(limit))?;
            socket.set_read_timeout(Some(limit))?;
            request.map_or(Ok(()), |request| protocol::send(socket, request))?;
            protocol::receive(&mut self.socket)
        };

        exchange().map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => NoAnswer::Hung(limit),
            _ => NoAnswer::Ended,
        })
    }
}

/// The client's side of a login with the ticket of this process's user.
pub struct TicketLogin(Child);

impl TicketLogin {
    /// Begins a login at the server with this principal.
    ///
    /// # Errors
    /// The program is missing.
    pub fn start(service: &str) -> anyhow::Result<Self> {
        let mut command = Command::new(find_program());
        command.args([protocol::LOG_IN, service]);
        Child::spawn(command).map(Self)
    }

    /// Returns the first token, or the one that follows an answer of the server.
    ///
    /// # Errors
    /// The Kerberos library's error message, for example about a missing ticket.
    pub fn next_token(&mut self, answer: Option<&Vec<u8>>) -> anyhow::Result<Vec<u8>> {
        self.0.exchange::<ClientToken>(KERBEROS_START_TIMEOUT, answer)?.map_err(|reason| anyhow!(reason))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        // This fails only if the process has already exited.
        let _ = process.kill();
        // A process that is blocked on a disk does not exit at once, so another thread reaps it.
        let _ = std::thread::Builder::new().name("kerberos-reaper".to_owned()).spawn(move || process.wait());
    }
}

/// Returns the program next to the server's executable, or else its bare name, which is looked up
/// in `PATH`.
fn find_program() -> PathBuf {
    let beside = std::env::current_exe().map(|server| server.with_file_name(PROGRAM));
    beside.ok().filter(|program| program.exists()).unwrap_or_else(|| PROGRAM.into())
}
