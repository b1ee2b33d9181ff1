//! Measures one load at one size.

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::Result;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op};
use proto::limits::PERSIST_DELAY_MAX;

use crate::client::Client;
use crate::counters::Counters;
use crate::ensemble;

/// A load in progress.
#[derive(Debug)]
pub(super) struct Trial<'a> {
    ensemble: &'a Ensemble,
    /// The client addresses, beginning with a follower.
    pub(super) servers: Vec<SocketAddr>,
    /// An empty znode for the znodes of the load.
    pub(super) root: &'a str,
    /// A session at a follower.
    pub(super) client: Client,
    /// The counters and the time at which the measured part began.
    started: (Counters, Instant),
}

/// What all members together used for a load.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrialUsage {
    pub(super) elapsed_s: f64,
    pub(super) cpu_s: f64,
    /// Peak of the resident memory, less the resident memory before the load and its preparation.
    pub(super) memory_bytes: f64,
    pub(super) leader_changed: bool,
}

impl<'a> Trial<'a> {
    /// Creates the root and measures a load.
    pub(super) fn run(
        ensemble: &'a Ensemble,
        root: &'a str,
        load: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<TrialUsage> {
        let leader = ensemble.wait_for_leader();
        let servers = ensemble::client_addresses(ensemble);
        let mut client = Client::open(servers[0])?;
        client.call(Op::create(root, b"", PERSISTENT))?;
        ensemble::sync_members(&servers)?;

        let before = Counters::read_when_idle(ensemble)?;
        let resident_bytes = before.resident_bytes;
        let mut trial = Self { ensemble, servers, root, client, started: (before, Instant::now()) };
        load(&mut trial)?;

        let (before, started_at) = trial.started;
        let elapsed_s = started_at.elapsed().as_secs_f64();
        trial.client.close()?;
        let after = finish_deferred_work(ensemble, &trial.servers)?;
        Ok(TrialUsage {
            elapsed_s,
            cpu_s: after.cpu_s_since(&before),
            memory_bytes: after.peak_resident_bytes - resident_bytes,
            leader_changed: ensemble.wait_for_leader() != leader,
        })
    }

    /// Excludes the time so far from the result, because a linear preparation would hide a part of
    /// the growth. All members have the prepared znodes on return.
    pub(super) fn end_preparation(&mut self) -> Result<()> {
        self.started = (finish_deferred_work(self.ensemble, &self.servers)?, Instant::now());
        Ok(())
    }

    /// Returns the paths of this many children of the root. Their names are random.
    pub(super) fn child_paths(&self, count: usize) -> Vec<String> {
        let mut random = fastrand::Rng::with_seed(count as u64);
        (0..count).map(|_| format!("{}/{:016x}", self.root, random.u64(..))).collect()
    }
}

/// Returns the counters when all members have applied and stored the writes so far.
///
/// Corral persists changes to its on-disk state at the first log entry after a delay. Without such
/// an entry, a short load would lack this cost, and the factor would be too large.
fn finish_deferred_work(ensemble: &Ensemble, servers: &[SocketAddr]) -> Result<Counters> {
    std::thread::sleep(PERSIST_DELAY_MAX);
    // This opens sessions, which makes log entries.
    ensemble::sync_members(servers)?;
    Counters::read_when_idle(ensemble)
}
