//! Remembers where the installed member keeps its data.
//!
//! This keeps the member from starting with an empty tree because a file or a disk is missing. The
//! *installed* member is the one that uses the configuration of the host's package.
use std::fs;
use std::path::{Path, PathBuf};

use node_config::Config;
use storage::offline::DataDirs;

/// The service's state directory. It outlives ZooKeeper's package and any `dataDir` elsewhere.
const SERVICE_DIR: &str = "/var/lib/corral";

/// The file that records the `dataDir` of the last start.
pub(super) struct LastDataDir(PathBuf);

impl LastDataDir {
    pub(super) fn of_this_host() -> Self {
        let named = std::env::var("STATE_DIRECTORY").ok();
        let directory =
            named.as_deref().and_then(|directories| directories.split(':').next()).unwrap_or(SERVICE_DIR);
        Self(Path::new(directory).join("last-data-dir"))
    }

    /// Checks a member that is about to start.
    ///
    /// # Errors
    /// Advice for the operator, if the member used to have data and has none now. A member of an
    /// ensemble may have a new disk, which its peers will fill, so it fails only if its data still
    /// exists in the old place.
    pub(super) fn check(&self, config: &Config) -> Result<(), String> {
        let Ok(text) = fs::read_to_string(&self.0) else { return Ok(()) };
        let last = Path::new(text.trim_end_matches('\n'));

        let is_alone = config.consensus.servers.0.len() <= 1;
        let has_data = DataDirs::of(&config.consensus).exist();
        let can_start_empty = !is_alone && !last.join("state").exists();
        if has_data || can_start_empty {
            return Ok(());
        }

        Err(format!(
            "this host has had data in {}, and there is none in {}: correct `dataDir`, mount its disk, or \
             move the data. To start without it, delete {}",
            last.display(),
            config.consensus.data_dir.display(),
            self.0.display()
        ))
    }

    /// Records the directory of a member that has opened its data.
    pub(super) fn record(&self, data_dir: &Path) {
        let text = format!("{}\n", std::path::absolute(data_dir).unwrap_or_default().display());
        if fs::read_to_string(&self.0).is_ok_and(|known| known == text) {
            return;
        }

        // Replace the file instead of writing to it, because it may belong to the user of
        // ZooKeeper's package.
        let next = self.0.with_extension("part");
        // This fails on a host without the package, which has no such directory.
        if let Err(error) = fs::write(&next, text).and_then(|()| fs::rename(&next, &self.0)) {
            tracing::debug!(file = %self.0.display(), %error, "the place of the data is not recorded");
        }
    }
}
