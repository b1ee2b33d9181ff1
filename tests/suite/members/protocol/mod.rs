//! Tests the client protocol frame by frame.

use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op};

mod bursts;
mod connections;
mod events;
mod many_clients;
mod members;
mod reconnect;
mod requests;
mod session_bounds;
mod sessions;

/// Longer than a busy machine needs for any of these tests, because most clients send no pings.
const TIMEOUT_MS: i32 = 30_000;

fn start_standalone() -> Ensemble {
    Ensemble::start(&EnsembleOptions::members(1))
}

#[track_caller]
fn create(connection: &mut Connection, path: &str, data: &str) {
    let reply = connection.call(&Op::create(path, data.as_bytes(), PERSISTENT));
    assert_eq!((reply.err, reply.path().as_str()), (0, path));
}

/// Returns the data of a znode, or the error code.
#[track_caller]
fn read_data(connection: &mut Connection, path: &str) -> Result<String, i32> {
    let reply = connection.call(&Op::get_data(path, false));
    match reply.err {
        0 => Ok(String::from_utf8_lossy(&reply.data().0.unwrap_or_default()).into_owned()),
        err => Err(err),
    }
}
