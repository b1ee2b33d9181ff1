//! Tests membership changes made by editing the server lines, with rolling restarts or reloads.
//!
//! The *server lines* are the `server.N=…` lines of `zoo.cfg`. `start_with` starts a member whose
//! file lists only the given ids. The ensemble *publishes* its members in `/zookeeper/config`.

use std::fs;
use std::process::Command;

use harness::certificates::Certificates;
use harness::connection::ConnectRequest;
use harness::load_check::check_load;
use harness::op::flags::EPHEMERAL;
use harness::{
    Connection, Ensemble, EnsembleOptions, Load, Op, accepts_sessions, assert_output, run_corral, wait,
};

use super::{TIMEOUT_MS, create, exists, force_new_ensemble};
use crate::starts::start_with;

/// Writes that every session must complete before and after a change.
const WRITES_PER_PHASE: u64 = 5;

/// Prepares `all` members, starts those in `members`, and waits until they may vote.
pub(super) fn start_some(all: usize, members: &[usize]) -> Ensemble {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(all).with_admin());
    members.iter().for_each(|id| start_with(&mut ensemble, *id, members));
    wait_for_members(&mut ensemble, members);
    ensemble
}

#[track_caller]
fn restart_with(ensemble: &mut Ensemble, id: usize, members: &[usize]) {
    ensemble.stop(id);
    start_with(ensemble, id, members);
    assert!(ensemble.wait_until_serving_or_exited(id), "{}", ensemble.log(id));
}

/// Reads `/zookeeper/config`. Returns `None` if the member does not serve, as during an election.
pub(super) fn read_config(ensemble: &Ensemble, id: usize) -> Option<String> {
    let request = ConnectRequest::new(5_000);
    let (mut client, _) = Connection::try_connect(ensemble.address(id), &request, wait::TIMEOUT).ok()?;
    let reply = client.try_call(&Op::get_data("/zookeeper/config", false))?;
    Some(String::from_utf8(reply.data().0?.to_vec()).unwrap())
}

/// The ids of the members that this member publishes.
fn published(ensemble: &Ensemble, id: usize) -> Option<Vec<usize>> {
    let text = read_config(ensemble, id)?;
    Some(
        text.lines()
            .filter_map(|line| line.strip_prefix("server.")?.split('=').next()?.parse().ok())
            .collect(),
    )
}

/// Waits until each of these members may vote and publishes exactly this membership.
#[track_caller]
pub(super) fn wait_for_members(ensemble: &mut Ensemble, members: &[usize]) {
    for id in members {
        assert!(ensemble.wait_until_serving_or_exited(*id), "{}", ensemble.log(*id));
        wait::until(&format!("member {id} published {members:?}"), || {
            let may_vote = ensemble.metric_if_serving(*id, "corral_log_new")? == 0;
            (may_vote && published(ensemble, *id)? == members).then_some(())
        });
    }
}

/// Changes the membership under load. `quorum` is a majority of the new members, but not of the old
/// ones.
fn change_members(old: &[usize], new: &[usize], quorum: &[usize]) {
    let mut ensemble = start_some(5, old);
    let addresses: Vec<_> = quorum.iter().map(|id| ensemble.address(*id)).collect();
    let load = Load::start(&addresses, 3);
    load.wait_for_progress(WRITES_PER_PHASE);

    let (staying, added): (Vec<usize>, Vec<usize>) = new.iter().partition(|id| old.contains(id));
    added.iter().for_each(|id| start_with(&mut ensemble, *id, new));
    staying.iter().for_each(|id| restart_with(&mut ensemble, *id, new));
    wait_for_members(&mut ensemble, new);

    // The new quorum suffices on its own.
    old.iter().chain(&added).filter(|id| !quorum.contains(id)).for_each(|id| ensemble.kill(*id));
    load.wait_for_progress(WRITES_PER_PHASE);
    ensemble.wait_until_serving();
    check_load(&addresses, &load.pause());
}

#[test]
fn three_members_become_five() {
    change_members(&[1, 2, 3], &[1, 2, 3, 4, 5], &[3, 4, 5]);
}

#[test]
fn five_members_become_three() {
    change_members(&[1, 2, 3, 4, 5], &[1, 2, 3], &[2, 3]);
}

#[test]
fn five_members_become_three_by_way_of_observers() {
    let all = [1, 2, 3, 4, 5];
    let kept = [1, 2, 3];
    let mut ensemble = start_some(5, &all);

    for id in all.into_iter().rev() {
        let file = ensemble.directory(id).join("zoo.cfg");
        let with_role = |line: &str| {
            let is_observer = line.starts_with("server.4=") || line.starts_with("server.5=");
            format!("{line}{}\n", if is_observer { ":observer" } else { "" })
        };
        let text: String = fs::read_to_string(&file).unwrap().lines().map(with_role).collect();
        fs::write(file, text).unwrap();
        restart_with(&mut ensemble, id, &all);
    }

    wait::until("the observers were published", || {
        (read_config(&ensemble, 1)?.matches(":observer").count() == 2).then_some(())
    });

    [4, 5].into_iter().for_each(|id| ensemble.kill(id));
    for id in kept.into_iter().rev() {
        ensemble.stop(id);
        ensemble.wait_until_serving();
        create(&ensemble, id % 3 + 1, &format!("/without-{id}"));
        start_with(&mut ensemble, id, &kept);
        ensemble.wait_until_serving();
    }
    wait_for_members(&mut ensemble, &kept);
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn edited_lines_change_the_members_without_a_restart_if_they_are_reloaded() {
    let options = EnsembleOptions::members(5).with_config_line("standaloneEnabled=false");
    let mut ensemble = Ensemble::prepare(&options.with_config_line("corral.reloadServerLines=true"));
    start_with(&mut ensemble, 1, &[1]);
    wait_for_members(&mut ensemble, &[1]);
    let addresses = [ensemble.address(1)];
    let mut running = 1;
    let load = Load::start(&addresses, 3);

    for members in [&[1, 2, 3][..], &[1, 2, 3, 4, 5], &[1, 2, 3]] {
        (running + 1..=members.len()).for_each(|id| start_with(&mut ensemble, id, members));
        (1..=running).for_each(|id| ensemble.set_members(id, members));
        wait_for_members(&mut ensemble, members);
        load.wait_for_progress(WRITES_PER_PHASE);
        running = members.len();
    }

    [3, 4, 5].into_iter().for_each(|id| ensemble.kill(id));
    ensemble.append_config_line(1, "server.x=mistyped");
    ensemble.wait_for_line(1, &["the server lines stay as they were"]);
    load.wait_for_progress(WRITES_PER_PHASE);
    check_load(&addresses, &load.pause());
}

#[test]
fn dead_host_is_replaced_by_a_reload_without_a_disconnect() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(4).with_admin());
    (1..=3).for_each(|id| start_with(&mut ensemble, id, &[1, 2, 3]));
    wait_for_members(&mut ensemble, &[1, 2, 3]);

    ensemble.kill(3);
    ensemble.wait_until_serving();
    let addresses = [1, 2].map(|id| ensemble.address(id));
    let mut clients = addresses.map(|address| Connection::open(address, TIMEOUT_MS).0);
    let load = Load::start(&addresses, 3);

    // A reload ignores an invalid server line, and one with a misspelt key.
    ensemble.append_config_line(1, "server.x=mistyped");
    ensemble.reload(1);
    ensemble.wait_for_line(1, &["the server lines stay as they were", "server.x"]);
    ensemble.set_config(1, &ensemble.config(1).replace("server.x=mistyped", ""));

    ensemble.set_config(1, &ensemble.config(1).replace("server.2=", "sever.2="));
    ensemble.reload(1);
    ensemble.wait_for_line(1, &["the server lines stay as they were", "unknown key `sever.2`"]);
    ensemble.set_config(1, &ensemble.config(1).replace("sever.2=", "server.2="));

    start_with(&mut ensemble, 4, &[1, 2, 4]);
    for id in [1, 2] {
        ensemble.set_members(id, &[1, 2, 4]);
        ensemble.reload(id);
    }
    wait_for_members(&mut ensemble, &[1, 2, 4]);

    load.wait_for_progress(WRITES_PER_PHASE);
    check_load(&addresses, &load.pause());
    clients.iter_mut().for_each(|client| assert_eq!(client.call(&Op::ping()).err, 0));

    // The old host returns, and knows only the old voters.
    ensemble.start_member(3);
    ensemble.wait_for_line(3, &["it was removed"]);
    let status = ensemble.ask(3, &["status"]).to_string();
    assert!(!status.contains("writes stop"), "{status}");
}

#[test]
fn dead_host_is_replaced_under_its_id_by_a_reload() {
    // After a reconfig, the addresses in the log take precedence over lines that were not edited.
    for has_reconfig in [false, true] {
        let options = EnsembleOptions::members(4).with_config_line("reconfigEnabled=true\nskipACL=yes");
        let mut ensemble = Ensemble::prepare(&options);
        (1..=3).for_each(|id| start_with(&mut ensemble, id, &[1, 2, 3]));
        wait_for_members(&mut ensemble, &[1, 2, 3]);
        if has_reconfig {
            let line = ensemble.server_line(3, "participant");
            let output = run_corral(&["member", "add", &line, "--server", &ensemble.address(1).to_string()]);
            assert_output(&output, 0, &[]);
        }

        ensemble.kill(3);
        ensemble.clear_data(3);
        ensemble.wait_until_serving();
        let addresses = [1, 2].map(|id| ensemble.address(id));
        let load = Load::start(&addresses, 3);

        // The new host of member 3 has the peer address that was reserved for member 4.
        for id in [1, 2, 3] {
            let moved = ensemble.config(id).replace("server.3=", "#old=").replace("#server.4=", "server.3=");
            ensemble.set_config(id, &moved);
        }
        ensemble.start_member(3);
        ensemble.reload(1);
        ensemble.reload(2);
        wait_for_members(&mut ensemble, &[1, 2, 3]);

        load.wait_for_progress(WRITES_PER_PHASE);
        let records = load.pause();
        check_load(&addresses, &records);
        assert!(records.iter().all(|record| record.connections_lost == 0), "{records:?}");

        // The new host counts for the quorum.
        ensemble.kill(1);
        ensemble.wait_until_serving();
        create(&ensemble, 3, "/written");
    }
}

#[test]
fn host_is_replaced_under_a_new_id() {
    change_members(&[1, 2, 3], &[1, 2, 4], &[2, 4]);
}

/// Starts member 1 of three as a single server.
fn start_single(has_id: bool) -> Ensemble {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3));
    let myid = ensemble.directory(1).join("data/myid");
    if !has_id {
        fs::remove_file(&myid).unwrap();
    }
    start_with(&mut ensemble, 1, &[]);
    ensemble.wait_until_serving();
    fs::write(myid, "1").unwrap();
    ensemble
}

#[test]
fn single_server_becomes_three_members_and_keeps_its_sessions() {
    for has_id in [false, true] {
        let mut ensemble = start_single(has_id);
        let (mut client, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);
        let zxid = client.call(&Op::create("/lock", b"", EPHEMERAL)).zxid;

        [2, 3].into_iter().for_each(|id| ensemble.start_member(id));
        if has_id {
            ensemble.wait_for_line(2, &["all voters must be up for the first start"]);
            assert!(!accepts_sessions(ensemble.address(2)), "the new members serve an empty tree");
        }

        restart_with(&mut ensemble, 1, &[1, 2, 3]);
        wait_for_members(&mut ensemble, &[1, 2, 3]);

        ensemble.kill(1);
        ensemble.wait_until_serving();
        let mut client = ensemble.reattach(2, &session, zxid);
        client.succeed(&Op::delete("/lock"));
    }
}

#[test]
fn copies_of_a_single_server_do_not_lead() {
    let mut ensemble = start_single(false);
    create(&ensemble, 1, "/old");
    ensemble.stop(1);

    let [original, copy] = [1, 2].map(|id| ensemble.data_dir(id));
    let directories = ["log", "state"];
    assert!(
        Command::new("cp")
            .arg("-r")
            .args(directories.map(|name| original.join(name)))
            .arg(&copy)
            .status()
            .unwrap()
            .success()
    );

    ensemble.ids().for_each(|id| start_with(&mut ensemble, id, &[1, 2, 3]));
    [1, 2].into_iter().for_each(|id| ensemble.wait_for_line(id, &["not with a copy"]));
    ensemble.wait_for_line(3, &["all voters must be up for the first start"]);
    assert!(!ensemble.ids().any(|id| ensemble.log(id).contains("has taken its id")));

    ensemble.kill(2);
    directories.into_iter().for_each(|name| fs::remove_dir_all(copy.join(name)).unwrap());
    ensemble.start_member(2);
    wait_for_members(&mut ensemble, &[1, 2, 3]);
    assert!(exists(&ensemble, 2, "/old"));
}

#[test]
fn member_becomes_a_single_server_only_by_force() {
    let mut ensemble = Ensemble::start_three();
    create(&ensemble, 1, "/old");
    ensemble.stop_all();

    ensemble.set_members(1, &[]);
    ensemble.assert_start_fails(1, &["the voters [1, 2, 3]"]);

    force_new_ensemble(&ensemble, 1);
    ensemble.start_and_wait(1);
    assert!(exists(&ensemble, 1, "/old"));
}

#[test]
fn minority_of_files_changes_nothing_and_is_logged() {
    let mut ensemble = start_some(4, &[1, 2, 3]);

    start_with(&mut ensemble, 4, &[1, 2, 3, 4]);
    restart_with(&mut ensemble, 1, &[1, 2, 3, 4]);
    ensemble.wait_for_line(4, &["add it to the other files"]);
    wait::until("the leader logged the difference", || {
        (1..=3).find(|id| ensemble.log(*id).contains("1 has 1,2,3,4; "))
    });
    wait_for_members(&mut ensemble, &[1, 2, 3]);
    assert!(!accepts_sessions(ensemble.address(4)));

    ensemble.stop_all();
    start_with(&mut ensemble, 1, &[1, 4]);
    start_with(&mut ensemble, 4, &[1, 4]);
    ensemble.wait_for_line(1, &["voters=[1, 2, 3] needed=2"]);
}

#[test]
fn observer_needs_a_line_in_its_own_file_only() {
    let mut ensemble = start_some(4, &[1, 2, 3]);
    create(&ensemble, 1, "/old");

    // Member 4's own server line is the last one.
    ensemble.set_config(4, &format!("{}:observer\n", ensemble.config(4).trim_end()));
    ensemble.start_and_wait(4);
    wait_for_members(&mut ensemble, &[1, 2, 3]);

    ensemble.kill(ensemble.wait_for_leader());
    ensemble.wait_until_serving();
    ensemble.open(4).succeed(&Op::delete("/old"));

    // The leader forgets it while it is down, and adds it again when it returns.
    ensemble.kill(4);
    ensemble.wait_for_line(ensemble.wait_for_leader(), &["removing members"]);
    ensemble.start_and_wait(4);
    create(&ensemble, 4, "/new");
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn tls_admits_new_members_and_a_leader_that_joined_during_an_absence() {
    let certificates = Certificates::new();
    let lines = certificates.quorum_lines(&certificates.file("server.pem")) + "sslQuorum=true";
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(5).with_config_line(&lines));
    let old = [1, 2, 3];
    let new = [1, 2, 3, 4, 5];
    old.iter().for_each(|id| start_with(&mut ensemble, *id, &old));
    wait_for_members(&mut ensemble, &old);

    ensemble.stop(3);
    [4, 5].iter().for_each(|id| start_with(&mut ensemble, *id, &new));
    ensemble.wait_for_line(1, &["no server line has a member 4"]);
    [1, 2].iter().for_each(|id| restart_with(&mut ensemble, *id, &new));
    wait::until("the members changed", || (published(&ensemble, 4)? == new).then_some(()));

    wait::until("a new member led", || match ensemble.wait_for_leader() {
        4 | 5 => Some(()),
        leader => {
            restart_with(&mut ensemble, leader, &new);
            None
        }
    });

    start_with(&mut ensemble, 3, &old);
    assert!(ensemble.wait_until_serving_or_exited(3));
}

#[test]
fn member_ids_may_be_as_large_as_in_zookeeper() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3));
    let large = [256, 1_001, i64::MAX];

    for (id, own) in ensemble.ids().zip(large) {
        let renamed =
            |text: String, (old, new)| text.replace(&format!("server.{old}="), &format!("server.{new}="));
        ensemble.set_config(id, &(1..).zip(large).fold(ensemble.config(id), renamed));
        fs::write(ensemble.directory(id).join("data/myid"), own.to_string()).unwrap();
    }
    ensemble.start_all();
    ensemble.wait_until_recovered();

    for id in ensemble.ids() {
        create(&ensemble, id, &format!("/{id}"));
        ensemble.restart_with(id, "");
        ensemble.wait_until_serving();
    }

    let lines = ensemble.open(1).call(&Op::get_data("/zookeeper/config", false)).data().0.unwrap();
    assert!(large.iter().all(|id| String::from_utf8_lossy(&lines).contains(&format!("server.{id}="))));
    assert!(exists(&ensemble, 3, "/3"));
}
