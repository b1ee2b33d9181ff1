//! Tests TLS connections and authentication by certificate.
//!
//! The test client has no TLS, so it connects through a [tunnel](Relay::tunnel) that presents the
//! certificate.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use harness::certificates::{Certificates, PASSWORD};
use harness::codes::{AUTH_REQUIRED, DATA_CHANGED, INVALID_ACL, NO_AUTH};
use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::ports::PortRange;
use harness::relay::Relay;
use harness::{Connection, Ensemble, EnsembleOptions, Op, corral_command, output_text, wait};

use super::{ALL, TIMEOUT_MS, with_property};

/// ZooKeeper speaks TLS only with Netty.
const NETTY: &str = "-Dzookeeper.serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory";

const X509_CLASS: &str = "authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider";

/// Returns options for members whose client port accepts plain connections and TLS with a client
/// certificate.
pub(crate) fn unified_port_options(members: usize, certificates: &Certificates) -> EnsembleOptions {
    let options = EnsembleOptions::members(members)
        .with_config_line(&certificates.config_lines(&certificates.file("server.pem")).join("\n"))
        .with_config_line(X509_CLASS)
        .with_config_line("client.portUnification=true");
    options.with_jvm_flag(NETTY)
}

pub(crate) fn tunnel_to(
    ensemble: &Ensemble,
    member: usize,
    certificates: &Certificates,
    identity: Option<&Path>,
) -> Relay {
    Relay::tunnel(ensemble.address(member), certificates.client_config(identity))
}

#[track_caller]
fn open_at(address: SocketAddr) -> Connection {
    Connection::open(address, TIMEOUT_MS).0
}

#[test]
fn certificate_identity_applies_on_every_member() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/C=DE/O=Example, Inc./CN=alice");
    let admin = certificates.issue("admin", "/CN=admin/emailAddress=admin@example.com");
    let admins_name = "1.2.840.113549.1.9.1=#161161646d696e406578616d706c652e636f6d,CN=admin";
    let alices_name = "CN=alice,O=Example\\, Inc.,C=DE";

    let options = unified_port_options(3, &certificates);
    let mut ensemble = Ensemble::start(&with_property(
        options,
        "zookeeper.X509AuthenticationProvider.superUser",
        admins_name,
    ));
    let tunnels: Vec<Relay> =
        ensemble.ids().map(|id| tunnel_to(&ensemble, id, &certificates, Some(&alice))).collect();

    let (mut first, response) = Connection::open(tunnels[0].address(), TIMEOUT_MS);
    let identities = first.call(&Op::who_am_i()).identities();
    assert_eq!(identities, ["ip:127.0.0.1".to_owned(), format!("x509:{alices_name}")]);
    first.succeed(&Op::create_with_acl("/mine", ALL, "auth", ""));
    assert_eq!(first.call(&Op::get_acl("/mine")).acl(), [format!("31 x509:{alices_name}")]);
    first.succeed(&Op::create_with_acl("/admins", ALL, "x509", admins_name));
    first.succeed(&Op::create_with_acl("/bobs", ALL, "x509", "CN=bob"));
    assert_eq!(first.call(&Op::create_with_acl("/no", ALL, "x509", "bob")).err, INVALID_ACL);

    let admin_tunnel = tunnel_to(&ensemble, 2, &certificates, Some(&admin));
    let mut super_user = open_at(admin_tunnel.address());
    let identities = super_user.call(&Op::who_am_i()).identities();
    let expected = ["ip:127.0.0.1".to_owned(), format!("super:{admins_name}"), format!("x509:{admins_name}")];
    assert_eq!(identities, expected);
    super_user.call(&Op::sync("/"));
    for path in ["/mine", "/admins", "/bobs"] {
        assert_eq!(super_user.call(&Op::set_data(path, b"", -1)).err, 0, "{path}");
    }

    for id in ensemble.ids() {
        let mut plain = ensemble.open(id);
        plain.call(&Op::sync("/"));
        assert_eq!(plain.call(&Op::get_data("/mine", false)).err, NO_AUTH, "member {id}");
        assert_eq!(plain.call(&Op::set_data("/mine", b"", -1)).err, NO_AUTH, "member {id}");
        let mut alice = open_at(tunnels[id - 1].address());
        alice.call(&Op::sync("/"));
        let codes = ["/mine", "/admins", "/bobs"].map(|path| alice.call(&Op::set_data(path, b"", -1)).err);
        assert_eq!(codes, [0, NO_AUTH, NO_AUTH], "member {id}");
    }

    // The session moves to another member, and the certificate gives the same rights.
    let seen = first.call(&Op::exists("/mine", false)).zxid;
    ensemble.wait_until_recovered();
    ensemble.kill(1);
    ensemble.wait_until_serving();
    let (mut moved, again) =
        Connection::connect(tunnels[1].address(), &ConnectRequest::resume(&response, seen));
    assert_eq!(again.session, response.session);
    moved.succeed(&Op::set_data("/mine", b"moved", -1));

    // Without the certificate the same session has no such rights.
    let mut plain = ensemble.reattach(3, &response, seen);
    assert_eq!(plain.call(&Op::set_data("/mine", b"", -1)).err, NO_AUTH);
}

#[test]
fn client_auth_setting_decides_about_missing_and_untrusted_certificates() {
    let certificates = Certificates::new();
    let others = Certificates::new();
    let untrusted = others.issue("untrusted", "/CN=untrusted");
    let good = certificates.issue("good", "/CN=good");

    for (client_auth, accepts_none, accepts_untrusted) in
        [("need", false, false), ("want", true, false), ("none", true, true)]
    {
        let ensemble = Ensemble::start(
            &unified_port_options(1, &certificates)
                .with_config_line(&format!("ssl.clientAuth={client_auth}")),
        );
        for (identity, is_accepted) in
            [(None, accepts_none), (Some(&untrusted), accepts_untrusted), (Some(&good), true)]
        {
            let tunnel = tunnel_to(&ensemble, 1, &certificates, identity.map(std::path::PathBuf::as_path));
            let mut connection = Connection::dial(tunnel.address()).unwrap();
            let response = connection.handshake(&ConnectRequest::new(TIMEOUT_MS));
            assert_eq!(response.is_ok(), is_accepted, "{client_auth}, {identity:?}: {response:?}");
            if is_accepted {
                let is_identified = identity.is_some() && client_auth != "none";
                let expected =
                    if is_identified { &["ip:127.0.0.1", "x509:CN=good"][..] } else { &["ip:127.0.0.1"] };
                assert_eq!(
                    connection.call(&Op::who_am_i()).identities(),
                    expected,
                    "{client_auth}, {identity:?}"
                );
            }
        }

        // Plain connections to the same port need no certificate.
        ensemble.open(1).succeed(&Op::ping());
    }
}

#[test]
fn self_signed_certificate_is_accepted_if_trusted() {
    let certificates = Certificates::new();
    let others = Certificates::new();
    let own = certificates.issue_self_signed("own");
    let foreign = others.issue_self_signed("strange");
    let ensemble = Ensemble::start(&unified_port_options(1, &certificates));

    let trusted = tunnel_to(&ensemble, 1, &certificates, Some(&own));
    assert_eq!(
        open_at(trusted.address()).call(&Op::who_am_i()).identities(),
        ["ip:127.0.0.1", "x509:CN=own"]
    );

    let untrusted = tunnel_to(&ensemble, 1, &certificates, Some(&foreign));
    assert!(
        Connection::dial(untrusted.address()).unwrap().handshake(&ConnectRequest::new(TIMEOUT_MS)).is_err()
    );
}

#[test]
fn secure_port_accepts_only_tls() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    let mut ports = PortRange::reserve().unwrap();
    let port = ports.take().unwrap();

    let options = EnsembleOptions::members(1)
        .with_config_line(&certificates.config_lines(&certificates.file("server.pem")).join("\n"))
        .with_config_line(&format!("secureClientPort={port}"))
        .with_config_line("secureClientPortAddress=127.0.0.1")
        .with_config_line("enforce.auth.enabled=true")
        .with_config_line("enforce.auth.schemes=x509");
    let options = options.with_jvm_flag(NETTY);
    let ensemble = Ensemble::start(&options);
    let secure = SocketAddr::from(([127, 0, 0, 1], port));

    let tunnel = Relay::tunnel(secure, certificates.client_config(Some(&alice)));
    let mut connection = open_at(tunnel.address());
    // `enforce.auth.schemes` enables the scheme without its provider class.
    connection.succeed(&Op::create_with_acl("/mine", ALL, "auth", ""));
    // Four-letter words are answered over TLS too.
    assert_eq!(harness::ensemble::four_letter(tunnel.address(), "ruok").unwrap(), "imok");
    let conf = harness::ensemble::four_letter(tunnel.address(), "conf").unwrap();
    assert!(conf.contains(&format!("\nsecureClientPort={port}\n")), "{conf}");

    let mut plain = Connection::dial(secure).unwrap();
    assert!(plain.handshake(&ConnectRequest::new(TIMEOUT_MS)).is_err());

    // Whether the health check passes, and whether its output mentions TLS.
    let health = |options: &[&str]| {
        let output = corral_command(&["health", &secure.to_string()]).args(options).output().unwrap();
        (output.status.success(), output_text(&output).contains("TLS"))
    };
    assert_eq!([health(&[]), health(&["--in-sync"])], [(true, true), (false, true)]);
    assert_ne!(harness::ensemble::four_letter(secure, "ruok").ok().as_deref(), Some("imok"));

    // The plain port accepts no certificate, but the scheme is required there too.
    assert_eq!(ensemble.open(1).call(&Op::ping()).err, AUTH_REQUIRED);
}

/// The keeper port is the additional client port for ClickHouse.
#[test]
fn keeper_port_accepts_what_the_client_ports_accept_at_its_address() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    let mut ports = PortRange::reserve().unwrap();

    for (plain_host, accepts_plain) in [("127.0.0.1", true), ("127.0.0.2", false)] {
        let lines = format!(
            "secureClientPort={}\nsecureClientPortAddress=127.0.0.1\n{}",
            ports.take().unwrap(),
            certificates.config_lines(&certificates.file("server.pem")).join("\n")
        );
        let options = EnsembleOptions { has_keeper_port: true, ..EnsembleOptions::members(1) };
        let mut ensemble = Ensemble::prepare(&options.with_config_line(&lines));
        let config = ensemble
            .config(1)
            .replace("\nclientPortAddress=127.0.0.1", &format!("\nclientPortAddress={plain_host}"));
        ensemble.set_config(1, &config);

        ensemble.start_member(1);
        ensemble.wait_for_line(1, &["serving clients"]);
        let keeper = ensemble.keeper_address(1);
        wait::until("the member listened", || Connection::dial(keeper).ok());

        let tunnel = Relay::tunnel(keeper, certificates.client_config(Some(&alice)));
        let mut secure = open_at(tunnel.address());
        assert_eq!(secure.call(&Op::who_am_i()).identities(), ["ip:127.0.0.1", "x509:CN=alice"]);
        secure.succeed(&Op::get_data("/keeper/feature_flags", false));
        let plain = Connection::dial(keeper).unwrap().handshake(&ConnectRequest::new(TIMEOUT_MS));
        assert_eq!(plain.is_ok(), accepts_plain, "plain port on {plain_host}");
    }
}

#[test]
fn large_replies_and_single_events_arrive_over_tls() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    let ensemble = Ensemble::start(&unified_port_options(1, &certificates));
    let tunnel = tunnel_to(&ensemble, 1, &certificates, Some(&alice));
    let mut reader = open_at(tunnel.address());
    let data: Vec<u8> = (0..900_000_u32).map(|byte| (byte % 251) as u8).collect();
    reader.succeed(&Op::create("/large", &data, PERSISTENT));

    for _ in 0..60 {
        reader.send(&Op::get_data("/large", false)).unwrap();
    }
    // The reader does not read for a moment, so the replies fill all buffers.
    std::thread::sleep(Duration::from_millis(300));
    for _ in 0..60 {
        assert_eq!(reader.expect_reply().data().0.unwrap(), data);
    }

    // Events must be flushed at once, because no further data follows that would push them out.
    let mut writer = ensemble.open(1);
    for round in 0..20 {
        reader.succeed(&Op::get_data("/large", true));
        writer.succeed(&Op::set_data("/large", round.to_string().as_bytes(), -1));
        assert_eq!(reader.expect_event(), (DATA_CHANGED, "/large".to_owned()));
    }
    reader.disconnect();
}

#[test]
fn key_stores_open_in_every_supported_format() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    certificates.write("password", &format!("{PASSWORD}\n"));

    // A hand-edited file: a byte order mark, the issuer first, CRLF line ends and indentation.
    let [issuer, key, own] = ["authority.pem", "server.key", "server.crt"]
        .map(|name| std::fs::read_to_string(certificates.file(name)).unwrap());
    let edited = format!("\u{feff}{}{}{own}", issuer.trim_end(), key.replace('\n', "\r\n  "));
    certificates.write("edited.pem", &edited);

    for (store, extra_lines) in [
        (certificates.create_pkcs12("server"), vec![]),
        (certificates.file("server.crt"), vec![]),
        (certificates.file("edited.pem"), vec![]),
        (certificates.encrypt_key("server", "-v1 PBE-SHA1-3DES"), vec![]),
        (certificates.encrypt_key("server", "-v2 des3 -v2prf hmacWithSHA1"), vec![]),
        (
            certificates.encrypt_key("server", "-v2 aes-256-cbc"),
            vec!["ssl.enabledProtocols=TLSv1.2".to_owned()],
        ),
        (
            certificates.create_pkcs12("server"),
            vec![
                format!("ssl.keyStore.passwordPath={}", certificates.file("password").display()),
                "ssl.keyStore.password=wrong".to_owned(),
                "ssl.ciphersuites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256".to_owned(),
            ],
        ),
    ] {
        let lines: Vec<String> = certificates.config_lines(&store).into_iter().chain(extra_lines).collect();
        let options = EnsembleOptions::members(1).with_config_line(&lines.join("\n"));
        let options = options.with_config_line(X509_CLASS).with_config_line("client.portUnification=true");
        let options = options.with_jvm_flag(NETTY);
        let ensemble = Ensemble::start(&options);

        let tunnel = tunnel_to(&ensemble, 1, &certificates, Some(&alice));
        let identities = open_at(tunnel.address()).call(&Op::who_am_i()).identities();
        assert_eq!(identities, ["ip:127.0.0.1", "x509:CN=alice"], "{lines:?}");
    }
}

#[test]
fn invalid_tls_settings_prevent_the_start_with_a_clear_error() {
    let certificates = Certificates::new();
    let good = certificates.config_lines(&certificates.file("server.pem"));
    let archive = certificates.create_pkcs12("server");
    certificates.write("empty.pem", "-----BEGIN OTHER-----\nAAAA\n-----END OTHER-----\n");
    std::fs::write(certificates.file("old.jceks"), [0xce; 4]).unwrap();
    let with = |line: String| -> Vec<String> { good.iter().cloned().chain([line]).collect() };

    // The texts are Corral's.
    for (lines, expected) in [
        (vec![], "ssl.keyStore.location"),
        (
            with(format!("ssl.keyStore.location={}", certificates.file("old.jceks").display())),
            "keytool -importkeystore",
        ),
        (with("ssl.keyStore.location=/nowhere/server.pem".into()), "open /nowhere/server.pem"),
        (
            with(format!("ssl.keyStore.location={}", certificates.file("empty.pem").display())),
            "contains no certificate",
        ),
        (
            with(format!("ssl.keyStore.location={}\nssl.keyStore.password=wrong", archive.display())),
            "the password is wrong",
        ),
        (
            with(format!("corral.crlFiles={}", certificates.file("empty.pem").display())),
            "contains no revocation list",
        ),
        (vec![good[0].clone()], "ssl.trustStore.location"),
        (with("ssl.enabledProtocols=TLSv1.1".into()), "must contain TLSv1.2 or TLSv1.3"),
        (with("ssl.ciphersuites=TLS_RSA_WITH_NULL_MD5".into()), "contains no supported cipher suite"),
        (with("ssl.clientAuth=maybe".into()), "must be `none`, `want` or `need`"),
    ] {
        let options = EnsembleOptions::corral(1).with_config_line(&lines.join("\n"));
        let mut ensemble = Ensemble::prepare(&options.with_config_line("client.portUnification=true"));
        ensemble.start_member(1);
        assert!(!ensemble.wait_for_exit(1).success(), "{lines:?}");

        let log = ensemble.log(1);
        assert!(log.contains(expected), "{lines:?}: `{expected}` is not in\n{log}");
        assert!(!log.contains(PASSWORD), "a password is in the log");
    }
}

#[test]
fn incomplete_handshake_does_not_block_other_clients() {
    let certificates = Certificates::new();
    let alice = certificates.issue("alice", "/CN=alice");
    if harness::ServerKind::under_test().is_apache() {
        return; // Tests Corral's own limit.
    }

    let options =
        unified_port_options(1, &certificates).with_config_line("netty.server.outstandingHandshake.limit=1");
    let ensemble = Ensemble::start(&options);
    let tunnel = tunnel_to(&ensemble, 1, &certificates, Some(&alice));
    let mut healthy = open_at(tunnel.address());

    // The limit is one handshake at a time, so a second client has to wait. Plain connections are
    // not limited. Either client may get the slot first, so this may take several attempts.
    let incomplete = wait::until("the incomplete handshake held the only slot", || {
        let mut incomplete = Connection::dial(ensemble.address(1)).ok()?;
        incomplete.write(&[0x16, 3, 1, 2, 0, 1]).ok()?;
        let mut second = Connection::dial(tunnel.address()).ok()?;
        second
            .handshake_within(&ConnectRequest::new(TIMEOUT_MS), Duration::from_secs(2))
            .err()
            .map(|_| incomplete)
    });

    ensemble.open(1).succeed(&Op::ping());
    healthy.succeed(&Op::ping());

    drop(incomplete);
    wait::until("another handshake was accepted", || {
        let mut second = Connection::dial(tunnel.address()).ok()?;
        second.handshake_within(&ConnectRequest::new(TIMEOUT_MS), Duration::from_secs(2)).ok()
    });

    // Malformed handshakes do not affect established connections.
    for garbage in [&[0x16; 512][..], &[0x16, 3, 3, 0, 0], &[0x16, 3, 1, 0xff, 0xff, 1, 2, 3]] {
        let mut hostile = Connection::dial(ensemble.address(1)).unwrap();
        hostile.write(garbage).unwrap();
        drop(hostile);
    }
    healthy.succeed(&Op::ping());
}

#[test]
fn probes_of_a_migration_and_noisy_clients_hide_no_refused_client() {
    let certificates = Certificates::new();
    let lines = certificates.config_lines(&certificates.file("server.pem")).join("\n");
    let options = EnsembleOptions { has_secure_port: true, ..EnsembleOptions::members(1) };
    let ensemble = Ensemble::start(&options.with_config_line(&lines));
    let secure = ensemble.secure_address(1);

    for (host, bytes) in [(65, b"srvr"), (66, b"junk"), (66, b"junk"), (77, b"junk")] {
        let mut stream = Connection::dial_from([127, 0, 0, host].into(), secure).unwrap().into_stream();
        stream.write_all(&[&bytes[..], b"\n"].concat()).unwrap();
        let _alert_or_reset = stream.read_to_end(&mut Vec::new());
    }

    ensemble.wait_for_line(1, &["TLS connection failed", "127.0.0.77"]);
    ensemble.wait_for_metric(1, "auth_failed_count", 3);
    assert!(!ensemble.log(1).contains("127.0.0.65"));
}
