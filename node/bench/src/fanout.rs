//! Measures how fast one change reaches many watchers.
//!
//! The measurement repeats these steps until its time is up:
//!
//! 1. Every watcher reads the same znode, and sets a watch on it.
//! 2. One writer changes that znode.
//! 3. Each watcher receives an event, whose latency is measured from the start of the write.

use std::io;
use std::time::Instant;

use proto::{Op, Version};

use crate::client::ClientSettings;
use crate::group::ClientGroup;
use crate::measurements::Measurements;
use crate::mix::SampleKind;
use crate::options::BenchOptions;
use crate::progress::Progress;
use crate::servers::Servers;

/// Runs the measurement.
pub(crate) fn run(
    servers: &Servers,
    options: &BenchOptions,
    settings: &ClientSettings,
    progress: &Progress,
) -> io::Result<Measurements> {
    let mut watchers = ClientGroup::open(servers, options.connections(), options.threads)?;
    let mut writer = servers.open(0)?;
    let path = settings.znodes.znode(0);
    let read = Op::get_data(&path, true);
    let write = Op::set_data(&path, &settings.data, Version::ANY.get());
    // A member that lacks the new znode would set no watch.
    watchers.call(&Op::sync(&path))?;

    let start = progress.start_after(options.warmup);
    let mut measurements = Measurements::new(start);
    while Instant::now() < start + options.seconds {
        watchers.call(&read)?;

        let sent_at = Instant::now();
        writer.queue(&write);
        writer.send()?;
        watchers.wait_for_events(|| {
            progress.add(1);
            measurements.events += 1;
            measurements.record_reply(SampleKind::WatchEvent, sent_at, Instant::now(), 0);
        })?;
        measurements.record_reply(SampleKind::LastWatchEvent, sent_at, Instant::now(), 0);
        // The events prove that the write has succeeded.
        let _reply = writer.wait_for_reply()?;
    }

    writer.request_close().wait_until_closed()?;
    watchers.close()?;
    Ok(measurements)
}
