//! Runs the routine operations of the manual in containers: restart, restore and replacement.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use harness::containers::{Container, Network, docker, run_successfully};
use harness::load_check::check_load;
use harness::manual::runnable_blocks;
use harness::{Load, corral_command, run_corral, scratch_directory, wait};

use super::cluster::{Cluster, SERVICES};
use crate::prepared;

#[test]
fn restart_recipe_keeps_the_quorum() {
    let [_, restart, _] = runnable_blocks("docs/operate/restart.md");
    let cluster = Cluster::up();
    cluster.wait_until_serving();
    let started_at = || docker(&["inspect", "--format", "{{.State.StartedAt}}", &cluster.container(0)]);

    let first_start = started_at();
    let load = Load::start(&cluster.addresses, 3);
    for service in SERVICES {
        run_successfully(&mut cluster.shell(&restart.text.replace("corral1", service)));
        load.wait_for_progress(30);
    }

    check_load(&cluster.addresses, &load.pause());
    let second_start = started_at();
    assert_ne!(second_start, first_start);

    // With one member down, the recipe must refuse to restart another.
    docker(&["kill", &cluster.container(2)]);
    let check_and_restart = restart.text.lines().next().unwrap();
    assert!(!cluster.shell(check_and_restart).status().unwrap().success());
    assert_eq!(started_at(), second_start);
}

#[test]
fn restore_recipe_returns_to_the_backup() {
    let [_, _, restore] = runnable_blocks("docs/operate/backup.md");
    let cluster = Cluster::up();
    cluster.wait_until_serving();
    let server = cluster.addresses[0].to_string();
    let corral = |arguments: &[&str]| run_successfully(corral_command(arguments).args(["--server", &server]));

    let directory = tempfile::tempdir_in(scratch_directory()).unwrap();
    let backup = directory.path().join("today.backup").display().to_string();

    corral(&["create", "/before", "data"]);
    corral(&["backup", &backup]);
    corral(&["create", "/after", "data"]);

    run_successfully(&mut cluster.shell(&restore.text.replace("today.backup", &backup)));
    cluster.wait_until_serving();

    assert_eq!(corral(&["ls", "/"]), "before\nzookeeper");
}

/// Writes the `zoo.cfg` that all containers mount, with only the required keys.
fn write_config(directory: &Path, members: &[usize]) {
    let lines = members.iter().map(|id| format!("server.{id}=zoo{id}:2888:3888\n"));
    let file = directory.join("zoo.cfg");
    fs::write(&file, format!("dataDir=/data\nclientPort=2181\n{}", String::from_iter(lines))).unwrap();
    fs::set_permissions(file, Permissions::from_mode(0o644)).unwrap();
}

#[test]
fn dead_container_is_replaced_by_a_reload_without_a_disconnect() {
    let network = Network::create();
    let directory = tempfile::tempdir_in(scratch_directory()).unwrap();
    write_config(directory.path(), &[1, 2, 3]);

    let start = |id: usize| {
        Container::run(&[
            &format!("--network={}", network.0),
            &format!("--network-alias=zoo{id}"),
            &format!("--env=ZOO_MY_ID={id}"),
            &format!("--volume={}/zoo.cfg:/conf/zoo.cfg:ro", directory.path().display()),
            &prepared("CORRAL_IMAGE"),
        ])
    };

    let [first, second, third] = [1, 2, 3].map(start);
    let in_sync = ["corral", "health", "--in-sync=all"];
    first.wait_for(&in_sync);

    let addresses = [first.client_address(), second.client_address()];
    let load = Load::start(&addresses, 3);
    load.wait_for_progress(30);
    drop(third);

    write_config(directory.path(), &[1, 2, 4]);
    let fourth = start(4);
    docker(&["kill", "--signal=HUP", &first.0, &second.0]);
    fourth.wait_for(&in_sync);
    wait::until("the dead member was removed", || {
        run_corral(&["health", "--in-sync=all", &addresses[0].to_string()]).status.success().then_some(())
    });

    load.wait_for_progress(30);
    let records = load.pause();
    check_load(&addresses, &records);
    assert!(records.iter().all(|record| record.connections_lost == 0), "{records:?}");
}
