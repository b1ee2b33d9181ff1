//! Checks that plain reads and writes are linearizable with `corral.linearizableReads`.
//!
//! Two clients of each member pipeline reads and writes of the same znode, and never call `sync`.
//! Meanwhile members are crashed, frozen and partitioned. The history checker then searches for an
//! order that explains all replies. Afterwards each client must be answered again, because a member
//! that answers nothing would be linearizable too.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use checkers::history_checker::check;
use checkers::history_checker::history::{
    Answer, History, Lifetime, Micros, Operation, Reply, Request, Session,
};
use consensus::simulation::{
    Bug, Configuration, Controls, LINEARIZABILITY_BUGS, SimContext, SimResult, SimRng, run_directed,
    run_seed, run_seeds, selected_bug,
};
use futures_util::future::{join, join_all};
use harness::Op;
use harness::connection::ConnectionLost;
use harness::connection::{self, ConnectRequest};
use tokio::time::{Instant, sleep, timeout};

use crate::cpu::CpuCosts;
use crate::members::ClientConnection;
use crate::members::{Members, Stores};
use crate::workload::SessionWorkload;

/// After this many requests, all clients move on to a new znode. That keeps each search small.
const REQUESTS_PER_ZNODE: u64 = 60;

/// How long a client waits for a reply before it tries another member.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a whole run may take.
const RUN_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn linearizable_reads_are_never_stale() {
    let bug = selected_bug(&LINEARIZABILITY_BUGS);
    let target = "simulate-sessions SIMULATION=linearizable";
    run_seeds(4, &|seed| run_seed(seed, target, |verbose| run(seed, true, bug, verbose)));
}

/// Tests the simulation itself.
#[test]
fn stale_reads_are_found_without_the_key_and_with_an_earlier_read_index() {
    for (has_key, bug) in [(false, None), (true, Some(Bug::ReadJoinsEarlierIndex))] {
        let mut violations = (0..40).filter_map(|seed| run(seed, has_key, bug, false).violation);
        assert!(violations.any(|text| text.contains("NotLinearizable")), "{bug:?}");
    }
}

fn run(seed: u64, has_key: bool, bug: Option<Bug>, verbose: bool) -> SimResult {
    let members = Members::new(Stores::Usual, CpuCosts::default()).with_linearizable_reads(has_key);
    let workload = Arc::new(SessionWorkload::with_members(members, false, false));
    run_directed(seed, bug, verbose, Configuration::Drawn, workload.clone(), &|sim, controls| {
        let trial = Trial {
            members: workload.members.clone(),
            rng: sim.rng(),
            clock: Cell::new(0),
            requests: Cell::new(0),
            is_ending: Cell::new(false),
            sim,
            controls,
        };
        Box::pin(trial.run())
    })
}

/// One run of the simulation.
struct Trial {
    sim: SimContext,
    controls: Controls,
    members: Arc<Members>,
    rng: SimRng,
    /// Counts the events of the history. Simulated time would leave their order open within a
    /// millisecond.
    clock: Cell<Micros>,
    /// The number of requests so far.
    requests: Cell<u64>,
    is_ending: Cell<bool>,
}

impl Trial {
    async fn run(self) {
        let clients =
            (1..=self.sim.size()).flat_map(|member| [member; 2]).map(|member| self.run_client(member));
        let Ok((sessions, ())) = timeout(RUN_TIMEOUT, join(join_all(clients), self.inject_faults())).await
        else {
            return self.sim.report_violation("a client is not answered, although no fault is left");
        };

        let verdict = check(&History { sessions, has_linearizable_reads: true, ..History::default() });
        if !verdict.violations.is_empty() || verdict.counts.undecided > 0 {
            let kinds = Vec::from_iter(verdict.violations.iter().map(|violation| violation.kind));
            self.sim.report_violation(&format!("{kinds:?}: {verdict}"));
        }
    }

    async fn inject_faults(&self) {
        let Self { controls, rng, .. } = self;
        let any_member = || rng.in_range(1..self.sim.size() + 1);
        for _ in 0..rng.in_range(1..4) {
            sleep(rng.millis(100..500)).await;
            let victim = controls.leader().filter(|_| rng.chance(600)).unwrap_or_else(any_member);
            match rng.in_range(0..6) {
                0 => controls.set_disks_stalled(true),
                1 => controls.set_paused(victim, true),
                2 => controls.crash(victim),
                3 => controls.separate(&[victim, any_member()]),
                _ => controls.isolate(&[victim]),
            }
            // With a reset, the others replace a leader long before it notices.
            if rng.chance(500) {
                controls.reset_connections(victim);
            }

            sleep(rng.millis(50..1_200)).await;
            controls.set_disks_stalled(false);
            controls.set_paused(victim, false);
            controls.isolate(&[]);
            controls.start(victim);
        }
        self.is_ending.set(true);
    }

    async fn run_client(&self, mut member: u64) -> Session {
        let mut session = Session::default();
        let mut request = ConnectRequest::new(RUN_TIMEOUT.as_millis().try_into().unwrap());
        loop {
            let sent_at = self.tick();
            if let Some(stream) = self.members.dial(member)
                && let Ok((connection, response)) =
                    ClientConnection::connect(stream, &request, REPLY_TIMEOUT).await
            {
                request.accept(&response).expect("the session lives");
                session.id = response.session;
                if self.use_connection(connection, member, sent_at, &mut session).await.is_ok() {
                    return session;
                }
            }

            sleep(self.rng.millis(1..100)).await;
            member = self.rng.in_range(1..self.sim.size() + 1);
        }
    }

    /// Returns `Ok` when requests were answered that were sent after the last fault.
    async fn use_connection(
        &self,
        mut connection: ClientConnection,
        member: u64,
        sent_at: Micros,
        session: &mut Session,
    ) -> Result<(), ConnectionLost> {
        // The connect response may precede the attach, which fences the writes of earlier
        // connections. This reply does not.
        connection.call(&Op::exists("/", false), Instant::now() + REPLY_TIMEOUT).await?;
        session.connections.push((sent_at, self.tick()));

        loop {
            let is_last = self.is_ending.get();
            let first = session.ops.len();
            for _ in 0..self.rng.in_range(1..4) {
                let (request, op) = self.next_request();
                session.ops.push(Operation {
                    connection: session.connections.len().try_into().unwrap(),
                    member: member.try_into().unwrap(),
                    invoked: self.tick(),
                    request,
                    reply: None,
                    is_final_read: false,
                });
                connection.send(&op, Instant::now() + REPLY_TIMEOUT).await?;
            }

            for operation in &mut session.ops[first..] {
                let reply = connection.receive_reply(Instant::now() + REPLY_TIMEOUT).await?;
                operation.reply = Some(self.decode(&operation.request, &reply));
                self.sim.record("requests answered", &[member]);
            }
            if is_last {
                return Ok(());
            }
            sleep(self.rng.millis(0..60)).await;
        }
    }

    fn next_request(&self) -> (Request, Op) {
        let number = self.requests.replace(self.requests.get() + 1);
        let path = format!("/{}", number / REQUESTS_PER_ZNODE);
        let data = number.to_string();

        if number % REQUESTS_PER_ZNODE < 3 {
            let op = Op::create(&path, data.as_bytes(), 0);
            (
                Request::Create {
                    path,
                    data,
                    lifetime: Lifetime::Persistent,
                    sequential: false,
                    with_stat: false,
                },
                op,
            )
        } else if self.rng.chance(250) {
            let op = Op::set_data(&path, data.as_bytes(), -1);
            (Request::SetData { path, data, version: -1 }, op)
        } else {
            let op = Op::get_data(&path, false);
            (Request::GetData(path), op)
        }
    }

    fn decode(&self, request: &Request, reply: &connection::Reply) -> Reply {
        let result = match request {
            _ if reply.err != 0 => Err(reply.err),
            Request::Create { .. } => Ok(Answer::Created(reply.path(), None)),
            Request::SetData { .. } => Ok(Answer::Stat(reply.stat())),
            _ => {
                let (data, stat) = reply.data();
                Ok(Answer::Data(String::from_utf8(data.unwrap().into()).unwrap(), stat))
            }
        };
        let at = self.tick();
        Reply { at, place: at.try_into().unwrap(), zxid: reply.zxid, result }
    }

    fn tick(&self) -> Micros {
        self.clock.replace(self.clock.get() + 1)
    }
}
