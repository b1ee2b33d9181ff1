//! Defines a sample: the value of a metric at one moment.
use prometheus_client::metrics::counter::Counter;

use super::{Distribution, Quantiles};

/// A sample of a metric.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The name, without the prefix `zk_` that `mntr` adds.
    pub name: &'static str,
    /// The help text.
    pub help: &'static str,
    /// The value.
    pub value: Value,
}

impl Sample {
    /// A sample of a counter.
    pub(super) fn count(name: &'static str, help: &'static str, counter: &Counter) -> Self {
        Self { name, help, value: Value::Count(counter.get()) }
    }
}

/// The value of a metric.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A counter.
    Count(u64),
    /// A counter for each value of a label.
    LabelledCount {
        /// Name of the label.
        label: &'static str,
        /// The label values with their counts. Every series exists from the start, because a rate
        /// query would otherwise miss its first event.
        counts: Vec<(&'static str, u64)>,
    },
    /// A counter for each key.
    KeyedCount(Vec<(String, u64)>),
    /// A gauge.
    Level(i64),
    /// A gauge for each key.
    KeyedLevel(Vec<(String, i64)>),
    /// A distribution with quantiles.
    Summary {
        /// The unit of the recorded amounts.
        unit: Unit,
        /// How much of the distribution is exported.
        detail: Detail,
        /// The distribution and its quantiles.
        distribution: (Distribution, Quantiles),
    },
    /// A distribution for each key.
    KeyedSummary {
        /// The unit of the recorded amounts.
        unit: Unit,
        /// Keys with their distributions.
        distributions: Vec<(String, Distribution)>,
    },
}

/// The unit of a distribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Microseconds, exported in milliseconds as ZooKeeper does.
    Micros,
    /// A count or a number of bytes.
    Plain,
}

/// How much of a distribution is exported, in ZooKeeper's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Mean, minimum, maximum, count and sum.
    Basic,
    /// Also quantiles.
    Advanced,
}
