//! Fuzzes the decoders of ClickHouse Keeper's dialect of the protocol.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::keeper_requests(data));
