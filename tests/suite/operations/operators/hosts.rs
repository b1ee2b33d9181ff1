//! Tests a member on hosts, and with habits, that ZooKeeper's operators bring along.

use std::process::Command;

use harness::containers::run_successfully;
use harness::{Ensemble, EnsembleOptions, corral_binary};
use rustix::process::{Pid, Signal, kill_process};

use super::create;

#[test]
fn request_for_a_thread_dump_does_not_stop_a_member() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    kill_process(Pid::from_raw(ensemble.pid(1).unwrap().cast_signed()).unwrap(), Signal::QUIT).unwrap();

    ensemble.wait_for_line(1, &["SIGQUIT", "corral status"]);
    create(&ensemble, 1, "/after");
}

#[test]
#[cfg(target_arch = "x86_64")]
#[ignore = "needs qemu-user: run `make test-all`"]
fn state_is_written_and_read_on_the_oldest_x86_64_processor() {
    let ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/data/fixtures/backup-format-1");

    let mut emulator = Command::new("qemu-x86_64");
    emulator.args(["-cpu", "kvm64"]).arg(corral_binary().unwrap());
    let printed =
        run_successfully(emulator.args(["restore", backup]).arg(ensemble.directory(1).join("zoo.cfg")));
    assert!(printed.contains("read back from disk"), "{printed}");
}
