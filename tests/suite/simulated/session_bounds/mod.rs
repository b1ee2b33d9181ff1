//! Checks that sessions end neither early nor late while one fault recurs.
//!
//! The clients have a mix of session timeouts, and there are three promises:
//!
//! * Never early: a live client keeps its session, and a dead one keeps it for its timeout.
//! * Never late: a dead client's session ends after its timeout, counted in time of service, even
//!   if its member died with it. After a fault of half the timeout, that time may double.
//! * No needless harm: a connection survives faults that are short compared with its timeout, and a
//!   leader stays while nothing fails.
//!
//! A *dead* client has fallen silent for good. *Time of service* is time in which no fault is
//! active, there is a leader, and a majority of the voters serves clients.

mod clients;
mod faults;

use std::sync::Arc;
use std::time::Duration;

use clients::{Clients, DeadClient};
use consensus::simulation::{
    Bug, Configuration, Controls, SESSION_CLOCK_BUGS, SimContext, SimResult, draw_session_timeout,
    run_directed, run_seed, run_seeds, selected_bug,
};
use faults::{Kind, RecurringFault};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::workload::SessionWorkload;

/// Number of seeds in each test run.
const SEEDS: u64 = 16;

const TIMEOUTS: [Duration; 3] = [Duration::from_secs(3), Duration::from_secs(6), Duration::from_secs(10)];

/// Elections do not get faster with a shorter tick, so the bounds assume at least this tick.
const TICK_MIN: Duration = Duration::from_millis(500);

/// How often the oracle checks the ensemble.
const STEP: Duration = Duration::from_millis(20);

#[test]
fn sessions_end_neither_early_nor_late_under_recurring_faults() {
    let bug = selected_bug(&SESSION_CLOCK_BUGS);
    let target = "simulate-sessions SIMULATION=recurring";
    run_seeds(SEEDS / 2, &|seed| run_seed(seed, target, |verbose| run(seed, bug, verbose)));
}

/// Tests the simulation itself: it must detect both a session that ends early and one that ends
/// late.
#[test]
fn injected_bug_of_each_bound_is_found() {
    for (bug, text) in SESSION_CLOCK_BUGS.into_iter().zip(["too early", "too late"]) {
        let violation = (0..SEEDS).find_map(|seed| run(seed, Some(bug), false).violation);
        assert!(violation.as_ref().is_some_and(|found| found.contains(text)), "{bug:?}: {violation:?}");
    }
}

/// A client pings a distant member, and both die. The session must last a full timeout from that
/// ping, although the member has only one session report in flight at a time, and so reports only
/// once per round trip.
#[test]
fn last_ping_at_a_distant_member_counts_whenever_that_member_dies() {
    let seed = 445;
    let distant_member = 4;

    for delay in (0..260).step_by(20).map(Duration::from_millis) {
        let workload = Arc::new(SessionWorkload::new(seed, false, false));
        let result =
            run_directed(seed, None, false, Configuration::Drawn, workload.clone(), &|sim, controls| {
                let clients = Clients { sim, workload: workload.clone() };
                Box::pin(die_with_member(clients, controls, distant_member, delay))
            });
        assert_eq!(result.violation, None);
    }
}

async fn die_with_member(clients: Clients, controls: Controls, member: u64, delay: Duration) {
    let round_trip = controls.round_trip(member);
    assert!(round_trip > controls.tick() / 2, "choose a seed that draws a distant member");

    sleep(delay).await;
    let client = clients.die(member, TIMEOUTS[0], false).await;
    controls.crash(member);

    sleep(client.timeout + TICK_MIN + round_trip).await;
    let end = clients.workload.applied.session_end(client.session).expect("too late");
    let silence = end - client.heard_at;
    assert!(silence >= client.timeout, "too early: the session ended after {silence:?}");
}

fn run(seed: u64, bug: Option<Bug>, verbose: bool) -> SimResult {
    let workload = Arc::new(SessionWorkload::new(seed, false, false));
    run_directed(seed, bug, verbose, Configuration::Drawn, workload.clone(), &|sim, controls| {
        Box::pin(simulate(sim, controls, workload.clone()))
    })
}

async fn simulate(sim: SimContext, controls: Controls, workload: Arc<SessionWorkload>) {
    let rng = sim.rng();
    let fault = RecurringFault::draw(&rng);
    controls.set_fsync_time(fault.fsync_millis);
    let clients = Clients { sim: sim.clone(), workload };
    let leader = controls.leader();

    // Only a majority that keeps running remembers when a member died.
    let victim = (rng.chance(400) && !matches!(fault.kind, Kind::None | Kind::LeaderRestart))
        .then(|| rng.in_range(1..sim.size() + 1));

    // Start two live clients on each member.
    for member in 1..=sim.size() {
        for timeout in [rng.choose(&TIMEOUTS[..2]), draw_session_timeout(&rng).max(TIMEOUTS[2])] {
            // As by default, a timeout is at least two ticks. The round trips use up part of it.
            let timeout = timeout.max(2 * controls.tick());
            // A connection need not outlast a gap of more than half of `syncLimit`.
            let is_spared = fault.spares_connection(timeout.min(controls.sync_limit() * 3 / 2));
            let must_stay = Some(member) != victim && is_spared;
            let timeout = timeout + 12 * controls.round_trip(member);
            let has_backlog = fault.kind == Kind::None && rng.chance(300);
            let client = tokio::spawn(clients.clone().live(member, timeout, must_stay, has_backlog));
            tokio::spawn(report_panic(sim.clone(), client));
        }
    }

    // Let one client die on each member, and repeat the fault until their sessions have ended.
    sleep(rng.millis(1_500..2_500)).await;
    let dying = (1..=sim.size()).map(|member| clients.die(member, rng.choose(&TIMEOUTS), rng.chance(500)));
    let dead = futures_util::future::join_all(dying).await;
    victim.inspect(|victim| controls.crash(*victim));
    tokio::select! {
        biased;
        () = fault.repeat(&sim, &controls) => {}
        () = check_ends(&clients, &controls, &fault, dead) => {}
    }

    if fault.kind == Kind::None && controls.leader() != leader {
        sim.report_violation("the leader has changed, although nothing has failed");
    }
}

async fn report_panic(sim: SimContext, client: JoinHandle<()>) {
    if let Err(error) = client.await {
        sim.report_violation(&format!("a client panicked: {error}"));
    }
}

/// Checks when the sessions of the dead clients end. Returns once all of them have ended, and
/// enough time has passed that those of live clients could have.
async fn check_ends(
    clients: &Clients,
    controls: &Controls,
    fault: &RecurringFault,
    mut dead: Vec<DeadClient>,
) {
    let sim = &clients.sim;
    let began = Instant::now();
    let tick = controls.tick().max(TICK_MIN);

    while (!dead.is_empty() || began.elapsed() < TIMEOUTS[2] + 2 * tick) && !sim.has_violation() {
        sleep(STEP).await;
        let serving = (1..=controls.voters()).filter(|voter| controls.serves(*voter)).count() as u64;
        let is_served = !fault.is_active() && controls.leader().is_some() && 2 * serving > controls.voters();

        dead.retain_mut(|client| {
            if let Some(end) = clients.workload.applied.session_end(client.session) {
                check_not_early(sim, fault, client, end, tick);
                sim.record("dead sessions ended", &[client.member]);
                return false;
            }

            // If the client's member restarts, the silence counts from then, because only that
            // member knew of it.
            if client.member_runs && fault.has_restarted(client.member) {
                client.member_runs = false;
                client.served = Duration::ZERO;
            }
            client.served += if is_served { STEP } else { Duration::ZERO };
            check_not_late(sim, controls, fault, client, tick);
            true
        });
    }
}

/// Checks a dead client's session that has ended at `end`.
fn check_not_early(
    sim: &SimContext,
    fault: &RecurringFault,
    client: &DeadClient,
    end: Instant,
    tick: Duration,
) {
    let DeadClient { timeout, heard_at, served, .. } = *client;
    if end < heard_at + timeout {
        let silence = end - heard_at;
        sim.report_violation(&format!("too early: a session of {timeout:?} ended after {silence:?}"));
    }

    // Time without service does not count, because the client might have tried to reconnect during
    // it.
    let is_total = matches!(fault.kind, Kind::Gap | Kind::CommonPause);
    if is_total && served + (fault.count() + 1) * tick * 3 / 4 < timeout {
        sim.report_violation(&format!("too early: {served:?} of {timeout:?} served, with {fault}"));
    }
}

/// Checks a dead client's session that still lives.
fn check_not_late(
    sim: &SimContext,
    controls: &Controls,
    fault: &RecurringFault,
    client: &DeadClient,
    tick: Duration,
) {
    let DeadClient { timeout, served, .. } = *client;
    let timeouts = if fault.is_short_for(timeout) { 1 } else { 2 };
    // A fault can delay the last report of the session, and the expiry needs a commit.
    let delays = fault.count().min(1) * fault.length + 2 * Duration::from_millis(fault.fsync_millis);
    let delays = delays + 4 * controls.round_trip(client.member);

    if served > timeouts * timeout + tick + fault.count() * tick / 2 + delays {
        sim.report_violation(&format!(
            "too late: a silent session of {timeout:?} lives after {served:?} of service, with {fault}"
        ));
    }
}
