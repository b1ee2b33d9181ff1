//! Sends bursts of pipelined writes and reads, like application threads that share one session.
//!
//! The client sends all requests of a burst before it reads a reply. It writes only its *own*
//! znodes, which no other client writes, so the `BurstChecker` can predict each reply. If the
//! connection breaks, it is unknown how many of the writes were applied, and the checker keeps
//! several possible states. Chances are per mille.

use checkers::watch_checker::history::{Observation, ReconnectBehavior, Watch};
use checkers::watch_checker::paths::PathId;
use harness::connection::ConnectionLost;
use harness::connection::Reply;
use tokio::time::{Instant, sleep};

use super::Client;
use super::burst_checker::BurstChecker;
use super::request::{Read, Request, Write};

/// Maximum number of requests in a burst.
const REQUESTS_MAX: u64 = 24;

/// A client stops writing when its znodes have more possible states than this, because each
/// interrupted burst multiplies that number.
const POSSIBLE_STATES_MAX: usize = 16;

/// What a client keeps from one burst to the next.
pub(super) struct BurstState {
    checker: BurstChecker,
    /// The last value that was written. No value is written twice.
    last_value: u64,
}

impl BurstState {
    pub(super) fn new(own_znodes: Vec<PathId>) -> Self {
        Self { checker: BurstChecker::new(own_znodes), last_value: 0 }
    }
}

impl Client {
    /// Sends a burst, and checks its replies and events.
    pub(super) async fn burst(&mut self) -> Result<(), ConnectionLost> {
        let count = self.rng.in_range(2..REQUESTS_MAX + 1);
        let requests: Vec<Request> = (0..count).map(|_| self.random_request()).collect();
        self.context.sim.record("bursts", &[self.number, count]);

        let mut unanswered = &requests[..];
        let result = self.exchange(&mut unanswered).await;
        let context = self.context.clone();
        self.burst_state().checker.end_burst(context.applied.paths(), unanswered);

        if result.is_err() {
            self.context.sim.record("bursts interrupted", &[self.number]);
            self.remember_unconfirmed(unanswered);
        }
        result
    }

    fn burst_state(&mut self) -> &mut BurstState {
        self.bursts.as_mut().expect("only a client with its own znodes sends bursts")
    }

    /// Sends all requests, and then removes each one from `unanswered` as its reply arrives.
    async fn exchange(&mut self, unanswered: &mut &[Request]) -> Result<(), ConnectionLost> {
        self.recorder.remove_fired_watches();
        for request in *unanswered {
            if let Some((watch, path)) = request.watch() {
                self.recorder.observe(Observation::SettingWatch(watch, path));
            } else if let Request::RemoveWatch(watch, path) = *request {
                self.recorder.observe(Observation::RemovingWatch(watch, path));
            }
        }

        // With pauses, requests also arrive while earlier writes are committed and applied.
        let pause_chance = self.rng.choose(&[0, 0, 300]);
        let mut sent = Vec::new();
        for request in *unanswered {
            let op = request.encode(self.context.applied.paths());
            let acknowledged = self.context.sim.acknowledged();
            let until = Instant::now() + self.rng.millis(300..2_000);
            sent.push((self.send(&op, until).await?, acknowledged));
            if self.rng.chance(pause_chance) {
                sleep(self.rng.millis(1..8)).await;
            }
        }

        for (request, (sent, acknowledged)) in unanswered.iter().zip(sent) {
            let until = Instant::now() + self.rng.millis(300..2_000);
            let reply = self.wait_for_reply(sent, until).await?;
            *unanswered = &unanswered[1..];
            if reply.xid != sent.xid {
                let text = format!("a burst has the reply to {} in the place of {}", reply.xid, sent.xid);
                self.context.sim.report_violation(&text);
                return Err(self.disconnect());
            }

            if matches!(request, Request::Ping) && super::is_early_reply(&reply) {
                continue;
            }
            self.check_reply(request, &reply);
            self.record_reply(request, &reply, acknowledged);

            // From the reply to a write on, the client may rely on its watches. So it sometimes
            // disconnects at exactly that point.
            if matches!(request, Request::Write(_)) && self.rng.chance(30) {
                return Err(self.disconnect());
            }
        }
        Ok(())
    }

    fn check_reply(&mut self, request: &Request, reply: &Reply) {
        let context = self.context.clone();
        let events = self.recorder.events.clone();
        let paths = context.applied.paths();
        let answer = request.decode_reply(paths, reply);
        if let Err(reason) =
            self.burst_state().checker.check_reply(paths, request, &events, (reply.zxid, &answer))
        {
            context.sim.report_violation(&format!(
                "member {} answers {request:?} of session {:#x} with {answer:?} at {:#x}, but {reason}",
                self.member, self.recorder.log.session, reply.zxid
            ));
        }
    }

    /// Records a reply for the check of lost events. `acknowledged` is the newest zxid that any
    /// client had received when the request was sent.
    fn record_reply(&mut self, request: &Request, reply: &Reply, acknowledged: u64) {
        self.recorder.remove_fired_watches();
        if let Some((watch, path)) = request.watch() {
            self.recorder.record_watch(watch, path, reply, self.now());
        }

        match *request {
            // A failed write is in the log too, so it is also ordered after the earlier watches.
            Request::Write(_) => self.recorder.observe(Observation::WriteAcknowledged),
            Request::Sync => self.check_sync(reply, acknowledged),
            Request::RemoveWatch(watch, path) => {
                self.recorder.watches.remove(&(path, watch.slot()));
                self.recorder.record_removal(watch, path, reply, self.now());
            }
            Request::Read(..) | Request::Ping | Request::AddWatch(..) => {}
        }
    }

    /// Remembers the unanswered watch requests, to repeat them on the next connection.
    fn remember_unconfirmed(&mut self, unanswered: &[Request]) {
        for request in unanswered {
            if let Request::RemoveWatch(watch, path) = *request {
                self.recorder.watches.remove(&(path, watch.slot()));
                self.unconfirmed_removals.push((watch, path));
            } else if let Some(watch) = request.watch().filter(|watch| !self.unconfirmed.contains(watch)) {
                self.unconfirmed.push(watch);
            }
        }
    }

    fn random_request(&mut self) -> Request {
        let may_write = self.burst_state().checker.possible_states() <= POSSIBLE_STATES_MAX;
        let has_persistent_watches = self.recorder.log.reconnect_behavior != ReconnectBehavior::SetWatches;

        match self.rng.in_range(0..100) {
            0..35 if may_write => Request::Write(vec![self.random_write()]),
            35..42 if may_write => {
                Request::Write((0..self.rng.in_range(2..4)).map(|_| self.random_write()).collect())
            }
            42..44 => Request::Ping,
            44..47 => Request::Sync,
            47..49 if has_persistent_watches => Request::AddWatch(
                self.rng.choose(&[Watch::Persistent, Watch::Recursive]),
                self.random_own_znode(),
            ),
            49..52 => {
                let (watch, path) = self.watch_to_remove();
                Request::RemoveWatch(watch, path)
            }
            // Other clients write these, so their events fall between the replies.
            52..58 => Request::Read(self.random_read(), self.rng.choose(&self.context.znodes)),
            _ => Request::Read(self.random_read(), self.random_own_znode()),
        }
    }

    fn random_write(&mut self) -> Write {
        let path = self.random_own_znode();
        self.burst_state().last_value += 1;
        let value = self.burst_state().last_value;
        match self.rng.in_range(0..10) {
            0..3 => Write::Create { path, value },
            3..5 => Write::Delete { path },
            _ => Write::SetData { path, value, version: self.rng.choose(&[-1, -1, -1, -1, 0, 1]) },
        }
    }

    fn random_read(&self) -> Read {
        let watch = self.rng.chance(400);
        match self.rng.in_range(0..10) {
            0..5 => Read::GetData { watch },
            5..7 => Read::Exists { watch },
            7..9 => Read::GetChildren { watch },
            _ => Read::GetAcl,
        }
    }

    /// Prefers a persistent watch on the client's own znodes, because its events would mask missing
    /// events of a one-shot watch.
    fn watch_to_remove(&mut self) -> (Watch, PathId) {
        let path = self.random_own_znode();
        let is_set = |watch: &Watch| self.recorder.watches.contains_key(&(path, *watch));
        let persistent = [Watch::Persistent, Watch::Recursive].into_iter().find(is_set);
        (persistent.unwrap_or_else(|| self.rng.choose(&[Watch::Data, Watch::Child])), path)
    }

    fn random_own_znode(&mut self) -> PathId {
        let rng = self.rng.clone();
        rng.choose(self.burst_state().checker.own_znodes())
    }
}
