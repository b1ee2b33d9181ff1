//! Gathers the facts for one answer, from this member and from its peers.
//!
//! Every request gets an [`Inquiry`]. It reads the local replica, sends questions to the other
//! members, and tracks whether the result is current and complete.
use std::collections::BTreeMap;

use bytes::Bytes;
use consensus::InspectError;
use futures_util::future::{join, join_all};
use machine::{Identities, Machine, Millis};
use node_core::context::ServerContext;
use proto::limits::INSPECT_TIMEOUT;
use proto::{Id, MemberId, Text, Zxid};
use serde::de::DeserializeOwned;

use crate::answer::{Answer, Cell, OldState, Source};
use crate::question::Question;

/// Answers a question from this member's own records.
pub(super) type Responder = fn(&ServerContext, &Question) -> Bytes;

/// The caller, and what they are allowed to do.
#[derive(Clone, Debug)]
pub struct Viewer {
    /// The address for `ip` ACLs; empty if the caller has specified another scheme.
    pub address: Text,
    /// The identities against which ACLs are checked.
    pub identities: Vec<Id>,
    /// Whether they may see paths, sessions and client addresses.
    pub is_operator: bool,
    /// Whether answers about the members include the totals and tables that a terminal leaves out.
    pub wants_details: bool,
    /// Whether they may change znodes and end sessions.
    pub is_writer: bool,
}

impl Viewer {
    /// The identities that ACLs are matched against.
    pub(super) fn as_identities(&self) -> Identities<'_> {
        Identities { address: &self.address, authenticated: &self.identities }
    }
}

/// The context of one request. Its methods block, so it must not be used on an async worker thread.
pub(super) struct Inquiry<'a> {
    pub(super) context: &'a ServerContext,
    pub(super) viewer: &'a Viewer,
    respond: Responder,
    /// The viewer may see only what has happened at the path after this zxid.
    pub(super) hidden_until: Zxid,
    /// When the inquiry began.
    pub(super) now: Millis,
    /// The members that have not answered.
    pub(super) missing: BTreeMap<MemberId, InspectError>,
    /// Whether a search stopped early because it reached a limit.
    pub(super) is_partial: bool,
    /// A sentence for each list that is cut.
    pub(super) omissions: Vec<String>,
    /// Whether this member has applied everything that was committed when the question arrived.
    pub(super) is_current: bool,
}

/// Read access to the replicated state. Tests implement it without a running member.
pub(super) trait Replica {
    /// Reads the state. `read` must be short, because it blocks apply.
    fn with_state<T>(&self, read: impl FnOnce(&Machine) -> T) -> T;
}

impl Replica for Inquiry<'_> {
    fn with_state<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        self.read(read)
    }
}

impl<'a> Inquiry<'a> {
    /// Begins an inquiry.
    pub(super) fn new(context: &'a ServerContext, viewer: &'a Viewer, respond: Responder) -> Self {
        Self {
            context,
            viewer,
            respond,
            hidden_until: Zxid::ZERO,
            omissions: Vec::new(),
            now: runtime::wall(),
            missing: BTreeMap::new(),
            is_partial: false,
            is_current: true,
        }
    }

    /// Asks the leader to confirm that this member's state is current. The member cannot tell on
    /// its own, because it notices only later that it is partitioned or behind.
    pub(super) fn confirm_state(&mut self) {
        let consensus = &self.context.consensus;
        let leaderless_since = consensus.status().borrow().leaderless_since;
        let confirmation =
            async { tokio::time::timeout(INSPECT_TIMEOUT, consensus.wait_for_read_index()).await };
        self.is_current = leaderless_since.is_none_or(|since| since.elapsed() < INSPECT_TIMEOUT)
            && matches!(tokio::runtime::Handle::current().block_on(confirmation), Ok(Ok(())));
        self.now = runtime::wall();
    }

    /// The age of this member's state, unless it is current.
    pub(super) fn old_state(&self) -> Option<OldState> {
        (!self.is_current).then(|| {
            let last_change = Some(self.read(Machine::clock)).filter(|time| *time > 0);
            OldState { member: self.context.config.member, last_change, now: self.now }
        })
    }

    /// Reads the replica. `read` must be short, because it blocks apply.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        self.context.consensus.read(read)
    }

    /// All members, each with its peer address and whether it votes. Until this member has joined
    /// its ensemble, the list comes from its configuration.
    pub(super) fn members(&self) -> BTreeMap<MemberId, (String, bool)> {
        let config = &self.context.config.consensus;
        let mut members = self.context.consensus.status().borrow().members.clone();
        if members.is_empty() {
            let lines = self.context.consensus.lines().0.into_iter();
            members.extend(lines.map(|(id, line)| (id, (line.address().host_and_port(), !line.observer))));
        }

        members.entry(config.member).or_insert((String::new(), config.servers.0.is_empty()));
        members
    }

    /// Sends a question to all members concurrently, and returns the answers that arrive.
    pub(super) fn gather<T: DeserializeOwned>(&mut self, question: &Question) -> BTreeMap<MemberId, T> {
        let context = self.context;
        let own = self.context.config.member;
        let request = question.encode();

        // Skip members that have already failed to answer. A member of another release is asked
        // again, because it may understand this question even though it did not understand the last
        // one.
        let is_silent =
            |id: &MemberId| self.missing.get(id).is_some_and(|error| *error != InspectError::OtherVersion);
        let peers = self.members().into_keys().filter(|id| *id != own && !is_silent(id));
        let calls = peers.map(|peer| {
            let request = request.clone();
            async move { (peer, context.consensus.inspect(peer, request).await) }
        });

        // The calls are polled first, so that the peers work while this member does.
        let own_reply = async { (own, Ok((self.respond)(context, question))) };
        let (replies, own_reply) =
            tokio::runtime::Handle::current().block_on(join(join_all(calls), own_reply));

        let mut answers = BTreeMap::new();
        for (member, reply) in replies.into_iter().chain([own_reply]) {
            let decode = |bytes: Bytes| serde_json::from_slice(&bytes).or(Err(InspectError::OtherVersion));
            match reply.and_then(decode) {
                Ok(answer) => drop(answers.insert(member, answer)),
                Err(error) => drop(self.missing.insert(member, error)),
            }
        }
        answers
    }

    /// Says so if a list shows only some of its `total` items.
    pub(super) fn note_cut(&mut self, shown: usize, total: usize, items: &str) {
        if shown < total {
            self.omissions.push(format!("Only {shown} of {} {items} are listed.", Cell::count(total)));
        }
    }

    /// Completes an answer with its [`Source`].
    pub(super) fn finish(self, answer: Answer) -> Answer {
        let zxid: Zxid = self.read(Machine::last_zxid);
        let old_state = self.old_state();
        let (address, _) = self.members().remove(&self.context.config.member).unwrap_or_default();
        let host = address.rsplit_once(':').map(|(host, _)| format!(" on {host}")).unwrap_or_default();
        let ensemble = self.read(Machine::cluster).map(|id| format!("{id}{host}"));
        let records = self.context.recorder.applied_records();
        let start = records.complete_after(records.authors.cut_at()).filter(|start| start.time > 0);
        let records_since = start.or(records.authors.first_after(0)).map(|start| start.time);

        let source = Source {
            member: self.context.config.member,
            ensemble,
            zxid,
            old_state,
            records_since: self.context.recorder.is_on().then(|| records_since.unwrap_or(self.now)),
            missing: self.missing.into_iter().map(|(member, error)| (member, error.to_string())).collect(),
            is_partial: self.is_partial,
            omissions: self.omissions,
        };
        Answer { source, ..answer }
    }
}
