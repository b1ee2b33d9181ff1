//! Runs the main loop of a member that follows ZooKeeper, until it takes over or joins a takeover.
//!
//! Another thread, the [`Follower`], keeps a copy of ZooKeeper's state in memory: the *mirror*.
//! Each step of the loop does three things:
//!
//! 1. If the operator has *armed* the member, so that it takes over when ZooKeeper stops, the step
//!    advances the [proof](super::proof) that the mirror has ZooKeeper's last commit.
//! 2. It answers the operator's request, if there is one.
//! 3. It writes the mirror's latest changes to a staging directory. The same changes also build the
//!    state in memory, so that little work is left when ZooKeeper stops and clients are waiting.
//!
//! The loop ends when the member *takes over*, which makes the staged copy its data, or *joins*
//! members that have done so, and gets its data from their leader.
use std::io::ErrorKind;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, anyhow, ensure};
use machine::{Machine, MachineBuilder};
use node_config::ListenAddress;
use node_server::server::Server;
use parking_lot::Mutex;
use proto::ClusterId;
use storage::offline::{DataDirs, NewMember};
use zookeeper_data::convert::epoch_of;
use zookeeper_data::later_writes::end_of_epoch;

use super::attempt::Attempt;
use super::follower::{Follower, Progress};
use super::old_ensemble::OldEnsemble;
use super::proof::{Decision, Event};
use super::status::{STATUS_INTERVAL, Status};
use super::takeover_search::Sighting;
use super::{inspection, takeover_search};
use crate::process::Process;
use crate::record::{Consent, MigrationRecord, Origin};
use crate::report::{Phase, Report, Request};
use crate::review::finding::FindingKind;
use crate::review::{describe, feature_level, review_state};
use crate::seen_data;

/// Pause between two steps. An armed member also asks the leader this often whether the mirror is
/// complete.
const STEP: Duration = Duration::from_millis(5);

/// Pause between two steps while the member is not armed and nothing has changed.
const IDLE_STEP: Duration = Duration::from_millis(20);

/// How many records are converted at a time. The follower waits for the lock meanwhile.
const RECORDS_PER_STEP: usize = 8_192;

/// How long after a takeover the mirror is freed. Freeing it earlier would take CPU time from
/// reconnecting clients.
const FREE_DELAY: Duration = Duration::from_secs(5);

/// How the member gets its data.
enum Outcome {
    /// From its own mirror.
    TakeOver,
    /// From the leader of this ensemble.
    Join(ClusterId),
}

struct Supervisor<'a> {
    process: Process<'a>,
    /// The ensemble to follow; `None` for a member that only joins.
    old: Option<Arc<OldEnsemble>>,
    /// Whether to accept a tree that differs from the leader's digest.
    ignores_digest: bool,
    /// Exists while the member is armed.
    attempt: Option<Attempt>,
    status: Status,
}

/// Returns when the member has data and a free client port, or must stop. After a takeover it also
/// returns the state, because clients would otherwise wait while a million znodes are read from
/// disk.
pub(crate) fn run(
    process: Process<'_>,
    old: Option<OldEnsemble>,
    ignores_digest: bool,
) -> Result<Option<Machine>> {
    // Load the server's files up front. After the switch, an unusable file would be an outage.
    let probe = Server::prepare(process.config)?;

    // The copy on disk, and the same state in memory.
    let mut member = NewMember::create(&process.config.consensus)?;
    let mut builder = MachineBuilder::default();

    let old = old.map(Arc::new);
    let shared = Arc::new(Mutex::new(Progress::default()));
    shared.lock().servers.clone_from(&process.record.old_servers);
    let follower = old.clone().map(|old| Follower::spawn(old, &process, shared.clone())).transpose()?;
    let search = process.runtime.spawn(takeover_search::run(probe, shared.clone()));

    let status = Status::new(&process);
    let mut supervisor = Supervisor { process, old, ignores_digest, attempt: None, status };
    while !(supervisor.process.is_stopped)() {
        if follower.as_ref().is_some_and(thread::JoinHandle::is_finished) {
            let error = follower.and_then(|follower| follower.join().ok());
            return Err(error.unwrap_or_else(|| anyhow!("the follower has failed")));
        }

        // A new snapshot invalidates everything written so far.
        let mut progress = shared.lock();
        if std::mem::take(&mut progress.is_replaced) {
            drop(member);
            member = NewMember::create(&supervisor.process.config.consensus)?;
            builder = MachineBuilder::default();
        }

        let changes = progress.mirror.as_mut().map(|mirror| mirror.take_changes(RECORDS_PER_STEP));
        let changes = changes.unwrap_or_default();
        // A full batch means that the copy on disk is still catching up with the mirror.
        let is_copying = changes.len() == RECORDS_PER_STEP;
        let was_armed = supervisor.attempt.is_some();

        if let Some(outcome) = supervisor.step(&mut progress, is_copying, &member)? {
            member.write(&changes)?;
            builder.write(changes);
            search.abort();
            return supervisor.finish(&outcome, &mut progress, member, builder);
        }

        drop(progress);
        member.write(&changes)?;
        let pause = if was_armed || !changes.is_empty() { STEP } else { IDLE_STEP };
        builder.write(changes);
        if !is_copying {
            thread::sleep(pause);
        }
    }
    Ok(None)
}

impl Supervisor<'_> {
    /// Processes the follower's events and the operator's request. Returns an outcome once the
    /// member can get its data.
    fn step(
        &mut self,
        progress: &mut Progress,
        is_copying: bool,
        member: &NewMember,
    ) -> Result<Option<Outcome>> {
        let events = std::mem::take(&mut progress.events);

        // The record must know ZooKeeper's current servers and epoch.
        if events.contains(&Event::LeaderFound) || progress.servers != self.process.record.old_servers {
            self.process.update(|record| {
                record.old_servers.clone_from(&progress.servers);
                if events.contains(&Event::LeaderFound) {
                    record.record_handshake(progress.epoch);
                }
            })?;
        }

        // Advance the proof, and look for the takeover of another member.
        let armed = self.attempt.as_mut().zip(progress.mirror.as_ref());
        let result = armed.map(|(attempt, mirror)| attempt.advance(&events, mirror));
        let has_failed = matches!(result, Some(Err(_)));
        if let Some(Err(reason)) = &result {
            self.refuse(reason);
        }
        let decision = result.and_then(Result::ok);
        if decision == Some(Decision::TakeOver) {
            return Ok(Some(Outcome::TakeOver));
        }
        if let Some(outcome) = self.find_takeover(progress) {
            return Ok(Some(outcome));
        }

        let request = self.process.control.open_request();
        if let Some(request) = &request {
            self.handle(request, progress, is_copying, member)?;
        }
        progress.is_drained.store(decision == Some(Decision::Drained), Ordering::Relaxed);
        if let Some(connection) = &mut progress.connection {
            connection.send_barrier(if self.attempt.is_some() { STEP } else { STATUS_INTERVAL });
        }

        let phase = self.phase(decision, progress, is_copying);
        self.status.update(
            &self.process,
            phase,
            progress,
            self.attempt.as_ref(),
            has_failed || request.is_some(),
        );
        if request.is_some() {
            self.process.control.answer(&self.status.report)?;
        }
        Ok(None)
    }

    fn phase(&self, decision: Option<Decision>, progress: &Progress, is_copying: bool) -> Phase {
        if self.attempt.is_some() {
            match decision {
                Some(Decision::Drained) => Phase::Drained,
                Some(Decision::Deciding) => Phase::Deciding,
                _ => Phase::Ready,
            }
        } else if self.old.is_none() {
            Phase::Waiting
        } else if progress.is_receiving_snapshot || is_copying {
            Phase::Copying
        } else if progress.is_following() {
            Phase::Following
        } else {
            Phase::Searching
        }
    }

    /// Acts on a request of the operator.
    fn handle(
        &mut self,
        request: &Request,
        progress: &Progress,
        is_copying: bool,
        member: &NewMember,
    ) -> Result<()> {
        match *request {
            // An armed member skips the review, which would delay its proof.
            Request::Check { .. } | Request::Switch { .. } if self.attempt.is_some() => {}
            Request::Check { ignores_digest } => {
                let ignores_digest = ignores_digest || self.ignores_digest;
                self.status.report.findings.clear();
                // The same steps as for a switch, but the attempt is dropped.
                let reviewed = self.review(progress, is_copying);
                if let Err(reason) =
                    reviewed.and_then(|()| Attempt::begin(progress, ignores_digest, self.process.runtime))
                {
                    self.status.report.findings.push(FindingKind::Change.with(reason.to_string()));
                }
            }
            Request::Switch { ignores_digest } => {
                let ignores_digest = ignores_digest || self.ignores_digest;
                // Whatever is flushed here does not lengthen the clients' pause at the switch.
                member.flush()?;
                let reviewed = self.review(progress, is_copying);
                match reviewed.and_then(|()| Attempt::begin(progress, ignores_digest, self.process.runtime)) {
                    Ok(attempt) => {
                        self.process.update(|record| record.consent = Consent::Given)?;
                        self.attempt = Some(attempt);
                        self.status.report.refusal = None;
                    }
                    Err(reason) => self.refuse(&reason),
                }
            }
            Request::Cancel => {
                self.attempt = None;
                self.process.update(|record| record.cancel(progress.is_following()))?;
            }
            Request::Join => self.process.update(MigrationRecord::give_consent)?,
            // These concern only a member that has data.
            Request::Retire | Request::Release | Request::Resume | Request::Discard(_) => {}
        }
        Ok(())
    }

    /// Compares ZooKeeper's settings and tree with this member's configuration again. The tree may
    /// have been changing for days since it was copied.
    fn review(&mut self, progress: &Progress, is_copying: bool) -> Result<()> {
        let old = self.old.as_ref().context("this member does not follow: set `corral.migrateFrom`")?;
        let mirror =
            progress.mirror.as_ref().filter(|_| !is_copying).context("the tree is not copied yet")?;
        ensure!(progress.is_following(), "this member has no connection to ZooKeeper's leader");

        let Process { config, runtime, .. } = self.process;
        let of_servers =
            inspection::inspect(&progress.servers, progress.publishes_client_ports, &old.config, config);
        self.status.report.findings =
            [runtime.block_on(of_servers), review_state(mirror, &old.config, config)?].concat();
        Ok(())
    }

    /// Disarms the member, and reports why it does not switch.
    fn refuse(&mut self, reason: &anyhow::Error) {
        (self.process.print)(&format!("no switch   {reason}"));
        self.attempt = None;
        self.status.report.refusal = Some(reason.to_string());
    }

    /// Decides whether to join the takeover of another member.
    fn find_takeover(&self, progress: &Progress) -> Option<Outcome> {
        let others = match progress.sighting.as_ref()? {
            Sighting::Members(others) => others,
            // That member is its own majority, and serves with or without this one.
            Sighting::Forced(cluster) => return Some(Outcome::Join(*cluster)),
            Sighting::ZooKeeper(_) => return None,
        };

        let Process { config, record, .. } = &self.process;
        let mut record = record.clone();
        // An operator who runs `corral serve` wants the member to join.
        if self.old.is_none() {
            record.give_consent();
        }
        let cluster = record.ensemble_to_join(others, config.consensus.voters().len())?;

        // A member with the same state needs no snapshot, and can vote at once. It has never been
        // part of that ensemble, because its mirror is older.
        let copy = progress.mirror.as_ref().zip(progress.connection.as_ref());
        let own_cluster =
            copy.and_then(|(mirror, connection)| mirror.cluster_id(connection.epoch, feature_level(config)));
        Some(if own_cluster == Some(cluster) { Outcome::TakeOver } else { Outcome::Join(cluster) })
    }

    /// Gives the member its data: its own copy after a takeover, or an empty log after a join.
    fn finish(
        mut self,
        outcome: &Outcome,
        progress: &mut Progress,
        member: NewMember,
        builder: MachineBuilder,
    ) -> Result<Option<Machine>> {
        let now = UNIX_EPOCH + Duration::from_millis(runtime::wall().try_into().unwrap_or_default());
        let at = humantime::format_rfc3339_seconds(now).to_string();
        let process = &mut self.process;
        progress.has_ended = true;

        let state = match *outcome {
            Outcome::TakeOver => take_over(process, progress, member, builder, at)?,
            Outcome::Join(cluster) => {
                join(process, progress, member, cluster, at)?;
                None
            }
        };

        process.control.publish(&Report::new(process.config, Phase::Starting));
        wait_for_client_port(process);
        Ok(state)
    }
}

/// Makes the mirror the member's data, at the time `at`. Returns the state, if it could be built in
/// memory.
fn take_over(
    process: &mut Process<'_>,
    progress: &mut Progress,
    member: NewMember,
    mut builder: MachineBuilder,
    at: String,
) -> Result<Option<Machine>> {
    let (mut mirror, connection) =
        progress.mirror.take().zip(progress.connection.take()).context("there is no copy")?;
    let (changes, globals) = mirror.finish(connection.epoch, feature_level(process.config))?;
    member.write(&changes)?;
    builder.write(changes);

    let cluster = globals.cluster.map_or(0, ClusterId::get);
    let zxid = Some(mirror.last_zxid().get());
    process.update(|record| record.set_origin(Origin { cluster, zxid, at }))?;
    // The leader's log may end with proposals that it has never committed, so ZooKeeper's files
    // count as seen up to the end of the epoch.
    seen_data::record(&member.state_dir(), end_of_epoch(connection.epoch))?;
    member.finish(globals.cluster)?;
    (process.print)(&format!("taken over  {}. Never start ZooKeeper with its old data", describe(&mirror)));

    thread::spawn(move || {
        thread::sleep(FREE_DELAY);
        drop(mirror);
    });
    // If this fails, the start reads the state from disk and reports the problem.
    Ok(builder.finish().ok())
}

/// Gives the member an empty log for the ensemble `cluster`, at the time `at`.
fn join(
    process: &mut Process<'_>,
    progress: &Progress,
    member: NewMember,
    cluster: ClusterId,
    at: String,
) -> Result<()> {
    process.update(|record| record.set_origin(Origin { cluster: cluster.get(), zxid: None, at }))?;
    member.join(cluster)?;

    let seen = end_of_epoch(epoch_of(cluster).max(progress.epoch));
    seen_data::record(&DataDirs::of(&process.config.consensus).state, seen)?;
    (process.print)(&format!("joined      the ensemble {cluster}, whose leader sends the data"));
    Ok(())
}

/// Waits until the client port is free. It may still belong to a ZooKeeper server that has not
/// exited yet.
fn wait_for_client_port(process: &Process<'_>) {
    let listen =
        process.config.client_listen.as_ref().or_else(|| process.config.tls.as_ref()?.listen.as_ref());
    let Some(ListenAddress { host, port }) = listen else { return };
    let is_used =
        || TcpListener::bind((host.as_str(), *port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    if is_used() {
        (process.print)(&format!("waiting     port {port} is in use: stop ZooKeeper on this host"));
    }
    while !(process.is_stopped)() && is_used() {
        thread::sleep(STEP);
    }
}
