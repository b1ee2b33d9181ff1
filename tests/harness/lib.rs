//! Starts real ensembles for tests and observes them from outside, as clients and operators do.
//!
//! An [`Ensemble`] is a set of server processes on loopback. A [`Connection`] speaks the
//! client protocol frame by frame. A [`Session`] behaves like a client library and moves to
//! the next member when it loses one. A [`Load`] consists of many sessions that record every reply.
//! [`load_check::check_load`] compares these records with the final state of each member.
//!
//! With `CORRAL_TEST_SERVER=apache` in the environment, the ensembles run Apache ZooKeeper from
//! Debian's package, and with `apache-3.9` a later release. That shows which behaviour to expect.
//! Tests that only Corral can pass use [`EnsembleOptions::corral`].
//!
//! # False alarms
//!
//! These situations look like faults of the server, but are not:
//!
//! * **Unanswered requests.** Their outcome must come from the log of the [reference
//!   observer](EnsembleOptions::has_reference_observer). Inferring it from later replies can go
//!   wrong when no leader lasts long.
//! * **Stalls of the machine.** A pause of a second causes an election, so a test that needs a
//!   stable leader uses `with_slow_elections`. A session that must survive needs a timeout well
//!   above 3 s. The timeouts of `wait` exclude stalls.
//!   Guarantees about timing belong in the simulation.
//! * **Fast machines.** A load that is meant to slow writes down may do so only while other tests
//!   are running. Run such a test alone too, with `CORRAL_BIN` set to the result of `make build`.
//! * **Stalls of a shared disk.** When no member has finished an fsync for `syncLimit`, all members
//!   disconnect their clients. So members keep their files in `/dev/shm` if it has 4 GiB free,
//!   except in tests of disks and in benchmarks.
//! * **New ensembles.** A member that is stopped right after its first start cannot vote after its
//!   restart until it has reached all the others. `Ensemble::start` waits until that risk is over.
//!   After `Ensemble::prepare`, call `wait_until_recovered`.
//! * **Records follow replies.** A member updates its metrics and logs after it has replied. So
//!   wait for a metric, a log line or a verdict. `tidy` rejects an assertion that reads one only
//!   once.
//! * **Session expiry.** Sessions do not age without a leader. So a test that waits for
//!   expiries starts to wait again when the leader changes.
//! * **Digests at the same zxid** can differ, because entries without a zxid advance the replicated
//!   clock or raise the feature level. `corral digest` compares at one position of the log.
//! * **Elections in progress.** A member that looks for a leader does not report `looking_count`.
//! * **Torn records** must have the form that a real crash leaves.
//! * **Late events.** A watch that was set just before the connection broke may repeat an event.

mod build_once;
pub mod certificates;
pub mod client_programs;
mod clock;
pub mod codes;
pub mod connection;
pub mod containers;
pub mod disk_faults;
pub mod ensemble;
pub mod faults;
pub mod full_history;
pub mod http;
pub mod idle_sessions;
pub mod load;
pub mod load_check;
pub mod local_ensemble;
pub mod manual;
mod options;
pub mod permissions;
pub mod persistent_watchers;
pub mod ports;
mod preload;
mod probes;
pub mod process;
mod program;
pub mod python;
pub mod random_changes;
pub mod realm;
pub mod relay;
mod seed;
mod server;
pub mod session;
mod signals;
mod size;
mod stalls;
pub mod tree;
pub mod wait;
pub mod watched_load;
pub mod watcher;
pub mod watches;
pub mod wire;
pub mod write_tracker;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use build_once::build_once;
pub use connection::{ConnectResponse, Connection, Packet};
pub use ensemble::{Ensemble, accepts_sessions};
pub use idle_sessions::IdleSessions;
pub use load::Load;
pub use options::EnsembleOptions;
pub use program::{assert_output, corral_command, output_text, run_corral};
pub use proto::op;
pub use proto::op::Op;
pub use realm::Realm;
pub use seed::test_seed;
pub use server::{
    SHADED_PREFIX, ServerKind, build_directory, corral_binary, is_apache, jars_of, java_class_path,
    scratch_directory, tests_directory,
};
pub use session::{CallOutcome, Session};
pub use signals::send_signal;
pub use size::size;
pub use stalls::unless_stalled;
pub use watcher::Watcher;

/// Locks a mutex even if its last holder has panicked. That panic fails the test by itself.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
