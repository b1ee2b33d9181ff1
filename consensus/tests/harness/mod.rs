//! Runs an ensemble in one process, with clients that only propose log entries.
#![allow(dead_code, missing_docs, unreachable_pub, reason = "each test uses only some of it")]
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus::{
    ApplyListener, Config, Consensus, ContainerCleanup, ElectionTimeouts, FeatureLevelConfig, LogRetention,
    Measurement, Proposal, PublishedMembers, Role, Status,
};
use machine::{Applied, ConnectionId, EntryFlags, FeatureLevel, Machine, Outcome, Record};
use proto::{Attachment, Code, Id, MemberId, OpCode, Reply, Seq, SessionId, Text, Zxid};
use tempfile::TempDir;
use tokio::sync::mpsc;

/// Timeout of every step. It is long, because other tests may share the machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Default election timeouts of the tests. They are longer than the product's, because the machine
/// may be busy.
pub const FAST_ELECTIONS: ElectionTimeouts = ElectionTimeouts {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_millis(300),
    election_max: Duration::from_millis(600),
};

/// Election timeouts for tests that expect no election. They are longer than any pause of a busy
/// machine, because a member that receives nothing for its timeout starts an election.
pub const SLOW_ELECTIONS: ElectionTimeouts = ElectionTimeouts {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_secs(4),
    election_max: Duration::from_secs(5),
};

/// The password of all sessions.
pub const PASSWORD: [u8; 16] = [7; 16];

/// Forwards the outcomes of applied commands to the test.
pub struct OutcomeListener {
    outcomes: mpsc::UnboundedSender<Outcome>,
    /// Number of snapshots that were installed.
    pub snapshots_installed: AtomicU64,
    /// Pause after each applied entry, before the member does anything else.
    pause: Duration,
}

impl ApplyListener for OutcomeListener {
    fn applied(&self, _machine: &Machine, _command: &machine::Command, applied: &Applied) {
        // The test may no longer receive outcomes.
        self.outcomes.send(applied.outcome.clone()).ok();
    }

    fn replaced(&self, _old: &Machine, _new: &Machine) {
        self.snapshots_installed.fetch_add(1, Ordering::SeqCst);
    }

    fn measured(&self, measurement: Measurement) {
        if matches!(measurement, Measurement::Propagated(_)) && !self.pause.is_zero() {
            tokio::task::block_in_place(|| std::thread::sleep(self.pause));
        }
    }
}

/// A running member.
pub struct TestMember {
    pub consensus: Consensus,
    pub listener: Arc<OutcomeListener>,
    pub outcomes: mpsc::UnboundedReceiver<Outcome>,
}

impl TestMember {
    /// Returns the next outcome.
    pub async fn next_outcome(&mut self) -> Outcome {
        tokio::time::timeout(TIMEOUT, self.outcomes.recv()).await.expect("no command was applied").unwrap()
    }
}

/// An ensemble, with running and stopped members.
pub struct Ensemble {
    dir: TempDir,
    addresses: BTreeMap<MemberId, String>,
    /// Members that do not vote.
    pub observers: BTreeSet<u64>,
    /// Members that only their own configuration contains.
    pub unlisted: BTreeSet<u64>,
    pub retention: LogRetention,
    pub tick: Duration,
    pub timeouts: ElectionTimeouts,
    pub entry_flags: EntryFlags,
    pub container_cleanup: ContainerCleanup,
    /// Pause after each applied entry, before the member does anything else.
    pub pause: Duration,
    /// Boot id of all members. The first leader also uses it as cluster id.
    pub boot: u64,
    pub members: BTreeMap<u64, TestMember>,
    connections: u64,
}

/// Returns a free port that no other test uses, in this process or another. The ports are below the
/// kernel's range for outgoing connections, so that a stopped member finds its port free.
fn port() -> u16 {
    const FIRST: u16 = 9_000;
    const PORTS_IN_BLOCK: u16 = 200;
    const BLOCKS: u16 = 15;
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    // The file stays locked while this process lives. So a stopped member keeps its port.
    static BLOCK: LazyLock<(u16, File)> = LazyLock::new(|| {
        let directory = std::env::temp_dir().join("corral-consensus-test-ports");
        std::fs::create_dir_all(&directory).unwrap();
        let claim = |block: u16| {
            let file =
                OpenOptions::new().create(true).append(true).open(directory.join(block.to_string())).ok()?;
            file.try_lock().ok().map(|()| (FIRST + block * PORTS_IN_BLOCK, file))
        };
        (0..BLOCKS).find_map(claim).expect("a block of ports that no other process uses")
    });
    let ports = std::iter::repeat_with(|| TAKEN.fetch_add(1, Ordering::Relaxed));
    ports
        .take_while(|taken| *taken < PORTS_IN_BLOCK)
        .map(|taken| BLOCK.0 + taken)
        .find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("a free port in the block")
}

impl Ensemble {
    /// Creates members 1 to `size`, all stopped.
    pub fn new(size: u64) -> Self {
        let addresses =
            (1..=size).map(|member| (MemberId::new(member), format!("127.0.0.1:{}", port()))).collect();
        Self {
            dir: tempfile::tempdir().unwrap(),
            addresses,
            observers: BTreeSet::new(),
            unlisted: BTreeSet::new(),
            retention: LogRetention::default(),
            tick: Duration::from_secs(2),
            timeouts: FAST_ELECTIONS,
            entry_flags: EntryFlags::default(),
            container_cleanup: ContainerCleanup::default(),
            pause: Duration::ZERO,
            boot: 1,
            members: BTreeMap::new(),
            connections: 0,
        }
    }

    /// Configures the address of one member to be that of the same member in another ensemble. This
    /// applies to members that are started later.
    pub fn set_address_from(&mut self, member: u64, other: &Self) {
        let id = MemberId::new(member);
        self.addresses.insert(id, other.addresses[&id].clone());
    }

    /// Returns the data directory of a member.
    pub fn directory(&self, member: u64) -> std::path::PathBuf {
        self.dir.path().join(member.to_string())
    }

    pub async fn start(&mut self, member: u64) {
        self.try_start(member).await.unwrap();
    }

    pub async fn try_start(&mut self, member: u64) -> Result<(), consensus::Fault> {
        let config = self.config(member);
        let (sender, outcomes) = mpsc::unbounded_channel();
        let listener = Arc::new(OutcomeListener {
            outcomes: sender,
            snapshots_installed: AtomicU64::new(0),
            pause: self.pause,
        });
        let consensus = Consensus::start(config, None, listener.clone()).await?;
        self.members.insert(member, TestMember { consensus, listener, outcomes });
        Ok(())
    }

    /// Returns the configuration with which a member is started.
    pub fn config(&self, member: u64) -> Config {
        let id = MemberId::new(member);
        let dir = self.directory(member);
        let mut known = self.addresses.clone();
        known.retain(|other, _| *other == id || !self.unlisted.contains(&other.get()));
        let (observers, members) = known.into_iter().partition(|(id, _)| self.observers.contains(&id.get()));
        let lines = self.addresses.keys().filter(|other| !self.unlisted.contains(&other.get()));
        let lines = lines.map(|other| self.line(other.get())).collect();
        Config {
            member: id,
            boot: self.boot,
            members,
            observers,
            listen: (self.addresses.len() > 1).then(|| self.addresses[&id].clone()),
            data_dir: dir.clone(),
            log_dir: dir,
            timeouts: self.timeouts,
            tick: self.tick,
            retention: self.retention,
            published_members: (self.addresses.len() > 1)
                .then_some(PublishedMembers { lines, is_authoritative: true }),
            sync_delay: Duration::ZERO,
            feature_levels: FeatureLevelConfig {
                raise_after: Duration::ZERO,
                ..FeatureLevelConfig::default()
            },
            entry_flags: self.entry_flags,
            container_cleanup: self.container_cleanup,
            state_bytes_max: None,
            disk_reserve: 0,
            sync_limit: Duration::from_secs(10),
        }
    }

    /// Adds a member that only its own configuration contains. Returns its id.
    pub fn add(&mut self) -> u64 {
        let member = self.addresses.len() as u64 + 1;
        self.addresses.insert(MemberId::new(member), format!("127.0.0.1:{}", port()));
        self.unlisted.insert(member);
        member
    }

    /// Gives a member a new address, for its next start.
    pub fn change_address(&mut self, member: u64) {
        self.addresses.insert(MemberId::new(member), format!("127.0.0.1:{}", port()));
    }

    /// Returns a member's `server.N` line.
    pub fn line(&self, member: u64) -> String {
        let role = if self.observers.contains(&member) { "observer" } else { "participant" };
        self.line_with_role(member, role)
    }

    /// Returns a member's `server.N` line with another role.
    pub fn line_with_role(&self, member: u64, role: &str) -> String {
        let address = &self.addresses[&MemberId::new(member)];
        // Nothing listens at the election port and the client port.
        format!("server.{member}={address}:{member}:{role};127.0.0.1:{}", 100 + member)
    }

    /// Starts all members, and waits until the leader appends no more entries of its own. The raise
    /// of the feature level is the last one, after cluster id and member list.
    pub async fn start_all(&mut self) {
        for member in 1..=self.addresses.len() as u64 {
            self.start(member).await;
        }
        for running in self.members.values() {
            let mut status = running.consensus.status();
            let ready = status.wait_for(|status| status.recovered && status.leader.is_some());
            tokio::time::timeout(TIMEOUT, ready).await.unwrap().unwrap();
            let start = Instant::now();
            while running.consensus.read(Machine::feature_level) < FeatureLevel::NEWEST {
                assert!(start.elapsed() < TIMEOUT, "the feature level was not raised");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }

    pub async fn stop(&mut self, member: u64) {
        self.members.remove(&member).unwrap().consensus.shutdown().await;
    }

    pub async fn stop_all(&mut self) {
        let members = std::mem::take(&mut self.members);
        for running in members.values() {
            running.consensus.shutdown().await;
        }
    }

    /// Deletes all data of a stopped member.
    pub fn lose_disk(&self, member: u64) {
        std::fs::remove_dir_all(self.dir.path().join(member.to_string())).unwrap();
    }

    /// Returns a running member.
    pub fn member(&mut self, member: u64) -> &mut TestMember {
        self.members.get_mut(&member).unwrap()
    }

    /// Waits for a leader and returns it.
    pub async fn leader(&self) -> u64 {
        let start = Instant::now();
        loop {
            for (member, running) in &self.members {
                if running.consensus.status().borrow().role == Role::Leader {
                    return *member;
                }
            }
            assert!(start.elapsed() < TIMEOUT, "no leader was elected");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until the status of the current leader satisfies `condition`. The leader may change
    /// meanwhile.
    pub async fn wait_for_leader_status(&self, what: &str, condition: impl Fn(&Status) -> bool) {
        let start = Instant::now();
        let leads = |running: &TestMember| {
            let status = running.consensus.status();
            let status = status.borrow();
            status.role == Role::Leader && condition(&status)
        };
        while !self.members.values().any(leads) {
            assert!(start.elapsed() < TIMEOUT, "no leader reached the status: {what}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns a running member that is not the leader.
    pub async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        *self.members.keys().find(|member| **member != leader).unwrap()
    }

    /// Opens a session on a member.
    pub async fn client(&mut self, member: u64) -> Client {
        self.client_with_timeout(member, 60_000).await
    }

    /// Opens a session with this timeout on a member.
    pub async fn client_with_timeout(&mut self, member: u64, timeout_ms: u32) -> Client {
        let connection = self.connection(member);
        let address = Text::from("127.0.0.1");
        let running = self.member(member);
        running.consensus.propose(Proposal::Open { connection, password: PASSWORD, timeout_ms, address });
        loop {
            match running.next_outcome().await {
                Outcome::Opened { session, connection: id, .. } if id == connection => {
                    return Client { member, session, attachment: Attachment::new(1), seq: Seq::new(0) };
                }
                _ => {}
            }
        }
    }

    /// Attaches the client's session to another member.
    pub async fn attach(&mut self, client: &mut Client, member: u64) {
        let connection = self.connection(member);
        let running = self.member(member);
        running.consensus.propose(Proposal::Attach {
            connection,
            session: client.session,
            password: Bytes::from_static(&PASSWORD),
            timeout_ms: 60_000,
            seen: Zxid::ZERO,
            address: Text::from("127.0.0.1"),
        });
        loop {
            match running.next_outcome().await {
                Outcome::Attached { attachment, connection: id, .. } if id == connection => {
                    *client = Client { member, session: client.session, attachment, seq: Seq::new(0) };
                    return;
                }
                Outcome::AttachRejected { connection: id, .. } if id == connection => {
                    panic!("the session has ended")
                }
                _ => {}
            }
        }
    }

    fn connection(&mut self, member: u64) -> ConnectionId {
        self.connections += 1;
        ConnectionId { member: MemberId::new(member), boot: self.boot, number: self.connections }
    }

    /// Proposes the creation of a znode without waiting for the outcome.
    pub fn propose_create(&mut self, client: &mut Client, path: &str) {
        client.seq = client.seq.next();
        self.member(client.member).consensus.propose(Proposal::Write {
            session: client.session,
            attachment: client.attachment,
            seq: client.seq,
            identities: Vec::new(),
            op: OpCode::Create,
            body: create_body(path),
        });
    }

    /// Creates a znode and waits for the reply.
    pub async fn create(&mut self, client: &mut Client, path: &str) {
        self.propose_create(client, path);
        loop {
            match self.member(client.member).next_outcome().await {
                Outcome::Answered { session, seq, result, .. }
                    if (session, seq) == (client.session, client.seq) =>
                {
                    result.unwrap();
                    return;
                }
                _ => {}
            }
        }
    }

    /// Requests a reconfiguration and waits for the reply. Returns the new member list without its
    /// version.
    pub async fn reconfigure(
        &mut self,
        client: &mut Client,
        joining: Option<&str>,
        leaving: Option<&str>,
    ) -> Result<String, Code> {
        client.seq = client.seq.next();
        let mut body = Vec::new();
        for list in [joining, leaving, None] {
            match list {
                Some(list) => text(&mut body, list),
                None => body.extend_from_slice(&(-1_i32).to_be_bytes()),
            }
        }
        body.extend_from_slice(&(-1_i64).to_be_bytes());
        let running = self.member(client.member);
        running.consensus.propose(Proposal::Write {
            session: client.session,
            attachment: client.attachment,
            seq: client.seq,
            identities: vec![Id::new("super", "")],
            op: OpCode::Reconfig,
            body: body.into(),
        });
        loop {
            match self.member(client.member).next_outcome().await {
                Outcome::Answered { session, seq, result, .. }
                    if (session, seq) == (client.session, client.seq) =>
                {
                    return result.map(|reply| match reply {
                        Reply::Data(Some(data), _) => {
                            let text = String::from_utf8(data.to_vec()).unwrap();
                            text.rsplit_once('\n').unwrap().0.to_owned()
                        }
                        reply => panic!("expected the member list: {reply:?}"),
                    });
                }
                _ => {}
            }
        }
    }

    /// Returns the last zxid and the digest of a member's state.
    pub fn digest(&self, member: u64) -> (Zxid, u64) {
        self.members[&member].consensus.read(|machine| {
            machine.assert_invariants();
            (machine.last_zxid(), machine.digest())
        })
    }

    /// Returns the records of a member's state, and its time separately.
    ///
    /// Commands without a zxid also advance the time. Examples are proposals repeated after a
    /// leader change, and a second cluster id or member list.
    pub fn state_records(&self, member: u64) -> StateRecords {
        self.members[&member].consensus.read(|machine| {
            let mut state = StateRecords { records: BTreeSet::new(), now: 0 };
            for mut record in machine.records() {
                if let Record::Globals(globals) = &mut record {
                    state.now = std::mem::take(&mut globals.now);
                }
                state.records.insert(format!("{record:?}"));
            }
            state
        })
    }

    /// Waits until all running members have the same state, and returns its last zxid and digest.
    pub async fn wait_until_equal(&self) -> (Zxid, u64) {
        let start = Instant::now();
        loop {
            let digests: Vec<_> = self.members.keys().map(|member| self.digest(*member)).collect();
            if digests.iter().all(|digest| *digest == digests[0]) {
                return digests[0];
            }
            assert!(start.elapsed() < TIMEOUT, "members have different states: {digests:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns the number of znodes on a member.
    pub fn znodes(&self, member: u64) -> usize {
        self.members[&member].consensus.read(|machine| machine.stats().znodes)
    }
}

/// The records of a state, for comparison.
pub struct StateRecords {
    records: BTreeSet<String>,
    now: i64,
}

impl StateRecords {
    /// Checks that the other state differs in nothing but a later time.
    #[track_caller]
    pub fn assert_same_except_time(&self, later: &Self) {
        let lost: Vec<_> = self.records.difference(&later.records).collect();
        let new: Vec<_> = later.records.difference(&self.records).collect();
        assert!(lost.is_empty() && new.is_empty(), "lost records {lost:#?}, new records {new:#?}");
        assert!(self.now <= later.now, "time went back from {} to {}", self.now, later.now);
    }
}

/// A client session.
#[derive(Clone, Copy, Debug)]
pub struct Client {
    pub member: u64,
    pub session: SessionId,
    pub attachment: Attachment,
    /// Sequence number of the last write.
    pub seq: Seq,
}

/// Encodes a `create` request: path, data, the ACL `world:anyone:cdrwa`, persistent.
fn create_body(path: &str) -> Bytes {
    let mut body = Vec::new();
    text(&mut body, path);
    text(&mut body, "some data");
    body.extend_from_slice(&1_i32.to_be_bytes());
    body.extend_from_slice(&31_i32.to_be_bytes());
    text(&mut body, "world");
    text(&mut body, "anyone");
    body.extend_from_slice(&0_i32.to_be_bytes());
    body.into()
}

fn text(body: &mut Vec<u8>, text: &str) {
    body.extend_from_slice(&i32::try_from(text.len()).unwrap().to_be_bytes());
    body.extend_from_slice(text.as_bytes());
}
