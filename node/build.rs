//! Links the development build at a fixed address.
//!
//! The tests start it thousands of times, and each start would relocate its unoptimized code.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    let is_development = env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let is_static =
        env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));
    if is_development && !is_static {
        println!("cargo::rustc-link-arg-bin=corral=-no-pie");
    }
}
