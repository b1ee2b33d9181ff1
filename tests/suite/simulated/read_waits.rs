//! Checks that a plain read waits for the writes that can change its answer, and for no others.
//!
//! Short jobs take a lock and end their session, on members that may be distant or have slow disks.
//! A reader at each member sends a ping together with each read. The ping's reply shows what the
//! member had applied, so a later reply to the read needs a later change of the znode that it
//! reads. And when a job has ended, every member must show its lock free after one message delay.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use checkers::watch_checker::history::ChangeKind;
use consensus::simulation::{
    Bug, Configuration, Controls, READ_WAIT_BUGS, SimContext, SimResult, SimRng, run_directed, run_seed,
    run_seeds, selected_bug,
};
use futures_util::future::{join_all, join3};
use harness::Op;
use harness::connection::{ConnectRequest, ConnectionLost, Reply};
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use proto::path::parent;
use tokio::time::{Instant, sleep};

use crate::cpu::CpuCosts;
use crate::members::{ClientConnection, Members, Stores};
use crate::workload::SessionWorkload;

const PERSISTENT_ZNODES: [&str; 4] = ["/v", "/w", "/w/a", "/w/b"];
const LOCKS: [&str; 3] = ["/w/a/x", "/w/a/y", "/w/b/x"];

/// The znode whose data is written.
const WRITTEN: &str = "/w/b";

/// The number of jobs for each lock.
const JOBS: usize = 4;

const TIMEOUT_MS: i32 = 120_000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// What the simulated network and a member add to the time of a message.
const JITTER: Duration = Duration::from_millis(10);

/// The event of a read that has waited for a cause.
const WAITED: &str = "reads that waited";

#[test]
fn read_waits_only_for_a_write_that_can_change_its_answer() {
    let bug = selected_bug(&READ_WAIT_BUGS);
    let target = "simulate-sessions SIMULATION=read_waits";
    run_seeds(4, &|seed| run_seed(seed, target, |verbose| run(seed, bug, verbose)));
}

/// Tests the simulation itself.
#[test]
fn needless_wait_and_missing_wait_are_found() {
    for (bug, violation) in READ_WAIT_BUGS.into_iter().zip(["without a cause", "is still shown"]) {
        let is_found =
            |seed| run(seed, Some(bug), false).violation.is_some_and(|text| text.contains(violation));
        assert!((0..40).any(is_found), "{bug:?}");
    }
}

fn run(seed: u64, bug: Option<Bug>, verbose: bool) -> SimResult {
    let members = Members::new(Stores::Usual, CpuCosts::default());
    let workload = Arc::new(SessionWorkload::with_members(members, false, false));
    run_directed(seed, bug, verbose, Configuration::DrawnWithRoom, workload.clone(), &|sim, controls| {
        let trial =
            Trial { workload: workload.clone(), rng: sim.rng(), is_over: Cell::new(false), sim, controls };
        Box::pin(async move {
            if trial.run().await.is_err() {
                trial.sim.report_violation("a client has lost its connection without a fault");
            }
        })
    })
}

/// One run of the simulation.
struct Trial {
    sim: SimContext,
    controls: Controls,
    workload: Arc<SessionWorkload>,
    rng: SimRng,
    is_over: Cell<bool>,
}

impl Trial {
    async fn run(&self) -> Result<(), ConnectionLost> {
        let mut writer = self.connect(self.any_member()).await?;
        call(&mut writer, &Op::multi(&PERSISTENT_ZNODES.map(|path| Op::create(path, b"", PERSISTENT))))
            .await?;
        self.controls.set_fsync_time(self.rng.choose(&[1, 5, 40]));

        let jobs = async {
            let results = join_all(LOCKS.map(|lock| self.run_jobs(lock))).await;
            self.is_over.set(true);
            results
        };
        let readers = join_all((1..=self.sim.size()).map(|member| self.keep_reading(member)));
        let (jobs, readers, written) = join3(jobs, readers, self.keep_writing(writer)).await;
        jobs.into_iter().chain(readers).chain([written]).collect()
    }

    async fn run_jobs(&self, lock: &str) -> Result<(), ConnectionLost> {
        let locks = parent(lock).unwrap();
        for _ in 0..JOBS {
            let member = self.any_member();
            let mut next_holder = self.connect(member).await?;
            let mut job = self.connect(self.any_member()).await?;
            call(&mut job, &Op::create(lock, b"", EPHEMERAL)).await?;
            sleep(self.rng.millis(0..200)).await;
            if self.rng.chance(300) {
                call(&mut job, &Op::delete(lock)).await?;
            }
            call(&mut job, &Op::close_session()).await?;

            sleep(self.controls.round_trip(member) / 2 + JITTER).await;
            let is_shown = if self.rng.chance(500) {
                call(&mut next_holder, &Op::exists(lock, false)).await?.err == 0
            } else {
                let children = call(&mut next_holder, &Op::get_children(locks, false)).await?.children();
                children.iter().any(|name| format!("{locks}/{name}") == lock)
            };
            if is_shown {
                self.sim.report_violation(&format!("{lock} is still shown at member {member} after its job"));
            }
            call(&mut next_holder, &Op::close_session()).await?;
        }
        Ok(())
    }

    async fn keep_writing(&self, mut writer: ClientConnection) -> Result<(), ConnectionLost> {
        while !self.is_over.get() {
            call(&mut writer, &Op::set_data(WRITTEN, b"", -1)).await?;
            sleep(self.rng.millis(0..400)).await;
        }
        Ok(())
    }

    async fn keep_reading(&self, member: u64) -> Result<(), ConnectionLost> {
        let mut reader = self.connect(member).await?;
        let paths = [&PERSISTENT_ZNODES[..], &LOCKS].concat();
        while !self.is_over.get() {
            let path = self.rng.choose(&paths);
            let has_stat = self.rng.chance(500);
            let read = if has_stat { Op::exists(path, false) } else { Op::get_children(path, false) };

            let until = Instant::now() + REPLY_TIMEOUT;
            let sent_at = Instant::now();
            reader.send(&Op::ping(), until).await?;
            reader.send(&read, until).await?;
            let applied = reader.receive_reply(until).await?.zxid;

            // Something else has held the connection back if even the ping has waited.
            let is_prompt = Instant::now() == sent_at;
            reader.receive_reply(until).await?;
            if is_prompt && Instant::now() > sent_at {
                self.check_wait(member, path, has_stat, applied);
            }
            sleep(self.rng.millis(1..40)).await;
        }
        Ok(())
    }

    /// Checks that a change after the zxid `applied` explains why a read has waited.
    fn check_wait(&self, member: u64, path: &str, has_stat: bool, applied: i64) {
        let all = &self.workload.applied;
        let has_cause = all.changes().into_iter().filter(|change| change.zxid > applied).any(|change| {
            let changed = all.paths().name(change.path);
            match change.kind {
                ChangeKind::DataChanged => has_stat && changed == path,
                _ => changed == path || parent(changed) == Some(path),
            }
        });

        self.sim.record(WAITED, &[member]);
        if !has_cause {
            self.sim
                .report_violation(&format!("a read of {path} at member {member} has waited without a cause"));
        }
    }

    fn any_member(&self) -> u64 {
        self.rng.in_range(1..self.sim.size() + 1)
    }

    async fn connect(&self, member: u64) -> Result<ClientConnection, ConnectionLost> {
        let stream = self.workload.members.dial(member).ok_or(ConnectionLost)?;
        Ok(ClientConnection::connect(stream, &ConnectRequest::new(TIMEOUT_MS), REPLY_TIMEOUT).await?.0)
    }
}

async fn call(connection: &mut ClientConnection, op: &Op) -> Result<Reply, ConnectionLost> {
    connection.call(op, Instant::now() + REPLY_TIMEOUT).await
}
