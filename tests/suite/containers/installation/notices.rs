//! Checks the licence notices that a package or an image has installed.

use harness::containers::Container;

/// The source packages of the libraries in a static binary.
pub(super) const STATIC_LIBRARIES: [&str; 3] = ["glibc", "gcc", "openssl"];

/// Files of the notices, each with a text that it must contain.
const TEXTS: [(&str, &str); 10] = [
    ("crates.txt", "Copyright (c) Tokio Contributors"),
    // This crate is published without a licence file.
    ("crates.txt", "openraft 0."),
    ("crates.txt", "rocksdb/LICENSE.Apache"),
    ("crates.txt", "The LevelDB Authors"),
    ("crates.txt", "LZ4 Library"),
    ("rust/COPYRIGHT-library.html", "The Rust Standard Library"),
    ("rust/MIT.txt", "Permission is hereby granted"),
    ("system/libstdc++*", "GCC RUNTIME LIBRARY EXCEPTION"),
    ("system/libssl*", "The OpenSSL Project"),
    ("system/common-licenses/LGPL-2.1", "GNU LESSER GENERAL PUBLIC LICENSE"),
];

/// Checks the notices below `documents`. `sources` are name prefixes of the Debian source packages
/// that the notices must cover.
#[track_caller]
pub(super) fn assert_notices(host: &Container, documents: &str, sources: &[&str]) {
    let mut script = format!("cd {documents}; grep -q 'Apache License' LICENSE; cd third-party; set -x");
    for (file, text) in TEXTS {
        script += &format!("; grep -qF '{text}' {file}");
    }
    for source in sources {
        script += &format!("; grep -q '^Source package: {source}' system/*.txt");
    }
    host.shell(&script);
}
