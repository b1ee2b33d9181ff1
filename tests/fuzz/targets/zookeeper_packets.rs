//! Fuzzes the decoders of the packets of a ZooKeeper leader.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::zookeeper_packets(data));
