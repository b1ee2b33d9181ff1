//! Measures opening and closing sessions.

use std::io;
use std::time::Instant;

use crate::measurements::Measurements;
use crate::mix::SampleKind;
use crate::options::BenchOptions;
use crate::progress::Progress;
use crate::servers::Servers;

/// Opens and closes sessions repeatedly, on one thread for each connection.
pub(crate) fn run(
    servers: &Servers,
    options: &BenchOptions,
    progress: &Progress,
) -> io::Result<Measurements> {
    let start = progress.start_after(options.warmup);
    let end = start + options.seconds;

    let results: Vec<io::Result<Measurements>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..options.connections())
            .map(|number| {
                scope.spawn(move || {
                    let mut measurements = Measurements::new(start);
                    while Instant::now() < end {
                        open_and_close(servers, number, &mut measurements)?;
                        progress.add(2);
                    }
                    Ok(measurements)
                })
            })
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });

    let mut all = Measurements::new(start);
    for measurements in results {
        all.add(&measurements?);
    }
    Ok(all)
}

fn open_and_close(servers: &Servers, number: u32, measurements: &mut Measurements) -> io::Result<()> {
    let started = Instant::now();
    let connection = servers.open(number)?;
    let opened = Instant::now();
    measurements.record_reply(SampleKind::Open, started, opened, 0);

    let code = connection.request_close().wait_until_closed()?;
    measurements.record_reply(SampleKind::Close, opened, Instant::now(), code);
    Ok(())
}
