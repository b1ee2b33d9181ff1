//! Checks that the files in `generated/` match the `.proto` files. `make bless` rewrites them.
//!
//! The code is committed, because its generators would add dozens of crates to every build.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

const PACKAGES: [&str; 3] = ["state", "log", "peer"];

#[test]
fn generated_code_matches_the_proto_files() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let committed = root.join("generated");
    let scratch = tempfile::tempdir()?;
    let output = if env::var_os("UPDATE_GOLDENFILES").is_some() { &committed } else { scratch.path() };

    tonic_prost_build::configure()
        // Payloads share the received buffer instead of copying it.
        .bytes(".")
        // Maps are ordered, so that equal records have equal bytes on all members.
        .btree_map(".")
        .build_transport(false)
        .out_dir(output)
        .compile_fds(protox::compile(PACKAGES.map(|package| format!("{package}.proto")), [root])?)?;

    for package in PACKAGES {
        let name = format!("corral.{package}.rs");
        let is_current = fs::read(committed.join(&name))? == fs::read(output.join(&name))?;
        assert!(is_current, "proto/generated/{name} does not match {package}.proto: run `make bless`");
    }
    Ok(())
}
