//! Measures a failover with many sessions that have watches.
//!
//! The ensemble has five members, and the sessions are spread over several processes of this
//! program, so that a limit of 20,000 open files for each process is enough for 50,000 sessions.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use harness::idle_sessions::IdleSessionOptions;
use harness::{Ensemble, IdleSessions};

use crate::ensemble;
use crate::measure::Scale;
use crate::resource_usage::{UsageLog, largest_memory};
use crate::results::Measured;
use crate::scenarios::Figure;

/// Members of the ensemble.
pub(crate) const MEMBERS: usize = 5;

const SESSIONS_PER_PROCESS: usize = 10_000;
const WATCHES_PER_SESSION: usize = 10;
const TIMEOUT_MS: u16 = 30_000;

/// Time limit for all sessions to connect, and the interval of the checks.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(180);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Opens the sessions, kills the leader, and waits for longer than a session's timeout.
pub(crate) fn measure(ensemble: &mut Ensemble, sessions: usize, scale: Scale) -> Result<Measured> {
    let before = ensemble::log_syncs(ensemble)?;
    let mut holders = SessionHolders::start(sessions, &ensemble.addresses())?;
    holders.wait_until_connected(ensemble).context("open the sessions")?;
    std::thread::sleep(scale.settle_time());
    let syncs = ensemble::log_syncs(ensemble)?.since(before);

    ensemble.kill(ensemble.wait_for_leader());
    let killed_at = Instant::now();
    holders.wait_until_connected(ensemble).context("reconnect after the failover")?;
    let reconnect = killed_at.elapsed();

    if !scale.small {
        std::thread::sleep(Duration::from_millis(TIMEOUT_MS.into()) * 5 / 4);
        holders.wait_until_connected(ensemble).context("keep the sessions")?;
    }

    let members = UsageLog::start(&ensemble::member_processes(ensemble))?.total();
    let figures = BTreeMap::from([
        (Figure::Expired, holders.expired()? as f64),
        (Figure::ReconnectMs, reconnect.as_secs_f64() * 1e3),
        (Figure::Resident, largest_memory(&members)),
    ]);
    Ok(Measured { figures, members, syncs: syncs.count, ..Measured::default() })
}

/// Runs in each of the [`SessionHolders`] until its input ends. Answers each line with the number
/// of expired sessions.
pub(crate) fn hold_sessions(sessions: usize, servers: &[SocketAddr]) -> Result<()> {
    let options = IdleSessionOptions {
        sessions,
        timeout_ms: TIMEOUT_MS.into(),
        ephemerals_parent: None,
        watches: WATCHES_PER_SESSION,
    };

    // Consecutive sessions reconnect to different members. So if they start at the same member,
    // the sessions of a killed member spread over all the others.
    let first: Vec<SocketAddr> =
        servers.iter().flat_map(|server| std::iter::repeat_n(*server, servers.len())).collect();
    let sessions = IdleSessions::start(&options, &first, servers);

    for line in std::io::stdin().lines() {
        line?;
        println!("{}", sessions.expired());
    }
    Ok(())
}

/// The processes that hold the sessions. Dropping it kills them.
struct SessionHolders {
    sessions: usize,
    processes: Vec<Child>,
}

impl SessionHolders {
    fn start(sessions: usize, servers: &[SocketAddr]) -> Result<Self> {
        let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
        let mut holders = Self { sessions, processes: Vec::new() };
        for first in (0..sessions).step_by(SESSIONS_PER_PROCESS) {
            let count = SESSIONS_PER_PROCESS.min(sessions - first).to_string();
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["--hold-sessions", &count, "--servers", &servers.join(",")]);
            holders.processes.push(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        }
        Ok(holders)
    }

    fn expired(&mut self) -> Result<usize> {
        let ask = |process: &mut Child| -> Result<usize> {
            writeln!(process.stdin.as_mut().context("no input")?)?;
            let mut line = String::new();
            BufReader::new(process.stdout.as_mut().context("no output")?).read_line(&mut line)?;
            line.trim_end().parse().context("a process with sessions has ended")
        };
        self.processes.iter_mut().map(ask).sum()
    }

    /// Waits until the running members hold the watches of all sessions that have not expired.
    fn wait_until_connected(&mut self, ensemble: &Ensemble) -> Result<()> {
        let deadline = Instant::now() + CONNECT_WAIT_MAX;
        loop {
            let expected = (self.sessions - self.expired()?) * WATCHES_PER_SESSION;
            let running = ensemble.ids().filter(|id| ensemble.pid(*id).is_some());
            let held: i64 = running.filter_map(|id| watch_count(ensemble, id)).sum();
            if held >= expected as i64 {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "the members hold {held} of {expected} watches");
            std::thread::sleep(CHECK_INTERVAL);
        }
    }
}

/// `None` if the member does not serve. ZooKeeper may close the connection during an election.
fn watch_count(ensemble: &Ensemble, id: usize) -> Option<i64> {
    let mntr = ensemble.four_letter(id, "mntr").ok()?;
    mntr.lines().find_map(|line| line.strip_prefix("zk_watch_count")?.trim().parse().ok())
}

impl Drop for SessionHolders {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ended = process.kill().and_then(|()| process.wait());
        }
    }
}
