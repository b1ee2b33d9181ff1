//! Passes requests and reports between the operator's commands and the process of a member.
//!
//! They are exchanged as files in `dataDir/migration`, so only a user who may change the member's
//! data can switch it. One request goes like this:
//!
//! 1. The command creates the file `request`.
//! 2. The process polls for that file, acts on it, and replaces the file `report` with its new
//!    state. What it must remember across restarts goes into the file `record`.
//! 3. The process deletes `request`, which tells the command that the report is current.
//!
//! The process holds a lock on the directory, from which a command can tell whether it runs.
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use node_config::Config;
use runtime::durable;
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::offline::DataDirs;

use super::record::MigrationRecord;
use super::report::{Phase, Report, Request};

/// The [`MigrationRecord`].
const RECORD: &str = "record";
/// The last [`Report`] of the process.
const REPORT: &str = "report";
/// A pending [`Request`]. The process deletes the file once its report shows the result.
const REQUEST: &str = "request";
/// A marker that stored data may have after a takeover, instead of a record.
const TAKEN_OVER: &str = "taken-over";

/// How often to poll a file.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a starting process waits for the lock.
const LOCK_WAIT: Duration = Duration::from_secs(1);
/// How long a command waits for the answer to its request.
const ANSWER_WAIT: Duration = Duration::from_secs(15);

/// The directory `dataDir/migration`. The member's process holds a lock on it.
pub(super) struct Control {
    pub(super) directory: PathBuf,
    /// The member's log and state.
    pub(super) data: DataDirs,
    /// The report to return when the member has no process.
    stopped: Report,
}

impl Control {
    pub(super) fn of(config: &Config) -> Self {
        Self {
            directory: config.consensus.data_dir.join("migration"),
            data: DataDirs::of(&config.consensus),
            stopped: Report::new(config, Phase::Stopped),
        }
    }

    /// Whether the member has begun a migration. It had no data at that point, so any data that it
    /// has comes from ZooKeeper.
    pub(super) fn has_begun(&self) -> bool {
        [RECORD, TAKEN_OVER].iter().any(|name| self.directory.join(name).exists())
    }

    /// Takes the lock, and deletes the report and the request of an earlier process.
    pub(super) fn lock(&self) -> Result<File> {
        let lock = fs::create_dir_all(&self.directory).and_then(|()| File::open(&self.directory));
        let lock = lock.with_context(|| format!("cannot create {}", self.directory.display()))?;

        // A reader of the report holds the lock for a moment.
        let start = Instant::now();
        while lock.try_lock().is_err() {
            ensure!(
                start.elapsed() < LOCK_WAIT,
                "another `corral migrate` runs for this member, or `corral serve`"
            );
            sleep(POLL_INTERVAL);
        }

        [REPORT, REQUEST].into_iter().try_for_each(|name| self.remove(name))?;
        Ok(lock)
    }

    pub(super) fn record(&self) -> Result<MigrationRecord> {
        self.read(RECORD).map(Option::unwrap_or_default)
    }

    /// Replaces the record. It is durable on return.
    pub(super) fn save(&self, record: &MigrationRecord) -> Result<()> {
        let saved = self.write_staged(RECORD, record).and_then(|staged| {
            durable::rename(&staged, &self.directory.join(RECORD))?;
            // The directory itself may be new.
            self.directory.parent().map_or(Ok(()), durable::fsync)
        });
        saved.with_context(|| format!("cannot write {}", self.directory.join(RECORD).display()))
    }

    /// Replaces the report. If the disk is full, the member continues without publishing it.
    pub(super) fn publish(&self, report: &Report) {
        let staged = self.write_staged(REPORT, report);
        if let Err(error) = staged.and_then(|staged| fs::rename(staged, self.directory.join(REPORT))) {
            tracing::debug!(%error, "`corral migrate --status` will show an old state");
        }
    }

    /// The pending request. An unreadable one is ignored, so that its sender times out.
    pub(super) fn open_request(&self) -> Option<Request> {
        self.read(REQUEST).ok().flatten()
    }

    /// Publishes the result of the pending request, and marks it as answered.
    pub(super) fn answer(&self, report: &Report) -> io::Result<()> {
        self.publish(report);
        self.remove(REQUEST)
    }

    /// Reads the state of the member from outside its process.
    pub(super) fn report(&self) -> Result<Report> {
        let is_running = match File::open(&self.directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            directory => {
                let directory =
                    directory.with_context(|| format!("cannot open {}", self.directory.display()))?;
                matches!(directory.try_lock_shared(), Err(TryLockError::WouldBlock))
            }
        };

        // A power loss may leave a partial report.
        let published = self.read::<Report>(REPORT).ok().flatten();
        let record = self.record()?;
        let has_data = self.has_begun() && self.data.exist() && !record.discards_data;

        // A process that has published nothing yet is in its first phase. Of a process that has
        // exited, only its last error is still of interest.
        let first_phase = if has_data { Phase::Starting } else { Phase::Searching };
        let report = match published {
            Some(report) if is_running => report,
            None if is_running => Report { phase: first_phase, ..self.stopped.clone() },
            last => Report { refusal: last.and_then(|last| last.refusal), ..self.stopped.clone() },
        };

        let is_ordinary = !self.has_begun() && self.data.exist();
        Ok(Report { has_data, is_ordinary, record, ..report })
    }

    /// Sends a request to the process, and returns its report afterwards.
    pub(super) fn request(&self, request: &Request) -> Result<Report> {
        ensure!(self.report()?.phase != Phase::Stopped, "no `corral migrate --from` runs for this member");
        let file = self.directory.join(REQUEST);
        let start = Instant::now();
        let staged = self.write_staged(&format!("{REQUEST}.{}", std::process::id()), request);
        let staged = staged.with_context(|| format!("cannot write to {}", self.directory.display()))?;

        // Waits until no request is pending. Returns `false` after a timeout.
        let wait_for_answer = || {
            while file.exists() && start.elapsed() < ANSWER_WAIT {
                sleep(POLL_INTERVAL);
            }
            !file.exists()
        };

        // Another command's request may still be pending. A hard link, unlike a rename, does not
        // replace it.
        let mut is_sent = false;
        while !is_sent && wait_for_answer() {
            match fs::hard_link(&staged, &file) {
                Ok(()) => is_sent = true,
                // The other command was faster.
                Err(error) if error.kind() == ErrorKind::AlreadyExists && start.elapsed() < ANSWER_WAIT => {}
                Err(_) => break,
            }
        }
        fs::remove_file(staged)?;

        if !is_sent || !wait_for_answer() {
            self.remove(REQUEST)?;
            bail!("the member does not answer");
        }
        self.report()
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let file = self.directory.join(name);
        let value = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        value.with_context(|| format!("cannot read {}", file.display()))
    }

    fn write_staged(&self, name: &str, value: &impl Serialize) -> io::Result<PathBuf> {
        let staged = self.directory.join(format!("{name}.part"));
        fs::write(&staged, serde_json::to_vec(value)?)?;
        // The member must be able to read a request written by root, whatever root's umask is.
        fs::set_permissions(&staged, Permissions::from_mode(0o644))?;
        Ok(staged)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        ignore_missing(fs::remove_file, &self.directory.join(name))
    }
}

/// Removes a file or directory that may not exist.
pub(super) fn ignore_missing<'a>(remove: fn(&'a Path) -> io::Result<()>, path: &'a Path) -> io::Result<()> {
    remove(path).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
