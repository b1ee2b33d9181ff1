//! Models the process of a member, around the real `Proof` and the real `MigrationRecord`.
//!
//! A member without data copies ZooKeeper's state into its *mirror*. Once the operator has sent
//! `Switch`, it has an *attempt*, whose proof decides whether it takes over with that copy. It may
//! also join the takeover of another member. With data, it serves, or has *retired* for a rollback.
//! [`model`](super) explains the test.
use std::collections::BTreeMap;
use std::time::Instant;

use proto::{ClusterId, MemberId};

use super::zookeeper::{ServerProcess, ZooKeeper};
use crate::follow::proof::{Decision, Event, Proof};
use crate::record::{Consent, Export, MigrationRecord, Origin};
use crate::report::{Phase, Report, Request};

/// A member's log and state.
pub(super) struct Data {
    pub(super) cluster: ClusterId,
    /// The number of writes in the state; `None` until a leader has sent the state.
    pub(super) writes: Option<u64>,
}

pub(super) struct Member {
    pub(super) data: Option<Data>,
    /// The last published report. It has the durable record.
    pub(super) report: Report,
    /// The process does nothing before this time.
    pub(super) stalls_until: Instant,
    /// `None` while the member is down.
    process: Option<Process>,
}

/// What a member loses in a crash.
#[derive(Default)]
struct Process {
    /// Whether it was started with `corral.migrateFrom`. Otherwise it can only join.
    follows: bool,
    /// Epoch and writes of the mirror.
    mirror: Option<(u64, u64)>,
    link: Option<Link>,
    attempt: Option<Attempt>,
}

/// The connection to ZooKeeper's leader.
struct Link {
    epoch: u64,
    /// Nothing arrives before this time. Whatever is still queued when the leader exits is lost.
    stalls_until: Instant,
}

/// One attempt to take over, with a model of the watch on ZooKeeper's servers.
struct Attempt {
    leader: MemberId,
    proof: Proof,
    /// For each watched server: when the connection to it was opened, and when it was seen closed.
    watches: BTreeMap<MemberId, (Instant, Option<Instant>)>,
}

impl Member {
    pub(super) fn new(member: MemberId, voters: u64) -> Self {
        let report =
            Report { member, voters: (1..=voters).map(MemberId::new).collect(), ..Report::default() };
        let process = Some(Process { follows: true, ..Process::default() });
        Self { data: None, report, stalls_until: Instant::now(), process }
    }

    pub(super) fn start(&mut self, follows: bool) {
        self.process.get_or_insert(Process { follows, ..Process::default() });
    }

    pub(super) fn crash(&mut self) {
        self.process = None;
        let report = &mut self.report;
        report.phase = Phase::Stopped;
        report.zookeeper_serves_at = None;
        report.export = None;
    }

    pub(super) fn stall_link(&mut self, until: Instant) {
        if let Some(link) = self.process.as_mut().and_then(|process| process.link.as_mut()) {
            link.stalls_until = until;
        }
    }

    /// Closes the connection somewhere between the member and the leader.
    pub(super) fn cut_link(&mut self, at: Instant) {
        let Some(process) = &mut self.process else { return };
        if let (Some(_), Some(attempt)) = (process.link.take(), &mut process.attempt) {
            attempt.proof.observe(Event::LeaderClosed { at });
        }
    }

    /// The cluster id with which the member answers its peers.
    pub(super) fn answer(&self, now: Instant) -> Option<ClusterId> {
        let answers = self.process.is_some() && now >= self.stalls_until && !self.report.record.is_retired;
        self.data.as_ref().filter(|_| answers).map(|data| data.cluster)
    }

    /// Acts on a request of the operator, unless the process is down or stalled.
    pub(super) fn handle(&mut self, request: &Request, now: Instant, zookeeper: &ZooKeeper) {
        let Some(process) = self.process.as_mut().filter(|_| now >= self.stalls_until) else { return };
        let record = &mut self.report.record;
        match (request, &self.data) {
            (Request::Switch { .. }, None) if process.attempt.is_none() => {
                let follows = process.link.as_ref().is_some_and(|link| link.epoch == zookeeper.epoch);
                let Some(leader) = zookeeper.leader.filter(|_| follows) else { return };
                let running =
                    zookeeper.servers.iter().filter(|(_, server)| server.is_running).map(|(id, _)| *id);
                let watched = running.clone().filter(|id| *id != leader).collect();
                let proof = Proof::new(leader, watched, zookeeper.servers.len(), now);
                process.attempt =
                    Some(Attempt { leader, proof, watches: running.map(|id| (id, (now, None))).collect() });
                record.consent = Consent::Given;
            }
            (Request::Cancel, None) => {
                process.attempt = None;
                record.cancel(process.link.is_some());
            }
            (Request::Join, None) => record.give_consent(),
            // The member may not have seen yet that ZooKeeper serves.
            (Request::Cancel | Request::Release | Request::Resume, Some(_)) if record.is_retired => {
                let zookeeper_serves = false;
                record.handle_while_retired(request, zookeeper_serves);
            }
            (Request::Retire, Some(_)) => record.is_retired = true,
            (Request::Discard(returned), Some(_)) => {
                record.discard(returned.clone());
                self.data = None;
                self.report.has_data = false;
                *process = Process { follows: process.follows, ..Process::default() };
            }
            _ => {}
        }
    }

    /// Performs one step of the member's main loop. `holders` has the cluster ids of the members
    /// that answer. Returns the name of the member's decision, if it has made one.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        zookeeper: &ZooKeeper,
        holders: &BTreeMap<MemberId, ClusterId>,
    ) -> Option<&'static str> {
        let process = self.process.as_mut().filter(|_| now >= self.stalls_until)?;
        let report = &mut self.report;
        report.zookeeper_serves_at = zookeeper.serves().then(String::new);

        // A member with data either serves or is retired.
        if let Some(Data { cluster, writes }) = self.data {
            let is_retired = report.record.is_retired;
            report.phase = if is_retired { Phase::Retired } else { Phase::Serving };
            report.export = writes.filter(|_| is_retired).map(|zxid| Export {
                cluster: Some(cluster.get()),
                position: (1, zxid),
                zxid,
                checksum: 0,
                warnings: Vec::new(),
            });
            return None;
        }

        // A member without data follows ZooKeeper, and advances its proof.
        let events = process.follow(now, zookeeper, &mut report.record);
        let decision = process.attempt.as_mut().map(|attempt| attempt.advance(events, now, zookeeper));
        report.leader = process.attempt.as_ref().map(|attempt| attempt.leader);
        report.phase = match decision {
            Some(Decision::Ready) => Phase::Ready,
            Some(Decision::Drained) => Phase::Drained,
            Some(Decision::Deciding) => Phase::Deciding,
            _ if !process.follows => Phase::Waiting,
            _ if process.link.is_some() => Phase::Following,
            _ => Phase::Searching,
        };

        // Decide whether to take over or to join. A member "adopts" the takeover of another if its
        // own mirror has the same state. As in the real code, the cluster id follows from epoch and
        // state.
        let own_cluster = process.mirror.and_then(|(epoch, writes)| ClusterId::new(epoch << 32 | writes));
        let mut record = report.record.clone();
        if !process.follows {
            record.give_consent();
        }
        let (cluster, name) = match decision {
            Some(Decision::TakeOver) => (own_cluster?, "proved"),
            Some(Decision::Refuse(_)) => return process.attempt.take().map(|_| "refused"),
            _ if process.link.is_some() || zookeeper.serves() => return None,
            _ => {
                let cluster = record.ensemble_to_join(holders, report.voters.len())?;
                (cluster, if own_cluster == Some(cluster) { "adopted" } else { "joined" })
            }
        };

        let writes = process.mirror.filter(|_| own_cluster == Some(cluster)).map(|(_, writes)| writes);
        report.record.set_origin(Origin { cluster: cluster.get(), zxid: writes, at: String::new() });
        self.data = Some(Data { cluster, writes });
        report.has_data = true;
        report.phase = Phase::Starting;
        *process = Process { follows: process.follows, ..Process::default() };
        Some(name)
    }
}

impl Process {
    /// Receives from the leader, or looks for one.
    fn follow(&mut self, now: Instant, zookeeper: &ZooKeeper, record: &mut MigrationRecord) -> Vec<Event> {
        let state = (zookeeper.epoch, zookeeper.writes);
        match &self.link {
            Some(link) if now < link.stalls_until => Vec::new(),
            Some(link) if zookeeper.leader.is_none() || link.epoch != zookeeper.epoch => {
                self.link = None;
                vec![Event::LeaderClosed { at: now }]
            }
            Some(_) => {
                let commit =
                    (self.mirror.replace(state) != Some(state)).then_some(Event::Committed { at: now });
                commit.into_iter().chain([Event::BarrierAnswered { sent_at: now }]).collect()
            }
            None if self.follows && zookeeper.leader.is_some() => {
                self.link = Some(Link { epoch: zookeeper.epoch, stalls_until: now });
                self.mirror = Some(state);
                record.record_handshake(zookeeper.epoch);
                vec![Event::LeaderFound]
            }
            None => Vec::new(),
        }
    }
}

impl Attempt {
    /// Adds the watch's observations to `events`, and returns the proof's decision.
    fn advance(&mut self, mut events: Vec<Event>, now: Instant, zookeeper: &ZooKeeper) -> Decision {
        for (&id, (opened_at, closed_at)) in &mut self.watches {
            let ServerProcess { is_running, since } = zookeeper.servers[&id];
            // If the leader has restarted unnoticed, the watch assumes that it has merely stepped
            // down.
            let hides_restart = id == self.leader && closed_at.is_none();

            if !is_running {
                events.push(Event::ServerDown { id, since: *closed_at.get_or_insert(now), at: now });
            } else if since >= *opened_at && !hides_restart {
                events.push(Event::ServerReturned { id });
            }
        }

        events.into_iter().for_each(|event| self.proof.observe(event));
        self.proof.decide(now)
    }
}
