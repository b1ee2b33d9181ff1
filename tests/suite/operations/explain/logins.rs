//! Tests that a login which is no administrator may explain the paths that it may read, and
//! nothing else.

use harness::certificates::Certificates;
use harness::op::flags::EPHEMERAL_SEQUENTIAL;
use harness::ports::PortRange;
use harness::watches::Watch;
use harness::{Connection, Ensemble, Op, corral_command, output_text, run_corral};
use proto::request::{EXPLANATIONS, Explanation};

use super::{TIMEOUT_MS, create, open, set, start, succeed};
use crate::ALL_PERMISSIONS;

fn protected(path: &str) -> Op {
    Op::create_with_acl(path, ALL_PERMISSIONS, "auth", "")
}

fn log_in(ensemble: &Ensemble, user: &str) -> (Connection, String) {
    let (mut client, id, _) = open(ensemble, 1, TIMEOUT_MS);
    succeed(&mut client, &[Op::auth("digest", format!("{user}:secret").as_bytes())]);
    (client, id)
}

fn ask(client: &mut Connection, question: &str) -> Explanation {
    let (_, reply) = client.call_with_events(&Op::get_data(&format!("{EXPLANATIONS}{question}"), false));
    serde_json::from_slice(&reply.data().0.unwrap()).unwrap()
}

#[test]
fn command_without_the_token_explains_what_its_login_may_read() {
    let ensemble = start(1, &["corral.adminLoginRequired=true"]);
    std::fs::remove_file(ensemble.directory(1).join("data/state/admin-token")).unwrap();
    let (mut alice, id) = log_in(&ensemble, "alice");
    succeed(&mut alice, &[protected("/hers"), Op::get_data("/hers", true), set("/hers"), set("/hers")]);

    let run = |line: &str, user: &str| {
        let line = format!("{line} --auth digest:{user}:secret --server {}", ensemble.connect_string());
        let output = run_corral(&Vec::from_iter(line.split(' ')));
        (output.status.code().unwrap(), output_text(&output))
    };

    for (line, user, code, part) in [
        ("explain event /hers", "alice", 0, "watch_used_up"),
        (&format!("explain event /hers --session {id} --json"), "alice", 0, r#""verdict": "watch_used_up""#),
        ("explain znode /hers", "alice", 0, &id),
        ("explain lock /hers", "alice", 0, "Nobody holds"),
        ("explain event /hers", "bob", 1, "its ACL does not let you read it"),
        (&format!("explain session {id}"), "alice", 1, "administrator"),
        ("sessions", "alice", 1, "administrator"),
    ] {
        let (status, text) = run(line, user);
        assert!(status == code && text.contains(part), "{line} as {user}: {text}");
    }
}

#[test]
fn certificate_and_sasl_logins_explain_their_paths_on_a_hardened_member() {
    let certificates = Certificates::new();
    let store = certificates.file("server.pem");
    let jaas = certificates.file("jaas.conf");
    let users = r#"user_alice="secret" user_bob="secret""#;
    std::fs::write(
        &jaas,
        format!("Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required {users}; }};"),
    )
    .unwrap();

    let mut ports = PortRange::reserve().unwrap();
    let port = ports.take().unwrap();
    let own = format!(
        "secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\nadmin.forceHttps=true\n\
         admin.needClientAuth=true\ncorral.adminLoginRequired=true\njava.security.auth.login.config={}\n\
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        jaas.display()
    );
    let ensemble =
        start(1, &[&own, &certificates.config_lines(&store).join("\n"), &certificates.quorum_lines(&store)]);
    std::fs::remove_file(ensemble.directory(1).join("data/state/admin-token")).unwrap();

    let [app, other] = ["app", "other"].map(|name| certificates.issue(name, &format!("/CN={name}")));
    for (line, certificate, login, code, part) in [
        ("create /x509 --acl x509:CN=app:cdrwa", &app, "x509", 0, "/x509"),
        ("create /sasl --acl sasl:alice:cdrwa", &app, "sasl:alice:secret", 0, "/sasl"),
        ("explain event /x509", &app, "x509", 0, "/x509 was created"),
        ("explain event /x509", &other, "x509", 1, "does not let you read it"),
        ("explain event /sasl", &other, "sasl:alice:secret", 0, "/sasl was created"),
        ("explain event /sasl", &other, "sasl:bob:secret", 1, "does not let you read it"),
    ] {
        let output = corral_command(&Vec::from_iter(line.split(' ')))
            .envs([
                ("CORRAL_SERVER", &*format!("127.0.0.1:{port}")),
                ("CORRAL_TLS", "true"),
                ("CORRAL_AUTH", login),
            ])
            .env("CORRAL_TRUST_STORE", certificates.file("authority.pem"))
            .env("CORRAL_KEY_STORE", certificate)
            .output()
            .unwrap();
        let text = output_text(&output);
        assert!(output.status.code() == Some(code) && text.contains(part), "{line} as {login}: {text}");
    }
}

#[test]
fn login_without_permission_learns_nothing() {
    let ensemble = start(1, &[]);
    let (mut alice, hers) = log_in(&ensemble, "alice");
    let (mut bob, _) = log_in(&ensemble, "bob");
    let (mut carol, unrelated) = log_in(&ensemble, "carol");
    succeed(
        &mut alice,
        &[
            protected("/secret"),
            protected("/secret/open"),
            protected("/deleted"),
            Op::delete("/deleted"),
            Op::create("/secret/lock-", b"", EPHEMERAL_SEQUENTIAL),
            create("/open"),
            create("/open/child"),
            protected("/open/child/hidden"),
            Op::get_data("/secret/open", true),
            Watch::Persistent.set_request("/secret"),
            set("/open/child/hidden"),
        ],
    );
    succeed(&mut carol, &[set("/")]);

    // A hidden, a deleted and a missing znode get the same refusal.
    for route in ["event", "lock", "znode"] {
        let refusals = ["/secret", "/deleted", "/never"].map(|path| {
            let Explanation { status, body } = ask(&mut bob, &format!("explain/{route}?path={path}"));
            (status, body.replace(path, "PATH"))
        });
        assert!(refusals.iter().all(|refusal| *refusal == refusals[0] && refusal.0 == 403), "{refusals:?}");
    }
    assert_eq!(ask(&mut alice, "explain/znode?path=/deleted").status, 200);

    for question in
        ["sessions", "locks", "top", "ensemble", "znode?path=/open", "explain/znode?path=/&recursive=true"]
    {
        assert_eq!(ask(&mut bob, question).status, 403, "{question}");
    }

    // A readable path reveals neither other paths nor sessions that have nothing to do with it.
    for session in ["", &hers, &unrelated, "127.0.0.1"] {
        let answer = ask(&mut bob, &format!("explain/event?path=/open&session={session}&json=true"));
        let text = answer.body.replace(&format!("{session} is not known"), "");
        assert!(["secret", "hidden", &unrelated].iter().all(|part| !text.contains(part)), "{text}");
    }
    assert!(!ask(&mut bob, "explain/znode?path=/open").body.contains("hidden"));
}

#[test]
fn znode_reveals_nothing_of_a_protected_one_that_had_its_path() {
    let ensemble = start(1, &[]);
    let [(mut alice, hers), (mut bob, his)] = ["alice", "bob"].map(|user| log_in(&ensemble, user));
    succeed(&mut alice, &[protected("/a"), Op::get_data("/a", true), set("/a")]);
    let zxid = alice.call_with_events(&Op::delete("/a")).1.zxid;
    succeed(&mut bob, &[create("/a"), Op::delete("/a"), create("/a")]);

    for question in ["znode?path=/a", "event?path=/a", &format!("event?path=/a&zxid={zxid}")] {
        let Explanation { status, body } = ask(&mut bob, &format!("explain/{question}"));
        assert!(status == 200 && !body.contains("alice") && !body.contains(&hers), "{body}");
    }
    let own = ask(&mut bob, "explain/znode?path=/a").body;
    assert!(own.lines().any(|line| line.contains("deleted") && line.contains(&his)), "{own}");
    assert!(ask(&mut alice, "explain/znode?path=/a").body.contains(&hers));
}

#[test]
fn client_ports_explain_nothing_if_the_console_is_off() {
    let ensemble = start(1, &["corral.console=off"]);
    let refusal = ask(&mut ensemble.open(1), "explain/event?path=/");
    assert!(refusal.status == 403 && refusal.body.contains("corral.console"), "{refusal:?}");
}
