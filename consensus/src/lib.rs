//! Replicates the state machine among the members of an ensemble, using Raft.
//!
//! The server uses [`Consensus`]: it proposes writes, reads the local replica, and waits for read
//! indexes. An [`ApplyListener`] receives what was applied. The log and the state on disk are in
//! [`storage`], and time, tasks and faults in [`runtime`].
//!
//! | subject | modules |
//! |---|---|
//! | the path of a write | [`forward`], [`leader`], [`apply`] |
//! | fresh reads | [`unapplied`]; the read index is in [`forward`] and [`election`] |
//! | who leads and serves | [`election`], [`timeouts`], [`status`] |
//! | other members | [`peer`], [`membership`] |
//! | an empty or copied disk | [`recovery`] has the rules, [`bootstrap`] asks the other members |
//! | start and stop | [`lifecycle`]; [`node`] has the handles that its tasks share |
//! | upkeep | [`compaction`] purges the log, [`operator`] runs the admin commands |
//! | what Corral assumes about openraft | [`raft`] |

mod apply;
mod bootstrap;
mod compaction;
mod election;
mod error;
mod forward;
mod leader;
mod lifecycle;
mod membership;
mod node;
mod operator;
mod peer;
mod raft;
mod recovery;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod status;
mod timeouts;
mod unapplied;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use lifecycle::Member;
use machine::{ConnectionId, Machine};
use operator::sync_check::Fitness;
use proto::peer::FeatureLevelsReply;
use proto::request::Read;
use proto::server_line::ServerLine;
use proto::server_list::ServerList;
use proto::{Attachment, MemberId, SessionId};
use runtime::read_barrier::ReadBarrier;
use runtime::{Config, Fault, watch_channel};
use storage::entry;
use tokio::time::Instant;

pub use bootstrap::data_probe::ClusterProbe;
pub use bootstrap::import_probe::ImportPeer;
pub use election::stall::{UnfinishedWork, Work};
pub use error::{LeaderRequestError, Unavailable};
pub use forward::renewals::{Renewal, answer_time};
pub use leader::TransferRefusal;
pub use membership::change_obstacle::ChangeObstacle;
pub use operator::compare_digests::MemberDigest;
pub use operator::sync_check::{NotInSync, SyncScope};
pub use peer::connection_failure::ConnectionFailure;
pub use peer::inspect::{InspectError, Inspector};
pub use peer::{AcceptedPeer, PeerHandshake, PeerStream};
pub use recovery::NotReadyReason;
pub use status::{Role, Status};
pub use storage::disk_space::DiskStatus;
pub use storage::entry::Proposal;
pub use storage::replica::{ApplyListener, Measurement};
pub use storage::snapshot::backup::{Backup, BackupError, StaleBackup};
pub use storage::state::digest::StateDigest;

/// A running member of the ensemble. Clones share it.
///
/// Call [`shutdown`](Self::shutdown) before the process ends: RocksDB must be closed first.
#[derive(Clone)]
pub struct Consensus {
    member: Arc<Member>,
}

impl Consensus {
    /// Opens the log and the state on disk, connects to the peers and takes part in elections.
    /// Returns before this member has caught up; [`Status::recovered`] tells when it has.
    /// Without a `handshake`, members neither authenticate each other nor encrypt their traffic.
    /// `in_memory` is the state that an [`storage::offline::NewMember`] has just written, which
    /// then need not be read back.
    ///
    /// # Errors
    /// A [`Fault`] if the data on disk is damaged, or the peer address cannot be bound.
    pub fn start(
        config: Config,
        handshake: Option<Arc<dyn PeerHandshake>>,
        listener: Arc<dyn ApplyListener>,
        in_memory: Option<Machine>,
    ) -> LocalBoxFuture<'static, Result<Self, Fault>> {
        // A future is compiled in the crate that polls it. Without the box, each caller would
        // compile all of Raft again.
        Box::pin(async move {
            let network = peer::TcpTransport::new(handshake);
            Ok(Self { member: Arc::new(Member::start(config, network, listener, in_memory).await?) })
        })
    }

    /// Proposes a transaction for one of this member's clients. Proposals of one session enter the
    /// log in the order of these calls. Each is resent, to a new leader if necessary, until this
    /// member has applied it; the [`ApplyListener`] then receives the outcome. Never blocks: the
    /// number of requests in flight is bounded for each connection.
    pub fn propose(&self, proposal: Proposal) {
        self.member.pending.propose(proposal);
    }

    /// Withdraws an open or attach that no client waits for any more. It is not sent again. If it
    /// were applied late, it would take the session away from the client's newer connection.
    pub fn withdraw(&self, connection: ConnectionId) {
        self.member.pending.withdraw(connection);
    }

    /// Drops `guard` once all of this member's proposals so far are applied. The guard can account
    /// for their memory, because proposals outlive their connection.
    pub fn keep_until_applied(&self, guard: impl Send + 'static) {
        self.member.pending.keep_until_applied(Box::new(guard));
    }

    /// The number of this member's proposals that it has not applied yet.
    pub fn pending_proposals(&self) -> usize {
        self.member.pending.len()
    }

    /// Reads the replica. Replies that `read` queues for clients come after the events of
    /// everything applied so far, and before those of everything applied later. `read` must be
    /// short, because it blocks the writer.
    pub fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        self.member.node.replica.read_blocking(read)
    }

    /// Reads the replica as [`Self::read`] does, unless an apply is under way.
    pub fn try_read<T>(&self, read: impl FnOnce(&Machine) -> T) -> Option<T> {
        self.member.node.replica.try_read(read)
    }

    /// Returns false while a long apply is known to block [`Self::read`]. Then `waker` is woken
    /// when it is worth asking again. A caller that waits in this way does not occupy a thread.
    pub fn is_readable(&self, waker: &Waker) -> bool {
        self.member.node.replica.read_gate.is_open(waker)
    }

    /// Waits until the replica meets `condition`, by an apply or by a snapshot. It may miss a state
    /// that does not last. `condition` must be short, because it blocks the writer.
    ///
    /// The caller needs a timeout, because the wait does not end when the member stops.
    pub async fn wait_for(&self, condition: impl Fn(&Machine) -> bool) {
        self.member.node.replica.wait_for(condition).await;
    }

    /// Waits until this member has applied everything that was committed on any member at the time
    /// of the call. The leader confirms its leadership with a quorum first.
    ///
    /// # Errors
    /// [`Unavailable`] if no leader answers in time.
    pub async fn wait_for_read_index(&self) -> Result<(), Unavailable> {
        self.member.read_index.wait().await
    }

    /// Like [`Self::wait_for_read_index`], but the barrier waits through any number of elections.
    pub fn read_index_barrier(&self) -> ReadBarrier {
        self.member.read_index.barrier()
    }

    /// The barrier for a read that has just arrived, if it would miss a write that another member
    /// may have answered already. It opens within an election timeout. Needs no leader.
    pub fn barrier_for(&self, read: &Read, session: SessionId) -> Option<ReadBarrier> {
        let node = &self.member.node;
        node.election.unapplied().barrier_for(read, session, &node.replica)
    }

    /// Checks that the members of this scope are in sync.
    ///
    /// # Errors
    /// The reason why a rolling restart must wait.
    pub async fn check_in_sync(&self, scope: SyncScope) -> Result<(), NotInSync> {
        self.member.sync_check().run(scope, self.unfinished_work().overdue()).await
    }

    /// A member of another ensemble that mistakes this one for its peer, and keeps connecting to
    /// it.
    pub fn foreign_caller(&self) -> Option<MemberId> {
        self.member.peers.identity().processes.recent_foreign_member()
    }

    /// Whether a quorum can rely on this member.
    pub fn is_fit(&self) -> bool {
        let is_disk_full = self.disk_status().is_full;
        let overdue = self.unfinished_work().overdue();
        let is_recovering = self.member.node.status.borrow().is_recovering();
        Fitness { is_disk_full, overdue, is_recovering }.check(self.member.node.id).is_ok()
    }

    /// Whether a quorum can rely on `member`. Another member is asked, and must answer.
    pub async fn is_member_fit(&self, member: MemberId) -> bool {
        let check = &self.member.sync_check();
        let must_answer = true;
        if member == check.node.id {
            self.is_fit()
        } else {
            check.check_peer(member, must_answer).await.is_ok()
        }
    }

    /// The server lines in this member's configuration, as of its start or its last reload.
    pub fn lines(&self) -> ServerList {
        self.member.node.addresses.lines()
    }

    /// Replaces the server lines. A peer's new address is used once the peer answers there, and the
    /// members change when a majority has the same lines.
    pub fn reload(&self, lines: ServerList) {
        self.member.node.addresses.reload(lines);
    }

    /// The peers that have not answered at the address in their server line, each with the earlier
    /// address that is still in use.
    pub fn kept_addresses(&self) -> BTreeMap<MemberId, String> {
        let lines = self.lines();
        let moves = self.member.node.addresses.moves().into_iter();
        moves.filter(|(id, ..)| lines.contains(*id)).map(|(id, old, _)| (id, old)).collect()
    }

    /// Why the server lines of the members have no effect yet. Only the leader knows it.
    pub fn change_obstacle(&self) -> Option<ChangeObstacle> {
        let node = &self.member.node;
        node.announcements.obstacle.lock().clone().filter(|_| node.leadership.borrow().is_self)
    }

    /// The server lines for this member's file: the published ones, and its edits that the log does
    /// not have. `None` before the first `reconfig`, and while this member is not in sync.
    pub fn server_lines(&self) -> Option<BTreeMap<MemberId, ServerLine>> {
        let is_current = |status: &Status| status.recovered && !status.server_lines.is_empty();
        if !is_current(&self.member.node.status.borrow()) {
            return None;
        }

        let published = ServerList::parse(&self.read(Machine::member_list));
        Some(published.with_edits(&self.lines(), &self.member.node.addresses.edited()).0)
    }

    /// Records a heartbeat of the session's client.
    pub fn touch(&self, session: SessionId) {
        self.member.session_touches.touch(session, Instant::now());
    }

    /// How long the members wait for a disk or a peer: `syncLimit`.
    pub fn sync_limit(&self) -> Duration {
        self.member.node.election.timeouts().sync_limit()
    }

    /// How long a client may stay connected without a confirmation from a leader, however long
    /// its session timeout is.
    pub fn confirmation_timeout(&self) -> Duration {
        self.member.leader.session_tracker.confirmation_timeout()
    }

    /// Records that a connection serves the session. Until [`Self::disconnected`], this member does
    /// not let the session expire, so the connection must end when its client is silent.
    pub fn connected(&self, session: SessionId, attachment: Attachment) {
        self.member.session_touches.connected(session, attachment);
    }

    /// Records that a connection has ended. If this member fails later, the leader need not assume
    /// that the client was active until the failure.
    pub fn disconnected(&self, session: SessionId, attachment: Attachment) {
        self.member.session_touches.disconnected(session, attachment);
    }

    /// Asks the leader to renew the session of a reconnecting client, without waiting for a disk.
    /// Returns `None` if no leader can promise a renewal right now.
    pub async fn renew_session(&self, session: SessionId) -> Option<Renewal> {
        self.member.session_touches.renewals.request(session).await
    }

    /// The time up to which a leader with a quorum has confirmed the heartbeats of this member's
    /// sessions. The leader may count all later time toward their timeouts. The caller compares the
    /// result with its own clock, so it stays valid while the tasks of this crate are blocked.
    pub fn sessions_confirmed_at(&self) -> Instant {
        self.member.session_touches.confirmed_at()
    }

    /// The age of this member's unfinished work, by the caller's clock. The age of a client's write
    /// counts from the first call that has seen it.
    pub fn unfinished_work(&self) -> UnfinishedWork {
        let detector = self.member.node.election.stall_detector();
        UnfinishedWork {
            log_sync: detector.log_sync_age(),
            state_write: self.member.node.store.unfinished_for(),
            raft_thread: detector.thread_blocked_for(),
            client_write: self.member.pending.oldest_age(),
        }
    }

    /// The members that can connect to this one but are unreachable from it, and for how long.
    pub fn one_way_links(&self) -> BTreeMap<MemberId, Duration> {
        self.member.peers.one_way_links()
    }

    /// Whether this member is receiving or installing a snapshot.
    pub fn receives_snapshot(&self) -> bool {
        self.member.peers.snapshot_slot().is_occupied()
    }

    /// Time left until each session expires if its client stays silent, in no particular order.
    /// `None` if this member does not lead.
    pub fn session_deadlines(&self) -> Option<Vec<(Duration, SessionId)>> {
        self.member.leader.session_tracker.deadlines()
    }

    /// The free space of this member's disks.
    pub fn disk_status(&self) -> DiskStatus {
        self.member.node.disk_space.status()
    }

    /// The shortest recent round trip to each other member that has answered.
    pub fn round_trips(&self) -> BTreeMap<MemberId, Duration> {
        self.member.node.election.timeouts().round_trips().all()
    }

    /// The mean of the recent round trips to each other member. Unlike the shortest, it includes
    /// the wait on a congested link, and for a CPU.
    pub fn mean_round_trips(&self) -> BTreeMap<MemberId, Duration> {
        self.member.node.election.timeouts().round_trips().means()
    }

    /// Watches this member's view of the ensemble.
    pub fn status(&self) -> watch_channel::Receiver<Status> {
        self.member.node.status.clone()
    }

    /// Takes a backup of the whole state, with everything that was acknowledged on any member at
    /// the time of the call. Only a leader can guarantee that; `leaderless` decides what happens
    /// without one.
    ///
    /// # Errors
    /// [`BackupError`] if no leader answers and a stale backup is not accepted, or if the state
    /// cannot be read.
    pub async fn backup(&self, leaderless: StaleBackup) -> Result<Backup, BackupError> {
        let stale = self.wait_for_read_index().await.is_err();
        if stale && leaderless == StaleBackup::Refused {
            return Err(BackupError::NoLeader);
        }

        let view = self.member.node.store.view_after_queued().await?.await;
        let view = view.map_err(|_| Fault::Other("the state store was closed".to_owned()))??;
        let member = self.member.node.id;
        Ok(runtime::run_low_priority(move || Backup::read(view, member, stale)).await?)
    }

    /// Compares the state of all members at one log position, by digests. It appends a marker
    /// entry, which changes nothing; each member computes the digest there in the background, from
    /// its state on disk.
    ///
    /// # Errors
    /// [`LeaderRequestError`] if no leader carries out the request.
    pub async fn compare(&self) -> Result<Vec<MemberDigest>, LeaderRequestError> {
        self.member.digest_comparison().run().await
    }

    /// Returns the ensemble's feature level and what each member supports, as its leader knows
    /// them.
    ///
    /// # Errors
    /// [`LeaderRequestError`] if no leader carries out the request.
    pub async fn feature_levels(&self) -> Result<FeatureLevelsReply, LeaderRequestError> {
        self.member.feature_level_query().run(false).await
    }

    /// Raises the feature level by one, if all members support the next one. Nobody can roll back
    /// afterwards.
    ///
    /// # Errors
    /// The same as those of [`Self::feature_levels`]. If the level was not raised, the reply says
    /// why.
    pub async fn raise_feature_level(&self) -> Result<FeatureLevelsReply, LeaderRequestError> {
        self.member.feature_level_query().run(true).await
    }

    /// Sets the handler for questions from other members. Only the first call has an effect.
    pub fn set_inspector(&self, inspector: Box<dyn Inspector>) {
        self.member.inspections.inspector.get_or_init(|| inspector);
    }

    /// Sends a question to the [`Inspector`] of another member. It needs no leader.
    ///
    /// # Errors
    /// [`InspectError`] if that member does not answer.
    pub async fn inspect(
        &self,
        member: MemberId,
        question: bytes::Bytes,
    ) -> Result<bytes::Bytes, InspectError> {
        self.member.inspections.ask(member, question).await
    }

    /// Proposes that a session expires now. Returns false if the session does not exist, or if this
    /// member does not lead. A session that reconnects meanwhile lives on.
    pub async fn expire_session(&self, id: SessionId) -> bool {
        let attachment = self.read(|machine| machine.session(id).map(|session| session.attachment));
        let Some(sender) = self.member.leader.sequencer.try_sender() else { return false };
        let Some(attachment) = attachment else { return false };

        sender.push(entry::encode_expiry(id, attachment)).await.is_ok()
    }

    /// The feature level of this member's replica. It takes no lock.
    pub fn feature_level(&self) -> u32 {
        self.member.peers.identity().feature_levels.applied()
    }

    /// The newest feature level that all members support; `None` if this member does not lead.
    pub fn supported_feature_level(&self) -> Option<u32> {
        self.member.feature_level_query().supported_by_all()
    }

    /// Transfers leadership to another member, if this one leads and another is ready. Call this
    /// first when the member is about to stop, so that clients can keep writing meanwhile. Returns
    /// when another member leads, or after a timeout.
    pub async fn transfer_leadership(&self) {
        self.member.transfer_leadership().await;
    }

    /// Transfers leadership to `successor`, another member that may stand for election. Returns
    /// when this member's term is over. If the successor fails just then, any voter may be elected.
    ///
    /// # Errors
    /// [`TransferRefusal`] if the successor could not take over at once. Writes have not paused.
    pub async fn transfer_leadership_to(&self, successor: MemberId) -> Result<(), TransferRefusal> {
        let transfer = self.member.spawn_transfer(successor).ok_or(TransferRefusal::NotLeader)?;
        transfer.await.unwrap_or(Err(TransferRefusal::NotLeader))
    }

    /// Whether this member would accept a transfer: its log is complete, it was not removed, and it
    /// has not just handed over.
    pub fn may_stand_for_election(&self) -> bool {
        self.member.node.election.may_stand()
    }

    /// Stops this member: waits a short time until its proposals are applied, transfers leadership
    /// if it still leads, and closes log and state. On return everything acknowledged is durable.
    pub async fn shutdown(&self) {
        self.member.stop().await;
    }
}
