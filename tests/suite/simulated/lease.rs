//! Checks that a session lives for two thirds of its timeout after each packet to its client.
//!
//! A client trusts its locks for that long. Closing the connection does not shorten this time,
//! because a host that loses power closes nothing. The test also checks for the opposite error: a
//! disconnect while nothing fails.
//!
//! To keep this promise, a member answers a client only while it holds a *lease*: a time within
//! which no leader ends the session. Each member gets three clients, one of each `Behavior`. After
//! some faults, the end of each session is compared with the last packet that its client has
//! received.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consensus::simulation::{
    Bug, Configuration, Controls, LEASE_BUGS, SimContext, SimResult, SimRng, draw_session_timeout,
    run_directed, run_seed, run_seeds, selected_bug,
};
use futures_util::future::join_all;
use harness::Op;
use harness::connection::ConnectRequest;
use harness::connection::ConnectionLost;
use tokio::time::{Instant, sleep};

use crate::members::ClientConnection;
use crate::workload::SessionWorkload;

/// A session timeout is at least this many round trips to the voters.
const ROUND_TRIPS_PER_TIMEOUT: u32 = 12;

/// The search for the injected bug begins with this seed, which is known to find it.
const REVEALING_SEED: u64 = 0;

/// Members are crashed, frozen, stalled and isolated. No session may end while its client still
/// trusts the last packet that it received.
#[test]
fn session_lease_outlasts_every_reply() {
    let bug = selected_bug(&LEASE_BUGS);
    let target = "simulate-sessions SIMULATION=session_lease";
    run_seeds(4, &|seed| run_seed(seed, target, |verbose| run(seed, bug, verbose)));
}

/// Tests the simulation itself: it must detect a member whose lease is too long.
#[test]
fn lease_of_three_eighths_is_found() {
    let mut seeds = [REVEALING_SEED].into_iter().chain(0..100).inspect(|seed| println!("seed {seed}"));
    let violation = seeds.find_map(|seed| run(seed, Some(Bug::LeaseTooLong), false).violation);
    assert!(violation.as_ref().is_some_and(|text| text.contains("after a packet")), "{violation:?}");
}

fn run(seed: u64, bug: Option<Bug>, verbose: bool) -> SimResult {
    let workload = Arc::new(SessionWorkload::new(seed, false, false));
    // A short `syncLimit` ends most leases early, and would hide one that is too long.
    let configuration =
        if seed.is_multiple_of(3) { Configuration::LongSyncLimit } else { Configuration::Drawn };
    run_directed(seed, bug, verbose, configuration, workload.clone(), &|sim, controls| {
        let rng = sim.rng();
        let trial = Trial {
            timeout: draw_session_timeout(&rng)
                .max(ROUND_TRIPS_PER_TIMEOUT * controls.round_trip(sim.size())),
            workload: workload.clone(),
            last_packets: RefCell::default(),
            has_faults: Cell::new(false),
            sim,
            controls,
            rng,
        };
        Box::pin(trial.run())
    })
}

/// What a client does besides watching the root znode.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Behavior {
    /// It pings as rarely as a library may, and stays on its member.
    Idles,
    /// It pings so often that it gets a reply at the very end of each lease, and stays on its
    /// member.
    Polls,
    /// It writes, disconnects, and reconnects to a random member after a random time.
    WritesAndMoves,
}

/// One run of the simulation.
struct Trial {
    sim: SimContext,
    controls: Controls,
    workload: Arc<SessionWorkload>,
    rng: SimRng,
    timeout: Duration,
    /// When the client of each session received its last packet.
    last_packets: RefCell<BTreeMap<i64, Instant>>,
    /// Whether the faults have begun. Before that, no member may disconnect a client.
    has_faults: Cell<bool>,
}

impl Trial {
    async fn run(self) {
        let behaviors = [Behavior::Idles, Behavior::Polls, Behavior::WritesAndMoves];
        let clients = (1..=self.sim.size())
            .flat_map(|member| behaviors.map(|behavior| self.run_client(member, behavior)));
        tokio::select! {
            biased;
            () = self.inject_faults() => {}
            _ = join_all(clients) => {}
        }

        for (session, last_packet) in self.last_packets.take() {
            let Some(end) = self.workload.applied.session_end(session) else { continue };
            self.sim.record("sessions expired", &[]);
            if end < last_packet + self.timeout * 2 / 3 {
                let lived = end - last_packet;
                let text = format!("session {session} of {:?} ended {lived:?} after a packet", self.timeout);
                self.sim.report_violation(&text);
            }
        }
    }

    async fn inject_faults(&self) {
        let Self { controls, rng, .. } = self;
        sleep(rng.millis(2_000..4_000)).await;
        self.has_faults.set(true);

        for _ in 0..rng.in_range(1..4) {
            let any_member = rng.in_range(1..self.sim.size() + 1);
            // Half of the time, the fault hits the leader.
            let victim = controls.leader().filter(|_| rng.chance(500)).unwrap_or(any_member);
            match rng.in_range(0..6) {
                0 => controls.set_disks_stalled(true),
                1 => controls.stall_entries(victim),
                2 => controls.set_paused(victim, true),
                3 => controls.crash(victim),
                _ => controls.isolate(&[victim]),
            }
            // With a reset, the others replace a leader long before its own lease ends.
            if rng.chance(500) {
                controls.reset_connections(victim);
            }

            sleep(self.part_of_timeout().min(Duration::from_secs(8))).await;
            controls.set_paused(victim, false);
            controls.start(victim);
        }

        controls.set_disks_stalled(false);
        sleep(self.timeout + Duration::from_secs(1)).await;
    }

    async fn run_client(&self, mut member: u64, behavior: Behavior) {
        let mut request = ConnectRequest::new(self.timeout.as_millis().try_into().unwrap());
        loop {
            if let Some(stream) = self.workload.members.dial(member)
                && let Ok((connection, response)) =
                    ClientConnection::connect(stream, &request, self.timeout / 3).await
            {
                if response.session == 0 {
                    return;
                }
                self.sim.record("sessions attached", &[member, response.session.cast_unsigned()]);
                request = ConnectRequest::resume(&response, 0);

                let is_lost = self.use_connection(connection, response.session, behavior).await.is_err();
                if is_lost && !self.has_faults.get() {
                    self.sim
                        .report_violation(&format!("member {member} disconnects, although nothing fails"));
                }
            }
            if behavior != Behavior::WritesAndMoves {
                return;
            }

            sleep(self.part_of_timeout()).await;
            member = self.rng.in_range(1..self.sim.size() + 1);
        }
    }

    /// Returns `Ok` when the client leaves of its own accord.
    async fn use_connection(
        &self,
        mut connection: ClientConnection,
        session: i64,
        behavior: Behavior,
    ) -> Result<(), ConnectionLost> {
        let (op, pause, count) = match behavior {
            Behavior::Idles => (Op::ping(), self.timeout / 3, u64::MAX),
            Behavior::Polls => (Op::ping(), (self.timeout / 64).max(Duration::from_millis(100)), u64::MAX),
            Behavior::WritesAndMoves => {
                (Op::set_data("/", b"", -1), self.timeout / 4, self.rng.in_range(0..4))
            }
        };
        let record_packet = || self.last_packets.borrow_mut().insert(session, Instant::now());
        let give_up_at = || self.last_packets.borrow()[&session] + self.timeout * 2 / 3;

        record_packet();
        connection.send(&Op::add_watch("/", 0), give_up_at()).await?;
        for _ in 0..count {
            connection.send(&op, give_up_at()).await?;
            if behavior == Behavior::WritesAndMoves {
                connection.send(&Op::ping(), give_up_at()).await?;
            }

            let send_at = Instant::now() + pause;
            while connection.receive(send_at.min(give_up_at())).await?.is_some() {
                record_packet();
            }
            if Instant::now() >= give_up_at() {
                return Err(ConnectionLost);
            }
        }
        Ok(())
    }

    /// A random time below the session timeout.
    fn part_of_timeout(&self) -> Duration {
        self.rng.millis(1..self.timeout.as_millis().try_into().unwrap())
    }
}
