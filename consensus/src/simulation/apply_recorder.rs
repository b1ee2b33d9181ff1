//! Passes the commands that a simulated member applies to the invariant checker and to its clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use machine::{Applied, Machine, Outcome};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use proto::{SessionId, Zxid};
use runtime::invariant_checker::InvariantChecker;
use storage::state;
use tokio::sync::mpsc;

use super::builds::LEVELS_RAISED;
use crate::ApplyListener;
use crate::apply::Raft;
use crate::lifecycle::Member;

/// Number of log entries between two digests of the whole state.
const DIGEST_INTERVAL: u64 = 64;

/// The receiver of an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recipient {
    /// The connection that opens or attaches a session.
    Connection(u64),
    /// A session.
    Session(SessionId),
}

/// The outcomes for one recipient.
pub(crate) type OutcomeReceiver = mpsc::UnboundedReceiver<(Zxid, Outcome)>;

/// The apply listener of one simulated member.
pub(crate) struct ApplyRecorder {
    member: u64,
    checker: Arc<InvariantChecker>,
    /// The apply listener of the workload that runs on this member.
    workload: Arc<dyn ApplyListener>,
    subscribers: Mutex<BTreeMap<Recipient, mpsc::UnboundedSender<(Zxid, Outcome)>>>,
    closed_sessions: Mutex<BTreeSet<SessionId>>,
}

impl ApplyRecorder {
    pub(crate) fn new(
        member: u64,
        checker: Arc<InvariantChecker>,
        workload: Arc<dyn ApplyListener>,
    ) -> Arc<Self> {
        Arc::new(Self {
            member,
            checker,
            workload,
            subscribers: Mutex::default(),
            closed_sessions: Mutex::default(),
        })
    }

    /// Subscribes to the outcomes for `recipient`.
    pub(crate) fn subscribe(&self, recipient: Recipient) -> OutcomeReceiver {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.subscribers.lock().insert(recipient, sender);
        receiver
    }

    /// Whether this member has applied the end of a session.
    pub(crate) fn has_closed(&self, session: SessionId) -> bool {
        self.closed_sessions.lock().contains(&session)
    }

    fn send(&self, recipient: Recipient, zxid: Zxid, outcome: &Outcome) {
        if let Some(sender) = self.subscribers.lock().get(&recipient) {
            // The receiver may be gone.
            sender.send((zxid, outcome.clone())).ok();
        }
    }
}

impl ApplyListener for ApplyRecorder {
    fn applied(&self, machine: &Machine, command: &machine::Command, applied: &Applied) {
        self.workload.applied(machine, command, applied);

        let Applied { zxid, outcome, .. } = applied;
        if matches!(
            outcome,
            Outcome::Opened { .. }
                | Outcome::Answered { .. }
                | Outcome::Closed { .. }
                | Outcome::ZnodeExpired
        ) {
            self.checker.check_outcome(self.member, applied);
        }

        if let Outcome::Closed { session, .. } = outcome {
            self.closed_sessions.lock().insert(*session);
        }

        match outcome {
            Outcome::FeatureLevelRaised if machine.feature_level() == machine::FeatureLevel::NEWEST => {
                self.checker.record(LEVELS_RAISED, &[self.member]);
            }
            Outcome::Opened { connection, .. }
            | Outcome::Attached { connection, .. }
            | Outcome::AttachRejected { connection, .. } => {
                self.send(Recipient::Connection(connection.number), *zxid, outcome);
            }
            Outcome::Answered { session, .. }
            | Outcome::Closed { session, .. }
            | Outcome::Fenced { session, .. } => {
                self.send(Recipient::Session(*session), *zxid, outcome);
            }
            _ => {}
        }
    }

    fn replaced(&self, old: &Machine, new: &Machine) {
        self.workload.replaced(old, new);
        self.checker.record("snapshots installed", &[self.member]);
        // A snapshot does not contain the replies to the writes that it covers, so close all client
        // connections.
        self.subscribers.lock().clear();
    }
}

/// Returns a callback that reports the state of a member to the invariant checker. Every
/// `DIGEST_INTERVAL` entries, it also reports a digest of the in-memory state.
/// `own` is set to the member once it has started.
pub(crate) fn state_check(
    member: u64,
    own: Arc<OnceLock<Weak<Member>>>,
    checker: Arc<InvariantChecker>,
) -> state::simulated::ChecksumListener {
    Arc::new(move |applied, state, is_in_memory| {
        checker.check_applied(member, **applied.committed_leader_id(), applied.index(), state);

        // Computing a digest is expensive.
        let is_due = is_in_memory && applied.index().is_multiple_of(DIGEST_INTERVAL);
        if is_due && let Some(running) = own.get().and_then(Weak::upgrade) {
            checker.check_digest(member, applied.index(), running.node.replica.walk(Machine::digest));
        }
    })
}

/// Reports each term in which a member leads to the invariant checker.
pub(super) async fn check_leaders(member: u64, raft: Raft, checker: Arc<InvariantChecker>) {
    let mut metrics = raft.server_metrics();
    loop {
        {
            let metrics = metrics.borrow_watched();
            if metrics.state == ServerState::Leader {
                checker.check_leader(member, metrics.vote.leader_id.term);
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
