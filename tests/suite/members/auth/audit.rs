//! Tests the audit log, and compares its lines with those of ZooKeeper 3.9.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use harness::op::flags::{EPHEMERAL, PERSISTENT, SEQUENTIAL};
use harness::{Connection, Ensemble, EnsembleOptions, Op, ServerKind, corral_command, wait};

use super::{READ, TIMEOUT_MS};

fn audited(members: usize) -> EnsembleOptions {
    EnsembleOptions::members(members).with_config_line("audit.enable=true")
}

fn audit_file(ensemble: &Ensemble, id: usize) -> String {
    fs::read_to_string(ensemble.directory(id).join("data/zookeeper_audit.log")).unwrap()
}

/// Runs one session, and returns its events without the session id.
fn events_of(server: ServerKind) -> Vec<String> {
    let ensemble = Ensemble::start(&EnsembleOptions { server, ..audited(1) });
    let (mut client, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    for op in [
        Op::create("/a", b"", PERSISTENT),
        Op::auth("digest", b"alice:secret"),
        Op::create("/a", b"", PERSISTENT),
        Op::create("/a/s-", b"", SEQUENTIAL),
        Op::create_container("/box"),
        Op::get_data("/a", false),
        Op::multi(&[Op::check("/a", 0), Op::set_data("/a", b"x", -1), Op::create("/e", b"", EPHEMERAL)]),
        Op::multi(&[Op::set_data("/a", b"x", -1), Op::delete("/missing")]),
        Op::set_acl("/a", READ, "world", "anyone"),
        Op::set_data("/a", b"x", -1),
        Op::delete("/box"),
        Op::close_session(),
    ] {
        client.call(&op);
    }

    let read = || if server.is_apache() { ensemble.log(1) } else { audit_file(&ensemble, 1) };
    let text =
        wait::until("the last event was written", || Some(read()).filter(|text| text.contains("OrExpire")));

    let session = format!("session={:#x}\tuser=", response.session);
    let normalize = |line: &str| {
        let (users, rest) = line.split_once(&session)?.1.split_once('\t')?;
        // ZooKeeper lists the users in hash order. A line without an address names the user of the
        // process.
        let mut users: Vec<_> = users.split(',').filter(|_| rest.starts_with("ip=")).collect();
        users.sort_unstable();
        Some(format!("{users:?} {rest}"))
    };
    text.lines().filter_map(normalize).collect()
}

#[test]
#[ignore = "needs Java: run `make test-all`"]
fn events_are_those_of_zookeeper() {
    let expected = events_of(ServerKind::Apache39);
    assert_eq!(events_of(ServerKind::Corral), expected);
    assert_eq!(expected.len(), 11);
}

#[test]
fn each_member_records_its_own_clients_also_across_a_crash() {
    let mut ensemble = Ensemble::start(&audited(3));
    for id in ensemble.ids() {
        ensemble.open(id).create(&format!("/at-{id}"));
    }

    ensemble.kill(3);
    ensemble.start_and_wait(3);
    ensemble.stop_all();

    for id in ensemble.ids() {
        let text = audit_file(&ensemble, id);
        let recorded: Vec<_> =
            ensemble.ids().filter(|other| text.contains(&format!("/at-{other}"))).collect();
        assert_eq!(recorded, [id], "{text}");
        assert!(
            text.contains("serverStart\tresult=success") && text.ends_with("serverStop\tresult=invoked\n"),
            "{text}"
        );
    }
}

#[test]
fn unwritable_file_is_counted_and_prevents_the_next_start() {
    let mut ensemble = Ensemble::start(&audited(1));
    wait::until("the start was recorded", || audit_file(&ensemble, 1).contains("serverStart").then_some(()));

    // A directory in place of the file makes the log unwritable.
    let file = ensemble.directory(1).join("data/zookeeper_audit.log");
    fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).unwrap();
    ensemble.open(1).create("/a");
    ensemble.wait_for_line(1, &["audit lines are lost"]);
    ensemble.wait_for_metric(1, "corral_audit_lines_lost", 1);

    ensemble.stop(1);
    ensemble.start_member(1);
    assert!(!ensemble.wait_for_exit(1).success());
    ensemble.wait_for_line(1, &["cannot write the audit log"]);
}

/// systemd's journal gives a service a socket for both streams.
#[test]
fn lines_reach_a_standard_stream_that_is_a_socket() {
    for file in ["/dev/stdout", "/dev/stderr", "/proc/self/fd/1"] {
        let ensemble = Ensemble::prepare(&audited(1).with_config_line(&format!("corral.auditFile={file}")));
        let (journal, stream) = UnixStream::pair().unwrap();
        journal.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        let mut member = corral_command(&["serve", ensemble.directory(1).join("zoo.cfg").to_str().unwrap()])
            .stdout(OwnedFd::from(stream.try_clone().unwrap()))
            .stderr(OwnedFd::from(stream))
            .spawn()
            .unwrap();

        let mut lines = BufReader::new(&journal).lines().map_while(Result::ok);
        let has_line = lines.any(|line| line.contains("operation=serverStart"));
        member.kill().and_then(|()| member.wait()).unwrap();
        assert!(has_line, "{file}");
    }
}
