//! Stores the results in a file.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::environment::Environment;
use crate::resource_usage::MemberUsage;
use crate::scenarios::Figure;

/// Results of the comparison.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    pub(crate) about: Environment,
    /// In the order of measurement.
    pub(crate) takes: Vec<Run>,
    /// Measurements that failed, with the errors.
    pub(crate) failures: Vec<String>,
}

/// One measurement of a scenario with one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) row: String,
    /// Additional time of each disk sync, in milliseconds.
    pub(crate) delay_ms: f64,
    /// Number of the run, beginning with 1.
    pub(crate) turn: u32,
    pub(crate) side: Side,
    #[serde(flatten)]
    pub(crate) measured: Measured,
}

/// The measured values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measured {
    pub(crate) figures: BTreeMap<Figure, f64>,
    /// Resources that the members used.
    pub(crate) members: Vec<MemberUsage>,
    /// Number of log syncs of all members, including the preparation.
    pub(crate) syncs: i64,
    /// Mean duration of a log sync, as the members report it.
    pub(crate) sync_mean_ms: Option<f64>,
    /// Complete output of the load generator, or other details.
    pub(crate) raw: Value,
}

/// The compared servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[value(rename_all = "lower")]
pub(crate) enum Side {
    ZooKeeper,
    Etcd,
    Corral,
    /// Members that make only the necessary system calls.
    Floor,
}

impl Side {
    /// In the order of their runs.
    pub(crate) const ALL: [Self; 4] = [Self::ZooKeeper, Self::Etcd, Self::Corral, Self::Floor];

    /// Returns the name in reports.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ZooKeeper => "ZooKeeper",
            Self::Etcd => "etcd",
            Self::Corral => "Corral",
            Self::Floor => "floor",
        }
    }
}

/// Reads a results file.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let bytes = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
    serde_json::from_slice(&bytes).with_context(|| format!("parse {}", path.display()))
}

/// Replaces a results file atomically, so that an interruption leaves a complete one.
pub(crate) fn write_json(results: &impl Serialize, path: &Path) -> Result<()> {
    let text = serde_json::to_string(results).context("write the results as JSON")?;
    let new = path.with_extension("new");
    std::fs::write(&new, text).with_context(|| format!("write {}", new.display()))?;
    std::fs::rename(&new, path).with_context(|| format!("replace {}", path.display()))
}
