//! Fuzzes the decoders of ZooKeeper's snapshots and logs.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::zookeeper_files(data));
