//! Measures opening and closing sessions.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use proto::Op;

use crate::client::SESSION_TIMEOUT;
use crate::connection;
use crate::measurements::Measurements;
use crate::mix::SampleKind;
use crate::open::server;
use crate::options::BenchOptions;

/// Opens and closes sessions repeatedly, on one thread for each connection.
pub(crate) fn run(
    servers: &[SocketAddr],
    options: &BenchOptions,
    done: &AtomicU64,
) -> io::Result<Measurements> {
    let start = Instant::now() + options.warmup;
    let end = start + options.seconds;

    let results: Vec<io::Result<Measurements>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..options.connections())
            .map(|number| {
                scope.spawn(move || {
                    let mut measurements = Measurements::new(start);
                    let server = server(servers, number);
                    while Instant::now() < end {
                        open_and_close(server, &mut measurements)?;
                        done.fetch_add(2, Ordering::Relaxed);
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

fn open_and_close(server: SocketAddr, measurements: &mut Measurements) -> io::Result<()> {
    let started = Instant::now();
    let mut stream = connection::open(server, SESSION_TIMEOUT)?;
    let opened = Instant::now();
    measurements.record_reply(SampleKind::Open, started, opened, 0);

    let code = connection::call(&mut stream, &Op::close_session())?;
    measurements.record_reply(SampleKind::Close, opened, Instant::now(), code);
    Ok(())
}
