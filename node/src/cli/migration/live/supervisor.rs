//! Writes the mirror to disk while it changes, until the switch is proved.
use std::io::ErrorKind;
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use consensus::offline::NewMember;
use node::config::{Config, ListenAddress, ZooKeeperConfig};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::control::Control;
use super::follower::{Follower, Progress};
use super::old_ensemble::OldEnsemble;
use super::status::{STATUS_INTERVAL, StatusLine};
use super::switch::SwitchProof;
use crate::cli::migration::review::{describe, feature_level, requirements};
use crate::cli::output::print;

/// Pause between two steps, and between two barriers before the switch.
const STEP: Duration = Duration::from_millis(5);

/// Records that are converted while the follower waits for the lock.
const RECORDS_PER_STEP: usize = 8_192;

/// Follows ZooKeeper, and returns when the member has its final data and a free client port.
pub(super) fn run_until_takeover(
    old: ZooKeeperConfig,
    new: &Config,
    control: &Control,
    ignores_digest: bool,
) -> Result<()> {
    let (old, runtime) = (Arc::new(OldEnsemble::new(old, new.member)?), Runtime::new()?);
    let progress = Arc::new(Mutex::new(Progress { voters: old.voters("")?, ..Progress::default() }));
    let mut member = NewMember::create(&new.consensus)?;
    // The first process of a container ignores signals that it does not handle.
    let stopped = runtime.spawn(async { signal(SignalKind::terminate()).ok()?.recv().await });
    let follower = Follower {
        old: old.clone(),
        new: new.clone(),
        progress: progress.clone(),
        runtime: runtime.handle().clone(),
    };
    let follower = thread::spawn(|| follower.run());
    // The follower uses it until the process ends.
    let runtime = Box::leak(Box::new(runtime));
    print(format_args!(
        "starting    as observer {}. To go back, stop this command: ZooKeeper is not changed",
        old.observer_id
    ));

    let (client_port, requirements) = (old.config.client_port(), requirements(&old.config, new));
    let mut proof = SwitchProof::new(runtime.handle().clone(), client_port, requirements, ignores_digest);
    let mut status = StatusLine::new(control);
    loop {
        ensure!(!stopped.is_finished(), "stopped before the switch: ZooKeeper still has the data");
        if follower.is_finished() {
            return Err(follower.join().unwrap_or_else(|_| anyhow!("the follower has failed")));
        }
        let mut progress = progress.lock();
        if std::mem::take(&mut progress.is_replaced) {
            drop(member);
            member = NewMember::create(&new.consensus)?;
        }
        let changes =
            progress.mirror.as_mut().map(|mirror| mirror.take_changes(RECORDS_PER_STEP)).unwrap_or_default();
        let is_copying = changes.len() == RECORDS_PER_STEP;
        let is_wanted = control.wants_switch();
        if let Some(connection) = &mut progress.connection {
            connection.send_barrier(if is_wanted { STEP } else { STATUS_INTERVAL });
        }
        match proof.advance(is_wanted, &progress, is_copying) {
            Ok(true) => {
                member.write(&changes)?;
                take_over(&mut progress, member, new, control)?;
                return wait_for_client_port(new, || stopped.is_finished());
            }
            Ok(false) => status.update(&progress, is_copying, proof.advice())?,
            Err(reason) => {
                status.refuse(&reason)?;
                control.withdraw_switch()?;
            }
        }
        drop(progress);
        member.write(&changes)?;
        if !is_copying {
            thread::sleep(STEP);
        }
    }
}

fn take_over(progress: &mut Progress, member: NewMember, new: &Config, control: &Control) -> Result<()> {
    let mirror = progress.mirror.as_mut().context("there is no copy")?;
    let (changes, globals) = mirror.finish(progress.epoch, feature_level(new))?;
    member.write(&changes)?;
    control.mark_taken_over()?;
    member.finish(globals.cluster)?;
    print(format_args!("taken over  {}", describe(mirror)));
    print("            Never start ZooKeeper with its old data again. To go back, use `corral export`");
    Ok(())
}

/// The member may take over the port of a ZooKeeper server that has not ended yet.
fn wait_for_client_port(new: &Config, is_stopped: impl Fn() -> bool) -> Result<()> {
    let listen = new.client_listen.as_ref().or_else(|| new.tls.as_ref()?.listen.as_ref());
    let Some(ListenAddress { host, port }) = listen else { return Ok(()) };
    let is_used =
        || TcpListener::bind((host.as_str(), *port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    if is_used() {
        print(format_args!("waiting     port {port} is in use: stop ZooKeeper on this host"));
    }
    while !is_stopped() && is_used() {
        thread::sleep(STEP);
    }
    ensure!(
        !is_stopped(),
        "stopped after the switch: this member has the data, and serves at its next start"
    );
    Ok(())
}
