//! Connects the operator's commands with the following process, through files in `dataDir`.
//!
//! So only a user who may change the member's data can switch it.
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use consensus::offline::DataDirs;

/// Exists while the operator wants the switch. The process deletes it to refuse.
const SWITCH: &str = "switch";
/// The last status line.
const STATUS: &str = "status";
/// Says that the state, once it exists, is that of a takeover.
const TAKEN_OVER: &str = "taken-over";

/// Begins the status line of a process that is ready for the switch.
pub(super) const READY: &str = "ready";
/// Begins it from the end of the leader's connection until the takeover or the refusal.
pub(super) const DECIDING: &str = "deciding";

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const ANSWER_WAIT: Duration = Duration::from_secs(15);

/// The folder with these files. The following process holds a lock on it.
pub(super) struct Control {
    folder: PathBuf,
    state: PathBuf,
}

impl Control {
    pub(super) fn of(member: &consensus::Config) -> Self {
        Self { folder: member.data_dir.join("migration"), state: DataDirs::of(member).state }
    }

    /// Takes the lock, and forgets the requests to an earlier process.
    pub(super) fn lock(&self) -> Result<File> {
        let lock = fs::create_dir_all(&self.folder).and_then(|()| File::open(&self.folder));
        let lock = lock.with_context(|| format!("cannot create {}", self.folder.display()))?;
        // `--status` holds the lock for a moment.
        let is_locked =
            (0..50).any(|_| lock.try_lock().inspect_err(|_| std::thread::sleep(POLL_INTERVAL)).is_ok());
        ensure!(is_locked, "another `corral migrate` runs for this member");
        self.publish("starting")?;
        [SWITCH, TAKEN_OVER].into_iter().try_for_each(|name| self.remove(name))?;
        Ok(lock)
    }

    /// Replaces the status line.
    pub(super) fn publish(&self, status: &str) -> io::Result<()> {
        let draft = self.folder.join("status.part");
        fs::write(&draft, status).and_then(|()| fs::rename(draft, self.folder.join(STATUS)))
    }

    pub(super) fn wants_switch(&self) -> bool {
        self.folder.join(SWITCH).exists()
    }

    pub(super) fn withdraw_switch(&self) -> io::Result<()> {
        self.remove(SWITCH)
    }

    pub(super) fn mark_taken_over(&self) -> io::Result<()> {
        File::create(self.folder.join(TAKEN_OVER))?;
        File::open(&self.folder)?.sync_all()
    }

    pub(super) fn has_taken_over(&self) -> bool {
        self.folder.join(TAKEN_OVER).exists() && self.state.exists()
    }

    /// The status line of the following process.
    pub(super) fn status(&self) -> Result<String> {
        if self.has_taken_over() {
            return Ok("taken over".to_owned());
        }
        let is_locked = match File::open(&self.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            folder => matches!(folder?.try_lock_shared(), Err(TryLockError::WouldBlock)),
        };
        ensure!(is_locked, "no `corral migrate --from` runs for this member");
        Ok(fs::read_to_string(self.folder.join(STATUS))?)
    }

    /// Requests the switch or withdraws it, and waits for the status line that confirms this.
    pub(super) fn request_switch(&self, is_wanted: bool) -> Result<String> {
        self.status()?;
        if is_wanted { fs::write(self.folder.join(SWITCH), "") } else { self.withdraw_switch() }?;
        let start = Instant::now();
        while start.elapsed() < ANSWER_WAIT {
            // In this order: the process publishes its reason before it withdraws the request.
            let (is_refused, status) = (is_wanted && !self.wants_switch(), self.status()?);
            ensure!(!self.has_taken_over(), "this member has taken over already");
            ensure!(!is_refused, "{status}");
            if status.starts_with(READY) == is_wanted && !status.starts_with(DECIDING) {
                return Ok(status);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        self.withdraw_switch()?;
        bail!("the following process does not answer")
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.folder.join(name))
            .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }
}
