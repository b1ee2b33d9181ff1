//! Runs one member on real files, with one client that only proposes log entries.
//!
//! The member is only the crate `consensus`, inside the test's process and without a client port.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BufMut;
use consensus::{ApplyListener, Consensus, Measurement, Proposal};
use machine::{Applied, Command, ConnectionId, EntryFlags, FeatureLevel, Machine, Outcome};
use proto::jute::write::Writer;
use proto::server_list::ServerList;
use proto::{Attachment, MemberId, OpCode, Seq, SessionId, Text};
use runtime::{Config, ContainerCleanup, ElectionTimeouts, Fault, FeatureLevelConfig, LogRetention};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

/// Timeout of every step. It is long, because other tests may share the machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The files and the configuration of a member.
pub(crate) struct Host {
    dir: TempDir,
    pub(crate) config: Config,
    /// Delays the member after each applied entry, before it acts on the entry.
    pub(crate) pause: Duration,
}

impl Host {
    /// Creates the host of a standalone member without data.
    pub(crate) fn new() -> Self {
        // Another test may have set the subscriber already.
        let _ = tracing::subscriber::set_global_default(LateCloseDetector);

        let dir = tempfile::tempdir().unwrap();
        let member = MemberId::new(1);
        let config = Config {
            member,
            boot: 1,
            servers: ServerList::default(),
            listen: None,
            data_dir: dir.path().to_owned(),
            log_dir: dir.path().to_owned(),
            timeouts: ElectionTimeouts::default(),
            tick: Duration::from_secs(2),
            session_timeout_min: Duration::from_secs(4),
            sync_limit: Duration::from_secs(10),
            retention: LogRetention::default(),
            sync_delay: Duration::ZERO,
            entry_flags: EntryFlags::default(),
            container_cleanup: ContainerCleanup::default(),
            state_bytes_max: None,
            feature_levels: FeatureLevelConfig {
                raise_after: Duration::ZERO,
                ..FeatureLevelConfig::default()
            },
            disk_reserve: 0,
        };

        Self { dir, config, pause: Duration::ZERO }
    }

    /// A path in the data directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Configures a second voter, which never answers. Returns its port.
    pub(crate) fn add_silent_voter(&mut self) -> TcpListener {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let other = format!("server.2={}:1", port.local_addr().unwrap());
        self.config.servers =
            ServerList::parse(&[format!("server.{}=0.0.0.0:1:2", self.config.member), other]);
        port
    }

    /// Starts the member, and does not wait for a leader.
    pub(crate) async fn start(&self) -> Result<RunningMember, Fault> {
        let (sender, outcomes) = mpsc::unbounded_channel();
        let listener = Arc::new(OutcomeListener { outcomes: sender, pause: self.pause });
        let consensus = Consensus::start(self.config.clone(), None, listener, None).await?;
        Ok(RunningMember { consensus, outcomes })
    }

    /// Starts a member that must refuse to start. Returns its error.
    pub(crate) async fn start_error(&self) -> String {
        let fault = self.start().await.err().expect("the member refuses to start");
        LateCloseDetector::check();
        fault.to_string()
    }

    /// Starts the member, and waits until it leads and has appended all entries of its own. The
    /// last of these raises the feature level.
    pub(crate) async fn start_leader(&self) -> RunningMember {
        let member = self.start().await.unwrap();
        wait_until("the member serves", || member.consensus.status().borrow().recovered).await;
        let is_raised = || member.consensus.read(Machine::feature_level) == FeatureLevel::NEWEST;
        wait_until("the feature level is raised", is_raised).await;
        member
    }
}

/// A running member.
pub(crate) struct RunningMember {
    pub(crate) consensus: Consensus,
    outcomes: mpsc::UnboundedReceiver<Outcome>,
}

impl RunningMember {
    /// Opens a session, and creates the znodes `/{name}-0` and so on, one after the other.
    pub(crate) async fn create_znodes(&mut self, name: &str, count: u64) -> SessionId {
        let boot = self.consensus.read(Machine::last_zxid).get();
        let connection = ConnectionId { member: MemberId::new(1), boot, number: 1 };
        let address = Text::from("127.0.0.1");
        self.consensus.propose(Proposal::Open {
            connection,
            password: [7; 16],
            timeout_ms: 600_000,
            address,
        });

        let session = loop {
            match self.next_outcome().await {
                Outcome::Opened { session, connection: opened, .. } if opened == connection => break session,
                _ => {}
            }
        };

        for number in 0..count {
            self.consensus.propose(Proposal::Write {
                session,
                attachment: Attachment::new(1),
                seq: Seq::new(number + 1),
                identities: Vec::new(),
                op: OpCode::Create,
                body: create_body(&format!("/{name}-{number}")).into(),
            });
            while !matches!(self.next_outcome().await, Outcome::Answered { result: Ok(_), .. }) {}
        }

        session
    }

    async fn next_outcome(&mut self) -> Outcome {
        timeout(TIMEOUT, self.outcomes.recv()).await.expect("a command is applied").unwrap()
    }

    /// Stops the member, and checks that it did not have to wait for its log or state to be
    /// released.
    pub(crate) async fn stop(self) {
        self.consensus.shutdown().await;
        LateCloseDetector::check();
    }
}

pub(crate) async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, wait).await.expect(what);
}

/// Encodes a `create` request: path, data, the ACL `world:anyone:cdrwa`, persistent.
fn create_body(path: &str) -> Vec<u8> {
    let mut body = bytes::BytesMut::new();
    body.text(path);
    body.text("some data");
    // One ACL entry, with all permissions.
    body.put_i32(1);
    body.put_i32(31);
    body.text("world");
    body.text("anyone");
    body.put_i32(proto::op::flags::PERSISTENT);
    body.into()
}

/// Forwards the outcomes of applied commands to the test.
struct OutcomeListener {
    outcomes: mpsc::UnboundedSender<Outcome>,
    pause: Duration,
}

impl ApplyListener for OutcomeListener {
    fn applied(&self, _machine: &Machine, _command: &Command, applied: &Applied) {
        // The test may no longer receive outcomes.
        self.outcomes.send(applied.outcome.clone()).ok();
    }

    fn replaced(&self, _old: &Machine, _new: &Machine) {}

    fn measured(&self, measurement: Measurement) {
        if matches!(measurement, Measurement::Propagated(_)) && !self.pause.is_zero() {
            tokio::task::block_in_place(|| std::thread::sleep(self.pause));
        }
    }
}

static WAS_CLOSED_LATE: AtomicBool = AtomicBool::new(false);

/// Notices the warning "database still in use", which is the only event with the field `database`.
struct LateCloseDetector;

impl LateCloseDetector {
    fn check() {
        assert!(!WAS_CLOSED_LATE.load(Ordering::SeqCst), "a member has waited in vain to close its files");
    }
}

impl Subscriber for LateCloseDetector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.fields().field("database").is_some()
    }

    fn event(&self, _: &Event<'_>) {
        WAS_CLOSED_LATE.store(true, Ordering::SeqCst);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
