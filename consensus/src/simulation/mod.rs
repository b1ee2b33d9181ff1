//! Simulates a whole ensemble deterministically, in one thread and in simulated time.
//!
//! The state machine, log, elections, forwarding, session expiry and snapshots are the real code.
//! The network and the disks are simulated, so that faults can be injected into them.
//!
//! A seed determines a run, which takes about ten simulated seconds and can be repeated exactly:
//!
//! 1. Three to five voters and perhaps an observer start, and two to five clients write. The seed
//!    also draws the [`configuration`]: `tickTime`, `syncLimit`, timeouts and distances.
//! 2. For up to four seconds, a fault is injected every few hundred milliseconds. The seed selects
//!    the kinds of faults. Three in ten seeds also add, remove, promote and demote members. Some
//!    members may start with a build that predates feature levels, and be upgraded at a restart.
//! 3. All faults end, and every member must serve within a time limit.
//! 4. Half of the seeds then inject one lasting fault, during which a majority must serve.
//! 5. The states of all members are compared.
//!
//! An invariant checker observes every write and apply, and each client checks the results of its
//! own requests. To test the simulation itself, the tests inject bugs and check that it finds them:
//! most within a given number of seeds, the others in scripted scenarios. `make simulate BUG=name`
//! shows such a failure.
//!
//! Restoring an old copy of a disk breaks Raft's assumptions, and with them those invariants. The
//! seeds that do so (`scenarios/copies.rs`) use another oracle: the logs of members that serve
//! together must not have diverged.
//!
//! Start reading at `run.rs`, which has the steps above, or at any file in `scenarios`.

mod apply_recorder;
mod builds;
mod client;
mod client_connection;
mod cluster;
mod configuration;
mod copies;
mod directed;
mod disks;
mod faults;
mod lasting_faults;
mod link_faults;
mod lock_holders;
mod member;
mod operator;
mod requests;
mod run;
mod scenarios;
mod seed_runner;
mod server_lines;
mod view_oracles;
mod workload;

pub use configuration::draw_session_timeout;
pub use directed::{
    Configuration, Controls, LEASE_BUGS, LINEARIZABILITY_BUGS, READ_WAIT_BUGS, SESSION_CLOCK_BUGS,
    run_directed,
};
pub use run::{CACHE_BUGS, SESSION_BUGS, SimResult, run_with_workload};
pub use runtime::tiny_stores::has_tiny_stores;
pub use scenarios::Scenario;
pub use seed_runner::{run_seed, run_seeds, selected_bug};
pub use workload::{MemberHandle, SimContext, Workload};

pub use runtime::injected_bugs::Bug;
pub use runtime::rng::SimRng;
