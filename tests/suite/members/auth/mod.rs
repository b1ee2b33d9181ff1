//! Tests authentication and ACLs.
//!
//! Unless they say otherwise, the tests of ACLs and SASL also run against Apache ZooKeeper 3.9,
//! with `CORRAL_TEST_SERVER=apache-3.9`. The jars that start it do not support TLS.

mod acls;
mod admin_server;
mod audit;
mod client_certificates;
mod digest_md5;
mod endpoints;
mod peers;
mod required;
mod sasl;
mod slow_logins;
mod stalled_disks;
mod tls;
mod tls_reconnect;
mod tls_records;

use std::io::Write;

use harness::{EnsembleOptions, scratch_directory};
use tempfile::NamedTempFile;

/// A long session timeout, because clients send no pings while others write or wait.
const TIMEOUT_MS: i32 = 60_000;

/// Permissions of an ACL entry.
const ALL: i32 = 31;
const READ: i32 = 1;

/// Enables the `sasl` scheme, so that ACLs may use it.
const SASL_CLASS: &str = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

/// Returns options with SASL users, and their JAAS file, which must exist as long as the ensemble.
fn options_with_users(members: usize) -> (EnsembleOptions, NamedTempFile) {
    let mut jaas = tempfile::Builder::new().prefix("jaas-").tempfile_in(scratch_directory()).unwrap();
    jaas.write_all(
        b"/* Users of the\n   servers */\n\
        Server {\n\
            // one module\n\
            org.apache.zookeeper.server.auth.DigestLoginModule required\n\
                user_bob=\"bobsecret\"\n\
                user_eve=\"evesecret\" user_super=\"supersecret\";\n\
            // and another\n\
            org.apache.zookeeper.server.auth.DigestLoginModule required\n\
                \"user_two words\"=\"a \\\"quoted\\\" secret\" user_plain=plainsecret;\n\
        };\n\
        Client {\n\
            org.apache.zookeeper.server.auth.DigestLoginModule required username=\"bob\" password=\"bobsecret\";\n\
        };\n",
    )
    .unwrap();

    let options = EnsembleOptions::members(members).with_config_line(SASL_CLASS);
    (with_property(options, "java.security.auth.login.config", &jaas.path().display().to_string()), jaas)
}

/// Adds a setting that ZooKeeper reads only from a Java system property.
fn with_property(options: EnsembleOptions, name: &str, value: &str) -> EnsembleOptions {
    options.with_jvm_flag(&format!("-D{name}={value}"))
}
