//! Tests the commands that use the client port, and how commands find their server.
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use harness::certificates::Certificates;
use harness::{Ensemble, EnsembleOptions, Op, corral_command, output_text, run_corral, wait};

use super::{create, set, start, succeed};
use crate::ALL_PERMISSIONS;

const X509: &str = "authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider";

#[test]
fn commands_read_and_change_znodes() {
    let ensemble = start(1, &[]);
    let server = format!("127.0.0.1:1,{}/app", ensemble.address(1));
    let mut client = ensemble.open(1);
    succeed(
        &mut client,
        &[create("/app"), Op::create_with_acl("/app/secret", ALL_PERMISSIONS, "ip", "10.0.0.1")],
    );

    for (command, code, text) in [
        ("create -p /a/b data", 0, "/a/b\n"),
        ("create /a/b", 1, "already exists"),
        ("create --sequential /a/ --json", 0, r#"{"path":"/a/0000000001"}"#),
        ("create /a/\u{202e}x", 0, r"/a/\u{202e}x"),
        ("get /a/b/", 0, "data"),
        ("set /a/b new --version 5", 1, "another version"),
        ("set /a/b new --version 0", 0, ""),
        ("stat /a/b --json", 0, r#""version":1"#),
        ("ls /a", 0, "0000000001\nb\n"),
        ("tree /a --json", 0, r#"["/a","/a/0000000001","/a/b","/a/\u202ex"]"#),
        ("get /secret", 1, "NoAuth (-102)"),
        ("watch /secret --count 0", 0, "its events are withheld"),
        ("explain znode /a/b", 0, "/app/a/b was last changed"),
        ("explain event /typo --session 127.0.0.1", 0, "There is no znode /app/typo"),
        ("explain event /a --session 127.0.0.1 --zxid 0xfffff", 1, "no zxid 0xfffff yet"),
        ("rm -r /", 1, "nothing was deleted"),
        ("rm /a", 1, "has children"),
        ("rm -r /a", 0, ""),
        ("ls / --json", 0, r#"["secret"]"#),
        ("ls a", 2, "must be a path"),
    ] {
        let output = corral_command(&Vec::from_iter(command.split(' ')))
            .env("CORRAL_SERVER", &server)
            .output()
            .unwrap();
        assert!(
            output.status.code() == Some(code) && output_text(&output).contains(text),
            "{command}: {output:?}"
        );
    }

    // Binary data passes through standard input and output unchanged.
    let bytes = Vec::from_iter(0..=u8::MAX);
    let mut writing =
        corral_command(&["create", "/bytes", "-", "-s", &server]).stdin(Stdio::piped()).spawn().unwrap();
    writing.stdin.take().unwrap().write_all(&bytes).unwrap();
    assert!(writing.wait().unwrap().success());
    assert_eq!(run_corral(&["get", "/bytes", "-s", &server]).stdout, bytes);
}

#[test]
fn watch_prints_each_event_once_although_its_member_dies() {
    let mut ensemble = start(3, &[]);
    let mut watch = corral_command(&["watch", "-r", "/", "--count", "4", "-s", &ensemble.connect_string()])
        .spawn()
        .unwrap();
    let mut notes = BufReader::new(watch.stderr.take().unwrap()).lines();
    let mut events = BufReader::new(watch.stdout.take().unwrap())
        .lines()
        .map(|line| line.unwrap().split_once("  ").unwrap().1.to_owned());
    assert!(notes.next().unwrap().unwrap().ends_with(&ensemble.address(1).to_string()));

    let mut writer = ensemble.open(2);
    succeed(&mut writer, &[Op::multi(&[create("/a"), create("/b")])]);
    assert_eq!([events.next().unwrap(), events.next().unwrap()], ["created  /a", "created  /b"]);

    ensemble.kill(1);
    succeed(&mut writer, &[set("/a"), Op::delete("/b")]);
    assert_eq!(Vec::from_iter(events), ["data-changed  /a", "deleted  /b"]);
    assert!(watch.wait().unwrap().success());
}

#[test]
fn commands_use_tls_with_the_stores_of_the_environment() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    let lines = certificates.config_lines(&certificates.file("server.pem")).join("\n");
    let ensemble = start(1, &[&lines, "client.portUnification=true", X509]);
    let server = ensemble.connect_string();
    succeed(&mut ensemble.open(1), &[Op::create_with_acl("/hers", ALL_PERMISSIONS, "x509", "CN=alice")]);

    let run = |arguments: &[&str]| {
        let mut command = corral_command(arguments);
        command.env("CORRAL_TRUST_STORE", certificates.file("authority.pem")).env("CORRAL_KEY_STORE", &alice);
        output_text(&command.args(["-s", &server]).output().unwrap())
    };

    assert_eq!([run(&["set", "/hers", "secret", "--tls"]), run(&["get", "/hers", "--tls"])], ["", "secret"]);
    assert!(run(&["get", "/hers"]).contains("NoAuth"));
}

#[test]
fn every_client_command_logs_in_by_its_certificate() {
    let certificates = Certificates::new();
    let operator = certificates.issue("operator", "/CN=operator");
    let lines = certificates.config_lines(&certificates.file("server.pem")).join("\n");
    let protection = "reconfigEnabled=true\nX509AuthenticationProvider.superUser=CN=operator";
    let ensemble = start(3, &[&lines, "client.portUnification=true", X509, protection]);

    let mut client = ensemble.open(1);
    succeed(&mut client, &[create("/a"), create("/b")]);
    succeed(
        &mut client,
        &["/a/x", "/b/x"].map(|path| Op::create_with_acl(path, ALL_PERMISSIONS, "x509", "CN=other")),
    );
    let server = ensemble.address(1).to_string();
    let observer = "server.4=127.0.0.1:1:2:observer;3";
    let [a, b] = ["a", "b"].map(|chroot| format!("{server}/{chroot}"));

    for (arguments, expected) in [
        (&["member", "list", "-s", &a][..], "server.3="),
        (&["member", "add", observer, "--tls", "-s", &server], "server.4="),
        (&["member", "--tls", "remove", "4", "-s", &server], "server.3="),
        (&["compare", &a, &b, "--ignore-stats", "--tls"], "2 znodes are equal, 0 differ, 0 cannot be read"),
        (&["word", "ruok", &server, "--tls"], "imok"),
        (&["health", &server, "--in-sync=own", "--tls"], "in sync"),
    ] {
        let mut command = corral_command(arguments);
        command
            .env("CORRAL_TRUST_STORE", certificates.file("authority.pem"))
            .env("CORRAL_KEY_STORE", &operator);
        let output = command.env("CORRAL_AUTH", "x509").output().unwrap();
        assert!(
            output.status.success() && output_text(&output).contains(expected),
            "{arguments:?}: {output:?}"
        );
    }
}

#[test]
fn every_command_passes_over_a_frozen_member_of_its_connect_string() {
    // Some commands report an election as an error, and a stall of the machine would cause one.
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin().with_slow_elections());
    ensemble.pause(1);
    ensemble.wait_for_leader();
    ensemble.open(2);

    let run = |arguments: &[&str]| {
        let servers = format!("{}/app", ensemble.connect_string());
        let output = corral_command(arguments).env("CORRAL_SERVER", servers).output().unwrap();
        let json = serde_json::from_slice::<serde_json::Value>(&output.stdout);
        (output.status.code(), json.unwrap_or_else(|_| output_text(&output).into()))
    };

    assert_eq!(run(&["member", "list", "--json"]).1["members"][2]["role"], "participant");
    assert_eq!(run(&["level", "--json"]).1["members"].as_array().map(Vec::len), Some(3));
    let (code, digests) = run(&["digest", "--json"]);
    assert_eq!((code, &digests["verdict"]), (Some(3), &"unknown".into()), "{digests:#}");
    let file = ensemble.directory(2).join("backup");
    let (code, text) = run(&["backup", file.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{text}");
}

#[test]
fn backup_waits_for_an_election() {
    let mut ensemble = start(3, &[]);
    ensemble.pause(2);
    ensemble.pause(3);
    wait::until("the member had no leader", || {
        ensemble.four_letter(1, "srvr").ok()?.contains("not currently serving").then_some(())
    });

    let file = ensemble.directory(1).join("backup");
    let server = format!("http://{}", ensemble.admin_address(1).unwrap());
    let mut backup =
        corral_command(&["backup", "--server", &server, file.to_str().unwrap()]).spawn().unwrap();
    let mut notes = BufReader::new(backup.stderr.take().unwrap()).lines().map(Result::unwrap);
    let first = notes.next().unwrap_or_default();

    ensemble.resume(2);
    ensemble.resume(3);
    assert!(backup.wait().unwrap().success(), "{first} {:?}", Vec::from_iter(notes));
    assert!(first.contains("for an election") && file.exists(), "{first}");
}

#[test]
fn commands_find_and_name_a_port_that_has_only_tls() {
    let certificates = Certificates::new();
    let mut ports = harness::ports::PortRange::reserve().unwrap();
    let server = format!("127.0.0.1:{}", ports.take().unwrap());
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(1));
    let config = ensemble.config(1);
    let others = config.lines().filter(|line| !line.starts_with("clientPort")).map(str::to_owned);
    let own = [X509.to_owned(), server.replace("127.0.0.1:", "secureClientPort=")];
    let lines = others.chain(own).chain(certificates.config_lines(&certificates.file("server.pem")));
    ensemble.set_config(1, &Vec::from_iter(lines).join("\n"));
    ensemble.start_member(1);

    for (arguments, expected) in [
        (&["health", "--in-sync"][..], "in sync"),
        (&["health"], "serves clients"),
        (&["word", "ruok"], "imok"),
        (&["ls", "/", "-s", &server], "accepts only TLS: use --tls"),
    ] {
        let mut command = corral_command(arguments);
        command.env("ZOO_CONF_DIR", ensemble.directory(1));
        wait::until(&format!("{arguments:?} said `{expected}`"), || {
            output_text(&command.output().unwrap()).contains(expected).then_some(())
        });
    }

    ensemble.pause(1);
    let health = corral_command(&["health"]).env("ZOO_CONF_DIR", ensemble.directory(1)).output().unwrap();
    assert_eq!(health.status.code(), Some(1), "a frozen member: {health:?}");
}
