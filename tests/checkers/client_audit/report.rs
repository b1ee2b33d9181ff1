//! Summarizes a client audit, by library and by fault.
//!
//! The audit runs two applications for each library, and injects one fault in each round. A
//! *listener* is a Java application with a persistent recursive watch, whose events are checked one
//! by one. The others are checked by their caches.

use std::collections::BTreeMap;
use std::fmt;

use super::{Fault, Library};

/// What the applications of one library have seen.
#[derive(Clone, Debug, Default)]
pub struct LibraryCounts {
    /// Notifications that were due: those received plus those lost.
    pub due: u64,
    /// For the listener, events that never came. For the others, znodes that stayed stale.
    pub lost: u64,
    /// Rounds after which a cache stayed stale, summed over both applications.
    pub stale_caches: u64,
}

/// What the Java listeners have seen in the rounds with one fault.
#[derive(Clone, Debug, Default)]
pub struct FaultCounts {
    /// The number of such rounds.
    pub rounds: u64,
    /// Events received for the first time.
    pub events: u64,
    /// Events received again.
    pub repeated: u64,
}

/// The result of an audit.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The counts of each library.
    pub libraries: BTreeMap<Library, LibraryCounts>,
    /// The counts of each fault.
    pub faults: BTreeMap<Fault, FaultCounts>,
    /// The applications that have failed, each with the reason.
    pub failures: Vec<String>,
}

impl Report {
    /// Returns the number of due events of all libraries.
    pub fn due(&self) -> u64 {
        self.libraries.values().map(|counts| counts.due).sum()
    }

    /// Returns whether no event was lost, no cache stayed stale and no application failed.
    pub fn keeps_promise(&self) -> bool {
        self.failures.is_empty()
            && self.libraries.values().all(|counts| counts.lost == 0 && counts.stale_caches == 0)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<20}{:>10}{:>10}{:>14}", "library", "due", "lost", "stale caches")?;
        for (library, LibraryCounts { due, lost, stale_caches }) in &self.libraries {
            writeln!(f, "{:<20}{due:>10}{lost:>10}{stale_caches:>14}", format!("{library:?}"))?;
        }
        writeln!(f, "{:<20}{:>10}\n", "all", self.due())?;

        writeln!(f, "{:<20}{:>10}{:>10}{:>14}", "Java listener", "rounds", "events", "repeated")?;
        for (fault, FaultCounts { rounds, events, repeated }) in &self.faults {
            writeln!(f, "{:<20}{rounds:>10}{events:>10}{repeated:>14}", format!("{fault:?}"))?;
        }

        self.failures.iter().try_for_each(|failure| writeln!(f, "{failure}"))
    }
}
