//! Tests the SASL exchange token by token.

use harness::codes::{AUTH_FAILED, AUTH_REQUIRED, MALFORMED};
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, EnsembleOptions, Op, ServerKind};

use super::digest_md5::{Response, authenticate, challenge, log_in, token};
use super::{ALL, options_with_users};
use crate::opcode;

#[test]
fn users_of_the_jaas_file_can_authenticate() {
    let (options, _jaas) = options_with_users(1);
    let ensemble = Ensemble::start(&options.with_config_line("superUser.one=eve"));

    for (user, password, expected) in [
        ("bob", "bobsecret", vec!["ip:127.0.0.1", "sasl:bob"]),
        ("two words", "a \"quoted\" secret", vec!["ip:127.0.0.1", "sasl:two words"]),
        ("plain", "plainsecret", vec!["ip:127.0.0.1", "sasl:plain"]),
        // A configured super user has the `super` identity. A user who is merely named `super` does
        // not.
        ("eve", "evesecret", vec!["ip:127.0.0.1", "sasl:eve", "super:"]),
        ("super", "supersecret", vec!["ip:127.0.0.1", "sasl:super"]),
    ] {
        let mut connection = ensemble.open(1);
        let challenge_text = challenge(&mut connection);
        assert!(challenge_text.starts_with("realm=\"zk-sasl-md5\",nonce=\""), "{challenge_text}");
        assert!(challenge_text.ends_with("\",charset=utf-8,algorithm=md5-sess"), "{challenge_text}");

        let response = Response::new(user, password, &challenge_text);
        let reply = connection.call(&Op::sasl(response.token().as_bytes()));
        assert_eq!((reply.zxid, reply.err), (0, 0), "{user}");
        assert_eq!(token(&reply).unwrap(), response.server_proof().as_bytes(), "{user}");
        assert_eq!(connection.call(&Op::who_am_i()).identities(), expected);
    }

    // Passwords must not be logged.
    let log = ensemble.log(1);
    for secret in ["bobsecret", "evesecret", "supersecret", "plainsecret"] {
        assert!(!log.contains(secret), "a password is in the log");
    }
}

#[test]
fn invalid_response_is_rejected_and_disconnects() {
    let (options, _jaas) = options_with_users(1);
    let ensemble = Ensemble::start(&options);

    type Change = fn(&mut Response);
    // What differs from the correct response, how to change it, and whether it is still accepted.
    let rows: [(&str, Change, bool); 24] = [
        ("unchanged", |_| {}, true),
        ("an authorization id", |r| r.authzid = Some("eve".into()), true),
        ("no charset", |r| r.omitted.push("charset"), true),
        ("no count", |r| r.omitted.push("nc"), true),
        ("no qop", |r| r.omitted.push("qop"), true),
        ("no maxbuf", |r| r.omitted.push("maxbuf"), true),
        ("letter case of the service", |r| r.uri = "ZooKeeper/ZK-sasl-md5".into(), true),
        ("unknown directives", |r| r.suffix = ",foo=\"bar\" , ,".into(), true),
        ("the password", |r| r.password = "wrong".into(), false),
        ("the user", |r| r.user = "nobody".into(), false),
        ("the realm", |r| r.realm = "elsewhere".into(), false),
        ("no realm", |r| r.omitted.push("realm"), false),
        ("the nonce", |r| r.nonce = "another nonce".into(), false),
        ("no nonce", |r| r.omitted.push("nonce"), false),
        ("no client nonce", |r| r.omitted.push("cnonce"), false),
        ("the count", |r| r.count = "00000002".into(), false),
        ("the qop", |r| r.qop = "auth-int".into(), false),
        ("the service", |r| r.uri = "kafka/zk-sasl-md5".into(), false),
        ("the host", |r| r.uri = "zookeeper/elsewhere".into(), false),
        ("no service", |r| r.omitted.push("digest-uri"), false),
        ("no response", |r| r.omitted.push("response"), false),
        ("no user", |r| r.omitted.push("username"), false),
        ("the user twice", |r| r.suffix = ",username=\"bob\"".into(), false),
        ("an unterminated quote", |r| r.suffix = ",realm=\"zk".into(), false),
    ];

    for (what, change, accepted) in rows {
        let mut connection = ensemble.open(1);
        let mut response = Response::new("bob", "bobsecret", &challenge(&mut connection));
        change(&mut response);
        let reply = connection.call(&Op::sasl(response.token().as_bytes()));

        if accepted {
            assert_eq!((reply.zxid, reply.err), (0, 0), "changed: {what}");
            let bob = "sasl:bob".to_owned();
            assert!(connection.call(&Op::who_am_i()).identities().contains(&bob), "changed: {what}");
        } else {
            assert_eq!((reply.zxid, reply.err, token(&reply)), (0, AUTH_FAILED, None), "changed: {what}");
            connection.expect_disconnect();
        }
    }
}

#[test]
fn replayed_response_and_second_exchange_are_rejected() {
    let (options, _jaas) = options_with_users(1);
    let ensemble = Ensemble::start(&options);
    let mut bob = ensemble.open(1);
    let token_of_bob = Response::new("bob", "bobsecret", &challenge(&mut bob)).token();
    bob.succeed(&Op::sasl(token_of_bob.as_bytes()));

    let mut replayed = ensemble.open(1);
    challenge(&mut replayed);
    let reply = replayed.call(&Op::sasl(token_of_bob.as_bytes()));
    assert_eq!((reply.err, token(&reply)), (AUTH_FAILED, None));
    replayed.expect_disconnect();

    // An authenticated connection cannot start a second exchange.
    let reply = bob.call(&Op::sasl(b""));
    assert_eq!((reply.zxid, reply.err, token(&reply)), (0, AUTH_FAILED, None));
    bob.expect_disconnect();
}

#[test]
fn token_is_ignored_without_configured_users() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let mut connection = ensemble.open(1);

    for sent in [&b""[..], b"anything"] {
        let reply = connection.call(&Op::sasl(sent));
        assert_eq!((reply.zxid, reply.err, token(&reply)), (0, 0, None));
    }
    assert_eq!(connection.call(&Op::who_am_i()).identities(), ["ip:127.0.0.1"]);
}

#[test]
fn failed_client_stays_connected_if_configured() {
    let (options, _jaas) = options_with_users(1);
    let options = options.with_config_line("allowSaslFailedClients=true");
    let ensemble = Ensemble::start(&options);

    let mut connection = ensemble.open(1);
    let (reply, _) = log_in(&mut connection, "bob", "wrong");
    assert_eq!((reply.zxid, reply.err, token(&reply)), (0, 0, None));
    assert_eq!(connection.call(&Op::who_am_i()).identities(), ["ip:127.0.0.1"]);
    let reply = connection.call(&Op::sasl(b""));
    assert_eq!((reply.err, token(&reply)), (0, None), "a second exchange must not start");
    drop(ensemble);

    // Where SASL is required, the client is disconnected all the same.
    let ensemble = Ensemble::start(&options.with_config_line("sessionRequireClientSASLAuth=true"));
    let mut connection = ensemble.open(1);
    let (reply, _) = log_in(&mut connection, "bob", "wrong");
    assert_eq!((reply.zxid, reply.err, token(&reply)), (0, AUTH_REQUIRED, None));
    connection.expect_disconnect();
}

#[test]
fn tokens_are_answered_in_request_order() {
    if ServerKind::under_test().is_apache() {
        return; // ZooKeeper answers tokens at once, before earlier requests.
    }

    let (options, _jaas) = options_with_users(3);
    let ensemble = Ensemble::start(&options);
    let mut connection = ensemble.open(ensemble.follower());

    for round in 0..20 {
        connection.send(&Op::create(&format!("/{round}"), b"", PERSISTENT)).unwrap();
    }
    connection.send(&Op::sasl(b"")).unwrap();
    connection.send(&Op::who_am_i()).unwrap();

    for _ in 0..20 {
        assert_eq!(connection.expect_reply().path().len().min(2), 2);
    }
    let challenge = String::from_utf8(token(&connection.expect_reply()).unwrap().to_vec()).unwrap();
    assert_eq!(connection.expect_reply().identities(), ["ip:127.0.0.1"]);

    // The authentication applies to the requests sent after the token.
    let response = Response::new("bob", "bobsecret", &challenge);
    connection.send(&Op::sasl(response.token().as_bytes())).unwrap();
    connection.send(&Op::create_with_acl("/mine", ALL, "auth", "")).unwrap();
    assert_eq!(token(&connection.expect_reply()).unwrap(), response.server_proof().as_bytes());
    assert_eq!(connection.expect_reply().path(), "/mine");
    assert_eq!(connection.call(&Op::get_acl("/mine")).acl(), ["31 sasl:bob"]);
}

#[test]
fn malformed_token_is_rejected_without_affecting_other_clients() {
    if ServerKind::under_test().is_apache() {
        return; // ZooKeeper disconnects on a malformed body without a reply, and has no size limit.
    }

    let (options, _jaas) = options_with_users(1);
    let ensemble = Ensemble::start(&options);
    let mut bob = ensemble.open(1);
    authenticate(&mut bob, "bob", "bobsecret");

    let mut connection = ensemble.open(1);
    // A `sasl` request without a token, and one whose token is too long.
    assert_eq!(connection.call(&Op::raw(opcode::SASL, |_| {})).err, MALFORMED);
    let reply = connection.call(&Op::sasl(&[b'x'; 4_097]));
    assert_eq!((reply.zxid, reply.err, token(&reply)), (0, AUTH_FAILED, None));
    connection.expect_disconnect();

    for sent in [vec![0xff; 4_096], vec![b','; 4_096], b"username=\"".to_vec(), vec![b'"'; 512], vec![0; 1]] {
        let mut connection = ensemble.open(1);
        challenge(&mut connection);
        assert_eq!(connection.call(&Op::sasl(&sent)).err, AUTH_FAILED);
        connection.expect_disconnect();
    }
    assert!(bob.call(&Op::who_am_i()).identities().contains(&"sasl:bob".to_owned()));
}
