//! Counts expected and received events, by kind of watch and by client behaviour after a reconnect.

use std::collections::BTreeMap;
use std::fmt;

use super::check::ViolationKind;
use super::history::{ReconnectBehavior, Watch};

/// Event counts for one kind of watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchCounts {
    /// Expected events.
    pub expected: u64,
    /// Received events.
    pub received: u64,
    /// Events that came late, whether permitted or not.
    pub late: u64,
    /// Missing events of watches that only a killed member knew.
    pub unreplicated: u64,
    /// Missing events of watches that the client set again, removed or left before they were
    /// replicated.
    pub overtaken: u64,
    /// Events that were replaced by another event.
    pub replaced: u64,
    /// Missing events that no fault explains.
    pub missing: u64,
}

/// Counts for all sessions with the same behaviour.
#[derive(Clone, Debug, Default)]
pub struct BehaviorCounts {
    by_watch: [WatchCounts; Watch::ALL.len()],
    /// Number of sessions.
    pub sessions: u64,
    /// Number of connections.
    pub connections: u64,
    /// Number of received events, expected or not.
    pub events: u64,
    /// Events that were repeated on another connection, which is permitted.
    pub repeated: u64,
}

impl BehaviorCounts {
    /// Counts for one kind of watch.
    pub fn watch(&mut self, watch: Watch) -> &mut WatchCounts {
        &mut self.by_watch[watch as usize]
    }

    fn add(&mut self, other: &Self) {
        for (count, more) in self.by_watch.iter_mut().zip(&other.by_watch) {
            *count = sum(*count, *more);
        }
        self.sessions += other.sessions;
        self.connections += other.connections;
        self.events += other.events;
        self.repeated += other.repeated;
    }

    fn total(&self) -> WatchCounts {
        self.by_watch.iter().copied().fold(WatchCounts::default(), sum)
    }
}

fn sum(one: WatchCounts, other: WatchCounts) -> WatchCounts {
    WatchCounts {
        expected: one.expected + other.expected,
        received: one.received + other.received,
        late: one.late + other.late,
        unreplicated: one.unreplicated + other.unreplicated,
        overtaken: one.overtaken + other.overtaken,
        replaced: one.replaced + other.replaced,
        missing: one.missing + other.missing,
    }
}

/// Counts of one or more histories.
#[derive(Clone, Debug, Default)]
pub struct EventCounts {
    by_behavior: BTreeMap<ReconnectBehavior, BehaviorCounts>,
    /// Number of changes.
    pub changes: u64,
    /// Number of violations of each kind.
    pub violations: BTreeMap<ViolationKind, u64>,
}

impl EventCounts {
    pub(super) fn add(&mut self, behavior: ReconnectBehavior, counts: &BehaviorCounts) {
        let total = self.by_behavior.entry(behavior).or_default();
        total.add(counts);
        total.sessions += 1;
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (behavior, counts) in &other.by_behavior {
            self.by_behavior.entry(*behavior).or_default().add(counts);
        }
        self.changes += other.changes;
        for (kind, count) in &other.violations {
            *self.violations.entry(*kind).or_default() += count;
        }
    }

    /// Sum of all counts.
    pub fn total(&self) -> WatchCounts {
        self.by_behavior.values().map(BehaviorCounts::total).fold(WatchCounts::default(), sum)
    }
}

impl fmt::Display for EventCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<12} {:<10} {:>10} {:>10} {:>8} {:>12} {:>9} {:>8} {:>8}",
            "reconnect",
            "watch",
            "expected",
            "received",
            "late",
            "unreplicated",
            "overtaken",
            "replaced",
            "missing"
        )?;

        let line = |f: &mut fmt::Formatter<'_>, behavior: &str, watch: &str, count: &WatchCounts| {
            let WatchCounts { expected, received, late, unreplicated, overtaken, replaced, missing } = count;
            writeln!(
                f,
                "{behavior:<12} {watch:<10} {expected:>10} {received:>10} {late:>8} {unreplicated:>12} \
                 {overtaken:>9} {replaced:>8} {missing:>8}"
            )
        };

        for (behavior, counts) in &self.by_behavior {
            let behavior = format!("{behavior:?}");
            for (watch, count) in
                Watch::ALL.iter().zip(&counts.by_watch).filter(|(_, count)| count.expected > 0)
            {
                line(f, &behavior, &format!("{watch:?}"), count)?;
            }
        }
        line(f, "all", "all", &self.total())?;

        for (behavior, counts) in &self.by_behavior {
            writeln!(
                f,
                "{behavior:?}: {} sessions, {} connections, {} events, \
                 {} of them repeated on another connection",
                counts.sessions, counts.connections, counts.events, counts.repeated
            )?;
        }

        write!(f, "{} changes; violations: ", self.changes)?;
        if self.violations.is_empty() {
            return f.write_str("none");
        }
        let violations: Vec<String> =
            self.violations.iter().map(|(kind, count)| format!("{count} {kind:?}")).collect();
        f.write_str(&violations.join(", "))
    }
}
