//! Tests the commands for ACLs, quotas and searches, and one connect string for all commands.
use harness::certificates::Certificates;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::ports::PortRange;
use harness::{Op, output_text};

use super::{ALICE_ID, AS_ALICE, AS_SUPER, command, create, create_for_alice, expect, start};

#[test]
fn acls_are_set_and_printed() {
    let ensemble = start(1, "");
    let hers = format!("digest:{ALICE_ID}:cdrwa");

    for (line, code, text) in [
        ("acl digest alice:secret", 0, ALICE_ID),
        (
            "acl digest super:test --algorithm sha-256",
            0,
            "super:wjySwxg860UATFtciuZ1lpzrCHrPeov6SPu/ZD56uig=",
        ),
        ("acl digest alice:", 1, "USER:PASSWORD"),
        ("create /a --acl digest:alice:secret:cdrwa", 2, "needs the hash"),
        ("create /a --acl auth::cdrwa", 1, "needs a login"),
        (&format!("create -p /a/b/password text --acl auth::cdrwa {AS_ALICE}"), 0, "/a/b/password"),
        ("get /a/b/password", 1, "NoAuth"),
        (&format!("acl get /a/b/password {AS_ALICE}"), 0, &hers),
        (
            "acl get -r /a",
            1,
            "world:anyone:cdrwa /a\nworld:anyone:cdrwa /a/b\ncorral: the result is incomplete",
        ),
        ("acl set /a world:anyone:r --version 1", 1, "another version"),
        (&format!("acl set -r /a world:anyone:r --dry-run {AS_ALICE}"), 0, "would be changed: 3"),
        ("acl get /a --json", 0, r#""acl":["world:anyone:cdrwa"]"#),
        (&format!("acl set -r / --root {hers},ip:127.0.0.0/8:r {AS_ALICE}"), 0, "znodes changed: 4"),
        ("acl get /a/b", 0, "digest:alice:x:cdrwa,ip:127.0.0.0/8:r"),
        ("acl get /zookeeper", 0, "world:anyone:cdrwa"),
        ("create -p /a/new/child", 1, "/a/new: the ACL"),
        ("create -p /a/new/deeper/child", 1, "/a/new: the ACL"),
        (&format!("create /a/open {AS_ALICE}"), 0, "/a/open"),
        ("create -p /a/open/new/child", 0, "/a/open/new/child"),
    ] {
        expect(&ensemble, line, code, text);
    }
}

#[test]
fn quotas_are_set_enforced_and_deleted() {
    let ensemble = start(1, "enforceQuota=true");
    ensemble.open(1).succeed_all(["/a", "/a/b", "/a/b/c", "/a/d"].map(create));
    let in_chroot = format!("-s {}/a", ensemble.connect_string());

    for (line, code, text) in [
        ("quota set /none -n 1", 1, "does not exist"),
        ("quota set /zookeeper -n 1", 1, "cannot have a quota"),
        ("quota set /a/b", 2, "required"),
        (&format!("quota set /b -N 2 {in_chroot}"), 0, ""),
        ("quota set /a/b -b 100", 0, ""),
        (
            "get /zookeeper/quota/a/b/zookeeper_limits",
            0,
            "count=-1,bytes=100=;byteHardLimit=-1;countHardLimit=2",
        ),
        ("create /a/b/third", 1, "QuotaExceeded"),
        ("quota set /a -n 9", 1, "/a/b has one"),
        ("quota set /a/b/c -n 9", 1, "/a/b has one"),
        ("quota set /a/d -n 9", 0, ""),
        ("quota list", 0, "2 - 2 0 100 - /a/b\n1 9 - 0 - - /a/d\n"),
        (&format!("quota list /d --json {in_chroot}"), 0, r#""path":"/d","znodes":1,"#),
        ("quota set /a/b -N none", 0, ""),
        ("create /a/b/third", 0, ""),
        ("quota delete /a/b", 0, ""),
        ("ls /zookeeper/quota/a --json", 0, r#"["d"]"#),
        ("quota delete /a/d", 0, ""),
        ("ls /zookeeper/quota --json", 0, "[]"),
        // A new quota is as protected as its directory.
        ("acl set /zookeeper/quota world:anyone:r", 0, ""),
        (&format!("quota set /a -N 1 {AS_SUPER}"), 0, ""),
        ("quota set /a -N none", 1, "NoAuth"),
        ("quota delete /a", 1, "NoAuth"),
    ] {
        expect(&ensemble, line, code, text);
    }
}

#[test]
fn subtrees_are_searched_and_measured() {
    let ensemble = start(1, "");
    let mut client = ensemble.open(1);
    let znodes = [("/a", "1"), ("/a/x.cfg", "host=db1"), ("/a/x", ""), ("/a/x/y.cfg", "host=db2")];
    client.succeed_all(znodes.map(|(path, data)| Op::create(path, data.as_bytes(), PERSISTENT)));
    client.succeed_all([Op::create("/a/x/owner", b"me", EPHEMERAL), create_for_alice("/hers")]);

    for (line, code, text) in [
        ("find /a --name *.cfg --json", 0, r#"["/a/x/y.cfg","/a/x.cfg"]"#),
        ("find /a --name *.cfg --depth 1 --json", 0, r#"["/a/x.cfg"]"#),
        ("find /a --name ?.* --data db2 --json", 0, r#"["/a/x/y.cfg"]"#),
        ("find / --data db1", 1, "/a/x.cfg\ncorral: the result is incomplete, because the ACL of /hers"),
        ("tree / --depth 1", 0, "/\n/a\n/hers\n/zookeeper\n"),
        ("du /a", 0, "PATH\n5 1 19 /a\n3 1 10 /a/x\n1 0 8 /a/x.cfg\n"),
        ("du /a/ --depth 0 --json", 0, r#"[{"bytes":19,"ephemerals":1,"path":"/a","znodes":5}]"#),
        ("du /", 1, "the result is incomplete"),
        ("ls -l /", 0, "? ? ? ? ? hers\n"),
        ("ls -l /a", 0, "NAME\n0 2 0 20"),
        ("ls -l /a/x --json", 0, r#""data_length":8,"ephemeral_owner":"0x0""#),
    ] {
        expect(&ensemble, line, code, text);
    }
}

#[test]
fn one_connect_string_serves_all_commands_over_tls() {
    let certificates = Certificates::new();
    let operator = certificates.issue("operator", "/CN=operator");
    let store = certificates.file("server.pem");
    let mut ports = PortRange::reserve().unwrap();
    let port = ports.take().unwrap();

    let own = format!(
        "secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\nadmin.forceHttps=true\n\
         admin.needClientAuth=true\ncorral.adminLoginRequired=true\n\
         X509AuthenticationProvider.superUser=CN=operator"
    );
    let lines = [own, certificates.config_lines(&store).join("\n"), certificates.quorum_lines(&store)];
    let ensemble = start(1, &lines.join("\n"));
    let server = format!("127.0.0.1:{port}");

    let run = |line: &str, unset: &str| {
        let mut command = command(&ensemble, line);
        command.envs([("CORRAL_SERVER", server.as_str()), ("CORRAL_TLS", "true"), ("CORRAL_AUTH", "x509")]);
        command
            .env("CORRAL_TRUST_STORE", certificates.file("authority.pem"))
            .env("CORRAL_KEY_STORE", &operator);
        let output = command.env_remove(unset).output().unwrap();
        (output.status.success(), output_text(&output))
    };

    let health = format!("health --in-sync {server}");
    let word = format!("word ruok {server}");
    for line in ["sessions", "level", "digest", "backup file", "create /a", "copy /a /b", &health, &word] {
        let (is_success, text) = run(line, "NOTHING");
        assert!(is_success, "{line}: {text}");
    }
    // These values are larger than the buffers of TLS and of the socket.
    for workload in ["mixed -d 8 --mix get=1,set=1 --size 500000", "fanout", "sessions"] {
        let (is_success, text) = run(&format!("bench {workload} -c 2 -t 0.1 -w 0 --znodes 2"), "NOTHING");
        assert!(is_success && text.contains("p99") && !text.contains("failed"), "{workload}: {text}");
    }
    assert!(!ensemble.log(1).contains("handshake failed"));

    for (line, unset, cause) in [
        ("ls /", "CORRAL_TLS", "accepts only TLS: use --tls"),
        ("ls /", "CORRAL_KEY_STORE", "CORRAL_KEY_STORE"),
        ("sessions", "CORRAL_KEY_STORE", "CORRAL_KEY_STORE"),
        ("sessions", "CORRAL_TRUST_STORE", "TLS needs CORRAL_TRUST_STORE"),
    ] {
        let (is_success, text) = run(line, unset);
        assert!(!is_success && text.contains(cause), "{line} without {unset}: {text}");
    }
}
