//! Measures the effect of a follower with a slow disk.

use std::time::Duration;

use anyhow::{Context as _, Result};
use harness::{Ensemble, ServerKind};

use super::member_join::relative_figures;
use crate::ensemble;
use crate::load::{self};
use crate::measure::Scale;
use crate::results::Measured;

/// Measures the load without and with a follower whose fsyncs take `delay_ms` longer. The clients
/// use the other two members in both cases.
pub(crate) fn measure(connections: u32, depth: u32, delay_ms: u32, scale: Scale) -> Result<Measured> {
    let mut ensemble = Ensemble::start(&ensemble::ensemble_options(ServerKind::Corral, 3, Duration::ZERO));
    let slow = ensemble.follower();
    let mut servers = ensemble::client_addresses(&ensemble);
    let mut processes = ensemble::member_processes(&ensemble);
    servers.retain(|server| *server != ensemble.address(slow));
    processes.retain(|member| member.id != slow);

    let load = scale.load("write", connections, depth);
    let without = load::run(load, &servers, &processes).context("run the load with normal disks")?;

    ensemble.restart_with(slow, &format!("corral.syncDelayMs={delay_ms}"));
    ensemble.wait_until_serving();

    let before = ensemble::log_syncs(&ensemble)?;
    let with = load::run(load, &servers, &processes).context("run the load with a slow disk")?;
    let syncs = ensemble::log_syncs(&ensemble)?.since(before);
    relative_figures(&without, with, syncs)
}
