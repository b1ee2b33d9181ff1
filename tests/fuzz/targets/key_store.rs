//! Fuzzes the decoder of JKS files.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::key_store(data));
