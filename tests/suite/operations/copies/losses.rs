//! Tests the loss of a majority's disks, and the loss of a host's data.
//!
//! In both cases the members must refuse to serve, and tell the operator what to do. An installed
//! member records its data directory in the file `last-data-dir`, so that it notices the loss.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};

use harness::{Ensemble, EnsembleOptions, accepts_sessions, corral_binary, output_text, wait};

use super::{create, force_new_ensemble, run_on, tree};

#[test]
fn two_lost_disks_use_no_zxid_twice_and_name_the_way_out() {
    for uses_recover in [false, true] {
        let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
        create(&ensemble, 1, "/kept");
        ensemble.stop(1);
        let seen = create(&ensemble, 2, "/lost");

        ensemble.kill_all();
        for id in [2, 3] {
            ensemble.clear_data(id);
            if uses_recover {
                run_on(&ensemble, id, &["recover"]);
            }
        }

        ensemble.ids().for_each(|id| ensemble.start_member(id));
        for id in [2, 3] {
            ensemble.wait_for_line(id, &["ERROR", "writes may be missing", "--force-new-ensemble"]);
        }
        wait::until("the status named the loss", || {
            ensemble.ask(1, &["status"]).to_string().contains("writes may be lost").then_some(())
        });
        assert!(!accepts_sessions(ensemble.address(1)));

        force_new_ensemble(&mut ensemble, 1);
        assert_eq!(tree(&ensemble, 3), ["kept"]);
        assert!(create(&ensemble, 2, "/next") > seen);
    }
}

/// Runs `corral serve` without a file, as the systemd unit does, with the host's `etc` mounted at
/// `/etc`. The member exits right after its start, because its standard input is closed.
fn start_installed(host: &Path) -> Output {
    let script =
        r#"mount --bind "$0/etc" /etc && exec env -i STATE_DIRECTORY="$0" "$1" serve --until-stdin-ends"#;
    let mut start = Command::new("unshare");
    start.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(host).arg(corral_binary().unwrap());
    let mut member =
        start.stdin(std::process::Stdio::piped()).stderr(std::process::Stdio::piped()).spawn().unwrap();

    let has_ended = |member: &mut std::process::Child| member.try_wait().unwrap().is_some();
    let is_started = || {
        fs::read_to_string(host.join("last-data-dir"))
            .is_ok_and(|dir| Path::new(dir.trim()).join("zookeeper_server.pid").exists())
    };
    wait::until("the member started or ended", || (has_ended(&mut member) || is_started()).then_some(()));
    member.wait_with_output().unwrap()
}

#[test]
#[ignore = "needs a user namespace: run `make test-all`"]
fn host_that_has_had_data_does_not_begin_with_an_empty_tree() {
    // `used` has the host's real configuration, and `sample` the one that the package installs.
    let [used, sample] = [(); 2].map(|()| Ensemble::prepare(&EnsembleOptions::members(1)));
    let host = tempfile::tempdir().unwrap();
    let etc = host.path().join("etc");
    ["corral", "zookeeper"].iter().for_each(|name| fs::create_dir_all(etc.join(name)).unwrap());
    fs::write(etc.join("corral/zoo.cfg"), sample.config(1)).unwrap();
    symlink("/etc/zookeeper/conf", etc.join("corral/zookeeper")).unwrap();
    let link = || symlink(used.directory(1), etc.join("zookeeper/conf")).unwrap();
    let assert_refuses = |advice: &str| {
        let output = start_installed(host.path());
        assert!(output.status.code() == Some(2) && output_text(&output).contains(advice), "{output:?}");
    };

    link();
    assert!(start_installed(host.path()).status.success());

    // A removal of Debian's package deletes this link.
    fs::remove_file(etc.join("zookeeper/conf")).unwrap();
    assert_refuses("corral migrate --finish");
    link();

    // The disk is not mounted.
    fs::rename(used.data_dir(1), used.directory(1).join("unmounted")).unwrap();
    assert_refuses("this host has had data");

    // The sample file takes the place of the real one.
    fs::remove_file(etc.join("corral/zookeeper")).unwrap();
    assert_refuses("this host has had data");

    // Deleting the record of the last data directory allows an empty start.
    fs::remove_file(host.path().join("last-data-dir")).unwrap();
    assert!(start_installed(host.path()).status.success());
}
