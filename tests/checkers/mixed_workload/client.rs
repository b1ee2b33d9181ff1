//! Runs one session of a mixed workload, and checks everything that it receives.
//!
//! The [workload](super) overloads a member with a *burst* of changes below `/changed`. A client
//! goes through these phases:
//!
//! 1. It sets its watches and takes its *lock*, the ephemeral znode `/locks/NUMBER`.
//! 2. It waits until all clients are ready and the load begins.
//! 3. Until the load is over, it reads and writes a batch of large values, rests, and repeats that.
//!    Early in this phase it meets its [`Fate`]: it may pause, reconnect, hang or be *ousted*,
//!    which means that a second connection resumes its session and closes it.
//! 4. It syncs, and checks that all its events have arrived.
//!
//! All waiting is done by calls of `step`, which moves bytes and reconnects if necessary.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fastrand::Rng;
use harness::codes::{NO_NODE, NODE_EXISTS, event_kind};
use harness::connection::{ConnectRequest, PING_XID, decode_packet};
use harness::op::flags::EPHEMERAL;
use harness::{Op, Packet};
use proto::EventKind;
use tokio::time::{Instant, sleep};

use super::events::{ReceivedEvents, awaited_path, value_path};
use super::link::Link;
use super::profile::{Fate, Pace, Profile};
use super::{Progress, Shared};

const SET_WATCHES_XID: i32 = -8;
/// The mode of `addWatch` for a persistent recursive watch.
const RECURSIVE: i32 = 1;

/// How long a member may keep sending after it knows that the session has ended.
const LATE_DATA_MAX: Duration = Duration::from_secs(1);

/// More than the kernel buffers for one socket.
const SOCKET_BYTES_MAX: usize = 64 << 20;

/// The session has ended.
pub(super) struct Expired;

/// One client of a mixed workload.
pub(super) struct Client {
    shared: Arc<Shared>,
    number: usize,
    profile: Profile,
    random: Rng,
    /// The connect request for the next connection.
    request: ConnectRequest,
    /// The index of its current member.
    member: usize,
    link: Option<Link>,
    next_xid: i32,
    /// The requests to resend after a reconnect.
    unanswered: VecDeque<(i32, Op)>,
    recursive_watches: Vec<&'static str>,
    events: ReceivedEvents,
    has_met_fate: bool,
    /// When the client was ousted: when its member gave the session to the second connection.
    ousted_at: Arc<OnceLock<Instant>>,
    has_violation: bool,
    /// The longest time for which this process was too busy to run the client.
    longest_delay: Duration,
}

impl Client {
    pub(super) fn new(shared: Arc<Shared>, number: usize, profile: Profile) -> Self {
        let timeout_ms = shared.settings.timeout.as_millis().try_into().expect("a timeout is short");
        Self {
            shared,
            number,
            profile,
            random: Rng::with_seed(number as u64),
            request: ConnectRequest::new(timeout_ms),
            member: profile.first_member,
            link: None,
            next_xid: 1,
            unanswered: VecDeque::new(),
            recursive_watches: Vec::new(),
            events: ReceivedEvents::default(),
            has_met_fate: false,
            ousted_at: Arc::default(),
            has_violation: false,
            longest_delay: Duration::ZERO,
        }
    }

    /// Runs until the workload or the session ends. Returns itself, because a client that hangs
    /// ([`Fate::Dies`]) must keep its connection open.
    pub(super) async fn run(mut self) -> Self {
        self.shared.progress().running.insert(self.number, self.profile);
        let outcome = self.live().await;
        self.shared.progress().running.remove(&self.number);

        if let Err(Expired) = outcome {
            self.shared.progress().report.ended_sessions += 1;
            if self.profile.keeps_session(self.shared.settings.has_faults) {
                // Report this even after another violation.
                self.has_violation = false;
                self.report("has lost its session");
            }
        }
        self.shared.progress().report.events += self.events.changes;
        self
    }

    async fn live(&mut self) -> Result<(), Expired> {
        let prepared = self.prepare().await;
        self.shared.progress().ready += 1;
        prepared?;
        self.idle_until(|progress| progress.began_at.is_some()).await?;

        let path = value_path(self.number);
        let value_bytes = self.shared.settings.value_bytes;
        let reads = (0..self.profile.reads).map(|_| Op::get_data(&path, false));
        let writes = (0..self.profile.writes).map(|_| Op::set_data(&path, &vec![7; value_bytes], -1));

        let batch: Vec<_> = reads.chain(writes).collect();

        while !self.shared.progress().is_over {
            self.call_all(batch.clone()).await?;
            let rest_until = Instant::now() + self.shared.settings.timeout / 2;
            self.idle_until(|progress| progress.is_over || Instant::now() >= rest_until).await?;
        }

        self.call_all(vec![Op::sync("/"), Op::exists("/", false)]).await?;
        // Only a client that `listens` has a watch on the burst.
        let expected = if self.profile.listens { self.shared.settings.changes } else { 0 };
        let ReceivedEvents { changes, awaited, .. } = &self.events;
        if *changes != expected || !awaited.is_empty() {
            self.report(format!(
                "has {changes} of {expected} changes, and {} unfired watches",
                awaited.len()
            ));
        }
        Ok(())
    }

    /// Takes the lock, and sets the watches. The clients that do not watch the burst watch all
    /// locks.
    pub(super) async fn prepare(&mut self) -> Result<(), Expired> {
        let watched = if self.profile.listens { "/changed" } else { "/locks" };
        let mut requests = vec![Op::sync("/"), Op::add_watch(watched, RECURSIVE)];
        requests.extend((0..self.profile.watches).map(|index| Op::exists(&awaited_path(index), true)));
        requests.push(Op::create(&format!("/locks/{}", self.number), b"", EPHEMERAL));

        self.recursive_watches.push(watched);
        self.events.awaited.extend(0..self.profile.watches);
        self.call_all(requests).await
    }

    /// Sends the requests without waiting, and returns when all are answered.
    pub(super) async fn call_all(&mut self, requests: Vec<Op>) -> Result<(), Expired> {
        for op in requests {
            if let Some(link) = &mut self.link {
                link.send(self.next_xid, &op);
            }
            self.unanswered.push_back((self.next_xid, op));
            self.next_xid += 1;
        }

        while !self.unanswered.is_empty() {
            self.step().await?;
        }
        Ok(())
    }

    /// Only reads from the socket and sends pings, until `is_done`.
    pub(super) async fn idle_until(&mut self, is_done: impl Fn(&Progress) -> bool) -> Result<(), Expired> {
        while !is_done(&self.shared.progress()) {
            self.step().await?;
        }
        Ok(())
    }

    /// Connects if there is no connection. Otherwise sends and receives for a short time.
    async fn step(&mut self) -> Result<(), Expired> {
        self.meet_fate().await?;
        let Some(mut link) = self.link.take() else { return self.connect().await };

        let until = Instant::now() + self.shared.settings.timeout / 16;
        let transferred = link.transfer(until).await;
        self.longest_delay = self.longest_delay.max(until.elapsed());

        if let Err(error) = transferred {
            self.shared.progress().report.disconnects += 1;
            if self.profile.keeps_connection(self.shared.settings.has_faults) {
                self.report(format!("has lost its connection: {error}"));
            }
            drop(link);
            self.choose_next_member();

            // kazoo backs off for a random time. Without that, clients whose batches fit into a
            // member's memory only one at a time would retry in lockstep forever.
            if self.profile.pace == Pace::OneThread {
                sleep(self.shared.settings.timeout.mul_f32(self.random.f32() / 8.0)).await;
            }
            return Ok(());
        }

        while let Some(frame) = link.next_frame() {
            if let Err(violation) = self.receive(decode_packet(frame).expect("the member sends packets")) {
                self.report(violation);
            }
        }
        self.check_last_data(link.heard_at);
        self.link = Some(link);
        Ok(())
    }

    async fn connect(&mut self) -> Result<(), Expired> {
        self.request.last_zxid = self.events.last_zxid;
        let opened = Link::open(&self.shared, self.member, self.profile.pace, &self.request).await;
        let Some((mut link, response)) = opened else {
            self.choose_next_member();
            sleep(Duration::from_millis(100)).await;
            return Ok(());
        };
        if response.timeout_ms <= 0 {
            return Err(Expired);
        }

        if self.request.session != 0 {
            let awaited: Vec<_> = self.events.awaited.iter().copied().map(awaited_path).collect();
            let awaited: Vec<_> = awaited.iter().map(String::as_str).collect();
            // The lists of `setWatches2`: data, exists, child, persistent and recursive watches.
            let lists = [&[][..], &awaited, &[], &[], &self.recursive_watches];
            link.send(SET_WATCHES_XID, &Op::set_watches2(self.events.last_zxid, lists));
        }
        self.unanswered.iter().for_each(|(xid, op)| link.send(*xid, op));

        self.request = ConnectRequest::resume(&response, 0);
        self.events.reconnected();
        self.link = Some(link);
        Ok(())
    }

    fn choose_next_member(&mut self) {
        // A client that `Stays` knows only one member. All others, also one that just `Lives`, try
        // the next member.
        if self.profile.fate != Fate::Stays {
            self.member = (self.member + 1) % self.shared.settings.members;
        }
    }

    fn receive(&mut self, packet: Packet) -> Result<(), String> {
        match packet {
            // The Java client ignores the zxid in the reply to a ping.
            Packet::Reply(reply) if reply.xid < 0 && reply.err == 0 => {}
            Packet::Reply(reply) => {
                self.events.last_zxid = self.events.last_zxid.max(reply.zxid);
                let expected = self.unanswered.pop_front().map(|(xid, _)| xid);
                if expected != Some(reply.xid) || ![0, NO_NODE, NODE_EXISTS].contains(&reply.err) {
                    return Err(format!(
                        "expected reply {expected:?}, and got {} with {}",
                        reply.xid, reply.err
                    ));
                }
            }
            Packet::Event { zxid, kind, path } => {
                let (parent, name) = path.rsplit_once('/').unwrap_or_default();
                match (parent, name.parse(), event_kind(kind)) {
                    ("/changed", Ok(index), Some(EventKind::DataChanged)) => {
                        self.events.changed(zxid, index)?;
                    }
                    ("/awaited", Ok(index), Some(EventKind::Created)) => {
                        _ = self.events.awaited.remove(&index);
                    }
                    ("/locks", Ok(_), Some(EventKind::Created)) => {}
                    ("/locks", Ok(holder), Some(EventKind::Deleted)) => {
                        self.shared.progress().freed_at.entry(holder).or_insert_with(Instant::now);
                    }
                    _ => return Err(format!("received an invented event {kind} at {path}")),
                }
            }
        }
        Ok(())
    }

    /// Checks that no data arrives too late. A library treats any data as a sign that it still
    /// holds its lock.
    fn check_last_data(&mut self, heard_at: Instant) {
        // Only a prompt client, which reads at once and never pauses, receives data when it is
        // sent. Any other may still be reading old data from its buffers.
        if !self.profile.is_prompt() {
            return;
        }

        if self.profile.fate == Fate::IsOusted {
            if self.ousted_at.get().is_some_and(|at| heard_at > *at + LATE_DATA_MAX) {
                self.report("receives data long after its session has left the connection");
            }
        } else if self.shared.progress().freed_at.get(&self.number).is_some_and(|at| heard_at > *at) {
            // Another client has seen the lock deleted and could take it, while this one still
            // believes that it holds the lock. So the lock could have two holders.
            self.report("hears from its member while its lock is free, so that has two holders");
        }
    }

    /// Carries out the client's [`Fate`], once its time has come.
    async fn meet_fate(&mut self) -> Result<(), Expired> {
        let fate = self.profile.fate;
        if self.has_met_fate {
            return if fate == Fate::IsOusted && self.link.is_none() { Err(Expired) } else { Ok(()) };
        }
        if self.shared.progress().began_at.is_none_or(|at| at.elapsed() < self.profile.fate_after) {
            return Ok(());
        }

        self.has_met_fate = true;
        match fate {
            Fate::Lives | Fate::Stays => {}
            Fate::Pauses => sleep(self.shared.settings.timeout / 4).await,
            Fate::Moves => self.link = None,
            Fate::IsOusted => {
                // From now on each read empties the socket, so that old data cannot seem late.
                self.link.as_mut().ok_or(Expired)?.fast_read_bytes = SOCKET_BYTES_MAX;
                tokio::spawn(self.oust());
            }
            Fate::Dies => return Err(Expired),
        }
        Ok(())
    }

    /// Ousts this client: resumes its session on a second connection, and closes the session.
    ///
    /// That connection goes to the same member. A reply on it proves that this member knows that
    /// the session has left the first connection, so `LATE_DATA_MAX` counts from then.
    fn oust(&self) -> impl Future<Output = ()> + use<> {
        let shared = self.shared.clone();
        let request = self.request.clone();
        let ousted_at = self.ousted_at.clone();
        let member = self.member;

        async move {
            let Some((mut link, _)) = Link::open(&shared, member, Pace::Fast, &request).await else { return };
            link.send(1, &Op::close_session());
            while link.transfer(Instant::now() + LATE_DATA_MAX).await.is_ok() {
                while let Some(frame) = link.next_frame() {
                    // The connect response and the reply to a ping can precede the attach.
                    if !frame.starts_with(&PING_XID.to_be_bytes()) {
                        ousted_at.get_or_init(Instant::now);
                    }
                }
            }
        }
    }

    /// Reports the first violation of this client.
    fn report(&mut self, violation: impl Display) {
        if !std::mem::replace(&mut self.has_violation, true) {
            let mut progress = self.shared.progress();
            let after = progress.began_at.map(|at| at.elapsed()).unwrap_or_default();
            let Self { number, longest_delay, profile, .. } = &*self;
            let text = format!(
                "client {number} {violation}, after {after:.1?}, \
                 itself late by {longest_delay:.1?}: {profile:?}"
            );
            progress.report.violations.push(text);
        }
    }
}
