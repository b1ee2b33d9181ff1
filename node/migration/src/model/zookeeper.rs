//! Models a ZooKeeper ensemble by its running servers, its leader and its state.
//!
//! A majority of running servers elects a random leader, which begins a new epoch. All servers
//! share one state, which is only a number of writes. [`model`](super) explains the test.
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fastrand::Rng;
use proto::MemberId;

use crate::follow::proof::BLIND_TIME_MAX;
use crate::record::Export;

/// A leader without a majority steps down after about this many steps.
const TICK_STEPS: u32 = 100;

/// The shortest time from the start of a server to its first vote. A member that takes over assumes
/// that a server cannot start, help to commit and exit between two of its probes.
const START_TIME: Duration = BLIND_TIME_MAX.saturating_add(Duration::from_millis(50));

#[derive(Clone, Copy)]
pub(super) struct ServerProcess {
    pub(super) is_running: bool,
    /// When the server was last started or stopped.
    pub(super) since: Instant,
}

pub(super) struct ZooKeeper {
    pub(super) servers: BTreeMap<MemberId, ServerProcess>,
    pub(super) leader: Option<MemberId>,
    pub(super) epoch: u64,
    pub(super) writes: u64,
    /// The cluster id of the Corral ensemble whose state a rollback has installed last.
    pub(super) installed: Option<u64>,
    /// Whether there has been no leader since that installation.
    pub(super) awaits_start: bool,
    /// The last leader, until its process exits.
    last_leader: Option<MemberId>,
    now: Instant,
}

impl ZooKeeper {
    pub(super) fn new(voters: u64, now: Instant) -> Self {
        let servers = (1..=voters)
            .map(|id| (MemberId::new(id), ServerProcess { is_running: true, since: now }))
            .collect();
        Self {
            servers,
            leader: None,
            epoch: 0,
            writes: 0,
            installed: None,
            awaits_start: false,
            last_leader: None,
            now,
        }
    }

    pub(super) fn voters(&self) -> u64 {
        self.servers.len() as u64
    }

    fn voting(&self) -> Vec<MemberId> {
        let votes = |server: &ServerProcess| server.is_running && self.now >= server.since + START_TIME;
        self.servers.iter().filter(|(_, server)| votes(server)).map(|(id, _)| *id).collect()
    }

    fn has_majority(&self) -> bool {
        2 * self.voting().len() > self.servers.len()
    }

    pub(super) fn serves(&self) -> bool {
        self.leader.is_some() && self.has_majority()
    }

    pub(super) fn last_leader_runs(&self) -> bool {
        self.last_leader.is_some()
    }

    pub(super) fn advance(&mut self, now: Instant, rng: &mut Rng) {
        self.now = now;
        if self.leader.is_none() && self.has_majority() {
            self.leader = rng.choice(self.voting());
            self.epoch += 1;
            self.last_leader = self.leader;
            self.awaits_start = false;
        } else if !self.has_majority() && rng.u32(..TICK_STEPS) == 0 {
            self.leader = None;
        }
    }

    pub(super) fn start(&mut self, id: MemberId, now: Instant) {
        if !self.servers[&id].is_running {
            self.servers.insert(id, ServerProcess { is_running: true, since: now });
        }
    }

    pub(super) fn stop(&mut self, id: MemberId, now: Instant) {
        if self.servers[&id].is_running {
            self.servers.insert(id, ServerProcess { is_running: false, since: now });
        }
        self.leader.take_if(|leader| *leader == id);
        self.last_leader.take_if(|leader| *leader == id);
    }

    /// Replaces the state, as a rollback does. Corral's zxids are at least 16 epochs ahead.
    pub(super) fn install(&mut self, export: &Export) {
        self.writes = export.zxid;
        self.epoch += 16;
        self.installed = export.cluster;
        self.awaits_start = true;
    }
}
