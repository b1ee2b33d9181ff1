//! Decides at each start of a member whether it serves, follows ZooKeeper, or waits.
//!
//! The decision depends on the member's data, and on the record in `dataDir/migration`:
//!
//! | the member | what it does |
//! |---|---|
//! | is in no migration | completes a pending `corral import`, if any, and serves |
//! | has no data, or is to discard it | follows ZooKeeper until the switch ([`follow`]) |
//! | has data from the migration | serves, and watches ZooKeeper's addresses ([`Supervision`]) |
//! | has *retired*: stopped serving for a rollback | exports its state ([`retirement`]) |
use std::path::{self, Path};

use anyhow::{Result, ensure};
use machine::Machine;
use node_config::{Config, LocalHost, ZooKeeperConfig};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::control::Control;
use super::follow::{self, OldEnsemble};
use super::process::{Print, Process};
use super::report::{Phase, Report};
use super::{Supervision, export, import, retirement, seen_data};

/// The ensemble that a member without data follows.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The configuration of one of its servers.
    pub zoo_cfg: &'a Path,
    /// Whether to switch even if the tree differs from the leader's digest.
    pub ignores_digest: bool,
}

/// What the process of a member does next.
pub enum Prepared {
    /// It starts the member.
    Serve {
        /// Present if the member has migrated.
        supervision: Option<Box<Supervision>>,
        /// The state, if the member has just taken over.
        in_memory: Option<Box<Machine>>,
    },
    /// It restarts with the same command line.
    Restart,
    /// It exits, because it has received SIGTERM.
    Stop,
}

/// Prepares a member for its start.
///
/// Returns at once if the member can serve. A member without data follows `source`. If it has
/// followed before, it never bootstraps an ensemble, because ZooKeeper's clients would find an
/// empty tree there.
///
/// # Errors
/// The configuration cannot be followed, the member has data from before the migration, or the disk
/// fails.
pub fn prepare(
    config: &Config,
    source: Option<Source<'_>>,
    runtime: &Runtime,
    print: Print,
) -> Result<Prepared> {
    let from = source.map(|source| source.zoo_cfg);
    let ignores_digest = source.is_some_and(|source| source.ignores_digest);
    let control = Control::of(config);

    // Without a live migration, only an import can be pending.
    let has_foreign_data = control.data.exist() && !control.has_begun();
    if from.is_none() && (has_foreign_data || !control.directory.exists()) {
        seen_data::check(config)?;
        return import::deferred::complete(config, runtime, print);
    }
    ensure!(
        !has_foreign_data,
        "member {} has data in {} and {} that is not from this migration. To follow ZooKeeper, move both \
         directories away. To serve that data, remove `corral.migrateFrom` and run `corral serve`",
        config.member,
        control.data.log.display(),
        control.data.state.display()
    );

    let mut record = control.record()?;
    let will_follow = !control.data.exist() || record.discards_data;
    let load = |from| OldEnsemble::new(ZooKeeperConfig::load(from, &LocalHost)?, config.member);
    // Load this before the directory is created, so that a configuration that cannot be followed
    // leaves no trace.
    let old = from.filter(|_| will_follow).map(load).transpose()?;
    let lock = control.lock()?;

    let serve = |in_memory: Option<Machine>| {
        let control = Control::of(config);
        let report = Report::new(config, Phase::Starting);
        let supervision =
            Supervision { record: control.record()?, control, report, _lock: lock.try_clone()? };
        Ok(Prepared::Serve { supervision: Some(Box::new(supervision)), in_memory: in_memory.map(Box::new) })
    };

    // A member that has migrated and is not retired serves.
    if !will_follow && !record.is_retired {
        seen_data::check(config)?;
        return serve(None);
    }

    // A member that is about to follow starts from scratch.
    if record.discards_data {
        for directory in control.data.vacate()? {
            print(&format!("discarded   {} is no longer used", directory.display()));
        }
    }
    if will_follow {
        record.discards_data = false;
        record.is_retired = false;
        record.origin = None;
        record.from = from.map(path::absolute).transpose()?.unwrap_or(record.from);
        control.save(&record)?;
        export::delete_retired_snapshot(&control)?;
    }

    // PID 1 in a container ignores signals for which it has no handler.
    let mut terminate = runtime.block_on(async { signal(SignalKind::terminate()) })?;
    let stopped = runtime.spawn(async move { terminate.recv().await });
    let is_stopped = &|| stopped.is_finished();

    let process = Process { config, control: &control, record, runtime, print, is_stopped };
    let result = if will_follow {
        follow::run(process, old, ignores_digest)
    } else {
        retirement::run(process).map(|()| None)
    };

    if let Err(error) = &result {
        control.publish(&Report { refusal: Some(format!("{error:#}")), ..Report::default() });
    }

    // Only a takeover returns a state. After a join or a retirement, the process restarts.
    let state = result?;
    if is_stopped() {
        Ok(Prepared::Stop)
    } else if state.is_some() {
        serve(state)
    } else {
        Ok(Prepared::Restart)
    }
}
