//! Opens or creates the log of a member, and closes it.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use proto::MemberId;
use runtime::Fault;
use runtime::durable;

use super::disk::{Disk, LogLimits, initial_records};
use super::journal::{self, Journal, JournalWriter};
use super::keys;
use super::record::RECOVERY_HINT;
use super::recovery;
use super::recovery::{LogContents, LogReader};
use super::store::LogStore;
use super::writer;
use crate::disk_space::SpaceGuard;

/// The log of this member, and the thread that writes it.
pub struct Log {
    store: LogStore,
    in_use: Weak<()>,
    thread: JoinHandle<()>,
}

impl Log {
    /// Whether `dir` holds a log, even a damaged one.
    pub fn exists_in(dir: &Path) -> bool {
        let has_other_format = has_journal(dir).is_err() && dir.join(CURRENT).exists();
        let has_segments = Journal::exists_in(dir).is_ok_and(|exists| exists);
        has_other_format || has_segments || Journal::missing_newest_segment(dir).is_some()
    }

    /// Opens the log in `dir` or creates one, and reads all of it. The log keeps at most
    /// `bytes_max` of entries. `sync_delay` is added to each fsync.
    ///
    /// # Errors
    /// A [`Fault`] if the log belongs to another member, is damaged or has a gap.
    pub fn open(
        dir: &Path,
        member: MemberId,
        sync_delay: Duration,
        bytes_max: u64,
        guard: Arc<SpaceGuard>,
    ) -> Result<Self, Fault> {
        let (mut writer, contents) =
            guard.retry(|| open_journal(dir, member, sync_delay, LogLimits::for_log(bytes_max)))?;
        writer.set_guard(guard);

        // A killed process may have left its last frame unsynced, and Raft assumes that it is
        // durable. Any write with an fsync ensures that.
        writer.write(initial_records(member), true)?;
        writer.prepare_next_segment();

        let journal = writer.journal().clone();
        let in_use = journal.in_use();
        let (store, jobs) = LogStore::new(contents, Arc::new(journal));
        let view = store.view();
        let commit_index = move || view.commit_index();
        let thread = writer::start(writer, jobs, store.cache(), store.view().syncs().clone(), commit_index)
            .map_err(|error| Fault::Other(format!("start the log thread: {error}")))?;
        Ok(Self { store, in_use, thread })
    }

    /// The storage that openraft uses.
    pub fn store(&self) -> LogStore {
        self.store.clone()
    }

    /// Writes the remaining jobs and closes the journal. Waits for the disk, and up to 5 seconds
    /// until all clones of [`LogStore`] are dropped.
    ///
    /// Call this after openraft has stopped and after the state has received all applied entries,
    /// for which openraft does not wait. Otherwise the state on disk could lack the cluster id, and
    /// a log of any ensemble would be accepted beside it.
    pub fn close(self) {
        let Self { store, in_use, thread } = self;
        // The thread stops by itself after an error, which it has logged.
        store.stop_blocking();
        drop(store);

        if thread.join().is_err() {
            tracing::error!("the log thread panicked");
        }
        crate::state::wait_until_closed(&in_use, "log");
    }
}

/// Opens the log in `dir` or creates one, and reads and verifies all of it.
pub(super) fn open_journal(
    dir: &Path,
    member: MemberId,
    sync_delay: Duration,
    limits: LogLimits,
) -> Result<(JournalWriter, LogContents), Fault> {
    let failed = |error| Fault::disk(format!("open the log in {}", dir.display()), error);
    // Before anything else, so that two processes do not create a log in the same directory.
    let lock = journal::lock(dir)?;
    // The file `CURRENT` is simply written again if it is lost, because the segments name their
    // format too.
    if !has_journal(dir)? {
        mark_journal(dir).map_err(failed)?;
    }

    let mut writer = Journal::open(dir, lock, sync_delay, limits)?;
    check_owner(&mut writer, dir, member)?;
    let contents = recovery::load(writer.journal(), limits.memory)?;
    Ok((writer, contents))
}

/// The file that names the log's format. RocksDB has a file of the same name, so neither mistakes
/// the other's directory for an empty one.
const CURRENT: &str = "CURRENT";
const JOURNAL: &str = "journal\n";

/// Whether `dir` is marked as a journal.
///
/// # Errors
/// A [`Fault`] if it is marked as something else: the RocksDB that held logs of format 1, or the
/// format of a newer build.
pub(super) fn has_journal(dir: &Path) -> Result<bool, Fault> {
    let path = dir.join(CURRENT);
    match fs::read_to_string(&path) {
        Ok(text) if text == JOURNAL => Ok(true),
        Ok(text) if text.starts_with("MANIFEST-") => Err(format_error(dir, 1)),
        Ok(text) if is_word(&text) => {
            let finding = format_args!("{} names the log format `{}`", path.display(), text.trim_end());
            Err(Fault::newer_build(finding))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) if error.kind() != io::ErrorKind::InvalidData => {
            Err(Fault::disk(format!("read {}", path.display()), error))
        }
        _ => Err(Fault::Damaged(format!("{} does not name a log format. {RECOVERY_HINT}", path.display()))),
    }
}

/// Whether a file contains one printable word, and not what a damaged disk returns.
fn is_word(text: &str) -> bool {
    let word = text.trim_end();
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Marks `dir` as a journal. The mark is durable on return.
fn mark_journal(dir: &Path) -> io::Result<()> {
    durable::replace(&dir.join(CURRENT), JOURNAL.as_bytes())
}

pub(super) fn format_error(dir: &Path, format: u64) -> Fault {
    Fault::Other(format!(
        "the log in {} has format {format}, but this version reads format {}. Start the version that \
         wrote it",
        dir.display(),
        keys::FORMAT
    ))
}

/// Checks that the log has a known format and belongs to `member`, or marks a new log as its own.
fn check_owner(writer: &mut JournalWriter, dir: &Path, member: MemberId) -> Result<(), Fault> {
    let directory = dir.display();
    let journal = writer.journal();
    let format = recovery::metadata_number(journal, &keys::FORMAT_KEY)?;
    let owner = recovery::metadata_number(journal, &keys::MEMBER_KEY)?;

    match (format, owner) {
        (None, None) if journal.entries(0).next().is_some() => Err(unmarked_log(dir)),
        // A new log. Its member starts in voter recovery, which the empty record stands for.
        (None, None) => {
            let mut batch = initial_records(member);
            batch.put(&keys::RECOVERY_KEY, []);
            writer.write(batch, true)
        }
        (Some(format), _) if format != keys::FORMAT => Err(format_error(dir, format)),
        (Some(_), Some(owner)) if owner == member.get() => Ok(()),
        // Only a standalone server without `myid` has the id 0.
        (Some(_), Some(owner)) if member.get() == 0 => Err(Fault::Other(format!(
            "the log in {directory} belongs to member {owner}, but `dataDir` has no `myid` with that id. \
             If this is member {owner}, write {owner} into that file"
        ))),
        (Some(_), Some(owner)) => Err(Fault::Other(format!(
            "the log in {directory} belongs to member {owner}, and this is member {member}. With the log \
             of another member it could lose acknowledged writes: give it its own directory or its own id"
        ))),
        _ => Err(Fault::Damaged(format!("the log in {directory} does not name its member. {RECOVERY_HINT}"))),
    }
}

fn unmarked_log(dir: &Path) -> Fault {
    Fault::Damaged(format!(
        "the log in {} names neither its format nor its member. {RECOVERY_HINT}",
        dir.display()
    ))
}
