//! Creates the data of a member from the files of stopped ZooKeeper servers (`corral import`).
//!
//! A single server of an ensemble may lack acknowledged writes, so there are two ways to import:
//!
//! * The operator brings the files of a majority to one host, and names each with `--from`. The
//!   command converts the files that ZooKeeper would elect.
//! * Without `--from`, each member has only the files of its own server. The command checks them,
//!   and the members compare their files when they start (`deferred`). The files of a standalone
//!   server are converted at once.
//!
//! Either way, the files are replayed into a *mirror*, an in-memory copy of ZooKeeper's state, from
//! which the member's data is written. `old` is ZooKeeper's configuration, and `new` the member's.
pub(super) mod deferred;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use indicatif::ProgressBar;
use machine::Machine;
use node_config::{Config, LocalHost, ZooKeeperConfig, container};
use proto::MemberId;
use storage::offline::{DataDirs, NewMember};
use zookeeper_data::directory::{self, DIRECTORY, ServerData};

use self::deferred::PendingImport;
use super::old_servers::running_at;
use super::process::Print;
use super::review::{
    check_digest, describe, feature_level, review_files, review_settings, review_start, review_state,
    special_quorum_key,
};
use super::seen_data;

/// How many records are written at a time.
const RECORDS_PER_WRITE: usize = 10_000;

/// One run of `corral import`.
pub struct Import<'a> {
    /// For each server its `zoo.cfg`, or a directory with all its files. Without any, the files
    /// are in the member's own directories.
    pub from: &'a [PathBuf],
    /// Whether to write nothing. Then the files of one running server are enough.
    pub is_rehearsal: bool,
    /// Whether to accept the files of a minority or of a running server, or an incomplete log.
    pub accepts_data_loss: bool,
    /// Whether to accept a tree that differs from the digest in the logs.
    pub ignores_digest: bool,
    /// Shows findings and the result.
    pub print: Print,
    /// Shows the progress of a step with this name and length.
    pub progress_bar: fn(&str, u64) -> ProgressBar,
}

impl Import<'_> {
    /// Reads, checks and converts the data for the member with this configuration.
    ///
    /// # Errors
    /// The files are damaged or may lack acknowledged writes, or the member has data.
    pub fn run(&self, new: &Config) -> Result<()> {
        let dirs = DataDirs::of(&new.consensus);
        if !self.is_rehearsal {
            seen_data::check(new)?;
        }
        ensure!(
            self.is_rehearsal || !dirs.exist(),
            "member {} has data already, so it needs no import. Only to give up all its writes and return to \
             ZooKeeper's files, stop it, and move {} and {} away",
            new.member,
            dirs.state.display(),
            dirs.log.display()
        );

        let result = self.import(new);
        if result.is_err() && !self.is_rehearsal {
            // Staged data would keep the member from starting, but a voter without files must start
            // empty. A failure to discard it is ignored, because the first error names the cause.
            let _discarded = dirs.discard_staged();
        }
        result
    }

    fn import(&self, new: &Config) -> Result<()> {
        let old = self.old_config(new)?;
        let member = (!self.is_rehearsal).then(|| NewMember::create(&new.consensus)).transpose()?;
        let data = if self.from.is_empty() { self.own_server(&old)? } else { self.newest_server(&old)? };
        self.review(&data, &old, new)?;

        // A container that was started only for this command may lack the server lines.
        let is_of_ensemble = old.servers.len() > 1 || data.current_epoch > 0;
        let is_deferred = self.from.is_empty() && is_of_ensemble && !self.is_rehearsal;
        if !is_deferred {
            return self.convert(data, member, new);
        }

        let Self { accepts_data_loss, ignores_digest, print, .. } = *self;
        PendingImport { accepts_data_loss, ignores_digest }.save(new)?;
        print(
            "prepared    run this command for each member, and start them all: they import the newest files",
        );
        Ok(())
    }

    /// The first `zoo.cfg` of the sources, or without sources the member's own configuration.
    fn old_config(&self, new: &Config) -> Result<ZooKeeperConfig> {
        let first_file = self.from.iter().find(|source| !source.is_dir());
        ensure!(
            first_file.is_some() || self.from.is_empty(),
            "one --from must be a zoo.cfg. For the files in this member's own directories, leave --from out"
        );

        Ok(match first_file.or(new.file.as_ref()) {
            Some(file) => ZooKeeperConfig::load(file, &LocalHost)?,
            None => container::load_as_zookeeper(&LocalHost)?,
        })
    }

    /// Checks the digest of the tree, and warns about whatever would change for clients.
    fn review(&self, data: &ServerData, old: &ZooKeeperConfig, new: &Config) -> Result<()> {
        check_digest(&data.mirror, self.ignores_digest)?;

        let findings = [
            review_state(&data.mirror, old, new)?,
            review_settings(&old.effective(), new),
            review_files(old, new),
            review_start(new, &old.ports()),
        ];
        findings.concat().iter().for_each(|finding| self.warn(&finding.text));
        Ok(())
    }

    /// Converts the data, and writes it to `member`. A rehearsal has no member, and only checks.
    fn convert(&self, data: ServerData, member: Option<NewMember>, new: &Config) -> Result<()> {
        let ServerData { mut mirror, accepted_epoch, .. } = data;
        let (changes, globals) = mirror.finish(accepted_epoch, feature_level(new))?;
        let records = changes.iter().filter_map(|(_, record)| record.clone());
        Machine::restore(records).context("the data is inconsistent")?;

        let Some(member) = member else {
            (self.print)(&format!("checked     {}; nothing was written", describe(&mirror)));
            return Ok(());
        };

        let chunks = changes.chunks(RECORDS_PER_WRITE);
        for chunk in (self.progress_bar)("writing", chunks.len() as u64).wrap_iter(chunks) {
            member.write(chunk)?;
        }
        seen_data::record(&member.state_dir(), mirror.last_zxid())?;
        member.finish(globals.cluster)?;

        (self.print)(&format!("imported    {}", describe(&mirror)));
        let ensemble = globals.cluster.context("the state has no cluster id")?;
        (self.print)(&format!("ensemble    {ensemble}, which must be the same on all members"));
        Ok(())
    }

    /// The data that an election among these servers would choose, with the highest accepted epoch
    /// of any of them.
    fn newest_server(&self, old: &ZooKeeperConfig) -> Result<ServerData> {
        let mut newest = None::<ServerData>;
        let mut accepted_epoch = 0;
        let mut ids = BTreeSet::new();

        for source in self.from {
            // A source is either a `zoo.cfg`, or one directory with both snapshots and logs.
            let server = (!source.is_dir()).then(|| ZooKeeperConfig::load(source, &LocalHost)).transpose()?;
            let (data_dir, log_dir) =
                server.as_ref().map_or((source, source), |server| (&server.data_dir, &server.log_dir));
            let data = self.read_stopped_server(server.as_ref(), data_dir, log_dir)?;
            ids.extend(
                fs::read_to_string(data_dir.join("myid")).unwrap_or_default().trim().parse::<MemberId>(),
            );
            accepted_epoch = accepted_epoch.max(data.accepted_epoch);

            let contradicts = |other: &ServerData| other.mirror.contradicts(&data.mirror);
            ensure!(
                self.ignores_digest || !newest.as_ref().is_some_and(contradicts),
                "{} has another tree at {} than an earlier --from: one of them lacks a log. \
                 --ignore-digest accepts this",
                source.display(),
                data.mirror.last_zxid()
            );

            let candidates = newest.into_iter().chain([data]);
            newest = candidates.max_by_key(|data| (data.current_epoch, data.mirror.last_zxid()));
        }

        if !self.is_rehearsal {
            self.check_quorum(old, &ids)?;
        }
        Ok(ServerData { accepted_epoch, ..newest.context("--from is missing")? })
    }

    /// The data in the member's own directories.
    fn own_server(&self, old: &ZooKeeperConfig) -> Result<ServerData> {
        ensure!(
            old.data_dir.join(DIRECTORY).exists(),
            "{} has no files of ZooKeeper: name its zoo.cfg with --from",
            old.data_dir.display()
        );
        self.read_stopped_server(Some(old), &old.data_dir, &old.log_dir)
    }

    /// Reads a server's files, and checks that they are complete. `server` is its `zoo.cfg`, if
    /// known.
    fn read_stopped_server(
        &self,
        server: Option<&ZooKeeperConfig>,
        data_dir: &Path,
        log_dir: &Path,
    ) -> Result<ServerData> {
        if !self.is_rehearsal {
            self.check_stopped(server, log_dir)?;
        }

        let data = self.read_server(data_dir, log_dir)?;
        if data.lacks_log {
            self.accept_risk(&format!(
                "{} has no log; check `dataLogDir`",
                log_dir.join(DIRECTORY).display()
            ))?;
        }
        if let Some(log) = &data.truncated_log {
            self.accept_risk(&format!(
                "{} is empty or ends within a record; if it is a copy, copy it again",
                log.display()
            ))?;
        }
        Ok(data)
    }

    /// Checks that the server is not running. ZooKeeper takes no lock. A search of open files
    /// misses a server of another user, and one that has not written since its start, so its port
    /// is probed too.
    fn check_stopped(&self, server: Option<&ZooKeeperConfig>, log_dir: &Path) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        if is_in_use(&log_dir.join(DIRECTORY)) {
            self.accept_risk(&format!("a process has a log in {} open; stop ZooKeeper", log_dir.display()))
        } else if let Some(address) = server.and_then(|server| runtime.block_on(running_at(server))) {
            self.accept_risk(&format!("a server answers at {address}; stop ZooKeeper"))
        } else {
            Ok(())
        }
    }

    /// Checks that every acknowledged write is on at least one of the servers `ids`.
    fn check_quorum(&self, old: &ZooKeeperConfig, ids: &BTreeSet<MemberId>) -> Result<()> {
        let voters: BTreeSet<MemberId> =
            old.servers.iter().filter(|(_, line)| !line.observer).map(|(id, _)| *id).collect();
        // With groups, weights or an oracle, a majority of the servers may lack a write.
        if let Some(key) = special_quorum_key(old.entries(), &voters)
            && !voters.is_subset(ids)
        {
            self.accept_risk(&format!(
                "with `{key}`, the files of all of {voters:?} are needed; repeat --from"
            ))
        } else if voters.len() > 1 && 2 * voters.intersection(ids).count() <= voters.len() {
            self.accept_risk(&format!(
                "by their `myid`, the servers {ids:?} are not a majority of {voters:?}; repeat --from"
            ))
        } else {
            Ok(())
        }
    }

    fn read_server(&self, data_dir: &Path, log_dir: &Path) -> Result<ServerData> {
        let with_progress = |path: &Path, file: File| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            (self.progress_bar)(&name, file.metadata().map_or(0, |metadata| metadata.len())).wrap_read(file)
        };
        let data = directory::load(data_dir, log_dir, with_progress)?;
        data.notes.iter().for_each(|note| self.warn(note));
        (self.print)(&format!("read        {}: {}", data_dir.display(), describe(&data.mirror)));
        Ok(data)
    }

    /// Fails because acknowledged writes may be missing, or only warns if the operator accepts
    /// that.
    fn accept_risk(&self, risk: &str) -> Result<()> {
        ensure!(
            self.accepts_data_loss || self.is_rehearsal,
            "acknowledged writes may be missing: {risk}, or add --accept-data-loss"
        );
        self.warn(&format!("acknowledged writes may be missing: {risk}"));
        Ok(())
    }

    fn warn(&self, text: &str) {
        (self.print)(&format!("warning     {text}"));
    }
}

/// Whether a process that this user can see has a file in this directory open.
fn is_in_use(directory: &Path) -> bool {
    let Ok(directory) = directory.canonicalize() else { return false };
    let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut open = list("/proc".into()).flat_map(|process| list(process.join("fd"))).flat_map(fs::read_link);
    open.any(|file| file.parent() == Some(&directory))
}
