//! Counts watches and their events, which ZooKeeper does not show to operators.
//!
//! These metrics are Corral's own, and have the prefix `corral_`.
use machine::WatchKind;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::{Sample, Value};

/// Metrics of the watches of one member. Counting is one atomic addition, so it may happen under
/// the replica's lock.
#[derive(Debug, Default)]
pub struct WatchMetrics {
    /// Watches that clients have set, by kind.
    armed_by_kind: [Counter; WatchKind::ALL.len()],
    /// Events that live watches of this member have queued for clients.
    pub events_fired: Counter,
    /// Missed events that were sent later, by cause.
    replayed_by_cause: [Counter; CatchUpCause::ALL.len()],
    /// Times that a client has received only the last event of each znode, because the history did
    /// not reach back far enough.
    pub condensed_catch_ups: Counter,
    /// Times that even those were not known. The session has expired if it provably lacked them.
    pub incomplete_catch_ups: Counter,
    /// Watch updates that this member has proposed.
    pub updates: Counter,
    /// Added and removed watches in these updates.
    pub updated_watches: Counter,
    /// Added and removed watches that are not yet applied from the log. If this member were killed,
    /// clients that do not resend their watches would lose them.
    pub unreplicated_watches: Gauge,
    /// Watches that did not fit into the replicated table.
    pub left_out: Counter,
    /// Connections that were closed, and calls of `addWatch` that failed, for lack of memory.
    pub refused: Counter,
    /// Writes over a soft quota, and over a hard one.
    quotas_exceeded_by_limit: [Counter; 2],
}

/// Why missed events were looked up in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatchUpCause {
    /// A session was attached to this member.
    Attach,
    /// A client sent its watches.
    SetWatches,
    /// A watch became known after its session had moved to another member.
    Late,
    /// This member installed a snapshot, which contains changes that it did not apply one by one.
    Snapshot,
}

impl CatchUpCause {
    const ALL: [Self; 4] = [Self::Attach, Self::SetWatches, Self::Late, Self::Snapshot];

    const fn name(self) -> &'static str {
        match self {
            Self::Attach => "attach",
            Self::SetWatches => "set_watches",
            Self::Late => "late",
            Self::Snapshot => "snapshot",
        }
    }
}

impl WatchMetrics {
    /// Watches that clients of this member have added, by a request or by resending their watches.
    pub fn armed_of(&self, kind: WatchKind) -> &Counter {
        // Kinds are numbered from 1, in the order of `ALL`.
        &self.armed_by_kind[kind as usize - 1]
    }

    /// Missed events that were sent to clients later, for this reason.
    pub fn replayed(&self, cause: CatchUpCause) -> &Counter {
        &self.replayed_by_cause[cause as usize]
    }

    /// Writes that exceeded a soft quota, or were rejected by a hard one. Every member counts all
    /// of them.
    pub fn over_quota(&self, is_hard: bool) -> &Counter {
        &self.quotas_exceeded_by_limit[usize::from(is_hard)]
    }

    /// Samples of these metrics.
    pub(super) fn samples(&self) -> Vec<Sample> {
        let kinds = WatchKind::ALL.map(kind_name);
        let causes = CatchUpCause::ALL.map(CatchUpCause::name);
        vec![
            labelled_count(
                "corral_watches_armed",
                "Watches added by clients of this member",
                "kind",
                kinds.into_iter().zip(&self.armed_by_kind),
            ),
            Sample::count("corral_watch_events_fired", "Events sent by live watches", &self.events_fired),
            labelled_count(
                "corral_watch_events_replayed",
                "Missed events that were replayed",
                "cause",
                causes.into_iter().zip(&self.replayed_by_cause),
            ),
            Sample::count(
                "corral_catch_ups_condensed",
                "Reconnects that outlasted the history, and replayed only each znode's last event",
                &self.condensed_catch_ups,
            ),
            Sample::count(
                "corral_catch_ups_not_whole",
                "Reconnects after which a forgotten deletion could not be replayed",
                &self.incomplete_catch_ups,
            ),
            Sample::count(
                "corral_watch_reports",
                "Batches of watch changes that this member proposed",
                &self.updates,
            ),
            Sample::count(
                "corral_watch_notes",
                "Watch changes that this member proposed for replication",
                &self.updated_watches,
            ),
            Sample {
                name: "corral_watch_notes_waiting",
                help: "Unreplicated watch changes, which a crash would lose",
                value: Value::Level(self.unreplicated_watches.get()),
            },
            Sample::count(
                "corral_watches_left_out",
                "Watches that did not fit into the replicated table",
                &self.left_out,
            ),
            Sample::count(
                "corral_watches_refused",
                "Disconnects and addWatch failures for lack of watch memory",
                &self.refused,
            ),
            labelled_count(
                "corral_quotas_exceeded",
                "Writes that exceeded a quota or were rejected by it",
                "limit",
                ["soft", "hard"].into_iter().zip(&self.quotas_exceeded_by_limit),
            ),
        ]
    }
}

fn labelled_count<'a>(
    name: &'static str,
    help: &'static str,
    label: &'static str,
    counters: impl Iterator<Item = (&'static str, &'a Counter)>,
) -> Sample {
    let counts = counters.map(|(value, counter)| (value, counter.get())).collect();
    Sample { name, help, value: Value::LabelledCount { label, counts } }
}

const fn kind_name(kind: WatchKind) -> &'static str {
    match kind {
        WatchKind::Data => "data",
        WatchKind::Exist => "exist",
        WatchKind::Child => "child",
        WatchKind::Persistent => "persistent",
        WatchKind::Recursive => "recursive",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_and_cause_has_its_own_counter() {
        let metrics = WatchMetrics::default();
        for (n, kind) in (1..).zip(WatchKind::ALL) {
            metrics.armed_of(kind).inc_by(n);
        }
        for (n, cause) in (1..).zip(CatchUpCause::ALL) {
            metrics.replayed(cause).inc_by(n);
        }

        let samples = metrics.samples();
        let counts = |name: &str| match &samples.iter().find(|sample| sample.name == name)?.value {
            Value::LabelledCount { counts, .. } => Some(counts.clone()),
            _ => None,
        };

        let by_kind = [("data", 1), ("exist", 2), ("child", 3), ("persistent", 4), ("recursive", 5)];
        assert_eq!(counts("corral_watches_armed"), Some(by_kind.to_vec()));
        let by_cause = [("attach", 1), ("set_watches", 2), ("late", 3), ("snapshot", 4)];
        assert_eq!(counts("corral_watch_events_replayed"), Some(by_cause.to_vec()));
    }
}
