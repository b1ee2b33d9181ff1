//! Simulates a client that watches, writes and reconnects, and records everything that it receives.
//!
//! The client runs one session after another. In each, it picks random actions (`next_action`) and
//! appends what it observes to a `SessionLog`. At the end of the simulation, the watch checker
//! compares these logs with the changes that were applied.
//!
//! A session repeats these steps (`run_session`):
//!
//! 1. If it has no connection, it connects to a random member and resends its watches.
//! 2. It takes a random action: a write, a watch, a sync, a disconnect, or a *burst* of pipelined
//!    requests.
//! 3. Once the simulation has announced its last zxid, it reads up to that zxid instead, and stops.
//!
//! A lost connection leads back to step 1. Chances are per mille: `chance(50)` is 5 %.

mod burst;
mod burst_checker;
mod request;
mod subtree;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use checkers::watch_checker::history::{Millis, Observation, ReconnectBehavior, SessionLog, Watch};
use checkers::watch_checker::paths::PathId;
use checkers::watch_checker::recorder::SessionRecorder;
use consensus::simulation::{SimContext, SimRng, draw_session_timeout};
use futures_util::FutureExt;
use harness::codes::{BAD_VERSION, NO_CHILDREN_FOR_EPHEMERALS, NO_NODE, NODE_EXISTS, NOT_EMPTY};
use harness::connection::ConnectionLost;
use harness::connection::encode_connect_request;
use harness::connection::{ConnectRequest, Reply};
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{ConnectResponse, Op, Packet};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

use self::burst::BurstState;
use super::applied::{ABANDONED_TIMEOUT_MS, AppliedChanges};
use crate::members::ClientConnection;
use crate::members::Members;

/// Error codes that a write may get because another client was faster.
const LOST_RACE: [i32; 5] = [NO_NODE, NO_CHILDREN_FOR_EPHEMERALS, NODE_EXISTS, NOT_EMPTY, BAD_VERSION];

/// Maximum number of watches of a session.
const WATCHES_MAX: usize = 8;

/// Share of the actions that are bursts, per mille, if the client sends any.
const BURST_CHANCE: u64 = 150;

/// How long a member may still answer after a session has ended, because it must first learn of
/// that.
const SESSION_END_DELAY_MAX: Duration = Duration::from_secs(1);

/// Shared state of all clients of a simulation.
pub(crate) struct ClientContext {
    pub(crate) sim: SimContext,
    pub(crate) members: Arc<Members>,
    pub(crate) applied: Arc<AppliedChanges>,
    /// Znodes that are written and watched.
    pub(crate) znodes: Vec<PathId>,
    /// Zxid that all clients must reach at the end of the simulation; zero until then.
    pub(crate) end: tokio::sync::watch::Receiver<i64>,
    /// Whether clients drop one event in fifty, as a test of the checker.
    pub(crate) drops_events: bool,
    /// The sessions that have resent their watches with a stale zxid.
    pub(crate) sessions_with_stale_lists: Arc<Mutex<BTreeSet<i64>>>,
}

/// Why a session stops running.
enum End {
    /// The session was closed or has expired. The client opens another one.
    Session,
    /// The simulation is over.
    Simulation,
}

/// A request that was sent.
#[derive(Clone, Copy)]
struct SentRequest {
    xid: i32,
    opcode: i32,
    /// Whether the session ended so long ago that no member may answer.
    has_long_ended: bool,
}

/// A simulated client.
pub(crate) struct Client {
    context: Arc<ClientContext>,
    number: u64,
    rng: SimRng,
    recorder: SessionRecorder,
    /// The last connect response of the session. `None` until the session is opened.
    response: Option<ConnectResponse>,
    /// Start of the last successful connect request.
    connected_at: Instant,
    /// Whether it has requested to close its session.
    is_closing: bool,
    last_zxid: i64,
    connection: Option<ClientConnection>,
    /// The member of that connection.
    member: u64,
    /// The stale zxid that it sends whenever it resends its watches, instead of the last one that
    /// it has seen.
    stale_list_zxid: Option<i64>,
    /// Watches whose request was not answered.
    unconfirmed: Vec<(Watch, PathId)>,
    /// Watches whose removal was not answered.
    unconfirmed_removals: Vec<(Watch, PathId)>,
    /// The opcode of the request whose reply is awaited.
    last_operation: i32,
    /// `None` if it sends one request at a time.
    bursts: Option<BurstState>,
}

impl Client {
    /// Creates a client. If it has znodes that no other client writes, it also sends bursts.
    pub(crate) fn new(context: Arc<ClientContext>, number: u64, own_znodes: Option<Vec<PathId>>) -> Self {
        let rng = context.sim.rng();
        Self {
            context,
            number,
            rng,
            recorder: SessionRecorder::new(ReconnectBehavior::SetWatches2),
            response: None,
            connected_at: Instant::now(),
            is_closing: false,
            last_zxid: 0,
            connection: None,
            member: 0,
            stale_list_zxid: None,
            unconfirmed: Vec::new(),
            unconfirmed_removals: Vec::new(),
            last_operation: 0,
            bursts: own_znodes.map(BurstState::new),
        }
    }

    /// Runs one session after another until the simulation ends. Returns the log of each.
    pub(crate) async fn run(mut self) -> Vec<SessionLog> {
        let mut logs = Vec::new();
        loop {
            let behavior = self.rng.choose(&[
                ReconnectBehavior::SetWatches2,
                ReconnectBehavior::SetWatches2,
                ReconnectBehavior::SetWatches,
                ReconnectBehavior::Nothing,
            ]);
            self.recorder = SessionRecorder::new(behavior);
            self.stale_list_zxid = self.draw_stale_list_zxid();
            self.response = None;
            self.connection = None;
            self.is_closing = false;
            self.unconfirmed.clear();
            self.unconfirmed_removals.clear();

            let end = self.run_session().await;
            self.disconnect();
            logs.push(self.recorder.log.clone());
            if matches!(end, End::Simulation) {
                return logs;
            }
        }
    }

    /// Some libraries resend their one-shot watches with the zxid 0, or with one from an earlier
    /// session.
    fn draw_stale_list_zxid(&self) -> Option<i64> {
        let lists_one_shot_watches = self.recorder.log.reconnect_behavior == ReconnectBehavior::SetWatches;
        let earlier = self.rng.in_range(0..self.last_zxid.cast_unsigned() + 1).cast_signed();
        (lists_one_shot_watches && self.rng.chance(500)).then(|| self.rng.choose(&[0, earlier]))
    }

    async fn run_session(&mut self) -> End {
        loop {
            if self.context.sim.has_violation() {
                return End::Simulation;
            }

            let final_zxid = *self.context.end.borrow();
            if self.connection.is_none() {
                match self.connect().await {
                    Ok(true) => {}
                    Ok(false) => {
                        sleep(self.rng.millis(5..60)).await;
                        continue;
                    }
                    Err(End::Session) if final_zxid == 0 => return End::Session,
                    Err(_) => return End::Simulation,
                }
                if self.send_watches().await.is_err() {
                    continue;
                }
            }

            if final_zxid != 0 {
                if self.reach_end(final_zxid).await.is_ok() {
                    return End::Simulation;
                }
            } else if let Ok(Some(end_reason)) = self.next_action().await {
                return end_reason;
            }
        }
    }

    fn now(&self) -> Millis {
        Millis::try_from(self.context.sim.now()).unwrap()
    }

    /// Connects to a random member. Returns `false` if that member does not accept the session at
    /// the moment, and an error if the session has expired.
    async fn connect(&mut self) -> Result<bool, End> {
        let member = self.rng.in_range(1..self.context.sim.size() + 1);
        let Some(mut stream) = self.context.members.dial(member) else { return Ok(false) };
        let request = match &self.response {
            Some(response) => ConnectRequest::resume(response, self.last_zxid),
            None => {
                let millis = i32::try_from(draw_session_timeout(&self.rng).as_millis()).unwrap();
                // A client whose session has expired keeps its last zxid.
                ConnectRequest { last_zxid: self.last_zxid, ..ConnectRequest::new(millis) }
            }
        };

        // Sometimes abandon the request before the member reads it. It must not reach the log.
        if self.rng.chance(50) {
            let timeout_ms = ABANDONED_TIMEOUT_MS.cast_signed();
            let abandoned = encode_connect_request(&ConnectRequest { timeout_ms, ..request });
            let _written = stream.write_all(&abandoned).now_or_never();
            return Ok(false);
        }

        let start = Instant::now();
        let Ok((connection, response)) =
            ClientConnection::connect(stream, &request, self.rng.millis(400..2_500)).await
        else {
            return Ok(false);
        };

        // "Expired" must be true according to the log, and must not come before the timeout.
        if response.session == 0 {
            self.context.sim.record("sessions expired", &[self.number]);
            let session = self.response.as_ref().map(|previous| previous.session);
            if session.and_then(|session| self.context.applied.session_end(session)).is_none() {
                let text = format!("member {member} says \"expired\" to {request:?}, but the log does not");
                self.context.sim.report_violation(&text);
            }
            let Some(previous) = &self.response else { return Ok(false) };
            let silent = self.connected_at.elapsed();
            let timeout = Duration::from_millis(u64::from(previous.timeout_ms.unsigned_abs()));
            // The simulation of `caches` checks the expiry for a forgotten deletion more closely.
            let may_have_lost = self.context.applied.old_deletions_after(self.last_zxid).next().is_some();
            if !self.is_closing && !may_have_lost && silent < timeout {
                self.recorder.report(format!("{previous:?} expired after {silent:?}"));
            }
            return Err(End::Session);
        }

        if self.response.as_ref().is_some_and(|previous| previous.session != response.session) {
            self.recorder.report(format!("the member opened another session: {response:?}"));
        }
        self.connected_at = start;
        self.recorder.log.session = response.session;
        self.context
            .sim
            .record("sessions attached", &[self.number, member, response.session.cast_unsigned()]);
        let timeout_ms = if self.response.is_some() { request.timeout_ms } else { response.timeout_ms };
        self.response = Some(ConnectResponse { timeout_ms, ..response });
        self.connection = Some(connection);
        self.member = member;

        let last_zxid = self.last_zxid;
        let at = self.now();
        self.recorder.observe(Observation::Connected {
            member: usize::try_from(member).unwrap(),
            last_zxid,
            at,
        });
        Ok(true)
    }

    fn disconnect(&mut self) -> ConnectionLost {
        if self.connection.take().is_some() {
            let at = self.now();
            self.recorder.observe(Observation::Disconnected { at });
        }
        ConnectionLost
    }

    /// Sends a request and waits for its reply.
    async fn call(&mut self, op: &Op) -> Result<Reply, ConnectionLost> {
        let until = Instant::now() + self.rng.millis(300..2_000);
        let sent = self.send(op, until).await?;
        self.wait_for_reply(sent, until).await
    }

    async fn send(&mut self, op: &Op, until: Instant) -> Result<SentRequest, ConnectionLost> {
        let ended_at = self.context.applied.session_end(self.recorder.log.session);
        let has_long_ended = ended_at.is_some_and(|at| at.elapsed() > SESSION_END_DELAY_MAX);
        let connection = self.connection.as_mut().ok_or(ConnectionLost)?;
        let Ok(xid) = connection.send(op, until).await else { return Err(self.disconnect()) };
        Ok(SentRequest { xid, opcode: op.opcode, has_long_ended })
    }

    /// Waits for the next reply, which must belong to this request. The client disconnects if the
    /// reply to a later ping overtakes it.
    async fn wait_for_reply(&mut self, sent: SentRequest, until: Instant) -> Result<Reply, ConnectionLost> {
        let SentRequest { xid, opcode, has_long_ended } = sent;
        self.last_operation = opcode;
        loop {
            if let Some(reply) = self.receive(until).await? {
                let is_overtaken = reply.xid != xid && is_early_reply(&reply);
                if reply.xid != xid && !is_overtaken {
                    self.recorder.report(format!("received a reply to {} instead of {xid}", reply.xid));
                }
                if has_long_ended {
                    let member = self.member;
                    let session = self.recorder.log.session;
                    let text = format!("member {member} answers for session {session:#x}, which has ended");
                    self.context.sim.report_violation(&text);
                }
                self.context.sim.acknowledge(reply.zxid.cast_unsigned());
                return if is_overtaken { Err(self.disconnect()) } else { Ok(reply) };
            }
            if Instant::now() >= until {
                return Err(self.disconnect());
            }
        }
    }

    /// Receives the next packet. Returns `None` if it is an event, or if none arrives in time.
    async fn receive(&mut self, until: Instant) -> Result<Option<Reply>, ConnectionLost> {
        let received = self.connection.as_mut().ok_or(ConnectionLost)?.receive(until).await;

        let Ok(packet) = received else { return Err(self.disconnect()) };
        let at = self.now();
        match packet {
            None => Ok(None),
            Some(Packet::Reply(reply)) if is_early_reply(&reply) => Ok(Some(reply)),
            Some(Packet::Reply(reply)) => {
                self.last_zxid = self.last_zxid.max(reply.zxid);
                self.recorder.observe(Observation::ReplyReceived {
                    zxid: reply.zxid,
                    op: self.last_operation,
                    at,
                });
                self.context.sim.record("replies", &[self.number, reply.zxid.cast_unsigned()]);
                Ok(Some(reply))
            }
            Some(Packet::Event { zxid, kind, path }) => {
                if self.context.drops_events && self.rng.chance(20) {
                    return Ok(None);
                }
                self.context.sim.record("events", &[self.number, zxid.cast_unsigned()]);
                self.recorder.record_event(self.context.applied.paths(), (zxid, kind, &path), at);
                Ok(None)
            }
        }
    }

    /// Receives events for this long, without sending anything.
    async fn listen(&mut self, time: Duration) -> Result<(), ConnectionLost> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            if let Some(reply) = self.receive(until).await? {
                self.recorder.report(format!("a reply to the unknown request {}", reply.xid));
            }
        }
        Ok(())
    }

    /// Performs one random action. Returns `Some` if it has ended the session.
    async fn next_action(&mut self) -> Result<Option<End>, ConnectionLost> {
        if let Some((watch, path)) = self.unconfirmed.pop() {
            self.set_watch(watch, path).await?;
            return Ok(None);
        }

        if self.bursts.is_some() && self.rng.chance(BURST_CHANCE) {
            self.burst().await?;
            return Ok(None);
        }

        let path = self.rng.choose(&self.context.znodes);
        match self.rng.in_range(0..1_000) {
            0..25 => drop(self.disconnect()),
            25..35 => {
                // Stay disconnected for about a short session timeout.
                let timeout = self.response.as_ref().map_or(1_000, |response| response.timeout_ms);
                let timeout = u64::from(timeout.unsigned_abs()).min(6_000);
                self.disconnect();
                sleep(self.rng.millis(timeout / 2..timeout * 2)).await;
            }
            35..42 => {
                self.is_closing = true;
                let closed = self.call(&Op::close_session()).await?;
                if closed.err != 0 {
                    self.recorder.report(format!("closeSession failed: {closed:?}"));
                }
                return Ok(Some(End::Session));
            }
            42..62 => self.remove_random_watch().await?,
            62..350 => self.write(path).await?,
            350..700 => {
                let watch = match self.recorder.log.reconnect_behavior {
                    // `setWatches` can resend only the three kinds of one-shot watches.
                    ReconnectBehavior::SetWatches => {
                        Watch::ALL[usize::try_from(self.rng.in_range(0..3)).unwrap()]
                    }
                    _ => self.rng.choose(&Watch::ALL),
                };
                if self.recorder.watches.len() < WATCHES_MAX
                    && !self.recorder.watches.contains_key(&(path, watch.slot()))
                {
                    self.set_watch(watch, path).await?;
                }
            }
            700..800 => self.sync(path).await?,
            800..810 => self.idle().await?,
            _ => {
                let time = self.rng.millis(1..80);
                self.listen(time).await?;
            }
        }
        self.recorder.remove_fired_watches();
        Ok(None)
    }

    /// Checks that the reply to a sync covers every reply that any client had received before.
    async fn sync(&mut self, path: PathId) -> Result<(), ConnectionLost> {
        let name = self.context.applied.paths().name(path).to_owned();
        let acknowledged = self.context.sim.acknowledged();
        let reply = self.call(&Op::sync(&name)).await?;
        self.check_sync(&reply, acknowledged);
        Ok(())
    }

    fn check_sync(&self, reply: &Reply, acknowledged: u64) {
        let zxid = reply.zxid.cast_unsigned();
        if zxid < acknowledged {
            let text = format!("a sync was answered at {zxid:#x}, after {acknowledged:#x} was acknowledged");
            self.context.sim.report_violation(&text);
        }
    }

    /// Sends only pings for some seconds, as a lock holder does. During that time, only the member
    /// can tell the client that it is cut off.
    async fn idle(&mut self) -> Result<(), ConnectionLost> {
        let timeout_ms = self.response.as_ref().map_or(1_000, |response| response.timeout_ms);
        let interval = Duration::from_millis(timeout_ms.unsigned_abs().min(6_000).into()) / 3;
        for _ in 0..self.rng.in_range(1..8) {
            self.listen(interval).await?;
            self.call(&Op::ping()).await?;
        }
        Ok(())
    }

    async fn write(&mut self, path: PathId) -> Result<(), ConnectionLost> {
        let name = self.context.applied.paths().name(path).to_owned();
        let op = match self.rng.in_range(0..10) {
            0..4 => Op::create(&name, b"", self.rng.choose(&[PERSISTENT, PERSISTENT, EPHEMERAL])),
            4..6 => Op::delete(&name),
            6..8 => Op::set_data(&name, b"x", -1),
            // Deleted and recreated in one transaction.
            8 => Op::multi(&[Op::delete(&name), Op::create(&name, b"", PERSISTENT)]),
            _ => Op::multi(&[Op::create(&name, b"", PERSISTENT), Op::set_data(&name, b"y", -1)]),
        };

        let reply = self.call(&op).await?;
        if !reply.is_failure(&op) {
            self.recorder.observe(Observation::WriteAcknowledged);
        } else if reply.err != 0 && !LOST_RACE.contains(&reply.err) {
            self.recorder.report(format!("a write of {name} failed: {reply:?}"));
        }
        Ok(())
    }

    async fn set_watch(&mut self, watch: Watch, path: PathId) -> Result<(), ConnectionLost> {
        let op = watch.set_request(self.context.applied.paths().name(path));
        self.recorder.observe(Observation::SettingWatch(watch, path));
        let Ok(reply) = self.call(&op).await else {
            self.unconfirmed.push((watch, path));
            return Err(ConnectionLost);
        };
        self.recorder.record_watch(watch, path, &reply, self.now());
        Ok(())
    }

    async fn remove_random_watch(&mut self) -> Result<(), ConnectionLost> {
        let watches: Vec<(PathId, Watch)> =
            self.recorder.watches.iter().map(|((path, _), active)| (*path, active.watch)).collect();
        if watches.is_empty() {
            return Ok(());
        }
        let (path, watch) = self.rng.choose(&watches);
        self.remove_watch(watch, path).await
    }

    async fn remove_watch(&mut self, watch: Watch, path: PathId) -> Result<(), ConnectionLost> {
        let op = watch.remove_request(self.context.applied.paths().name(path));
        self.recorder.watches.remove(&(path, watch.slot()));
        self.recorder.observe(Observation::RemovingWatch(watch, path));
        let Ok(reply) = self.call(&op).await else {
            self.unconfirmed_removals.push((watch, path));
            return Err(ConnectionLost);
        };
        self.recorder.record_removal(watch, path, &reply, self.now());
        Ok(())
    }

    /// Sends the watches again on a new connection, as a client library does.
    async fn send_watches(&mut self) -> Result<(), ConnectionLost> {
        self.recorder.remove_fired_watches();

        let zxid = self.stale_list_zxid.unwrap_or(self.last_zxid);
        if let Some(op) = self.recorder.watch_list(self.context.applied.paths(), zxid) {
            if self.stale_list_zxid.is_some() {
                self.context.sessions_with_stale_lists.lock().unwrap().insert(self.recorder.log.session);
            }
            let reply = self.call(&op).await?;
            if reply.err != 0 {
                self.recorder.report(format!("sending the watches failed: {reply:?}"));
            }
        }

        self.recorder.remove_fired_watches();
        while let Some((watch, path)) = self.unconfirmed_removals.pop() {
            self.remove_watch(watch, path).await?;
            self.recorder.remove_fired_watches();
        }
        Ok(())
    }

    /// Reads up to the zxid `end`, after waiting for events that may come late.
    async fn reach_end(&mut self, end: i64) -> Result<(), ConnectionLost> {
        // Wait in short steps with pings, because a session may have a timeout of one second.
        for _ in 0..5 {
            self.listen(Duration::from_millis(300)).await?;
            self.call(&Op::ping()).await?;
        }

        let name = self.context.applied.paths().name(self.context.znodes[0]).to_owned();
        while self.call(&Op::sync(&name)).await?.zxid < end {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}

/// Whether the member has answered a ping or a list of watches ahead of earlier requests. Such an
/// early reply has the zxid 0, and shows no state.
fn is_early_reply(reply: &Reply) -> bool {
    reply.zxid == 0
}
