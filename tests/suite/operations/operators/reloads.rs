//! Tests an operator's mistakes in the server lines, and follows the advice that each one causes.
//!
//! `make simulate SIMULATION=operator` makes the same mistakes in random orders.

use harness::load_check::check_load;
use harness::{Ensemble, EnsembleOptions, Load, assert_output, run_corral};

use super::server_lines::{read_config, start_some, wait_for_members};
use super::{create, exists, force_new_ensemble, wait_for_status};
use crate::starts::start_with;

const THREE: [usize; 3] = [1, 2, 3];

fn reload_with(ensemble: &mut Ensemble, id: usize, members: &[usize]) {
    ensemble.set_members(id, members);
    ensemble.reload(id);
}

/// In the file of member `id`, gives `moved` the address that is reserved for member 4.
fn take_spare_address(ensemble: &Ensemble, id: usize, moved: usize) {
    let line = format!("server.{moved}=");
    ensemble.set_config(id, &ensemble.config(id).replace(&line, "#old=").replace("#server.4=", &line));
}

#[test]
fn old_files_that_are_reloaded_before_the_first_start_leave_one_quorum() {
    let all = [1, 2, 3, 4, 5];
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(5).with_admin());
    all.into_iter().for_each(|id| start_with(&mut ensemble, id, if id <= 2 { &THREE } else { &all }));
    for id in [1, 2] {
        wait_for_status(&ensemble, id, &["the server lines differ", "same server lines, and reload"]);
    }

    [1, 2].into_iter().for_each(|id| reload_with(&mut ensemble, id, &all));
    wait_for_members(&mut ensemble, &all);
    assert_eq!(all.map(|id| ensemble.metric(id, "quorum_size")), [5; 5]);
    assert!(!all.iter().any(|id| ensemble.log(*id).contains("other voters in the same log entry")));
}

#[test]
fn wrong_address_stops_no_write_after_a_reload_or_a_restart() {
    let mut ensemble = start_some(4, &THREE);
    let leader = ensemble.wait_for_leader();
    let survivor = ensemble.follower();
    ensemble.kill(6 - leader - survivor);
    let addresses = [leader, survivor].map(|id| ensemble.address(id));
    let load = Load::start(&addresses, 2);
    let (correct, published) = (ensemble.config(leader), read_config(&ensemble, leader));

    take_spare_address(&ensemble, leader, survivor);
    ensemble.reload(leader);
    let kept = format!("for member {survivor}, which has not taken over its new address");
    wait_for_status(&ensemble, survivor, &[&kept, "correct the server line and reload"]);
    load.wait_for_progress(20);
    assert!(load.records().iter().all(|record| record.connections_lost == 0));

    ensemble.restart_with(leader, "");
    wait_for_status(&ensemble, leader, &[&kept, " leads."]);
    load.wait_for_progress(20);
    assert_eq!(read_config(&ensemble, leader), published);

    ensemble.set_config(leader, &correct);
    ensemble.reload(leader);
    harness::wait::until("the wrong address was forgotten", || {
        (!wait_for_status(&ensemble, leader, &[" leads."]).contains(&kept)).then_some(())
    });
    check_load(&addresses, &load.pause());
}

#[test]
fn removed_id_returns_at_a_new_address() {
    let mut ensemble = start_some(4, &THREE);
    ensemble.kill(3);
    [1, 2].into_iter().for_each(|id| reload_with(&mut ensemble, id, &[1, 2]));
    wait_for_members(&mut ensemble, &[1, 2]);

    ensemble.clear_data(3);
    for id in THREE {
        ensemble.set_members(id, &THREE);
        take_spare_address(&ensemble, id, 3);
    }
    ensemble.start_member(3);
    [1, 2].into_iter().for_each(|id| ensemble.reload(id));
    wait_for_members(&mut ensemble, &THREE);
}

#[test]
fn member_that_is_withdrawn_before_its_start_is_forgotten() {
    let mut ensemble = start_some(4, &THREE);
    THREE.into_iter().for_each(|id| reload_with(&mut ensemble, id, &[1, 2, 3, 4]));
    wait_for_status(&ensemble, 1, &["4 has not joined yet", "remove its server line and reload"]);

    THREE.into_iter().for_each(|id| reload_with(&mut ensemble, id, &THREE));
    ensemble.wait_for_verdict(1, &["status"], "healthy");
}

#[test]
fn status_names_each_obstacle_to_a_change_until_its_advice_has_completed_it() {
    let new = [1, 2, 4];
    let mut ensemble = start_some(4, &THREE);
    ensemble.kill(3);

    ensemble.set_members(1, &new);
    wait_for_status(&ensemble, 2, &["Member 1 has not reloaded its server lines", "Reload these members"]);
    ensemble.reload(1);
    wait_for_status(
        &ensemble,
        2,
        &["member 1 has 1,2,4; member 2 has 1,2,3", "same server lines, and reload"],
    );
    reload_with(&mut ensemble, 2, &new);
    wait_for_status(&ensemble, 2, &["the new voters [4] are not in sync", "with empty directories"]);
    start_with(&mut ensemble, 4, &new);
    wait_for_members(&mut ensemble, &new);
}

#[test]
fn change_that_would_cost_the_quorum_waits_for_the_voters_that_it_needs() {
    let mut ensemble = start_some(3, &THREE);
    ensemble.kill(3);
    for id in THREE {
        let demoted =
            |line: &str| format!("{line}{}\n", if line.starts_with("server.2=") { ":observer" } else { "" });
        ensemble.set_config(id, &String::from_iter(ensemble.config(id).lines().map(demoted)));
    }

    [1, 2].into_iter().for_each(|id| reload_with(&mut ensemble, id, &[1, 2]));
    wait_for_status(&ensemble, 1, &["only one voter", "Put the server line of a second voter back"]);
    [1, 2].into_iter().for_each(|id| reload_with(&mut ensemble, id, &THREE));
    wait_for_status(&ensemble, 1, &["the voters [3] are not in sync", "with their own data"]);
    ensemble.start_member(3);
    ensemble.wait_for_metric(1, "quorum_size", 2);
}

#[test]
fn line_that_a_reconfig_has_made_ineffective_is_reported_and_added_by_command() {
    let options =
        EnsembleOptions::members(4).with_admin().with_config_line("reconfigEnabled=true\nskipACL=yes");
    let mut ensemble = Ensemble::prepare(&options);
    THREE.into_iter().for_each(|id| start_with(&mut ensemble, id, &THREE));
    wait_for_members(&mut ensemble, &THREE);
    let add = |ensemble: &Ensemble, id: usize| {
        let line = ensemble.server_line(id, "participant");
        let (line, _client_address) = line.split_once(';').unwrap();
        let output = run_corral(&["member", "add", line, "--server", &ensemble.address(1).to_string()]);
        assert_output(&output, 0, &[]);
    };
    add(&ensemble, 3);

    let all = [1, 2, 3, 4];
    start_with(&mut ensemble, 4, &all);
    THREE.into_iter().for_each(|id| reload_with(&mut ensemble, id, &all));
    wait_for_status(&ensemble, 1, &["members 1,2,3,4, but after a reconfig", "corral member add LINE"]);
    add(&ensemble, 4);
    wait_for_members(&mut ensemble, &all);
}

#[test]
fn advice_after_a_forced_ensemble_keeps_its_new_writes() {
    let mut ensemble = start_some(3, &THREE);
    create(&ensemble, 1, "/before");
    ensemble.kill_all();
    force_new_ensemble(&ensemble, 1);
    ensemble.start_and_wait(1);
    create(&ensemble, 1, "/after");

    let status = wait_for_status(&ensemble, 1, &["has not joined yet", "with empty directories"]);
    assert!(!status.contains("Start the members that are down"), "{status}");
    for id in [2, 3] {
        ensemble.clear_data(id);
        ensemble.start_member(id);
    }
    wait_for_members(&mut ensemble, &THREE);
    assert!(THREE.iter().all(|id| exists(&ensemble, *id, "/before") && exists(&ensemble, *id, "/after")));
}
