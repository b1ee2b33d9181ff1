//! Replaces members, or removes and re-adds them, while clients send requests.

use std::time::Duration;

use fastrand::Rng;

use crate::{Ensemble, corral_command, wait};

/// Lines for the members' `zoo.cfg` that allow the super user to reconfigure the ensemble.
pub const RECONFIG_CONFIG_LINES: [&str; 2] = ["reconfigEnabled=true", SUPER_DIGEST];

const SUPER: &str = "digest:super:secret";
const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// Reconfigures the ensemble once and describes the change. All ordinary members run afterwards.
pub(super) fn reconfigure(ensemble: &mut Ensemble, rng: &mut Rng, id: usize) -> String {
    if rng.bool() { replace_member(ensemble, id) } else { remove_and_add(ensemble, rng, id) }
}

/// Kills a member and deletes its disk, then adds a new member with the same id at another address.
///
/// # Panics
/// If the ensemble does not accept the change in time.
pub fn replace_member(ensemble: &mut Ensemble, id: usize) -> String {
    ensemble.wait_until_recovered();
    ensemble.kill(id);
    ensemble.clear_data(id);

    // Corral does not use ZooKeeper's election port, so it is free for the new address.
    let text = ensemble.config(id);
    let prefix = format!("server.{id}=127.0.0.1:");
    let moved = text.lines().map(|line| {
        let ports = line.strip_prefix(&prefix).and_then(|ports| ports.split_once(':'));
        ports.map_or_else(|| line.to_owned(), |(peer, election)| format!("{prefix}{election}:{peer}"))
    });
    ensemble.set_config(id, &moved.map(|line| line + "\n").collect::<String>());

    let line = ensemble.server_line(id, "participant");
    run_member_command(ensemble, id, &["replace", &id.to_string(), &line]);
    ensemble.start_member(id);
    format!("member {id} was replaced")
}

/// Removes and stops a member. After a while it is restarted with its data and added again.
fn remove_and_add(ensemble: &mut Ensemble, rng: &mut Rng, id: usize) -> String {
    run_member_command(ensemble, id, &["remove", &id.to_string()]);
    ensemble.stop(id);

    let millis = rng.u64(0..=3_000);
    std::thread::sleep(Duration::from_millis(millis));

    // The member must run, because it has to be in sync before it can become a voter.
    ensemble.start_member(id);
    let line = ensemble.server_line(id, "participant");
    run_member_command(ensemble, id, &["add", &line]);
    format!("member {id} was removed for {millis} ms")
}

/// Runs `corral member` through each of the other members in turn until it succeeds.
///
/// # Panics
/// If it does not succeed in time.
fn run_member_command(ensemble: &Ensemble, excluded: usize, arguments: &[&str]) {
    let mut stderr = String::new();
    let result = wait::within(wait::TIMEOUT, || {
        ensemble.ids().filter(|id| *id != excluded && ensemble.pid(*id).is_some()).find_map(|member| {
            let mut command = corral_command(&["member", "--server", &ensemble.address(member).to_string()]);
            command.args(arguments);
            let command_output = command.env("CORRAL_AUTH", SUPER).output().expect("run corral member");
            stderr = String::from_utf8_lossy(&command_output.stderr).into_owned();
            command_output.status.success().then_some(())
        })
    });

    assert!(result.is_some(), "`corral member {}` failed: {stderr}", arguments.join(" "));
}
