//! Saves results, and decides which of them are good enough for the manual.
//!
//! A *row* is one load, and a *turn* one measurement of it with one server. The manual accepts only
//! rows with enough turns from a quiet machine, all with the same build. Any other run is a
//! *trial*.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::applications::Turn;
use crate::environment::{BUSY_CORES_MAX, Environment};
use crate::gray_failures::Trial;
use crate::results::{Measurement, Results, Run, Side, read_json, write_json};

/// The directory from which `make bless` generates the manual's tables.
pub(crate) const MANUAL_RESULTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/report");

/// The fewest turns whose median leaves out one disturbed turn.
const TURNS_MIN: u32 = 3;

/// Where the results of a run go.
#[derive(Debug)]
pub(crate) enum ResultStore {
    /// The figures are only printed.
    Nowhere,
    /// All results replace the files in this directory.
    Trial(PathBuf),
    /// Complete rows are merged into the rows in this directory.
    Manual(PathBuf),
}

impl ResultStore {
    /// Checks before a run that its results can be saved.
    pub(crate) fn check<T: Measurement>(&self, about: &Environment) -> Result<()> {
        let Self::Manual(directory) = self else { return Ok(()) };
        ensure!(
            about.turns >= TURNS_MIN,
            "the manual needs at least {TURNS_MIN} turns of each row; raise --turns, or leave out --store"
        );
        ensure!(
            about.is_quiet(),
            "the manual needs a quiet machine, but {:.2} cores are busy, and the limit is \
             {BUSY_CORES_MAX}; stop the other work, or leave out --store",
            about.busy_cores.unwrap_or_default()
        );

        check_same_build::<Run>(directory, about)?;
        check_same_build::<Turn>(directory, about)?;
        check_same_build::<Trial>(directory, about)?;

        // The manual describes all rows of a file in one sentence.
        let Some(stored) = read::<T>(directory)? else { return Ok(()) };
        let options = method_options(&stored.about);
        ensure!(
            options == method_options(about),
            "the stored rows have another method; use {options}, or delete {}",
            directory.join(T::FILE).display()
        );
        Ok(())
    }

    /// Saves the results so far, so that an interruption costs at most one row.
    pub(crate) fn save<T: Measurement>(&self, results: &Results<T>) -> Result<()> {
        match self {
            Self::Nowhere => Ok(()),
            Self::Trial(directory) => write(directory, results),
            Self::Manual(directory) => add_complete_rows(directory, results),
        }
    }
}

fn check_same_build<T: Measurement>(directory: &Path, about: &Environment) -> Result<()> {
    let Some(Results { about: stored, .. }) = read::<T>(directory)? else { return Ok(()) };
    let directory = directory.display();
    ensure!(
        stored.corral == about.corral && stored.checksum == about.checksum,
        "the stored rows are from another build, {}; name its binary in CORRAL_BIN, or delete the \
         files in {directory} and measure all rows",
        stored.corral
    );
    ensure!(
        stored.processor == about.processor && stored.cores == about.cores,
        "the stored rows are from another machine; delete the files in {directory} and measure all rows"
    );
    Ok(())
}

/// Returns the options that repeat a run's method.
pub(crate) fn method_options(about: &Environment) -> String {
    format!("--turns {} --seconds {} --warmup {}", about.turns, about.seconds, about.warmup)
}

fn add_complete_rows<T: Measurement>(directory: &Path, results: &Results<T>) -> Result<()> {
    let complete = complete_rows(results);
    if complete.is_empty() {
        return Ok(());
    }

    let mut about = results.about.clone();
    let mut takes = Vec::new();
    if let Some(stored) = read::<T>(directory)? {
        // A run knows only the versions of the servers that its rows have started.
        if about.etcd.is_empty() {
            about.etcd = stored.about.etcd;
        }
        if about.zookeeper.is_empty() {
            about.zookeeper = stored.about.zookeeper;
            about.java = stored.about.java;
            about.jvm = stored.about.jvm;
        }
        takes = stored.takes;
    }

    takes.retain(|take| !complete.contains(take.row()));
    takes.extend(results.takes.iter().filter(|take| complete.contains(take.row())).cloned());
    write(directory, &Results { about, takes, failures: Vec::new() })
}

/// Returns the rows in which Corral and each other server with a figure have all their turns.
fn complete_rows<T: Measurement>(results: &Results<T>) -> BTreeSet<&str> {
    let mut rows: BTreeMap<&str, BTreeMap<Side, u32>> = BTreeMap::new();
    for take in &results.takes {
        *rows.entry(take.row()).or_default().entry(take.side()).or_default() += 1;
    }

    rows.retain(|_, turns| {
        turns.contains_key(&Side::Corral) && turns.values().all(|count| *count == results.about.turns)
    });
    rows.into_keys().collect()
}

/// Reads the results of one kind, if the directory has them.
pub(crate) fn read<T: Measurement>(directory: &Path) -> Result<Option<Results<T>>> {
    let file = directory.join(T::FILE);
    if file.exists() { read_json(&file).map(Some) } else { Ok(None) }
}

fn write<T: Measurement>(directory: &Path, results: &Results<T>) -> Result<()> {
    std::fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
    write_json(results, &directory.join(T::FILE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Measured;

    fn good_conditions() -> Environment {
        Environment { turns: 3, busy_cores: Some(BUSY_CORES_MAX), ..Environment::default() }
    }

    fn complete_row(row: &str) -> Results {
        let run =
            |turn, side| Run { row: row.into(), delay_ms: 0.0, turn, side, measured: Measured::default() };
        let takes = (1..=3).flat_map(|turn| [run(turn, Side::ZooKeeper), run(turn, Side::Corral)]);
        Results { about: good_conditions(), takes: takes.collect(), failures: Vec::new() }
    }

    #[test]
    fn manual_refuses_conditions_that_a_trial_accepts() {
        let directory = tempfile::tempdir().unwrap();
        let manual = ResultStore::Manual(directory.path().into());
        manual.save(&complete_row("set-1")).unwrap();
        manual.check::<Run>(&good_conditions()).unwrap();

        for (about, reason) in [
            (Environment { turns: 2, ..good_conditions() }, "at least 3 turns"),
            (Environment { busy_cores: Some(0.21), ..good_conditions() }, "quiet machine"),
            (Environment { corral: "0.2.0".into(), ..good_conditions() }, "another build"),
            (Environment { checksum: "ab".into(), ..good_conditions() }, "another build"),
            (Environment { cores: 8, ..good_conditions() }, "another machine"),
            (Environment { seconds: 1.0, ..good_conditions() }, "another method"),
        ] {
            let error = manual.check::<Run>(&about).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
            ResultStore::Trial(directory.path().into()).check::<Run>(&about).unwrap();
        }
    }

    #[test]
    fn applications_share_the_build_of_the_scenarios_but_not_their_method() {
        let directory = tempfile::tempdir().unwrap();
        let manual = ResultStore::Manual(directory.path().into());
        manual.save(&complete_row("set-1")).unwrap();

        manual.check::<Turn>(&Environment { checksum: "ab".into(), ..good_conditions() }).unwrap_err();
        manual.check::<Turn>(&Environment { seconds: 1.0, ..good_conditions() }).unwrap();
    }

    #[test]
    fn later_runs_add_and_replace_only_complete_rows() {
        let directory = tempfile::tempdir().unwrap();
        let manual = ResultStore::Manual(directory.path().into());
        let mut first = complete_row("set-1");
        first.about.etcd = "3.5.1".into();
        let mut interrupted = complete_row("tree");
        interrupted.takes.pop();

        for results in [first, complete_row("get-32"), complete_row("get-32"), interrupted] {
            manual.save(&results).unwrap();
        }

        let stored = read::<Run>(directory.path()).unwrap().unwrap();
        let rows: Vec<&str> = stored.takes.iter().map(Run::row).collect();
        assert_eq!(rows, [["set-1"; 6], ["get-32"; 6]].concat());
        assert_eq!(stored.about.etcd, "3.5.1");
    }
}
