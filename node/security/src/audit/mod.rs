//! Records the writes of this member's clients in ZooKeeper's audit format.
//!
//! Events come from the applied log rather than from replies, so a client cannot hide a write by
//! disconnecting. Lines are buffered during apply, and written in the background. If the disk falls
//! behind, lines are dropped and counted, and the member continues to serve.
mod event;
mod file;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
pub use event::AuditResult;
use event::{Actor, AuditEvent};
use file::AuditFile;
use machine::{Action, Applied, Command, Machine, Millis, Outcome};
use node_config::{AuthConfig, Config};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use proto::limits::AUDIT_BUFFER_BYTES_MAX;
use proto::{Id, MemberId, SessionId, Text};
use runtime::log_limiter::LogLimiter;
use runtime::work_clock::WorkClock;
use tokio::task::spawn_blocking;

use crate::auth;

const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// After a crash, commands up to this much older than the file's last write may lack their lines.
const CRASH_MARGIN: Millis = 5_000;

/// An admin command that is recorded in the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// `corral leader`, with the successor.
    MoveLeader(MemberId),
    /// `corral drain`.
    Drain(MemberId),
    /// `corral drain --undo`.
    UndoDrain(MemberId),
    /// `corral end-session`.
    EndSession(SessionId),
}

impl fmt::Display for AdminCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MoveLeader(member) => write!(f, "move the leadership to member {member}"),
            Self::Drain(member) => write!(f, "drain member {member}"),
            Self::UndoDrain(member) => write!(f, "undo the drain of member {member}"),
            Self::EndSession(session) => write!(f, "end session {session}"),
        }
    }
}

/// Collects lines during apply, and writes them in the background.
pub struct AuditLog {
    member: MemberId,
    /// Identifies this run of the process.
    boot: u64,
    auth: AuthConfig,
    /// The user of the process.
    system_user: String,
    /// A member replays part of its log after a crash. Commands before this time were recorded
    /// already.
    recorded_until: Millis,
    /// The lines that are not written yet.
    pending: Mutex<String>,
    file: Mutex<AuditFile>,
    /// Measures how long the current write to the file has been running.
    writes: WorkClock,
    lines_lost: Counter,
    log_limiter: LogLimiter<()>,
}

impl AuditLog {
    /// `None` if the audit log is disabled.
    pub fn new(config: &Config, lines_lost: Counter) -> Option<Self> {
        let file = AuditFile(config.audit.clone()?);
        Some(Self {
            member: config.member,
            boot: config.consensus.boot,
            auth: config.auth.clone(),
            system_user: std::env::var("USER")
                .unwrap_or_else(|_| rustix::process::getuid().as_raw().to_string()),
            recorded_until: file.modified().unwrap_or_else(runtime::wall) - CRASH_MARGIN,
            pending: Mutex::default(),
            file: Mutex::new(file),
            writes: WorkClock::default(),
            lines_lost,
            log_limiter: LogLimiter::default(),
        })
    }

    /// Creates the file. A member must not serve if this fails.
    pub fn check_writable(&self) -> anyhow::Result<()> {
        let file = self.file.lock();
        file.append("").with_context(|| format!("cannot write the audit log {}", file.0.file.display()))
    }

    /// Like [`Self::check_writable`], but creates nothing.
    pub fn check_access(&self) -> anyhow::Result<()> {
        let file = self.file.lock();
        file.check_access().with_context(|| format!("cannot write the audit log {}", file.0.file.display()))
    }

    /// How long the write in progress has been running.
    pub fn unfinished_for(&self) -> Duration {
        self.writes.age()
    }

    /// Records the start of the member.
    pub async fn server_started(self: &Arc<Self>, is_success: bool) {
        self.record_own(AuditEvent::new("serverStart", is_success.into())).await;
    }

    /// Records the shutdown of the member, after its last apply.
    pub async fn server_stopped(self: &Arc<Self>) {
        self.record_own(AuditEvent::new("serverStop", AuditResult::Invoked)).await;
    }

    /// Records that an operator asks to end the session of a client.
    pub fn operator_ends(&self, session: SessionId, address: &Text, authenticated: &[Id]) {
        self.admin_command(AdminCommand::EndSession(session), AuditResult::Invoked, address, authenticated);
    }

    /// Records an admin command, or its result.
    pub fn admin_command(
        &self,
        admin_command: AdminCommand,
        result: AuditResult,
        address: &Text,
        authenticated: &[Id],
    ) {
        let (operation, member, session) = match admin_command {
            AdminCommand::MoveLeader(member) => ("moveLeader", Some(member), None),
            AdminCommand::Drain(member) => ("drain", Some(member), None),
            AdminCommand::UndoDrain(member) => ("undoDrain", Some(member), None),
            AdminCommand::EndSession(session) => ("endSession", None, Some(session)),
        };
        let operator = self.actor(session, address, authenticated);
        self.record(runtime::wall(), &operator, [AuditEvent::new(operation, result).concerning(member)]);
    }

    /// Records an applied command.
    pub fn applied(&self, machine: &Machine, command: &Command, applied: &Applied) {
        match &applied.outcome {
            Outcome::Answered { session, .. } | Outcome::ReconfigStarted { session, .. } => {
                if let Some(client) = self.own_client(machine, *session, command) {
                    self.record(command.time, &client, event::of_request(&command.action, &applied.outcome));
                }
            }
            // As in ZooKeeper, every member records this, because the session's member may be down.
            Outcome::Closed { session, .. } if command.time >= self.recorded_until => {
                let system = Actor { session: Some(*session), user: self.system_user.clone(), ip: None };
                self.record(command.time, &system, applied.changes.iter().map(event::of_ephemeral));
            }
            _ => {}
        }
    }

    /// Writes the collected lines at intervals, until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(FLUSH_INTERVAL).await;
            self.flush().await;
        }
    }

    /// The sender of a command, if this member is responsible for recording it.
    fn own_client(&self, machine: &Machine, session: SessionId, command: &Command) -> Option<Actor> {
        let session = machine.session(session).filter(|session| session.connection.member == self.member)?;
        let is_already_recorded = session.connection.boot != self.boot && command.time < self.recorded_until;
        if is_already_recorded {
            return None;
        }

        let authenticated =
            if let Action::Write { identities, .. } = &command.action { &identities[..] } else { &[] };
        Some(self.actor(Some(session.id), &session.address, authenticated))
    }

    fn actor(&self, session: Option<SessionId>, address: &Text, authenticated: &[Id]) -> Actor {
        let identities = auth::who_am_i(address, &self.auth, authenticated);
        // The first identity is the address.
        Actor {
            session,
            user: event::user_field(&identities),
            ip: identities.first().map(|ip| ip.id.clone()),
        }
    }

    async fn record_own(self: &Arc<Self>, event: AuditEvent<'_>) {
        self.record(
            runtime::wall(),
            &Actor { session: None, user: self.system_user.clone(), ip: None },
            [event],
        );
        self.flush().await;
    }

    fn record<'a>(&self, time: Millis, actor: &Actor, events: impl IntoIterator<Item = AuditEvent<'a>>) {
        let mut pending = self.pending.lock();
        // Checked once for all events, so that a large multi cannot hide its last operation.
        let has_capacity = pending.len() < AUDIT_BUFFER_BYTES_MAX;
        for event in events {
            if has_capacity {
                event.write_line(&mut pending, time, actor);
            } else {
                self.report_loss(1, "lines arrive faster than the disk takes them");
            }
        }
    }

    async fn flush(self: &Arc<Self>) {
        let log = self.clone();
        // The task fails only while the runtime shuts down.
        let _ = spawn_blocking(move || {
            let _running = log.writes.begin();
            // Lock the file first, so that two flushes keep the order of their lines.
            let file = log.file.lock();
            let lines = std::mem::take(&mut *log.pending.lock());
            if !lines.is_empty()
                && let Err(error) = file.append(&lines)
            {
                log.report_loss(lines.lines().count(), &error.to_string());
            }
        })
        .await;
    }

    fn report_loss(&self, lines: usize, reason: &str) {
        self.lines_lost.inc_by(lines as u64);
        if self.log_limiter.allows(&()) {
            tracing::error!(reason, "audit lines are lost; the member continues to serve");
        }
    }
}
