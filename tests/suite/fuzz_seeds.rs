//! Runs every decoder on the seeds of its fuzzer (`make fuzz`) and on variations of them.
//!
//! No input may cause a panic or allocate memory out of proportion to its size.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]
#![allow(unreachable_pub, reason = "the modules are those of the fuzzer, where they are public")]

#[path = "../fuzz/src/bounds.rs"]
mod bounds;
#[path = "../fuzz/src/key_store.rs"]
mod key_store;
#[path = "../fuzz/src/server.rs"]
mod server;
#[path = "../fuzz/src/wire.rs"]
mod wire;
#[path = "../fuzz/src/zookeeper.rs"]
mod zookeeper;

use std::path::Path;

/// Runs `decode` on each seed of the named fuzzer, on its prefixes, and on random mutations of it.
#[track_caller]
fn check_decoder(name: &str, decode: fn(&[u8])) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/seeds").join(name);
    let mut files: Vec<_> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 4, "{files:?}");

    // A fixed seed makes failures reproducible.
    let mut random = fastrand::Rng::with_seed(20_261_122);
    for file in files {
        let seed = std::fs::read(&file).unwrap();
        decode(&seed);
        (0..seed.len()).step_by(harness::size(1 + seed.len() / 100, 1)).for_each(|end| decode(&seed[..end]));
        for _ in 0..harness::size(30, 300) {
            let mut changed = seed.clone();
            for _ in 0..random.usize(1..4) {
                let byte = [0, 1, 0x7f, 0x80, 0xff, random.u8(..)][random.usize(..6)];
                if !changed.is_empty() {
                    let at = random.usize(..changed.len());
                    changed[at] = byte;
                }
            }
            decode(&changed);
        }
    }
}

#[test]
fn frames_decode_safely() {
    check_decoder("frames", wire::frames);
}

#[test]
fn connect_requests_decode_safely() {
    check_decoder("connect_request", wire::connect_request);
}

#[test]
fn requests_decode_safely() {
    check_decoder("requests", wire::requests);
}

#[test]
fn multis_decode_safely() {
    check_decoder("multi", wire::multi);
}

#[test]
fn keeper_requests_decode_safely() {
    check_decoder("keeper_requests", wire::keeper_requests);
}

#[test]
fn log_entries_decode_safely() {
    check_decoder("entries", server::entries);
}

#[test]
fn configurations_parse_safely() {
    check_decoder("config", server::config);
}

#[test]
fn key_stores_decode_safely() {
    check_decoder("key_store", key_store::key_store);
}

#[test]
fn zookeeper_files_decode_safely() {
    check_decoder("zookeeper_files", zookeeper::zookeeper_files);
}

#[test]
fn zookeeper_packets_decode_safely() {
    check_decoder("zookeeper_packets", zookeeper::zookeeper_packets);
}
