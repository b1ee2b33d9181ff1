//! Runs the routine operations of the manual in containers: restart, reload, restore, replacement.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use harness::containers::{Container, Network, docker, docker_log, root, run_successfully};
use harness::load_check::check_load;
use harness::manual::runnable_blocks;
use harness::{Load, corral_command, run_corral, scratch_directory, wait};
use rustix::process::{Pid, Signal, kill_process};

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
    assert!(!cluster.shell(&restart.text).status().unwrap().success());
    assert_eq!(started_at(), second_start);
}

/// Docker records any signal of `docker kill` as a manual stop, which disables the restart policy.
#[test]
fn docker_restarts_a_member_that_crashes_after_the_documented_reload() {
    let page = fs::read_to_string(root().join("docs/operate/members.md")).unwrap();
    let is_reload = |code: &&str| code.starts_with("docker") && code.contains("HUP");
    let reload = page.split('`').find(is_reload).expect("the page has a reload for compose");
    let cluster = Cluster::up();
    cluster.wait_until_serving();
    let container = cluster.container(0);
    let inspect = |field: &str| docker(&["inspect", "--format", &format!("{{{{{field}}}}}"), &container]);

    // The test has no terminal, which `exec` needs without `-T`.
    let reload = reload.replace("exec -T", "exec").replace("exec", "exec -T").replace('\n', " ");
    run_successfully(&mut cluster.shell(&reload));
    wait::until("the member reloaded", || docker_log(&container).contains("reload").then_some(()));

    // Process 1 ignores a SIGKILL from inside its container, so it must come from the host.
    let member = Pid::from_raw(inspect(".State.Pid").parse().unwrap()).unwrap();
    kill_process(member, Signal::KILL).unwrap();

    wait::until("Docker restarted the member", || (inspect(".RestartCount") == "1").then_some(()));
    cluster.wait_until_serving();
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
    run_successfully(
        &mut cluster.shell(&format!("docker compose exec -T corral1 corral backup - > {backup}")),
    );
    corral(&["create", "/after", "data"]);

    // A failed restore must not start the members with their old data.
    assert!(!cluster.shell(&restore.text.replace("today.backup", "/dev/null")).status().unwrap().success());
    assert_eq!(docker(&["inspect", "--format", "{{.State.Running}}", &cluster.container(0)]), "false");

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
    for survivor in [&first, &second] {
        docker(&["exec", &survivor.0, "kill", "-HUP", "1"]);
    }
    fourth.wait_for(&in_sync);
    wait::until("the dead member was removed", || {
        run_corral(&["health", "--in-sync=all", &addresses[0].to_string()]).status.success().then_some(())
    });

    load.wait_for_progress(30);
    let records = load.pause();
    check_load(&addresses, &records);
    assert!(records.iter().all(|record| record.connections_lost == 0), "{records:?}");
}
