//! Starts the images with the mounts of existing compose files, and checks users and ownership.
//!
//! The plain image, `CORRAL_IMAGE`, runs as user 1000. The *drop-in* image, `CORRAL_DROP_IN_IMAGE`,
//! also accepts volumes that belong to root: it starts as root, changes the owner of its data
//! directories, and then switches to user 1000.

use std::process::Command;

use harness::containers::{Container, docker, docker_log, run_successfully};
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, EnsembleOptions, Op, ServerKind};

use crate::prepared;

const DIRECTORIES_OF_ROOT: [&str; 2] = ["--tmpfs=/data:mode=755", "--tmpfs=/datalog:mode=755"];

/// Starts a container. `image` is the environment variable that names its image.
fn run(options: &[&str], image: &str, command: &[&str]) -> Container {
    Container::run(&[&["--network=none"], options, &[&prepared(image)], command].concat())
}

/// Waits for a container to fail, and returns its log.
fn log_of_failure(container: &Container) -> String {
    assert_ne!(docker(&["wait", &container.0]), "0");
    docker_log(&container.0)
}

#[test]
fn neither_the_server_nor_a_command_runs_as_root() {
    // The image, the options of `docker run`, and the user that the server and a command must have.
    let rows: [(_, &[&str], _); 5] = [
        ("CORRAL_DROP_IN_IMAGE", &[], "1000"),
        ("CORRAL_DROP_IN_IMAGE", &["--entrypoint=/corral", "--read-only"], "1000"),
        ("CORRAL_DROP_IN_IMAGE", &["--env=ZOO_DATA_DIR=/new/data"], "1000"),
        ("CORRAL_IMAGE", &["--user=0"], "1000"),
        (
            "CORRAL_IMAGE",
            &["--user=1234", "--env=ZOO_DATA_DIR=/tmp/a", "--env=ZOO_DATA_LOG_DIR=/tmp/a"],
            "1234",
        ),
    ];
    for (image, options, user) in rows {
        let container = run(&[&DIRECTORIES_OF_ROOT, options].concat(), image, &["serve"]);
        container.wait_for(&["corral", "health"]);

        docker(&["exec", "--user=0", &container.0, "corral", "backup", "/dev/shm/backup"]);
        assert_eq!(container.shell("stat -c %u /proc/1 /dev/shm/backup | uniq"), user, "{options:?}");
    }
}

#[test]
fn user_of_a_pause_process_in_a_shared_namespace_is_not_taken() {
    let pause = run(&["--user=65535", "--entrypoint=sleep"], "CORRAL_DROP_IN_IMAGE", &["600"]);
    let namespace = format!("--pid=container:{}", pause.0);
    let container =
        run(&[&DIRECTORIES_OF_ROOT[..], &[&namespace]].concat(), "CORRAL_DROP_IN_IMAGE", &["serve"]);
    container.wait_for(&["corral", "health"]);

    assert_eq!(container.shell("stat -c %u /data/state"), "1000");
}

#[test]
fn only_the_own_directories_change_their_owner() {
    // Links lead from `/own` to `/other`, whose files must keep their owner. So must ZooKeeper's
    // `version-2`.
    let script = "mkdir -p /own/version-2 /own/inner /other && touch /other/a /other/b /own/inner/c && \
                  ln -s /other /own/directory && ln -s /other/a /own/file && ln /other/b /own/hard && \
                  ZOO_DATA_DIR=/own/directory corral serve; ZOO_DATA_DIR=/own exec corral serve";
    let container = run(&[], "CORRAL_DROP_IN_IMAGE", &["sh", "-c", script]);
    container.wait_for(&["corral", "health"]);

    assert_eq!(container.shell("stat -c %u /own /own/inner /own/inner/c | uniq"), "1000");
    assert_eq!(container.shell("stat -c %u /other /other/* /own/version-2 | uniq"), "0");
}

#[test]
fn plain_image_keeps_its_user_and_its_check_and_names_the_other_one() {
    let format = "{{.Config.User}} {{if index .Config \"Healthcheck\"}}checked{{end}}";
    let settings = |image| docker(&["inspect", "--format", format, &prepared(image)]);
    assert_eq!(["CORRAL_IMAGE", "CORRAL_DROP_IN_IMAGE"].map(settings), ["1000:1000 checked", ""]);

    let log = log_of_failure(&run(&DIRECTORIES_OF_ROOT, "CORRAL_IMAGE", &[]));
    assert!(log.contains("/data and /datalog: use the image corral:drop-in"), "{log}");
}

#[test]
fn advised_import_works_as_printed_on_anonymous_volumes() {
    let mut zookeeper = Ensemble::prepare(&EnsembleOptions::members(1));
    zookeeper.set_server(ServerKind::Apache39);
    zookeeper.start_all();

    // Leave ZooKeeper's files behind.
    zookeeper.open(1).succeed(&Op::create("/kept", b"value", PERSISTENT));
    zookeeper.stop(1);

    let variable = "--env=ZOO_CFG_EXTRA=tickTime=1000\ndataLogDir=/data\n";
    let container =
        Container(docker(&["create", "--network=none", variable, &prepared("CORRAL_DROP_IN_IMAGE")]));
    let files = zookeeper.directory(1).join("data/version-2");
    docker(&["cp", files.to_str().unwrap(), &format!("{}:/data", container.0)]);
    docker(&["start", &container.0]);

    // The container refuses to start, and prints the command that imports the files.
    let log = log_of_failure(&container);
    let (_, command) = log.split_once("on the Docker host: ").unwrap_or_else(|| panic!("{log}"));
    run_successfully(Command::new("sh").args(["-c", command]));

    docker(&["start", &container.0]);
    container.wait_for(&["corral", "get", "/kept"]);
}
