//! Tests how members start after common faults and mistakes with their disks and configurations.
//!
//! A *single server* is a member that runs without server lines, and so forms an ensemble of its
//! own. `tree` waits until a member serves, and returns the children of its root.

mod replay;

use std::fs;

use harness::{Ensemble, EnsembleOptions, accepts_sessions, output_text, run_corral, wait};

use crate::copies::{copy, create, tree};

const ALL: [usize; 3] = [1, 2, 3];

/// Starts a member whose configuration lists only these members.
pub(crate) fn start_with(ensemble: &mut Ensemble, id: usize, members: &[usize]) {
    ensemble.set_members(id, members);
    ensemble.start_member(id);
}

/// Runs a member once without server lines. A client reads, and may create a znode.
fn run_alone(ensemble: &mut Ensemble, id: usize, path: Option<&str>) {
    start_with(ensemble, id, &[]);
    tree(ensemble, id);
    if let Some(path) = path {
        create(ensemble, id, path);
    }
    ensemble.stop(id);
    ensemble.set_members(id, &ALL);
}

/// Waits until a member's log, `corral status` and `corral health` all contain these parts.
#[track_caller]
pub(crate) fn wait_for_cause(ensemble: &Ensemble, id: usize, parts: &[&str]) {
    ensemble.wait_for_line(id, parts);
    let address = ensemble.address(id).to_string();
    for command in [["status", "--server", &address], ["health", "--in-sync", &address]] {
        wait::for_text(parts, || {
            Vec::from_iter(output_text(&run_corral(&command)).split_whitespace()).join(" ")
        });
    }
}

#[test]
fn three_single_servers_without_writes_become_one_ensemble() {
    for has_ids in [true, false] {
        let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3));
        for id in ALL {
            let myid = ensemble.data_dir(id).join("myid");
            if !has_ids {
                fs::remove_file(&myid).unwrap();
            }
            run_alone(&mut ensemble, id, None);
            fs::write(myid, id.to_string()).unwrap();
        }

        ensemble.ids().for_each(|id| ensemble.start_member(id));
        create(&ensemble, 1, "/lock");
        assert_eq!(ALL.map(|id| tree(&ensemble, id)), [["lock"]; 3]);
    }
}

#[test]
fn single_servers_with_writes_wait_until_the_operator_chooses() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3).with_admin());
    run_alone(&mut ensemble, 1, Some("/one"));
    run_alone(&mut ensemble, 2, Some("/two"));

    ensemble.start_member(1);
    wait_for_cause(&ensemble, 1, &["server.2 and server.3 have not responded", "growing into an ensemble"]);
    ensemble.start_member(2);
    wait_for_cause(&ensemble, 1, &["server.2 has the data of another ensemble", "choose the data to keep"]);
    ensemble.start_member(3);
    wait_for_cause(&ensemble, 3, &["another ensemble"]);
    assert!(!ALL.iter().any(|id| accepts_sessions(ensemble.address(*id))));

    // The operator keeps member 2's data by emptying member 1.
    ensemble.stop(1);
    ensemble.clear_data(1);
    ensemble.start_member(1);
    assert_eq!(ALL.map(|id| tree(&ensemble, id)), [["two"]; 3]);
}

#[test]
fn emptied_ensemble_begins_again_although_a_new_member_has_met_an_old_one() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    create(&ensemble, 1, "/old");

    let last = ensemble.wait_for_leader();
    let [first, second] = ensemble.others(last)[..] else { unreachable!() };
    for id in [first, second] {
        ensemble.kill(id);
        ensemble.clear_data(id);
    }
    ensemble.start_member(first);
    wait_for_cause(&ensemble, first, &["cannot vote until it has reached all voters"]);

    ensemble.kill(last);
    ensemble.clear_data(last);
    ensemble.start_all();
    assert!(ALL.iter().all(|id| tree(&ensemble, *id).is_empty()));
}

#[test]
fn member_returns_to_its_own_volume_again_and_again() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    let data = ensemble.data_dir(3);
    let volume = ensemble.directory(3).join("volume");

    for round in 1..=2 {
        ensemble.stop(3);
        copy(&data, &volume);
        ensemble.clear_data(3);
        ensemble.start_member(3);
        create(&ensemble, 3, &format!("/{round}"));

        ensemble.stop(3);
        copy(&volume, &data);
        ensemble.start_member(3);
        assert_eq!(tree(&ensemble, 3).len(), round);
        ensemble.wait_until_recovered();
    }

    wait::until("both directories were moved aside", || {
        (ensemble.log(3).matches("was moved aside").count() == 2).then_some(())
    });
    ensemble.wait_for_metric(3, "corral_histories_aside", 0);
    let directories = ["/3/data/log.aside-", "/3/data/state.aside-"];
    wait::for_text(&directories, || ensemble.ask(1, &["status"]).to_string());
}

#[test]
fn majority_that_has_started_without_its_volumes_serves_again_with_them() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3));
    create(&ensemble, 1, "/kept");

    let volumes = [2, 3].map(|id| (id, ensemble.directory(id).join("volume")));
    for (id, volume) in &volumes {
        ensemble.stop(*id);
        copy(&ensemble.data_dir(*id), volume);
        ensemble.clear_data(*id);
    }
    [2, 3].into_iter().for_each(|id| ensemble.start_member(id));
    [2, 3].into_iter().for_each(|id| ensemble.wait_for_line(id, &["has lost its logs"]));

    for (id, volume) in &volumes {
        ensemble.stop(*id);
        copy(volume, &ensemble.data_dir(*id));
    }
    ensemble.start_all();
    assert_eq!(ALL.map(|id| tree(&ensemble, id)), [["kept"]; 3]);
}

#[test]
fn first_of_two_rebuilt_hosts_serves_without_its_vote() {
    let options = EnsembleOptions::members(5).with_admin().with_config_line("snapCount=10\ncorral.logKeep=1");
    let mut ensemble = Ensemble::start(&options);
    (0..15).for_each(|number| _ = create(&ensemble, 1, &format!("/{number}")));

    for id in [4, 5] {
        ensemble.kill(id);
        ensemble.clear_data(id);
    }

    ensemble.start_member(4);
    create(&ensemble, 4, "/new");
    assert_eq!(tree(&ensemble, 4).len(), 16);
    wait_for_cause(&ensemble, 4, &["server.5 has not responded"]);
    ensemble.wait_for_metric(ensemble.wait_for_leader(), "synced_followers", 2);

    ensemble.start_member(5);
    ensemble.wait_until_recovered();
}

#[test]
fn stray_single_server_and_an_empty_member_do_not_displace_the_last_real_one() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3));
    create(&ensemble, 1, "/real");
    ensemble.stop_all();
    [2, 3].into_iter().for_each(|id| ensemble.clear_data(id));
    run_alone(&mut ensemble, 3, Some("/stray"));

    [2, 3].into_iter().for_each(|id| ensemble.start_member(id));
    ensemble.wait_for_line(3, &["its new voters: server.1 has not responded"]);
    assert!(!accepts_sessions(ensemble.address(3)));

    ensemble.start_member(1);
    [1, 3].into_iter().for_each(|id| ensemble.wait_for_line(id, &["the data of another ensemble"]));
    assert!(!ALL.iter().any(|id| accepts_sessions(ensemble.address(*id))));
}

#[test]
fn status_says_that_a_member_with_its_second_new_disk_runs() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    create(&ensemble, 1, "/real");

    for replaced in [&[2][..], &[2, 3]] {
        ensemble.wait_until_serving();
        ensemble.wait_until_recovered();
        replaced.iter().for_each(|id| ensemble.kill(*id));
        replaced.iter().for_each(|id| ensemble.clear_data(*id));
        replaced.iter().for_each(|id| ensemble.start_member(*id));
    }

    wait::until("the status gave the reason", || {
        let status = ensemble.ask(1, &["status"]).to_string();
        (status.contains("its disk is new")
            && !status.contains("is not responding")
            && !status.contains("is unreachable"))
        .then_some(())
    });
}
