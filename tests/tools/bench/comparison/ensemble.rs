//! Configures the measured ensembles, and reads their addresses, processes and fsyncs.
//!
//! Each turn has new members with empty disks, so that no result depends on an earlier one. Only
//! ZooKeeper's members are kept for the scenarios about speed, because their JVMs need a long
//! warm-up.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use harness::{Ensemble, EnsembleOptions, Op, ServerKind};

use crate::client::{ClientGroup, SESSION_TIMEOUT_MS};
use crate::resource_usage::Process;
use crate::results::Side;

/// Heap size of the JVMs.
pub(crate) const HEAP: &str = "-Xmx2g";

/// Returns the options of the members.
pub(crate) fn ensemble_options(server: ServerKind, members: usize, delay: Duration) -> EnsembleOptions {
    // The values of ZooKeeper's sample configuration.
    let options = EnsembleOptions { tick_ms: 2_000, server, ..EnsembleOptions::members(members).on_disk() };
    let options =
        options.with_config_line("initLimit=10").with_config_line("syncLimit=5").with_jvm_flag(HEAP);

    let is_slow_corral = !server.is_apache() && !delay.is_zero();
    let options = if is_slow_corral { options.with_config_line("corral.overlapSyncs=true") } else { options };

    // The delay applies to all fsyncs of a member, not only to those of its log, as on a slow disk.
    options.with_sync_delay(delay)
}

/// Returns the options of three members for the loads of [`crate::client`].
pub(crate) fn options_for_clients(side: Side) -> EnsembleOptions {
    let server = if side == Side::ZooKeeper { ServerKind::Apache39 } else { ServerKind::Corral };
    let options = ensemble_options(server, 3, Duration::ZERO)
        .with_config_line(&format!("maxSessionTimeout={SESSION_TIMEOUT_MS}"));
    // The CPU time of a compiler thread can be left out only while the thread exists.
    if server.is_apache() { options.with_jvm_flag("-XX:-UseDynamicNumberOfCompilerThreads") } else { options }
}

/// Sets the round trip between all members, if they are connected through relays.
pub(crate) fn set_distance(ensemble: &Ensemble, round_trip: Duration) {
    for from in ensemble.ids() {
        ensemble
            .ids()
            .filter_map(|to| ensemble.relay(from, to))
            .for_each(|relay| relay.set_round_trip(round_trip));
    }
}

/// Waits until each of these members has applied all acknowledged writes.
pub(crate) fn sync_members(servers: &[SocketAddr]) -> Result<()> {
    let mut group = ClientGroup::open(servers, servers.len())?;
    group.call_each(|_| [Op::sync("/")])?;
    group.close()
}

/// Returns the running members, beginning with a follower and ending with the leader. So a single
/// client uses a follower with both servers, and two of three clients do.
pub(crate) fn followers_first(ensemble: &Ensemble) -> Vec<usize> {
    let leader = ensemble.wait_for_leader();
    let mut ids: Vec<usize> = ensemble.ids().filter(|id| ensemble.pid(*id).is_some()).collect();
    ids.sort_by_key(|id| *id == leader);
    ids
}

/// Returns the client addresses, in the order of [`followers_first`].
pub(crate) fn client_addresses(ensemble: &Ensemble) -> Vec<SocketAddr> {
    followers_first(ensemble).into_iter().map(|id| ensemble.address(id)).collect()
}

/// Returns the processes of all running members.
pub(crate) fn member_processes(ensemble: &Ensemble) -> Vec<Process> {
    let leader = ensemble.wait_for_leader();
    let process = |id| Some(Process { id, leads: id == leader, pid: ensemble.pid(id)? });
    ensemble.ids().filter_map(process).collect()
}

/// The fsyncs of the members' logs since their start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct LogSyncs {
    pub(crate) count: i64,
    /// Total duration.
    pub(crate) total_ms: f64,
}

impl LogSyncs {
    /// Returns the difference from an earlier value.
    pub(crate) fn since(self, before: Self) -> Self {
        Self { count: self.count - before.count, total_ms: self.total_ms - before.total_ms }
    }

    /// Returns the mean duration of an fsync.
    pub(crate) fn mean_ms(self) -> Option<f64> {
        (self.count > 0).then(|| self.total_ms / self.count as f64)
    }
}

/// Returns the log fsyncs of all running members.
pub(crate) fn log_syncs(ensemble: &Ensemble) -> Result<LogSyncs> {
    let mut syncs = LogSyncs::default();
    for id in ensemble.ids().filter(|id| ensemble.pid(*id).is_some()) {
        let text =
            ensemble.four_letter(id, "mntr").with_context(|| format!("read the metrics of member {id}"))?;
        let number = |name: &str| -> Option<f64> {
            text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
        };

        syncs.count += number("zk_cnt_fsynctime").unwrap_or_default() as i64;
        syncs.total_ms += number("zk_sum_fsynctime").unwrap_or_default();
    }
    Ok(syncs)
}
