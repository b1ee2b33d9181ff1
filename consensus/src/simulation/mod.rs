//! Simulates a whole ensemble in one thread and in simulated time: the real state machine, log,
//! elections, forwarding, session expiry and snapshots, over a simulated network and simulated
//! disks, with injected faults.
//!
//! A seed determines one run. Three to five voters and perhaps an observer start, and two to five
//! clients write. For up to four seconds faults are injected every few hundred milliseconds, of the
//! kinds that the seed selects. In three of ten seeds members are also added, removed, promoted and
//! demoted. Some members may first run a build from before feature levels, and be upgraded at a
//! restart. Then all faults end, and every member must serve within a time limit. In half of the
//! seeds one fault follows that lasts, and a majority must serve meanwhile. At last all states are
//! compared. A run takes some ten simulated seconds, and the same seed repeats it exactly.
//!
//! The seed also draws the [`configuration`]: `tickTime`, `syncLimit`, timeouts and distances.
//!
//! An invariant checker observes every write and apply, and each client checks the results of its
//! own requests. Bugs can be injected, and the tests check that the simulation finds them: most
//! within a number of seeds, the others in scenarios. `make simulate BUG=name` shows a failure.
//!
//! Old copies of disks break Raft's assumptions, and with them those invariants. Their seeds
//! (`scenarios/copies.rs`) have another oracle: members that serve together have one history.

mod apply_recorder;
mod builds;
mod client;
mod client_connection;
mod cluster;
mod configuration;
mod copies;
mod directed;
mod disks;
mod edited_files;
mod faults;
mod lasting_faults;
mod link_faults;
mod lock_holders;
mod member;
mod membership_changes;
mod requests;
mod run;
mod scenarios;
mod seed_runner;
mod view_oracles;
mod workload;

pub use crate::runtime::tiny_stores::has_tiny_stores;
pub use configuration::draw_session_timeout;
pub use directed::{Configuration, Controls, LEASE_BUGS, SESSION_CLOCK_BUGS, run_directed};
pub use run::{SESSION_BUGS, SimResult, run_with_workload};
pub use scenarios::Scenario;
pub use seed_runner::{run_seed, run_seeds, selected_bug};
pub use workload::{MemberHandle, SimContext, Workload};

pub use crate::runtime::injected_bugs::Bug;
pub use crate::runtime::rng::SimRng;
