//! Checks that a server keeps the rules of `proto/protocol.md`, "Rules of the wire".
//!
//! Client libraries rely on habits of ZooKeeper that no specification states, and each relies on
//! different ones. A test client that tolerates a deviation would hide it. So every connection of
//! a test passes its bytes to a [`WireChecker`], whatever else the test is about.
//!
//! A third-party library has no checker, so it connects to a
//! [checking relay](crate::relay::Relay::checking) in front of each member. Only the relay sees TLS
//! records, so it also checks that none holds bytes of two packets.
//! A [`ClientSetup`] configures the members, the relays and the library:
//!
//! ```no_run
//! # use harness::{Ensemble, EnsembleOptions, wire::ClientSetup};
//! let setup = ClientSetup::tls_with_sasl();
//! let ensemble = Ensemble::start(&setup.configure(EnsembleOptions::members(3)));
//! let relays = setup.relays(&ensemble);
//!
//! let mut client = std::process::Command::new("client");
//! client.envs(setup.environment()).arg(relays.connect_string()).status()?;
//! relays.assert_used();
//! # Ok::<(), std::io::Error>(())
//! ```

mod checker;
#[cfg(test)]
mod checker_tests;
mod client_setup;
mod ensemble_relays;

pub use checker::{WireChecker, WireViolation};
pub use client_setup::{ClientSetup, java_class_path_with_netty};
pub use ensemble_relays::EnsembleRelays;
