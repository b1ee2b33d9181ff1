//! Starts, stops, kills and freezes real server processes on loopback.
//!
//! An [`Ensemble`] owns the processes, their ports and their temporary directories. It runs either
//! Corral or Apache ZooKeeper. The other files of this directory add methods to it, by topic.
//!
//! An ensemble may have a *reference observer*: one more member, which suffers no faults and keeps
//! its whole log for the history checker. All other members are *ordinary*.

mod config;
mod digests;
mod faults;
mod groups;
mod logs;
mod metrics;
pub(crate) mod names;
mod network;
mod questions;
mod versions;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, ExitStatus};

use anyhow::Result;
use rustix::process::Signal;
use tempfile::TempDir;

pub use metrics::parse_metric;
pub use names::Lookup;

use crate::connection::{ConnectRequest, ConnectResponse};
use crate::ports::PortRange;
pub use crate::probes::{accepts_sessions, four_letter};
use crate::relay::Relay;
use crate::{Connection, EnsembleOptions, ServerKind, clock, disk_faults, preload, stalls, wait};

/// A running ensemble. Dropping it kills the members. Member ids start at 1.
#[derive(Debug)]
pub struct Ensemble {
    members: Vec<Member>,
    /// Number of ordinary members. The reference observer is not counted.
    ordinary_members: usize,
    server: ServerKind,
    /// Java system properties for each member.
    flags: Vec<String>,
    /// Libraries for `LD_PRELOAD` that inject faults into system calls.
    preload: Vec<PathBuf>,
    /// Relays between members, by dialling member, dialled member and port.
    relays: BTreeMap<(usize, usize, PeerPort), Relay>,
    // Fields drop in this order, after the members have ended: files, then ports.
    directory: Option<TempDir>,
    _ports: PortRange,
}

/// The port of another member that a relay leads to. Corral uses one port for everything. ZooKeeper
/// holds elections on a second one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PeerPort {
    Peer,
    Election,
}

#[derive(Debug)]
struct Member {
    id: usize,
    client: SocketAddr,
    admin: Option<SocketAddr>,
    directory: PathBuf,
    /// The program to run instead of the one under test.
    binary: Option<PathBuf>,
    /// Its process, while it runs.
    child: Option<Child>,
    frozen: bool,
}

/// Key in `zoo.cfg` for the number of log entries that compaction keeps.
const LOG_KEEP: &str = "corral.logKeep";

impl Ensemble {
    /// Starts three members of the server under test, and waits until they serve and can vote.
    ///
    /// # Panics
    /// If they do not start.
    #[track_caller]
    pub fn start_three() -> Self {
        Self::start(&EnsembleOptions::members(3))
    }

    /// Starts the members, and waits until they serve and can vote.
    ///
    /// # Panics
    /// If they do not start.
    #[track_caller]
    pub fn start(options: &EnsembleOptions) -> Self {
        let mut ensemble = Self::prepare(options);
        ensemble.start_all();
        // Without this, a test that kills the first leader at once may have no quorum that can
        // vote.
        if options.members > 1 {
            ensemble.wait_until_recovered();
        }
        ensemble
    }

    /// Writes the configuration of all members without starting them.
    ///
    /// # Panics
    /// If the files cannot be created, or no ports are free.
    #[track_caller]
    pub fn prepare(options: &EnsembleOptions) -> Self {
        stalls::start_measuring();
        Self::write_configuration(options).unwrap_or_else(|error| panic!("prepare an ensemble: {error:#}"))
    }

    fn write_configuration(options: &EnsembleOptions) -> Result<Self> {
        let mut ports = PortRange::reserve()?;
        let directory =
            tempfile::Builder::new().prefix("ensemble-").tempdir_in(options.parent_directory())?;

        let mut members = Vec::new();
        let mut peer_ports = Vec::new();
        for id in 1..=options.members + usize::from(options.has_reference_observer) {
            let client = SocketAddr::from((Ipv4Addr::LOCALHOST, ports.take()?));
            peer_ports.push((id, ports.take()?, ports.take()?));
            let admin = if options.has_admin_server {
                Some((Ipv4Addr::LOCALHOST, ports.take()?).into())
            } else {
                None
            };
            let directory = directory.path().join(id.to_string());
            members.push(Member { id, client, admin, directory, binary: None, child: None, frozen: false });
        }

        let mut relays = BTreeMap::new();
        for member in &members {
            let data = member.directory.join("data");
            std::fs::create_dir_all(&data)?;
            std::fs::write(data.join("myid"), format!("{}\n", member.id))?;

            let mut cfg = member_settings(options, member, &mut ports)?;
            if options.members > 1 {
                cfg.push_str(&server_lines(options, member.id, &peer_ports, &mut relays)?);
            }
            std::fs::write(member.directory.join("zoo.cfg"), cfg)?;
        }

        let server = options.server;
        let flags = options.jvm_flags.clone();
        let preload = prepare_fault_injection(options, &members)?;

        Ok(Self {
            members,
            ordinary_members: options.members,
            server,
            flags,
            preload,
            relays,
            directory: Some(directory),
            _ports: ports,
        })
    }

    /// Ids of the ordinary members, without the [reference
    /// observer](EnsembleOptions::with_reference_observer).
    pub fn ids(&self) -> impl Iterator<Item = usize> + use<> {
        1..=self.ordinary_members
    }

    /// Id of the [reference observer](EnsembleOptions::with_reference_observer), if there is one.
    pub fn reference_observer(&self) -> Option<usize> {
        (self.members.len() > self.ordinary_members).then_some(self.members.len())
    }

    /// Client address of a member.
    pub fn address(&self, id: usize) -> SocketAddr {
        self.members[id - 1].client
    }

    /// Client addresses of all ordinary members.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.ids().map(|id| self.address(id)).collect()
    }

    /// Opens a session at a member. Its timeout is long, because most clients send no pings.
    #[track_caller]
    pub fn open(&self, id: usize) -> Connection {
        Connection::open(self.address(id), 60_000).0
    }

    /// Resumes a session at a member, for a client that has seen `last_zxid`.
    #[track_caller]
    pub fn reattach(&self, id: usize, session: &ConnectResponse, last_zxid: i64) -> Connection {
        let (connection, response) =
            Connection::connect(self.address(id), &ConnectRequest::resume(session, last_zxid));
        assert_eq!(response.session, session.session, "the session has expired");
        connection
    }

    /// The client addresses as a ZooKeeper connect string.
    pub fn connect_string(&self) -> String {
        let addresses: Vec<String> = self.addresses().iter().map(ToString::to_string).collect();
        addresses.join(",")
    }

    /// Process id of a member, if it is running.
    pub fn pid(&self, id: usize) -> Option<u32> {
        self.members[id - 1].child.as_ref().map(Child::id)
    }

    /// Directory of a member. It contains `zoo.cfg`, `log` and `data`.
    pub fn directory(&self, id: usize) -> PathBuf {
        self.members[id - 1].directory.clone()
    }

    /// The `dataDir` of a member.
    pub fn data_dir(&self, id: usize) -> PathBuf {
        self.directory(id).join("data")
    }

    /// Keeps the members' files after the ensemble is dropped, and returns their directory.
    pub fn keep_files(&mut self) -> PathBuf {
        let kept = self.directory.take().map(TempDir::keep);
        kept.or_else(|| Some(self.members.first()?.directory.parent()?.to_owned())).unwrap_or_default()
    }

    /// Log output of a member so far.
    pub fn log(&self, id: usize) -> String {
        let path = self.members[id - 1].directory.join("log");
        std::fs::read(path)
            .map_or_else(|_| String::new(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Starts a stopped member without waiting until it serves.
    ///
    /// # Panics
    /// If its process cannot be started.
    #[track_caller]
    pub fn start_member(&mut self, id: usize) {
        let member = &mut self.members[id - 1];
        assert!(member.child.is_none(), "member {id} runs already");

        let zoo_cfg = member.directory.join("zoo.cfg");
        let log = member.directory.join("log");
        let child = self.server.spawn(member.binary.as_deref(), &zoo_cfg, &log, &self.flags, &self.preload);
        member.child = Some(child.unwrap_or_else(|error| panic!("start member {id}: {error:#}")));
    }

    /// Starts a stopped member, and [waits until the ensemble serves](Self::wait_until_serving).
    #[track_caller]
    pub fn start_and_wait(&mut self, id: usize) {
        self.start_member(id);
        self.wait_until_serving();
    }

    /// Starts a member that must exit with an error, and with all these parts in its last log line.
    /// Returns its exit code.
    #[track_caller]
    pub fn assert_start_fails(&mut self, id: usize, parts: &[&str]) -> Option<i32> {
        self.start_member(id);
        let status = self.wait_for_exit(id);
        assert!(!status.success(), "member {id} has exited without an error");
        let log = self.log(id);
        let last = log.lines().last().unwrap_or_default();
        assert!(
            parts.iter().all(|part| last.contains(part)),
            "{parts:?} are not in the last line of:\n{log}"
        );
        status.code()
    }

    /// Kills a member (SIGKILL) and waits until the process is gone.
    ///
    /// # Panics
    /// If it is not running.
    #[track_caller]
    pub fn kill(&mut self, id: usize) {
        let mut child =
            self.members[id - 1].child.take().unwrap_or_else(|| panic!("member {id} does not run"));
        self.members[id - 1].frozen = false;
        child.kill().and_then(|()| child.wait()).unwrap_or_else(|error| panic!("kill member {id}: {error}"));
    }

    /// Stops a member (SIGTERM) and waits until it has exited.
    ///
    /// # Panics
    /// If it is not running, or does not exit.
    #[track_caller]
    pub fn stop(&mut self, id: usize) -> ExitStatus {
        self.signal(id, Signal::TERM);
        self.wait_for_exit(id)
    }

    /// Stops all running members at the same time and waits until they have exited.
    ///
    /// # Panics
    /// If one does not exit.
    #[track_caller]
    pub fn stop_all(&mut self) -> Vec<(usize, ExitStatus)> {
        let running: Vec<usize> = self.ids().filter(|id| self.members[id - 1].child.is_some()).collect();
        for id in &running {
            self.signal(*id, Signal::TERM);
        }
        running.into_iter().map(|id| (id, self.wait_for_exit(id))).collect()
    }

    /// Waits until a member has exited.
    ///
    /// # Panics
    /// If it is not running, or does not exit.
    #[track_caller]
    pub fn wait_for_exit(&mut self, id: usize) -> ExitStatus {
        let mut child =
            self.members[id - 1].child.take().unwrap_or_else(|| panic!("member {id} does not run"));
        wait::within(wait::TIMEOUT, || child.try_wait().ok().flatten()).unwrap_or_else(|| {
            let _killed = child.kill().and_then(|()| child.wait());
            panic!("member {id} does not exit:\n{}", self.log_tail(id));
        })
    }

    /// Freezes a member (SIGSTOP). Its connections stay open, but it does not answer.
    ///
    /// # Panics
    /// If it is not running.
    #[track_caller]
    pub fn pause(&mut self, id: usize) {
        self.signal(id, Signal::STOP);
        self.members[id - 1].frozen = true;
    }

    /// Asks a member to read its server lines again (SIGHUP).
    ///
    /// # Panics
    /// If it is not running.
    #[track_caller]
    pub fn reload(&mut self, id: usize) {
        self.signal(id, Signal::HUP);
    }

    /// Resumes a frozen member (SIGCONT).
    ///
    /// # Panics
    /// If it is not running.
    #[track_caller]
    pub fn resume(&mut self, id: usize) {
        self.signal(id, Signal::CONT);
        self.members[id - 1].frozen = false;
    }

    #[track_caller]
    fn signal(&self, id: usize, signal: Signal) {
        let child = self.members[id - 1].child.as_ref().unwrap_or_else(|| panic!("member {id} does not run"));
        crate::send_signal(child, signal);
    }

    /// Sends a four-letter word to a member and returns the answer.
    ///
    /// # Errors
    /// If the member does not answer.
    pub fn four_letter(&self, id: usize, word: &str) -> Result<String> {
        four_letter(self.address(id), word)
    }

    /// The leader, if exactly one member reports that it leads.
    pub fn leader(&self) -> Option<usize> {
        let leads = |id: &usize| self.mode(*id).is_some_and(|mode| mode == "leader" || mode == "standalone");
        let leaders: Vec<usize> = self.ids().filter(leads).collect();
        match leaders[..] {
            [leader] => Some(leader),
            _ => None,
        }
    }

    /// Waits until exactly one member reports that it leads.
    ///
    /// # Panics
    /// If there is no leader in time.
    #[track_caller]
    pub fn wait_for_leader(&self) -> usize {
        wait::until("exactly one member reported that it leads", || self.leader())
    }

    /// A running follower.
    ///
    /// # Panics
    /// If there is none in time.
    #[track_caller]
    pub fn follower(&self) -> usize {
        wait::until("a member reported that it follows", || {
            self.ids().find(|id| self.mode(*id).as_deref() == Some("follower"))
        })
    }

    fn mode(&self, id: usize) -> Option<String> {
        if self.members[id - 1].child.is_none() || self.members[id - 1].frozen {
            return None;
        }
        let answer = self.four_letter(id, "srvr").ok()?;
        answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }

    /// Waits until there is one leader and every running member accepts new sessions.
    ///
    /// # Panics
    /// If this takes too long, or a member exits.
    #[track_caller]
    pub fn wait_until_serving(&mut self) {
        let serving = wait::within(wait::TIMEOUT, || {
            self.panic_if_any_exited();

            let mut running = self.members.iter().filter(|member| member.child.is_some() && !member.frozen);
            let is_serving = self.leader().is_some() && running.all(|member| accepts_sessions(member.client));
            is_serving.then_some(())
        });
        assert!(serving.is_some(), "the ensemble does not serve clients{}", self.describe_members());
    }

    #[track_caller]
    fn panic_if_any_exited(&mut self) {
        let ended = self.members.iter_mut().find_map(|member| {
            let status = member.child.as_mut()?.try_wait().ok()??;
            Some((member.id, status))
        });
        if let Some((id, status)) = ended {
            self.members[id - 1].child = None;
            panic!("member {id} exited unexpectedly ({status}):\n{}", self.log_tail(id));
        }
    }

    /// Mode and last log lines of every member.
    fn describe_members(&self) -> String {
        let mut description = String::new();
        for id in self.ids() {
            let mode = self.mode(id).unwrap_or_else(|| "no answer".into());
            let _written = write!(description, "\n--- member {id} ({mode}):\n{}", self.log_tail(id));
        }
        description
    }

    fn log_tail(&self, id: usize) -> String {
        let log = self.log(id);
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }
}

/// The `zoo.cfg` of a member, without the server lines.
fn member_settings(options: &EnsembleOptions, member: &Member, ports: &mut PortRange) -> Result<String> {
    let data = member.directory.join("data");
    let mut cfg = format!("tickTime={}\ninitLimit=20\nsyncLimit=10\n", options.tick_ms);
    writeln!(cfg, "dataDir={}\nclientPort={}", data.display(), member.client.port())?;
    // Injected faults take long on a busy machine, so clients may request more than 20 ticks.
    cfg.push_str("clientPortAddress=127.0.0.1\nmaxClientCnxns=0\nmaxSessionTimeout=60000\n");
    cfg.push_str("4lw.commands.whitelist=*\n");

    if options.has_slow_timers {
        cfg.push_str(config::THRIFTY_LINES);
    }
    if options.has_keeper_port {
        writeln!(cfg, "corral.keeperPort={}", ports.take()?)?;
    }
    if options.has_secure_port {
        writeln!(cfg, "secureClientPort={}\nsecureClientPortAddress=127.0.0.1", ports.take()?)?;
    }
    match member.admin {
        Some(admin) => writeln!(cfg, "admin.serverPort={}", admin.port())?,
        None => cfg.push_str("admin.enableServer=false\n"),
    }

    let observer = options.has_reference_observer.then_some(options.members + 1);
    let keeps_whole_log = observer == Some(member.id);
    for line in options.config_lines.iter().filter(|line| !(keeps_whole_log && line.starts_with(LOG_KEEP))) {
        writeln!(cfg, "{line}")?;
    }
    if keeps_whole_log {
        writeln!(cfg, "{LOG_KEEP}=1000000000")?;
    }
    Ok(cfg)
}

/// The server lines for the member `own_id`. `peer_ports` has each member's id, peer port and
/// election port. With relays, the lines of the other members lead to new ones.
fn server_lines(
    options: &EnsembleOptions,
    own_id: usize,
    peer_ports: &[(usize, u16, u16)],
    relays: &mut BTreeMap<(usize, usize, PeerPort), Relay>,
) -> Result<String> {
    let mut lines = String::new();
    for (id, mut port, mut election) in peer_ports.iter().copied() {
        if options.uses_relays && id != own_id {
            for (port_kind, port) in [(PeerPort::Peer, &mut port), (PeerPort::Election, &mut election)] {
                let relay = Relay::to((Ipv4Addr::LOCALHOST, *port).into())?;
                *port = relay.address().port();
                relays.insert((own_id, id, port_kind), relay);
            }
        }

        let role = if id > options.members - options.observers { ":observer" } else { "" };
        writeln!(lines, "server.{id}=127.0.0.1:{port}:{election}{role}")?;
    }
    Ok(lines)
}

/// Writes the files that control disk faults and clock shifts. Returns the libraries to preload.
fn prepare_fault_injection(options: &EnsembleOptions, members: &[Member]) -> Result<Vec<PathBuf>> {
    let mut preload = Vec::new();
    if options.has_disk_faults {
        preload.push(preload::compile_library(disk_faults::SOURCE)?);
        let slow = Some(options.sync_delay).filter(|delay| !delay.is_zero());
        for member in members {
            disk_faults::set_fault(
                &member.directory.join("zoo.cfg"),
                slow.map(|delay| (disk_faults::DiskFault::SlowSync(delay), "/")),
            )?;
        }
    }

    if options.has_clock_shifts {
        preload.push(preload::compile_library(clock::SOURCE)?);
        for member in members {
            clock::write_shift(&clock::shift_path(&member.directory.join("zoo.cfg")), 0)?;
        }
    }
    Ok(preload)
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        let failed = std::thread::panicking();
        if failed {
            eprintln!("state of the members when the test failed:{}", self.describe_members());
            eprintln!("longest stall of the machine during the test: {:?}", stalls::longest());
        }

        for child in self.members.iter_mut().filter_map(|member| member.child.as_mut()) {
            let _gone = child.kill().and_then(|()| child.wait());
        }

        if failed && let Some(directory) = self.directory.take() {
            eprintln!("the members' files are kept in {}", directory.keep().display());
        }
    }
}
