//! Runs simulated clients on simulated members, and checks the watch events that they received.
//!
//! `start` spawns the clients. After the last fault, `finish` lets them catch up, and passes their
//! logs and the applied changes to the watch checker.
//!
//! Some clients also send *bursts* of pipelined requests. Two kinds of sessions are only checked
//! for invented events: those that resend their watches with an outdated zxid (*stale lists*), and
//! those that have missed more changes than the members keep in their *history*.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use checkers::watch_checker::check::check;
use checkers::watch_checker::history::{FaultRecord, History, Millis, SessionLog};
use checkers::watch_checker::paths::{PathId, Paths};
use consensus::simulation::{MemberHandle, SimContext, Workload, has_tiny_stores};
use consensus::{ApplyListener, Consensus};
use futures_util::future::BoxFuture;
use proto::MemberId;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::applied::{AppliedChanges, Recorder};
use super::client::{Client, ClientContext};
use super::cpu::CpuCosts;
use super::invented::first_invented;
use super::members::{Members, Stores};

/// The watched znodes, parents first.
const ZNODES: [&str; 7] = ["/w", "/w/a", "/w/b", "/w/a/x", "/w/a/y", "/w/b/x", "/v"];

/// Number of clients that send bursts, if the simulation has that many.
const BURST_CLIENTS: usize = 2;

/// Time during which a crash may affect the other members, in milliseconds.
const CRASH_EFFECT_MS: Millis = 3_000;

/// The clients of one simulation, as a workload.
pub(crate) struct SessionWorkload {
    pub(crate) members: Arc<Members>,
    pub(crate) applied: Arc<AppliedChanges>,
    znodes: Vec<PathId>,
    /// For each client that sends bursts, the znodes that only this client writes.
    own_znodes: Vec<Vec<PathId>>,
    /// Tells the clients the last zxid, once the simulation ends.
    end: watch::Sender<i64>,
    /// Whether the clients drop some events, as a test of the checker.
    drops_events: bool,
    sessions_with_stale_lists: Arc<Mutex<BTreeSet<i64>>>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    sim: Option<SimContext>,
    clients: Vec<JoinHandle<Vec<SessionLog>>>,
    crashes: Vec<FaultRecord>,
}

impl SessionWorkload {
    pub(crate) fn new(seed: u64, has_bursts: bool, drops_events: bool) -> Self {
        let stores = if has_tiny_stores(seed) { Stores::Tiny } else { Stores::Usual };
        Self::with_members(Members::new(stores, CpuCosts::default()), has_bursts, drops_events)
    }

    pub(crate) fn with_members(members: Members, has_bursts: bool, drops_events: bool) -> Self {
        let mut paths = Paths::default();
        let znodes = ZNODES.map(|name| paths.add(name)).to_vec();
        let own_znodes: Vec<Vec<PathId>> = (0..if has_bursts { BURST_CLIENTS } else { 0 })
            .map(|client| ["", "/a", "/b"].map(|child| paths.add(&format!("/own{client}{child}"))).to_vec())
            .collect();

        let (end, _) = watch::channel(0);
        let applied = Arc::new(AppliedChanges::new(paths, [znodes.clone(), own_znodes.concat()].concat()));
        Self {
            members: Arc::new(members),
            applied,
            znodes,
            own_znodes,
            end,
            drops_events,
            sessions_with_stale_lists: Arc::default(),
            state: Arc::default(),
        }
    }
}

impl Workload for SessionWorkload {
    fn member_starts(&self, member: MemberId, boot: u64) -> Arc<dyn ApplyListener> {
        Recorder::around(self.members.prepare(member, boot), &self.applied)
    }

    fn member_joined(&self, handle: MemberHandle, consensus: Consensus) {
        self.members.join(handle, consensus);
    }

    fn member_leaves(&self, member: MemberId) -> BoxFuture<'static, ()> {
        Box::pin(self.members.clone().stop(member))
    }

    fn member_stopped(&self, member: MemberId) {
        self.members.remove(member);
        let mut state = self.state.lock().unwrap();
        if let Some(now) = state.sim.as_ref().map(SimContext::now) {
            let from = Millis::try_from(now).unwrap();
            let member = usize::try_from(member.get()).unwrap();
            state.crashes.push(FaultRecord { member, is_kill: true, from, until: from + CRASH_EFFECT_MS });
        }
    }

    fn start(&self, sim: SimContext) {
        let context = Arc::new(ClientContext {
            sim: sim.clone(),
            members: self.members.clone(),
            applied: self.applied.clone(),
            znodes: self.znodes.clone(),
            end: self.end.subscribe(),
            drops_events: self.drops_events,
            sessions_with_stale_lists: self.sessions_with_stale_lists.clone(),
        });

        let clients = sim.rng().in_range(2..6);
        let mut state = self.state.lock().unwrap();
        let mut own_znodes = self.own_znodes.iter().cloned();
        state.clients = (0..clients)
            .map(|number| tokio::spawn(Client::new(context.clone(), number, own_znodes.next()).run()))
            .collect();
        state.sim = Some(sim);
    }

    fn finish(&self) -> BoxFuture<'static, ()> {
        let (sim, clients, crashes) = {
            let mut state = self.state.lock().unwrap();
            let sim = state.sim.take().expect("the clients were started");
            (sim, std::mem::take(&mut state.clients), std::mem::take(&mut state.crashes))
        };

        let last = self.applied.changes().last().map_or(1, |last| last.zxid);
        let applied = self.applied.clone();
        let sessions_with_stale_lists = self.sessions_with_stale_lists.clone();
        let faults_ended_at = Millis::try_from(sim.now()).unwrap();
        // At any time so far, members may have been frozen or partitioned without a crash.
        let freezes = FaultRecord { member: 0, is_kill: false, from: 0, until: faults_ended_at };
        self.end.send_replace(last);

        Box::pin(async move {
            let mut history = History { faults: vec![freezes], ..History::default() };
            history.faults.extend(crashes);
            for client in clients {
                match client.await {
                    Ok(logs) => history.sessions.extend(logs),
                    Err(error) => sim.report_violation(&format!("a client panicked: {error}")),
                }
            }

            history.changes = applied.changes();
            for log in &mut history.sessions {
                let has_stale_lists = sessions_with_stale_lists.lock().unwrap().contains(&log.session);
                if let Some(invented) = first_invented(&applied, &history.changes, log, has_stale_lists) {
                    sim.report_violation(&invented);
                }

                if has_stale_lists {
                    // As in ZooKeeper, such a list can fire a watch for a change that precedes it.
                    sim.record("sessions with stale lists", &[]);
                    log.observations.clear();
                } else if applied.has_left_history(&log.observations) {
                    // Such a client is promised only the last event of each znode: see `caches`.
                    sim.record("sessions beyond the history", &[]);
                    log.observations.clear();
                } else if applied.pruned_to(i64::MAX) > 0 {
                    sim.record("sessions within a wrapped history", &[]);
                }
            }

            let verdict = check(applied.paths(), &history);
            if let Some(violation) = applied.first_violation() {
                sim.report_violation(&violation);
            }
            if let Some(first) = verdict.violations.first() {
                let count = verdict.violations.len();
                sim.report_violation(&format!("{count} violations: {:?}: {}", first.kind, first.text));
            }
        })
    }
}
