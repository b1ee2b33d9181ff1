//! Defines the results of the comparison, and reads and writes them as JSON files.
//!
//! A *row* is one load, a *side* one of the compared servers, and a *turn* one measurement of a row
//! with a side.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ensemble::LogSyncs;
use crate::environment::Environment;
use crate::resource_usage::MemberUsage;
use crate::scenarios::Figure;

/// The results of the scenarios, of the loads of applications, or of the gray failures.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Results<T = Run> {
    /// The machine, the builds and the options.
    pub(crate) about: Environment,
    /// All turns, in the order of measurement.
    pub(crate) takes: Vec<T>,
    /// Measurements that failed, with the errors.
    pub(crate) failures: Vec<String>,
}

/// One turn of a row with one server.
pub(crate) trait Measurement: Clone + Serialize + DeserializeOwned {
    /// Name of the file with the results of this kind.
    const FILE: &str;

    fn row(&self) -> &str;
    fn side(&self) -> Side;
}

/// One measurement of a scenario with one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) row: String,
    /// Additional time of each fsync, in milliseconds.
    pub(crate) delay_ms: f64,
    /// Number of the run, beginning with 1.
    pub(crate) turn: u32,
    pub(crate) side: Side,
    #[serde(flatten)]
    pub(crate) measured: Measured,
}

impl Measurement for Run {
    const FILE: &str = "results.json";

    fn row(&self) -> &str {
        &self.row
    }

    fn side(&self) -> Side {
        self.side
    }
}

/// The measured values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measured {
    pub(crate) figures: BTreeMap<Figure, f64>,
    /// Resources that the members used.
    pub(crate) members: Vec<MemberUsage>,
    /// Number of log fsyncs of all members, including the preparation.
    pub(crate) syncs: i64,
    /// Mean duration of a log fsync, as the members report it.
    pub(crate) sync_mean_ms: Option<f64>,
    /// Complete output of the load generator, or other details.
    pub(crate) raw: Value,
}

impl Measured {
    /// Returns a measurement that has no details.
    pub(crate) fn of(figures: BTreeMap<Figure, f64>, syncs: LogSyncs) -> Self {
        Self { figures, syncs: syncs.count, sync_mean_ms: syncs.mean_ms(), ..Self::default() }
    }
}

/// The compared servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[value(rename_all = "lower")]
pub(crate) enum Side {
    ZooKeeper,
    Etcd,
    Corral,
    /// The build of Corral that `--other-build` names.
    #[value(skip)]
    OtherBuild,
    /// Members that make only the necessary system calls.
    Floor,
}

impl Side {
    /// In the order of their runs.
    pub(crate) const ALL: [Self; 5] =
        [Self::ZooKeeper, Self::Etcd, Self::Corral, Self::OtherBuild, Self::Floor];

    /// Returns the name in reports.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ZooKeeper => "ZooKeeper",
            Self::Etcd => "etcd",
            Self::Corral => "Corral",
            Self::OtherBuild => "other build",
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
