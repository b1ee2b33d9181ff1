//! Runs commands as root on the data of a service user.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use harness::containers::run_successfully;
use harness::{Ensemble, EnsembleOptions, corral_binary, run_corral};

const SERVICE_USER: u32 = 65_534;

/// A command that runs as root.
fn as_root(program: &str) -> Command {
    let mut command = Command::new(if rustix::process::geteuid().is_root() { "env" } else { "sudo" });
    command.arg(program);
    command
}

#[test]
#[ignore = "needs root or sudo: run `make test-all`"]
fn offline_commands_of_root_leave_only_files_of_the_service_user() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    let directory = ensemble.directory(1);
    let backup = directory.join("backup").display().to_string();
    assert!(run_corral(&["backup", "--server", &ensemble.address(1).to_string(), &backup]).status.success());
    ensemble.stop_all();

    let data = directory.join("data");
    let log_dir = directory.join("new-log-disk");
    let tester = fs::metadata(&directory).unwrap().uid();
    let give_to = |user: u32, path| {
        run_successfully(as_root("chown").args(["-R", &format!("{user}:{user}")]).arg(path))
    };
    give_to(SERVICE_USER, &data);

    let run = |arguments: &[&str], target| {
        run_successfully(as_root(corral_binary().unwrap().to_str().unwrap()).args(arguments).arg(target));
        let directories = [&data, &log_dir].into_iter().filter(|directory| directory.exists());
        let foreign = run_successfully(as_root("find").args(directories).args([
            "!",
            "-uid",
            &SERVICE_USER.to_string(),
        ]));
        assert_eq!(foreign.trim(), "", "after {arguments:?}");
    };

    let zoo_cfg = directory.join("zoo.cfg");
    run(&["inspect", "state", "--summary"], &data);
    run(&["inspect", "log", "--summary"], &data);
    run(&["recover", "--force-new-ensemble", "--accept-data-loss"], &zoo_cfg);
    run(&["recover", "--even-if-well"], &zoo_cfg);
    ensemble.append_config_line(1, &format!("dataLogDir={}", log_dir.display()));
    run(&["restore", "--replace", &backup], &zoo_cfg);
    give_to(tester, &directory);
}
