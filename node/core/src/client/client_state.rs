//! Holds the identities and the watches of a connected client.
//!
//! A watch is kept in two places. The *watch table* of this member fires it ([`Watcher`]), and the
//! replicated state lets any member restore it after a reconnect ([`WatchReplicator`]). A read
//! first notes its watch with [`ClientState::add_watch`]. [`ClientState::register_watches`] then
//! passes the watches of a whole batch of reads on to both places.

use std::sync::Arc;

use machine::{Identities, Machine, WatchKind};
use node_config::AuthConfig;
use proto::request::{ConnectRequest, WatcherType};
use proto::{Id, SessionId, Text, Zxid};
use runtime::log_limiter::LogLimiter;

use super::catch_up::{CatchUpState, ResumePoint};
use super::incoming::IncomingConnection;
use crate::context::ServerContext;
use crate::session::mailbox::{ConnectResponse, Mailbox};
use crate::watch::{WATCHES_LEFT_OUT, WatchReplicator, Watcher, kinds_of};
use node_security::auth;
use node_telemetry::metrics::Metrics;
use node_telemetry::recorder::Recorder;

/// A connected client, as requests and events see it.
pub(super) struct ClientState {
    /// The client's session.
    pub(super) session: SessionId,
    /// The client's IP address.
    pub(super) address: Text,
    /// The identities that the client has proved.
    pub(super) identities: Vec<Id>,
    /// Whether the client must authenticate before it may send other requests or receive events.
    pub(super) must_authenticate: bool,
    /// The state of the SASL exchange.
    pub(super) sasl: auth::SaslExchange,
    /// The client's place in the watch table of this member.
    pub(super) watcher: Watcher,
    /// Watches that the client sets and removes, on their way to all members.
    pub(super) watch_replicator: WatchReplicator,
    /// The events that the client missed before it reconnected.
    pub(super) catch_up: CatchUpState,
    /// The metrics of this member.
    pub(super) metrics: Arc<Metrics>,
    /// Records what happens to this client, for `corral explain`.
    pub(super) recorder: Arc<Recorder>,
    /// Limits the log lines about each limit that clients reach.
    limit_log: LogLimiter<&'static str>,
    /// The watches of the replies that are being prepared: see [`Self::register_watches`].
    new_watches: Vec<(Text, WatchKind)>,
}

impl ClientState {
    /// Creates the state of a client that receives its connect response, and adds the client to the
    /// watch table.
    pub(super) fn new(
        context: &ServerContext,
        incoming: &IncomingConnection,
        request: &ConnectRequest,
        session: &ConnectResponse,
        mailbox: &Arc<Mailbox>,
    ) -> Self {
        let address = incoming.address();
        let mut identities = auth::initial_identities(&context.config.auth);
        identities.extend(incoming.identities.iter().cloned());
        let mut watcher = context.watches.add_watcher(
            session.session,
            mailbox.clone(),
            address.clone(),
            Arc::from(&*identities),
        );

        // A read-only session has no replicated watches, so there is nothing to catch up with.
        let has_reconnected = request.session != SessionId::NONE && !session.read_only;
        if has_reconnected {
            // The member that the client has left may replicate its last watches only now.
            watcher.expect_late_watches(true);
        }
        let opened_at =
            (request.session == SessionId::NONE).then(|| context.consensus.read(Machine::last_zxid));
        let infers_delivery = context.config.infers_delivery;
        let resume =
            ResumePoint { session: session.session, named: request.last_zxid, opened_at, infers_delivery };

        Self {
            session: session.session,
            address,
            must_authenticate: !auth::may_send_requests(&context.config.auth, &identities),
            identities,
            sasl: auth::SaslExchange::default(),
            watcher,
            watch_replicator: if session.read_only {
                WatchReplicator::disabled()
            } else {
                WatchReplicator::default()
            },
            catch_up: CatchUpState::new(has_reconnected, resume),
            metrics: context.metrics.clone(),
            recorder: context.recorder.clone(),
            limit_log: context.client_limit_log.clone(),
            new_watches: Vec::new(),
        }
    }

    /// Returns the identities that permissions are checked against.
    pub(super) fn as_identities(&self) -> Identities<'_> {
        Identities { address: &self.address, authenticated: &self.identities }
    }

    /// Publishes the identities that the client has proved.
    pub(super) fn publish_identities(&mut self, config: &AuthConfig) {
        self.must_authenticate = !auth::may_send_requests(config, &self.identities);
        self.watcher.set_identities(Arc::from(&*self.identities));
    }

    /// Logs that credentials beyond the limits have given the client no identity.
    pub(super) fn report_ignored_credentials(&self) {
        if self.limit_log.allows(&"credentials") {
            tracing::warn!(
                session = %self.session, peer = %self.address,
                "credentials ignored, so the client lacks their permissions: a connection may have 128 \
                 identities of 16 KiB in total. Use shorter credentials, or more connections"
            );
        }
    }

    /// Logs that a read on the port for ClickHouse Keeper's protocol was refused for its size.
    pub(super) fn report_large_read(&self) {
        if self.limit_log.allows(&"reads") {
            tracing::warn!(
                session = %self.session, peer = %self.address,
                "read refused, because it exceeds 1.5 GiB of data or a million znodes: the client must read fewer \
                 znodes at once"
            );
        }
    }

    /// Logs that a request on the port for ClickHouse Keeper's protocol was refused for its size.
    pub(super) fn report_large_request(&self, bytes: usize) {
        if self.limit_log.allows(&"requests") {
            tracing::warn!(
                session = %self.session, peer = %self.address, bytes,
                "request refused, because it exceeds `jute.maxbuffer`: write less at once, or raise that key. \
                 Further refusals are not logged for a minute"
            );
        }
    }

    /// Counts and logs that `addWatch` has failed for lack of memory.
    pub(super) fn persistent_watch_refused(&mut self) {
        self.metrics.watches.refused.inc();
        if self.limit_log.allows(&"persistent watches") {
            tracing::warn!(
                session = %self.session, peer = %self.address,
                "Too many watches: `addWatch` fails for this client. Let it use one recursive watch, or raise \
                 `corral.memoryMaxMiB`"
            );
        }
    }

    /// Records the watch of a reply, for [`Self::register_watches`].
    pub(super) fn add_watch(&mut self, path: &Text, kind: WatchKind) {
        self.catch_up.watch_added();
        self.catch_up.unlisted.renew(path, kind);
        self.new_watches.push((path.clone(), kind));
    }

    /// Queues new watches for all members. One-shot watches stay local, as in ZooKeeper, while the
    /// replicated table has no room for them.
    pub(super) fn replicate_watches(
        &mut self,
        watches: impl IntoIterator<Item = (Text, WatchKind)>,
        zxid: Zxid,
    ) {
        let has_room = self.watcher.may_replicate();
        let mut left_out = 0;
        for (path, kind) in watches {
            if has_room || !kind.is_one_shot() {
                let is_set = true;
                self.watch_replicator.record(&path, kind, zxid, is_set);
            } else {
                left_out += 1;
            }
        }

        if left_out > 0 {
            self.metrics.watches.left_out.inc_by(left_out);
            if self.limit_log.allows(&"watches") {
                tracing::warn!(session = %self.session, peer = %self.address, "{WATCHES_LEFT_OUT}");
            }
        }
    }

    /// Records removed watches, so that all members know of them before the client gets its reply.
    /// A watch that is not in this member's table may come from an earlier connection, whose member
    /// has not replicated it yet. It must not come back either.
    pub(super) fn remove_watches(&mut self, zxid: Zxid, removals: &[(Text, WatcherType)]) {
        for (path, watcher_type) in removals {
            let kinds = if self.catch_up.has_reconnected() {
                kinds_of(*watcher_type).to_vec()
            } else {
                let remove = false;
                self.watcher.find(path, *watcher_type, remove)
            };
            for kind in kinds {
                let is_set = false;
                self.watch_replicator.record(path, kind, zxid, is_set);
            }
        }
    }

    /// Adds the watches of all replies since the last call, under one lock of the watch table. It
    /// must run before the replica is unlocked, because the next transaction may trigger them, and
    /// before any lookup in the watch table.
    pub(super) fn register_watches(&mut self, machine: &Machine) {
        if !self.new_watches.is_empty() {
            // Watches that were in the table before need no update: they have not been triggered
            // since they were replicated.
            let mut watches = std::mem::take(&mut self.new_watches);
            self.watcher.register(&mut watches);
            if !watches.is_empty() {
                self.replicate_watches(watches.drain(..), machine.last_zxid());
            }
            self.new_watches = watches;
        }
    }
}
