//! Runs a retired member: one that has stopped serving for a rollback to ZooKeeper.
//!
//! The member writes its state as a ZooKeeper snapshot, its *export*, and waits until the rollback
//! is completed or cancelled. The process keeps running, because a service manager would only
//! restart it. It also keeps polling ZooKeeper's servers, because an operator whose command was
//! interrupted may start them by hand.
//!
//! ZooKeeper receives an export only after a majority has durably promised not to serve again.
//! Checking whether ZooKeeper serves would not make `--cancel` safe, because a server that is just
//! starting does not answer yet.
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use proto::Zxid;

use super::export;
use super::old_servers::find_serving;
use super::process::Process;
use super::report::{Phase, Report, Request};

/// How often to check for a request.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

/// How often to poll ZooKeeper's servers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when the member must stop, or must restart to serve or to discard its data.
pub(super) fn run(mut process: Process<'_>) -> Result<()> {
    let mut report = Report::new(process.config, Phase::Exporting);
    process.control.publish(&report);

    let cluster = process.record.origin.as_ref().map(|origin| origin.cluster);
    match export::write_retired_snapshot(process.config, process.control, cluster) {
        Ok(export) => {
            report.details = format!("zxid {} is exported", Zxid::new(export.zxid));
            report.export = Some(export);
        }
        Err(error) => report.details = format!("there is no export: {error:#}"),
    }

    report.phase = Phase::Retired;
    process.control.publish(&report);
    (process.print)(&report.summary());

    let mut next_poll = Instant::now();
    while !(process.is_stopped)() && process.record.is_retired {
        sleep(REQUEST_INTERVAL);
        let request = process.control.open_request();

        // The member must not resume beside ZooKeeper, so such a request needs a fresh answer.
        let asks_to_resume = matches!(request, Some(Request::Cancel | Request::Resume));
        if asks_to_resume || Instant::now() >= next_poll {
            let serving = process.runtime.block_on(find_serving(&process.record.old_servers));
            (report.zookeeper_serves_at, report.zookeeper_epoch) =
                serving.map(|server| (server.address, server.epoch)).unzip();
            process.control.publish(&report);
            next_poll = Instant::now() + POLL_INTERVAL;
        }

        let Some(request) = request else { continue };
        process
            .update(|record| record.handle_while_retired(&request, report.zookeeper_serves_at.is_some()))?;
        if !process.record.is_retired {
            export::delete_retired_snapshot(process.control)?;
            report = Report::new(process.config, Phase::Starting);
        }
        process.control.answer(&report)?;
    }
    Ok(())
}
