//! Checks that members that apply the same commands have the same state, even after a restore.
//!
//! A seeded random workload of several sessions runs on a small tree, so that commands often
//! conflict. One machine applies all commands. A second one is restored again and again, either
//! from a full set of records or from older records with all later changes. *Records* are the keys
//! and values in which the state is written to disk.

use std::collections::BTreeMap;

use bytes::Bytes;
use machine::{
    Action, Applied, Command, ConnectionId, EntryFlags, FeatureLevel, HistoryLimits, Machine, Operation,
    Outcome, Record, RecordKey, WatchChange, WatchKind, WatchLimits,
};
use proto::op::flags::{CONTAINER, EPHEMERAL, EPHEMERAL_SEQUENTIAL, PERSISTENT, SEQUENTIAL, TTL};
use proto::request::{Create, KeeperWrite, Write};
use proto::{
    Acl, Attachment, Code, Id, MemberId, OpCode, Permissions, Reply, Seq, SessionId, Text, Version,
    ZnodePath, Zxid,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::scaled;

/// Fewer changes than happen between two restores, so that the history drops some.
const HISTORY_LIMITS: HistoryLimits = HistoryLimits { changes: 20, bytes: 2_000, deletions_bytes: u64::MAX };

/// Limit for a session's tombstones, the records of its removed watches. Low, so that some are
/// dropped.
const TOMBSTONES_MAX: usize = 3;

/// Runs from this seed on have the newest feature level, and also send the writes that ClickHouse
/// Keeper adds to ZooKeeper's.
const FIRST_KEEPER_SEED: u64 = 60;

#[test]
fn members_agree_after_any_restore() {
    let runs: Vec<RunResult> =
        (0..scaled(60)).chain((FIRST_KEEPER_SEED..).take(scaled(30) as usize)).map(run).collect();
    assert!(
        runs.iter().map(|run| run.znodes_expired).sum::<usize>() > scaled(40) as usize,
        "too few znodes expired: {runs:?}"
    );
    assert!(
        runs.iter().map(|run| run.over_quota).sum::<usize>() > scaled(40) as usize,
        "too few writes exceeded a quota: {runs:?}"
    );
    assert!(
        runs.iter().map(|run| run.memory_full).sum::<usize>() > scaled(400) as usize,
        "too few writes hit the memory limit: {runs:?}"
    );
    let tombstones_max = runs.iter().map(|run| run.tombstones_max).max();
    assert_eq!(tombstones_max, Some(TOMBSTONES_MAX), "no tombstone had to be dropped");
}

#[test]
fn run_is_reproducible_by_seed() {
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}

/// The result of one run.
#[derive(Debug, PartialEq, Eq)]
struct RunResult {
    /// The checksum of the final state.
    digest: u64,
    /// Container and TTL znodes that expired.
    znodes_expired: usize,
    /// Writes that exceeded a quota.
    over_quota: usize,
    /// Writes that were rejected at the memory limit.
    memory_full: usize,
    /// The largest number of tombstones of one session.
    tombstones_max: usize,
}

/// Runs the workload with one seed.
fn run(seed: u64) -> RunResult {
    let mut client = Client::new(seed);
    let mut original = Machine::new();
    set_limits(&mut original);
    if client.has_keeper_writes {
        for to in (1..).map_while(FeatureLevel::from_number) {
            original.apply(&Command {
                time: 0,
                flags: EntryFlags::default(),
                action: Action::RaiseFeatureLevel { to },
            });
        }
    }

    let mut stored = StoredRecords::default();
    stored.write(original.take_changes());
    let mut restored = restore(&stored);
    let mut tombstones_max = 0;

    for step in 0..700 {
        let expirable: Vec<_> = original.expirable_znodes(None).cloned().collect();
        let command = client.next(&expirable);
        let before = znodes(&original);
        let bytes_before = original.state_bytes();
        let applied = original.apply(&command);

        if command.flags.contains(EntryFlags::MEMORY_FULL) && matches!(command.action, Action::Write { .. }) {
            let grown = original.state_bytes() > bytes_before;
            assert!(!grown, "seed {seed}, step {step}: grew at the memory limit: {command:?}");
        }
        let is_throttled =
            matches!(applied.outcome, Outcome::Answered { result: Err(Code::ThrottledOp), .. });
        assert!(
            !is_throttled || command.flags.contains(EntryFlags::MEMORY_FULL),
            "seed {seed}, step {step}: {command:?}"
        );
        if !may_have_changed_tree(&applied.outcome) {
            assert!(applied.changes.is_empty(), "seed {seed}, step {step}: {applied:?}");
            assert!(
                before == znodes(&original),
                "seed {seed}, step {step}: a rejected command changed the tree: {command:?}"
            );
        }

        assert_eq!(applied, restored.apply(&command), "seed {seed}, step {step}: {command:?}");
        assert_eq!(original.state_bytes(), restored.state_bytes(), "seed {seed}, step {step}: {command:?}");
        client.learn(&applied);

        // Restore from the accumulated changes, or from all records in a random order.
        if step % 29 == 0 {
            stored.write(original.take_changes());
            restored = restore(&stored);
            restored.assert_invariants();
            assert_eq!(original.digest(), restored.digest(), "seed {seed}, step {step}: from changes");
        }
        if step % 41 == 0 {
            restored = Machine::restore(client.shuffled(original.records())).expect("a complete state");
            set_limits(&mut restored);
            assert_eq!(original.digest(), restored.digest(), "seed {seed}, step {step}: from records");
            assert_eq!(original.stats(), restored.stats());
        }
        if step % 5 == 0 {
            original.assert_invariants();
            tombstones_max = tombstones_max.max(most_tombstones(&original));
        }
    }

    assert!(
        client.rejected > 30 && client.done > 40,
        "too little variety: {} writes rejected, {} done",
        client.rejected,
        client.done
    );
    assert!(client.multis_done > 3 && client.multis_failed > 3, "too few multis succeeded or failed");
    assert!(client.closed > 3, "too few sessions ended");
    assert!(client.watch_updates > 10, "too few watch updates were applied");

    RunResult {
        digest: original.digest(),
        znodes_expired: client.znodes_expired,
        over_quota: client.over_quota,
        memory_full: client.memory_full,
        tombstones_max,
    }
}

fn most_tombstones(machine: &Machine) -> usize {
    let mut by_session: BTreeMap<SessionId, usize> = BTreeMap::new();
    for record in machine.watches() {
        *by_session.entry(record.session).or_default() += record.tombstones.len();
    }
    by_session.into_values().max().unwrap_or(0)
}

/// Whether the command may have changed the tree.
fn may_have_changed_tree(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Answered { result, .. } => !matches!(result, Err(_) | Ok(Reply::MultiFailed { .. })),
        Outcome::Closed { .. } | Outcome::ZnodeExpired => true,
        _ => false,
    }
}

fn znodes(machine: &Machine) -> BTreeMap<RecordKey, Record> {
    let records = machine.records().filter(|record| matches!(record, Record::Znode(_)));
    records.map(|record| (record.key(), record)).collect()
}

fn restore(stored: &StoredRecords) -> Machine {
    let mut machine = Machine::restore(stored.0.values().cloned()).expect("a complete state");
    set_limits(&mut machine);
    machine
}

fn set_limits(machine: &mut Machine) {
    machine.set_history_limits(HISTORY_LIMITS);
    machine
        .set_watch_limits(WatchLimits { tombstones_per_session: TOMBSTONES_MAX, ..WatchLimits::default() });
}

/// Records on disk: later changes overwrite older ones.
#[derive(Default)]
struct StoredRecords(BTreeMap<RecordKey, Record>);

impl StoredRecords {
    fn write(&mut self, changes: Vec<(RecordKey, Option<Record>)>) {
        assert!(
            changes.is_sorted_by(|(a, _), (b, _)| a < b),
            "changes must be ordered by key, without duplicates"
        );
        for (key, record) in changes {
            match record {
                Some(record) => {
                    assert_eq!(record.key(), key);
                    self.0.insert(key, record);
                }
                None if matches!(key, RecordKey::WatchesOf(_)) => {
                    self.0.retain(|other, _| !key.covers(other));
                }
                None => {
                    self.0.remove(&key);
                }
            }
        }
    }
}

/// Generates random commands for all sessions, and counts their outcomes.
struct Client {
    rng: SmallRng,
    has_keeper_writes: bool,
    /// The number of the last connection.
    connection: u64,
    /// The number of the last applied watch update of each session's current attachment.
    last_updates: BTreeMap<SessionId, u64>,
    /// The leader's clock.
    time: i64,
    /// The live sessions, each with its attachment and the number of its next write.
    sessions: Vec<(SessionId, Attachment, Seq)>,
    // The outcomes so far, which show that the workload has enough variety.
    rejected: usize,
    done: usize,
    multis_done: usize,
    multis_failed: usize,
    closed: usize,
    watch_updates: usize,
    znodes_expired: usize,
    over_quota: usize,
    /// Writes that were rejected because the memory limit was reached.
    memory_full: usize,
    /// The zxid after the last command.
    last_zxid: Zxid,
}

impl Client {
    fn new(seed: u64) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(seed),
            has_keeper_writes: seed >= FIRST_KEEPER_SEED,
            connection: 0,
            last_updates: BTreeMap::new(),
            time: 0,
            sessions: Vec::new(),
            rejected: 0,
            done: 0,
            multis_done: 0,
            multis_failed: 0,
            closed: 0,
            watch_updates: 0,
            znodes_expired: 0,
            over_quota: 0,
            memory_full: 0,
            last_zxid: Zxid::ZERO,
        }
    }

    fn next(&mut self, expirable: &[ZnodePath]) -> Command {
        // The clock may run backwards after a leader change.
        self.time += self.rng.random_range(-3..10);
        let flags = match self.rng.random_range(0..3) {
            0 => EntryFlags::default(),
            _ => EntryFlags::QUOTA_ENFORCED,
        };
        // Usually the limit is not reached, or there would be no data to reject.
        let flags = flags | EntryFlags::MEMORY_FULL.when(self.rng.random_ratio(1, 8));

        let action = match self.rng.random_range(0..106) {
            _ if self.sessions.is_empty() => self.open(),
            0..4 => self.open(),
            4..8 => {
                let (session, ..) = self.session();
                let password = if self.rng.random_ratio(1, 5) { vec![1; 16] } else { vec![9; 16] };
                let connection = self.connection();
                let address = Text::from_static("10.0.0.2");
                Action::Attach {
                    connection,
                    session,
                    password: password.into(),
                    timeout_ms: 2_000,
                    seen: Zxid::ZERO,
                    address,
                }
            }
            8..10 => {
                let (session, attachment, _) = self.session();
                Action::ExpireSession { session, attachment }
            }
            10..12 => self.operation(OpCode::CloseSession, Some(Write::CloseSession)),
            12..14 => self.operation(OpCode::Create, None),
            100..106 => {
                let found = expirable.get(self.rng.random_range(0..=expirable.len())).cloned();
                let path = found.unwrap_or_else(|| ZnodePath::parse(&self.path()).expect("a legal path"));
                Action::ExpireZnode { path, never_used_ms: self.rng.random_range(0..100) }
            }
            14..22 => self.watch(),
            22..40 => {
                let count = self.rng.random_range(0..6);
                let operations = (0..count).map(|_| self.write(true)).collect();
                self.operation(OpCode::Multi, Some(Write::Multi(operations)))
            }
            _ => {
                let write = self.write(false);
                self.operation(OpCode::Create, Some(write))
            }
        };
        Command { time: self.time, flags, action }
    }

    /// Updates what the clients know from the outcome, as a member does.
    fn learn(&mut self, applied: &Applied) {
        self.last_zxid = applied.zxid;
        self.over_quota += usize::from(applied.over_quota.is_some());
        match &applied.outcome {
            Outcome::WatchesUpdated { session, attachment, number, current, .. } => {
                self.watch_updates += 1;
                if attachment == current {
                    let last = self.last_updates.entry(*session).or_default();
                    *last = (*last).max(*number);
                }
            }
            Outcome::ZnodeExpired => self.znodes_expired += 1,
            Outcome::Opened { session, .. } => {
                self.sessions.push((*session, Attachment::new(1), Seq::new(1)));
            }
            Outcome::Attached { session, attachment, .. } => {
                self.last_updates.remove(session);
                for known in self.sessions.iter_mut().filter(|known| known.0 == *session) {
                    *known = (*session, *attachment, Seq::new(1));
                }
            }
            Outcome::Answered { session, seq, result, .. } => {
                for known in self.sessions.iter_mut().filter(|known| known.0 == *session) {
                    known.2 = seq.next();
                }
                match result {
                    Ok(Reply::Multi(_)) => self.multis_done += 1,
                    Ok(Reply::MultiFailed { .. }) => self.multis_failed += 1,
                    Ok(_) => self.done += 1,
                    Err(code) => {
                        self.rejected += 1;
                        self.memory_full += usize::from(*code == Code::ThrottledOp);
                    }
                }
            }
            Outcome::Closed { session, .. } => {
                self.sessions.retain(|known| known.0 != *session);
                self.closed += 1;
            }
            _ => {}
        }
    }

    fn shuffled(&mut self, records: impl Iterator<Item = Record>) -> Vec<Record> {
        let mut records: Vec<_> = records.collect();
        for index in (1..records.len()).rev() {
            records.swap(index, self.rng.random_range(0..=index));
        }
        records
    }

    fn open(&mut self) -> Action {
        let connection = self.connection();
        Action::Open {
            connection,
            password: [9; 16],
            timeout_ms: 1_000,
            address: Text::from_static("10.0.0.1"),
        }
    }

    fn connection(&mut self) -> ConnectionId {
        // Sometimes the same connection asks twice.
        self.connection += u64::from(self.rng.random_ratio(4, 5));
        ConnectionId { member: MemberId::new(self.connection % 3 + 1), boot: 1, number: self.connection }
    }

    fn session(&mut self) -> (SessionId, Attachment, Seq) {
        self.sessions[self.rng.random_range(0..self.sessions.len())]
    }

    /// A watch update, which may be late, early or a duplicate.
    fn watch(&mut self) -> Action {
        let (session, attachment, _) = self.session();
        let changes = (0..self.rng.random_range(0..4)).map(|_| {
            let path = ZnodePath::parse(&self.path()).expect("a legal path");
            let kind = WatchKind::ALL[self.rng.random_range(0..WatchKind::ALL.len())];
            let is_set = self.rng.random_ratio(3, 5);
            WatchChange { path, kind, zxid: self.past(), is_set }
        });
        let changes = changes.collect();
        let seen = if self.rng.random_ratio(1, 3) { self.past() } else { Zxid::ZERO };
        let attachment = if self.rng.random_ratio(1, 3) { Attachment::new(1) } else { attachment };
        let last = self.last_updates.get(&session).copied().unwrap_or(0);
        let number = if self.rng.random_ratio(3, 4) { last + 1 } else { self.rng.random_range(0..last + 4) };
        Action::UpdateWatches { session, attachment, number, changes, seen }
    }

    fn past(&mut self) -> Zxid {
        Zxid::new(self.last_zxid.get().saturating_sub(self.rng.random_range(0..60)))
    }

    /// A write of a random session. One in ten has a wrong sequence number or attachment.
    fn operation(&mut self, op: OpCode, write: Option<Write>) -> Action {
        let (session, attachment, seq) = self.session();
        let (attachment, seq) = match self.rng.random_range(0..30) {
            0 => (attachment, seq.next()),
            1 => (attachment, Seq::new(1)),
            2 => (attachment.next(), seq),
            _ => (attachment, seq),
        };
        let identities = match self.rng.random_range(0..3) {
            0 => vec![Id::new("digest", "alice:hash")],
            _ => Vec::new(),
        };
        Action::Write { session, attachment, seq, identities, operation: Operation { op, write } }
    }

    fn write(&mut self, in_multi: bool) -> Write {
        if self.rng.random_ratio(1, 8) {
            return self.write_quota();
        }
        let path = self.path();
        // One failure fails a multi, so most of its operations should succeed.
        let version = match self.rng.random_range(0..if in_multi { 12 } else { 4 }) {
            0 => Version::new(0),
            _ => Version::ANY,
        };

        if self.has_keeper_writes && self.rng.random_ratio(1, 4) {
            return Write::Keeper(match self.create(path.clone(), in_multi) {
                Write::Create(create) if self.rng.random_ratio(2, 3) => {
                    KeeperWrite::CreateIfNotExists(create)
                }
                _ if self.rng.random_ratio(1, 4) => KeeperWrite::CheckNotExists { path, version },
                _ => KeeperWrite::RemoveRecursive { path, znodes_max: self.rng.random_range(0..12) },
            });
        }

        match self.rng.random_range(0..10) {
            0..5 => self.create(path, in_multi),
            5..7 => Write::SetData { path, data: self.data(), version },
            7 if in_multi => Write::Check { path, version },
            7 => Write::SetAcl { path, acl: Some(self.acl()), version },
            _ => Write::Delete { path, version },
        }
    }

    fn create(&mut self, path: Text, in_multi: bool) -> Write {
        let (flags, ttl, container) = match self.rng.random_range(0..8) {
            0 => (TTL, Some(self.rng.random_range(1..60)), false),
            // A sequential container.
            1 => (SEQUENTIAL, None, true),
            _ if in_multi => (self.rng.random_range(EPHEMERAL..EPHEMERAL_SEQUENTIAL + 1), None, false),
            _ => (self.rng.random_range(PERSISTENT..CONTAINER + 1), None, false),
        };

        let data = self.data();
        let acl = Some(self.acl());
        let with_stat = self.rng.random();
        Write::Create(Create { path, data, acl, flags, ttl, container, with_stat })
    }

    /// Creates, changes or deletes a quota. The invariants check that its usage is correct.
    fn write_quota(&mut self) -> Write {
        const QUOTAS: [&str; 4] = ["", "/0", "/1", "/0/1"];
        let quota_path = QUOTAS[self.rng.random_range(0..QUOTAS.len())];
        let name = ["", "/zookeeper_limits", "/zookeeper_stats"][self.rng.random_range(0..3)];
        let path = Text::from(format!("/zookeeper/quota{quota_path}{name}"));
        let count = self.rng.random_range(-1..8);
        let bytes = self.rng.random_range(-1..8);
        let quota_text = format!("count=-1,bytes=-1=;byteHardLimit={bytes};countHardLimit={count}");
        let data = Some(Bytes::from(quota_text));

        match self.rng.random_range(0..12) {
            0..8 => {
                let acl = Some(vec![Acl::open()]);
                Write::Create(Create {
                    path,
                    data,
                    acl,
                    flags: PERSISTENT,
                    ttl: None,
                    container: false,
                    with_stat: true,
                })
            }
            8 if name == "/zookeeper_limits" => Write::SetData { path, data, version: Version::ANY },
            _ => Write::Delete { path, version: Version::ANY },
        }
    }

    fn path(&mut self) -> Text {
        let depth = self.rng.random_range(1..4);
        (0..depth).map(|_| format!("/{}", self.rng.random_range(0..3))).collect::<String>().into()
    }

    fn data(&mut self) -> Option<Bytes> {
        match self.rng.random_range(0..4) {
            0 => None,
            length => Some(vec![b'x'; length - 1].into()),
        }
    }

    fn acl(&mut self) -> Vec<Acl> {
        match self.rng.random_range(0..12) {
            0 => vec![Acl { permissions: Permissions::ALL, id: Id::new("digest", "alice:hash") }],
            1 => vec![Acl { permissions: Permissions::ALL, id: Id::new("auth", "") }],
            2 => vec![Acl { permissions: Permissions::READ, id: Id::anyone() }],
            _ => vec![Acl::open()],
        }
    }
}
