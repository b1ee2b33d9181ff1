//! Stores the runs from which the manual's figures are generated.
//!
//! The manual accepts only rows with enough runs on a quiet machine against a warm ZooKeeper, all
//! with the same [`Setup`].

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::results::Run;
use crate::setup::Setup;

/// The file from which `make bless` generates the manual's tables.
pub(crate) const MANUAL_RESULTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/report/results.json");

/// The fewest runs whose median leaves out one disturbed run.
const RUNS_MIN: u32 = 3;

/// The most cores that other work may keep busy on a quiet machine.
const BUSY_CORES_MAX: f64 = 0.2;

/// CPU time that three JVMs need together until most of their code is compiled, in seconds.
const JVM_WARMUP_CPU_SECONDS: f64 = 150.0;

/// The contents of the file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    pub(crate) setup: Setup,
    pub(crate) runs: Vec<Run>,
}

impl Results {
    /// Reads a file.
    pub(crate) fn read(file: &Path) -> Result<Self> {
        let bytes = fs::read(file).with_context(|| format!("read {}", file.display()))?;
        serde_json::from_slice(&bytes).with_context(|| format!("parse {}", file.display()))
    }
}

/// A file that accepts the runs of this comparison.
#[derive(Debug)]
pub(crate) struct Store {
    file: PathBuf,
    results: Results,
}

impl Store {
    /// Checks the conditions before the first run. `busy_cores` are those of other work.
    pub(crate) fn open(file: PathBuf, setup: Setup, busy_cores: f64) -> Result<Self> {
        ensure!(
            setup.runs >= RUNS_MIN,
            "the manual needs at least {RUNS_MIN} runs of each row; raise --runs"
        );
        ensure!(
            setup.warmup * setup.cores as f64 >= JVM_WARMUP_CPU_SECONDS,
            "the manual needs a warm ZooKeeper; raise --warmup"
        );
        ensure!(
            busy_cores <= BUSY_CORES_MAX,
            "the manual needs a quiet machine, but {busy_cores:.2} cores are busy; stop the other work"
        );
        if !file.exists() {
            return Ok(Self { file, results: Results { setup, runs: Vec::new() } });
        }

        let results = Results::read(&file)?;
        ensure!(
            results.setup == setup,
            "the stored rows have another machine, build or method: {:?}; measure all rows with `make \
             benchmarks`",
            results.setup
        );
        Ok(Self { file, results })
    }

    /// Replaces the rows to which these runs belong.
    pub(crate) fn replace_rows(&mut self, runs: &[Run]) -> Result<()> {
        self.results.runs.retain(|stored| runs.iter().all(|run| run.row != stored.row));
        self.results.runs.extend_from_slice(runs);
        fs::write(&self.file, serde_json::to_vec(&self.results)?)
            .with_context(|| format!("write {}", self.file.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Side;

    fn setup() -> Setup {
        Setup { cores: 2, runs: 3, warmup: 80.0, ..Setup::default() }
    }

    fn store_row(file: &Path, row: &str) {
        let run = Run { row: row.into(), side: Side::Corral, figures: Vec::new() };
        Store::open(file.into(), setup(), BUSY_CORES_MAX).unwrap().replace_rows(&[run]).unwrap();
    }

    #[test]
    fn manual_refuses_runs_that_cannot_be_compared() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("results.json");
        store_row(&file, "set-1");

        for (setup, busy_cores, reason) in [
            (Setup { runs: 2, ..setup() }, 0.0, "at least 3 runs"),
            (Setup { warmup: 10.0, ..setup() }, 0.0, "warm ZooKeeper"),
            (setup(), 0.21, "quiet machine"),
            (Setup { checksum: "ab".into(), ..setup() }, 0.0, "another machine, build or method"),
        ] {
            let error = Store::open(file.clone(), setup, busy_cores).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn repeated_row_replaces_only_its_own_runs() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("results.json");
        for row in ["set-1", "get-32", "get-32"] {
            store_row(&file, row);
        }

        let runs = Results::read(&file).unwrap().runs;
        assert_eq!(Vec::from_iter(runs.iter().map(|run| &run.row)), ["set-1", "get-32"]);
    }
}
