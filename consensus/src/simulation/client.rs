//! Runs a simulated client that writes to the ensemble and checks the results.
//!
//! Each client has a znode that only it writes. Each write is a multi that increments a number in
//! this znode and does one other operation. The number therefore shows which writes were applied,
//! in order and atomically, and the version of the znode counts them.
//!
//! | znodes | purpose |
//! |---|---|
//! | `/c3` | the znode of client 3, with the number of its last applied write |
//! | `/c3/p17` | a persistent child, created by its write 17 |
//! | `/e/e-…`, `/s/s-…` | ephemeral and sequential znodes, which all clients create |
//!
//! When a connection breaks, the outcome of the writes *in flight* is unknown. After reconnecting,
//! the client reads its number to learn which of them were applied ([`ClientHistory`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use machine::{Machine, Outcome, WatchChange, WatchKind};
use parking_lot::Mutex;
use proto::op::flags::{EPHEMERAL_SEQUENTIAL, PERSISTENT, SEQUENTIAL};
use proto::{OpCode, Reply, ZnodePath};
use runtime::injected_bugs::Bug;
use runtime::rng::SimRng;
use tokio::time::{sleep, timeout};

use super::client_connection::{ClientConnection, REPLY_TIMEOUT, SessionClient};
use super::cluster::{RunningMember, SimCluster};
use super::configuration::draw_session_timeout;
use super::requests::{create, delete, multi_operation, read_children, read_number, set};
use crate::Proposal;

/// The writes of a client and their known outcomes.
#[derive(Default)]
pub(crate) struct ClientHistory(Mutex<HistoryState>);

#[derive(Default)]
struct HistoryState {
    /// The number of the client.
    number: u64,
    /// Whether the client's znode exists.
    created: bool,
    /// The number of the last applied write.
    last_applied: u64,
    /// How many writes were applied.
    applied_count: i64,
    /// The other operation of each write whose outcome is unknown, in order.
    in_flight: BTreeMap<u64, ExtraOperation>,
    /// The persistent children of the client's znode.
    children: BTreeSet<u64>,
    /// When the client received its last reply, in simulated milliseconds.
    answered_at: u64,
}

/// The operation of a write besides setting the number.
#[derive(Clone, Copy, Debug)]
enum ExtraOperation {
    Nothing,
    /// Creates a persistent child, named after the number of the write.
    Create,
    /// Deletes the child that the write with this number has created.
    Delete(u64),
    Ephemeral,
    Sequential,
}

impl ClientHistory {
    /// When the client received its last reply, in simulated milliseconds.
    pub(crate) fn answered_at(&self) -> u64 {
        self.0.lock().answered_at
    }

    /// Checks that a state contains every acknowledged write of this client, and no write that
    /// cannot have been applied.
    pub(crate) fn check(&self, machine: &Machine) -> Result<(), String> {
        self.0.lock().check(machine)
    }
}

impl HistoryState {
    fn path(&self) -> String {
        format!("/c{}", self.number)
    }

    fn check(&self, machine: &Machine) -> Result<(), String> {
        if !self.created {
            return Ok(());
        }

        // The number in the znode tells which of the writes in flight were applied.
        let (number, version) = read_number(machine, &self.path())?;
        let mut expected_state = Self {
            last_applied: self.last_applied,
            applied_count: self.applied_count,
            children: self.children.clone(),
            ..Self::default()
        };
        expected_state.in_flight.clone_from(&self.in_flight);
        expected_state.apply_through(number)?;

        // The version and the children must match exactly those writes.
        if i64::from(version) != expected_state.applied_count {
            return Err(format!(
                "{} was written {version} times, but {} of its writes were applied",
                self.path(),
                expected_state.applied_count
            ));
        }
        let children = read_children(machine, &self.path())?;
        let expected =
            expected_state.children.iter().map(|child| format!("{}/p{child}", self.path())).collect();
        if children != expected {
            return Err(format!("{} has the children {children:?}, not {expected:?}", self.path()));
        }
        Ok(())
    }

    /// Records that all writes up to `number` were applied, and that no earlier one is still in
    /// flight.
    fn apply_through(&mut self, number: u64) -> Result<(), String> {
        if number != self.last_applied && !self.in_flight.contains_key(&number) {
            return Err(format!(
                "{} contains {number}, but {} was applied before, and only {:?} were in flight",
                self.path(),
                self.last_applied,
                self.in_flight.keys()
            ));
        }

        let later = self.in_flight.split_off(&(number + 1));
        for (number, extra) in std::mem::replace(&mut self.in_flight, later) {
            self.applied_count += 1;
            self.last_applied = number;
            match extra {
                ExtraOperation::Create => drop(self.children.insert(number)),
                ExtraOperation::Delete(child) => drop(self.children.remove(&child)),
                ExtraOperation::Nothing | ExtraOperation::Ephemeral | ExtraOperation::Sequential => {}
            }
        }
        Ok(())
    }
}

/// A simulated client.
pub(crate) struct Client {
    session_client: SessionClient,
    cluster: Arc<SimCluster>,
    rng: SimRng,
    history: Arc<ClientHistory>,
    /// The member that it connects to next.
    member: u64,
    /// The number of its last write.
    last_write: u64,
}

impl Client {
    pub(crate) fn new(number: u64, cluster: Arc<SimCluster>, history: Arc<ClientHistory>) -> Self {
        history.0.lock().number = number;
        let rng = SimRng::new(cluster.rng.next_u64());
        let timeout_ms = draw_session_timeout(&rng).as_millis() as u64;
        let member = rng.in_range(1..cluster.size + 1);
        Self {
            session_client: SessionClient::new(number, timeout_ms),
            cluster,
            rng,
            history,
            member,
            last_write: 0,
        }
    }

    pub(crate) async fn run(mut self) {
        while !self.cluster.is_over() {
            if self.rng.chance(300) {
                self.switch_member();
            }

            // A member that does not serve closes the connection at once.
            let Some(running) = self.cluster.running(self.member).filter(RunningMember::serves) else {
                self.switch_member();
                sleep(self.rng.millis(5..60)).await;
                continue;
            };

            let result = match self.session_client.connect(&self.cluster, running).await {
                Ok(Some(connection)) => self.use_connection(connection).await,
                Ok(None) => {
                    sleep(self.rng.millis(5..60)).await;
                    Ok(())
                }
                Err(violation) => Err(violation),
            };
            if let Err(violation) = result {
                self.cluster
                    .checker
                    .report_violation(&format!("client {}: {violation}", self.session_client.number));
            }
        }
    }

    fn switch_member(&mut self) {
        self.member = self.rng.in_range(1..self.cluster.size + 1);
    }

    /// Writes, reads and waits until the connection ends. An error is a violated guarantee.
    async fn use_connection(&mut self, mut connection: ClientConnection) -> Result<(), String> {
        if !self.history.0.lock().created && !self.create_znodes(&mut connection).await {
            return Ok(());
        }
        self.check_own_writes(&connection)?;

        for _ in 0..self.rng.in_range(1..30) {
            if self.cluster.is_over() {
                return Ok(());
            }

            // Sometimes do something else before the writes. The ranges are percentages.
            match self.rng.in_range(0..100) {
                0..3 => {
                    // Stay silent for about the length of a short session timeout, or longer.
                    let time = self.session_client.timeout_ms.min(5_000);
                    sleep(self.rng.millis(time - 100..time + self.rng.choose(&[300, 1_000, 1_500]))).await;
                    self.switch_member();
                    return Ok(());
                }
                3..6 => {
                    connection.write(Vec::new(), OpCode::CloseSession, Vec::new());
                    self.session_client.session = None;
                    return Ok(());
                }
                6..16 => self.check_read_index(&connection).await?,
                16..24 => self.update_watches(&mut connection),
                _ => {}
            }

            for _ in 0..self.rng.in_range(1..6) {
                self.propose(&mut connection);
            }

            if self.rng.chance(80) {
                // The connection breaks with all requests in flight.
                sleep(self.rng.millis(0..40)).await;
                self.switch_member();
                return Ok(());
            }

            if !self.receive_replies(&mut connection).await? {
                return Ok(());
            }
            self.check_own_writes(&connection)?;
            connection.running.consensus.touch(connection.session);
            sleep(self.rng.millis(0..150)).await;
        }
        Ok(())
    }

    /// Creates the znodes that the client needs. Returns `false` if the connection ends first.
    async fn create_znodes(&mut self, connection: &mut ClientConnection) -> bool {
        for path in ["/s".to_owned(), "/e".to_owned(), format!("/c{}", self.session_client.number)] {
            connection.write(Vec::new(), OpCode::Create, create(&path, b"0", PERSISTENT));
        }

        let last = connection.seq;
        loop {
            match timeout(REPLY_TIMEOUT, connection.outcomes.recv()).await {
                Ok(Some((_, Outcome::Answered { attachment, seq, .. })))
                    if (attachment, seq) == (connection.attachment, last) =>
                {
                    self.history.0.lock().created = true;
                    return true;
                }
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return false,
            }
        }
    }

    /// Proposes the next write.
    fn propose(&mut self, connection: &mut ClientConnection) {
        self.last_write += 1;
        let number = self.last_write;
        let own_path = format!("/c{}", self.session_client.number);
        let mut body = multi_operation(OpCode::SetData, &set(&own_path, number.to_string().as_bytes()));
        let mut history = self.history.0.lock();

        // Choose the second operation. No child is deleted twice.
        let being_deleted: BTreeSet<u64> = history
            .in_flight
            .values()
            .filter_map(|extra| if let ExtraOperation::Delete(child) = extra { Some(*child) } else { None })
            .collect();
        let child = history.children.iter().find(|child| !being_deleted.contains(child)).copied();
        let extra = match (self.rng.in_range(0..6), child) {
            (0..2, _) => ExtraOperation::Create,
            (2, Some(child)) => ExtraOperation::Delete(child),
            (3, _) => ExtraOperation::Ephemeral,
            (4, _) => ExtraOperation::Sequential,
            _ => ExtraOperation::Nothing,
        };

        match extra {
            ExtraOperation::Nothing => {}
            ExtraOperation::Create => {
                let path = format!("{own_path}/p{number}");
                body.extend(multi_operation(OpCode::Create, &create(&path, b"", PERSISTENT)));
            }
            ExtraOperation::Delete(child) => {
                body.extend(multi_operation(OpCode::Delete, &delete(&format!("{own_path}/p{child}"))));
            }
            ExtraOperation::Ephemeral => {
                body.extend(multi_operation(OpCode::Create, &create("/e/e-", b"", EPHEMERAL_SEQUENTIAL)));
            }
            ExtraOperation::Sequential => {
                let request = create("/s/s-", own_path.as_bytes(), SEQUENTIAL);
                body.extend(multi_operation(OpCode::Create, &request));
            }
        }

        // This header marks the end of the multi: type -1, done, error -1.
        body.extend([0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff]);

        history.in_flight.insert(number, extra);
        drop(history);
        connection.write(Vec::new(), OpCode::Multi, body);
    }

    /// Receives the replies to all outstanding requests. Returns `false` if the connection ends.
    async fn receive_replies(&mut self, connection: &mut ClientConnection) -> Result<bool, String> {
        let mut expected = None;
        loop {
            let Ok(Some((zxid, outcome))) = timeout(REPLY_TIMEOUT, connection.outcomes.recv()).await else {
                return Ok(false);
            };
            let (attachment, seq, result) = match outcome {
                Outcome::Answered { attachment, seq, result, .. } => (attachment, seq, result),
                // An ignored write of an earlier connection.
                Outcome::Fenced { attachment, .. } if attachment < connection.attachment => continue,
                // Without a close request, the session has expired.
                Outcome::Closed { seq: None, .. } => {
                    self.session_client.session_expired(self.cluster.checker.now())?;
                    return Ok(false);
                }
                _ => return Ok(false),
            };

            // Replies must belong to this connection and arrive in order.
            if attachment != connection.attachment {
                if attachment > connection.attachment {
                    return Ok(false);
                }
                return Err(format!("received an answer for the old attachment {attachment}"));
            }
            if expected.is_some_and(|expected| seq != expected) {
                return Err(format!("received the answer to write {seq} instead of {expected:?}"));
            }
            if zxid <= self.session_client.last_zxid {
                return Err(format!("received zxid {zxid} after {}", self.session_client.last_zxid));
            }
            self.session_client.last_zxid = zxid;
            expected = Some(seq.next());

            let mut history = self.history.0.lock();
            // Multis are answered in the order of their numbers.
            if matches!(&result, Ok(Reply::Multi(_))) {
                let Some(number) = history.in_flight.keys().next().copied() else {
                    return Err("received an answer without a request".to_owned());
                };
                history.apply_through(number)?;
                history.answered_at = self.cluster.checker.now();
                drop(history);
                self.cluster.acknowledge(zxid);
                self.cluster.checker.record("writes acknowledged", &[self.session_client.number, zxid.get()]);
            } else {
                return Err(format!("a write was rejected: {result:?}"));
            }

            if seq == connection.seq {
                return Ok(true);
            }
        }
    }

    /// Checks that the client reads its own writes on this member.
    fn check_own_writes(&mut self, connection: &ClientConnection) -> Result<(), String> {
        connection.running.consensus.read(|machine| {
            let moved = machine
                .session(connection.session)
                .is_none_or(|session| session.attachment != connection.attachment);
            if moved {
                return Ok(());
            }

            let mut history = self.history.0.lock();
            let (number, _) = read_number(machine, &history.path())?;
            history.apply_through(number)?;
            // Only writes of this connection can be in flight, and all of them are answered.
            history.in_flight.clear();
            history.check(machine)
        })
    }

    /// Checks that after a read index, this member has applied every write that was acknowledged
    /// before the request.
    async fn check_read_index(&self, connection: &ClientConnection) -> Result<(), String> {
        let acknowledged = self.cluster.acknowledged();
        let skip_quorum = self.cluster.bug == Some(Bug::ReadIndexWithoutQuorum);
        let answer =
            if skip_quorum { Ok(()) } else { connection.running.consensus.wait_for_read_index().await };
        self.cluster.checker.record("read indexes", &[self.session_client.number, u64::from(answer.is_ok())]);

        let applied = connection.running.consensus.read(|machine| machine.last_zxid().get());
        if answer.is_ok() && applied < acknowledged {
            return Err(format!(
                "{acknowledged:x} was acknowledged before a read index, but only {applied:x} is applied \
                 after it"
            ));
        }
        Ok(())
    }

    /// Registers and removes watches.
    fn update_watches(&self, connection: &mut ClientConnection) {
        connection.watch_updates += 1;
        let changes = (0..self.rng.in_range(1..5)).map(|_| WatchChange {
            path: ZnodePath::parse(self.rng.choose(&["/s", "/e", "/c0", "/c1", "/c1/p3", "/"]))
                .expect("the path is valid"),
            kind: self.rng.choose(&WatchKind::ALL),
            zxid: self.session_client.last_zxid,
            is_set: self.rng.chance(800),
        });
        connection.running.consensus.propose(Proposal::UpdateWatches {
            session: connection.session,
            attachment: connection.attachment,
            number: connection.watch_updates,
            changes: changes.collect(),
            seen: self.session_client.last_zxid,
        });
    }
}
