//! Injects the fault of one round of the client audit.
//!
//! In a round, writers change the znodes that the client programs watch, and one fault is injected
//! meanwhile. The programs reach each member through a relay, which can hold back their traffic.

use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use harness::Ensemble;
use harness::relay::{Direction, Relay};
use rustix::process::Signal;

use super::library::{Program, SESSION_TIMEOUT_MS};

/// What goes wrong in a round. No fault is long enough to end a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// Each member in turn is stopped and started.
    RollingRestart,
    /// A member is killed.
    Kill,
    /// The relays pass nothing to the clients, and then close the connections.
    StallEvents,
    /// The relays pass nothing to the members, and then close the connections.
    StallRequests,
    /// A relay passes nothing to its clients, and its member stops meanwhile.
    StallAndStop,
    /// The relays pass nothing to the clients, until these time out.
    StallUntilTimeout,
    /// The programs are frozen, and lose their connections meanwhile.
    FreezeClients,
}

impl Fault {
    /// Injects the fault and ends it. Calls `at_worst` while the clients are missing events.
    pub(super) fn inject(
        self,
        ensemble: &mut Ensemble,
        relays: &[Relay],
        programs: &[Program],
        rng: &mut Rng,
        at_worst: impl FnOnce(),
    ) {
        let member = rng.usize(1..=relays.len());
        let stall_all = |direction| relays.iter().for_each(|relay| relay.stall(direction));
        let signal_all = |signal| programs.iter().for_each(|program| program.signal(signal));
        let pause = Duration::from_millis(rng.u64(300..1_500));

        match self {
            Self::RollingRestart => {
                for member in ensemble.ids() {
                    ensemble.stop(member);
                    ensemble.start_and_wait(member);
                    sleep(pause);
                }
                return at_worst();
            }
            Self::Kill => ensemble.kill(member),
            Self::StallEvents => stall_all(Direction::Backward),
            Self::StallRequests => stall_all(Direction::Forward),
            Self::StallAndStop => {
                relays[member - 1].stall(Direction::Backward);
                sleep(pause);
                ensemble.stop(member);
            }
            Self::StallUntilTimeout => {
                stall_all(Direction::Backward);
                // A client gives up on a silent connection after two thirds of its session timeout.
                sleep(Duration::from_millis(SESSION_TIMEOUT_MS * 2 / 3));
            }
            Self::FreezeClients => {
                signal_all(Signal::STOP);
                stall_all(Direction::Backward);
            }
        }

        sleep(pause);
        at_worst();

        relays.iter().for_each(Relay::reset_stalled);
        signal_all(Signal::CONT);
        if ensemble.pid(member).is_none() {
            ensemble.start_and_wait(member);
        }
    }
}
