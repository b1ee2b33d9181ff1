//! Tests what ACLs allow to authenticated clients, and what they hide from others.

use harness::codes::{
    AUTH_FAILED, CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED, INVALID_ACL, NO_AUTH, NO_NODE,
};
use harness::connection::create_with_acl_entries;
use harness::op::flags::PERSISTENT;
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, Packet, ServerKind};

use super::digest_md5::authenticate;
use super::{ALL, READ, TIMEOUT_MS, options_with_users, with_property};
use crate::opcode;

#[test]
fn sasl_acls_apply_on_every_member() {
    let (options, _jaas) = options_with_users(3);
    let options =
        with_property(options.with_config_line("superUser=eve"), "zookeeper.letAnySaslUserDoX", "anybody");
    let mut ensemble = Ensemble::start(&options);

    let (mut bob, response) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    authenticate(&mut bob, "bob", "bobsecret");
    bob.succeed(&Op::create_with_acl("/mine", ALL, "auth", ""));
    assert_eq!(bob.call(&Op::get_acl("/mine")).acl(), ["31 sasl:bob"]);
    bob.succeed(&Op::create_with_acl("/everybodys", ALL, "sasl", "anybody"));
    bob.succeed(&Op::create_with_acl("/eves", ALL, "sasl", "eve"));
    bob.succeed(&Op::create_with_acl("/digest", ALL, "digest", "bob:hash"));
    assert_eq!(bob.call(&Op::create_with_acl("/no", ALL, "sasl", "a@b@c")).err, INVALID_ACL);

    // The user and password, and the error codes for `/mine`, `/everybodys`, `/eves` and `/digest`.
    let rows = [
        (None, [NO_AUTH, NO_AUTH, NO_AUTH, NO_AUTH]),
        (Some(("plain", "plainsecret")), [NO_AUTH, 0, NO_AUTH, NO_AUTH]),
        (Some(("bob", "bobsecret")), [0, 0, NO_AUTH, NO_AUTH]),
        // The configured super user may do everything. The user that is named `super` passes every
        // ACL of the `sasl` scheme, but no other.
        (Some(("eve", "evesecret")), [0, 0, 0, 0]),
        (Some(("super", "supersecret")), [0, 0, 0, NO_AUTH]),
    ];
    for (user, expected) in rows {
        for member in ensemble.ids() {
            let mut connection = ensemble.open(member);
            if let Some((user, password)) = user {
                authenticate(&mut connection, user, password);
            }
            connection.call(&Op::sync("/"));
            let read = ["/mine", "/everybodys", "/eves", "/digest"]
                .map(|path| connection.call(&Op::get_data(path, false)).err);
            assert_eq!(read, expected, "{user:?} reads on member {member}");
            let written = ["/mine", "/everybodys", "/eves", "/digest"]
                .map(|path| connection.call(&Op::set_data(path, b"", -1)).err);
            assert_eq!(written, expected, "{user:?} writes on member {member}");
        }
    }

    // A session that moves to another member must authenticate again.
    let seen = bob.call(&Op::exists("/mine", false)).zxid;
    ensemble.wait_until_recovered();
    ensemble.kill(1);
    ensemble.wait_until_serving();
    let mut bob = ensemble.reattach(2, &response, seen);
    assert_eq!(bob.call(&Op::set_data("/mine", b"", -1)).err, NO_AUTH);
    authenticate(&mut bob, "bob", "bobsecret");
    bob.succeed(&Op::set_data("/mine", b"", -1));
}

#[test]
fn schemes_that_are_not_enabled_are_rejected() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let mut connection = ensemble.open(1);
    for (scheme, id) in
        [("sasl", "bob"), ("x509", "CN=bob"), ("ensemble", "x"), ("super", ""), ("world", "x")]
    {
        assert_eq!(connection.call(&Op::create_with_acl("/a", ALL, scheme, id)).err, INVALID_ACL, "{scheme}");
    }

    for scheme in ["sasl", "x509", "ensemble", "world", "super"] {
        let mut connection = ensemble.open(1);
        let reply = connection.call(&Op::auth(scheme, b"bob"));
        assert_eq!((reply.zxid, reply.err, reply.body.len()), (0, AUTH_FAILED, 0), "{scheme}");
        connection.expect_disconnect();
    }
}

#[test]
fn digest_scheme_follows_its_configuration() {
    let options = EnsembleOptions::members(1);
    let ensemble = Ensemble::start(&with_property(
        options.clone(),
        "zookeeper.DigestAuthenticationProvider.digestAlg",
        "SHA-256",
    ));
    let mut anna = ensemble.open(1);
    anna.succeed(&Op::auth("digest", b"super:test"));
    anna.succeed(&Op::create_with_acl("/mine", ALL, "auth", ""));
    let expected = ["31 digest:super:wjySwxg860UATFtciuZ1lpzrCHrPeov6SPu/ZD56uig="];
    assert_eq!(anna.call(&Op::get_acl("/mine")).acl(), expected);
    drop(ensemble);

    let ensemble =
        Ensemble::start(&with_property(options, "zookeeper.DigestAuthenticationProvider.enabled", "false"));
    let mut anna = ensemble.open(1);
    assert_eq!(anna.call(&Op::create_with_acl("/a", ALL, "digest", "a:b")).err, INVALID_ACL);
    assert_eq!(anna.call(&Op::auth("digest", b"anna:secret")).err, AUTH_FAILED);
    anna.expect_disconnect();
}

#[test]
fn client_of_another_ensemble_name_is_disconnected() {
    let class = "authProvider.1=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider";
    let options = with_property(
        EnsembleOptions::members(1).with_config_line(class),
        "zookeeper.ensembleAuthName",
        "blue,green",
    );
    let ensemble = Ensemble::start(&options);

    for name in ["blue", "green", ""] {
        let mut connection = ensemble.open(1);
        assert_eq!(connection.call(&Op::auth("ensemble", name.as_bytes())).err, 0, "{name}");
        assert_eq!(connection.call(&Op::who_am_i()).identities(), ["ip:127.0.0.1"]);
    }

    let mut connection = ensemble.open(1);
    connection.send(&Op::auth("ensemble", b"red")).unwrap();
    connection.expect_disconnect();
}

/// ACLs of the `ip` scheme match an address or a prefix. Prefixes never match the other address
/// family.
#[test]
fn ip_acls_match_addresses_and_prefixes() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let mut connection = ensemble.open(1);
    for (number, (id, expected)) in [
        ("127.0.0.1", 0),
        ("127.0.0.0/8", 0),
        ("127.9.9.9/8", 0),
        ("10.0.0.0/0", 0),
        ("127.0.0.2", NO_AUTH),
        ("127.0.0.2/32", NO_AUTH),
        ("::/0", NO_AUTH),
        ("::1", NO_AUTH),
    ]
    .into_iter()
    .enumerate()
    {
        let path = format!("/{number}");
        assert_eq!(connection.call(&Op::create_with_acl(&path, ALL, "ip", id)).err, 0, "{id}");
        assert_eq!(connection.call(&Op::get_data(&path, false)).err, expected, "{id}");
    }

    for id in
        ["127.0.0.1/33", "127.0.0.1/-1", "127.0.0.1/", "localhost", "::ffff:127.0.0.1", "::1/129", "1::2::3"]
    {
        assert_eq!(connection.call(&Op::create_with_acl("/no", ALL, "ip", id)).err, INVALID_ACL, "{id}");
    }
}

#[test]
fn unreadable_znode_is_hidden_from_every_operation() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let mut anna = ensemble.open(1);
    let mut anonymous = ensemble.open(1);
    anna.succeed(&Op::auth("digest", b"anna:secret"));
    anna.succeed(&Op::create_with_acl("/hidden", ALL, "auth", ""));

    for op in [
        Op::exists("/hidden", false),
        Op::get_data("/hidden", false),
        Op::get_children("/hidden", false),
        Op::get_acl("/hidden"),
        Op::raw(opcode::GET_ALL_CHILDREN_NUMBER, |out| proto::jute::write::Writer::text(out, "/hidden")),
        Op::set_data("/hidden", b"", -1),
        Op::set_acl("/hidden", ALL, "world", "anyone"),
        Op::create("/hidden/child", b"", PERSISTENT),
    ] {
        assert_eq!(anonymous.call(&op).err, NO_AUTH, "operation {}", op.opcode);
    }

    // `exists` of a missing znode needs no permission.
    assert_eq!(anonymous.call(&Op::exists("/hidden/no", false)).err, NO_NODE);

    // Clients with READ but not ADMIN see the ACL without digests. Those with ADMIN see all of it.
    let acl = [(ALL, "auth", ""), (READ, "world", "anyone")];
    let create = create_with_acl_entries("/shown", PERSISTENT, acl.into_iter());
    assert_eq!(anna.call(&create).err, 0);
    assert_eq!(anonymous.call(&Op::get_acl("/shown")).acl(), ["31 digest:anna:x", "1 world:anyone"]);
    let full_acl = anna.call(&Op::get_acl("/shown")).acl();
    assert!(full_acl[0].starts_with("31 digest:anna:") && full_acl[0].len() > 30, "{full_acl:?}");
}

/// `proto/protocol.md`, "ACL filter": an event is sent only to clients that may read its znode.
#[test]
fn watch_events_are_filtered_by_acl() {
    let ensemble =
        Ensemble::start(&EnsembleOptions::members(if ServerKind::under_test().is_apache() { 1 } else { 3 }));
    let mut anna = ensemble.open(1);
    anna.succeed(&Op::auth("digest", b"anna:secret"));
    for path in ["/data", "/children", "/deleted", "/tree"] {
        anna.create(path);
    }

    for id in ensemble.ids() {
        let mut anonymous = ensemble.open(id);
        anonymous.call(&Op::sync("/"));
        anonymous.succeed(&Op::get_data("/data", true));
        anonymous.succeed(&Op::get_children("/children", true));
        assert_eq!(anonymous.call(&Op::exists("/created", true)).err, NO_NODE);
        anonymous.succeed(&Op::exists("/deleted", true));
        assert_eq!(anonymous.call(&Watch::Recursive.set_request("/tree")).err, 0);
        anonymous.create("/mark");

        for path in ["/data", "/children", "/deleted"] {
            anna.succeed(&Op::set_acl(path, ALL, "auth", ""));
        }
        anna.succeed(&Op::set_data("/data", b"", -1));
        anna.create("/children/a");
        anna.succeed(&Op::create_with_acl("/created", ALL, "auth", ""));
        anna.succeed(&Op::delete("/deleted"));
        anna.succeed(&Op::create_with_acl("/tree/hidden", ALL, "auth", ""));
        anna.create("/tree/shown");

        // The client receives only events of readable znodes. A one-shot watch is removed even if
        // its event was filtered out.
        for path in ["/data", "/children", "/created"] {
            anna.succeed(&Op::set_acl(path, ALL, "world", "anyone"));
            anna.succeed(&Op::set_data(path, b"", -1));
        }
        anna.succeed(&Op::delete("/children/a"));
        anna.succeed(&Op::delete("/tree/shown"));
        anna.succeed(&Op::delete("/tree/hidden"));
        anna.succeed(&Op::delete("/created"));
        anna.succeed(&Op::delete("/mark"));

        anonymous.send(&Op::sync("/")).unwrap();
        let mut events = Vec::new();
        while let Packet::Event { kind, path, .. } = anonymous.receive().unwrap() {
            events.push((kind, path));
        }
        assert_eq!(
            events,
            [(CREATED, "/tree/shown".to_owned()), (DELETED, "/tree/shown".to_owned())],
            "from member {id}"
        );
        anna.create("/deleted");

        // A client with the permission receives the events.
        let mut authorized = ensemble.open(id);
        authorized.succeed(&Op::auth("digest", b"anna:secret"));
        authorized.call(&Op::sync("/"));
        for path in ["/data", "/children"] {
            anna.succeed(&Op::set_acl(path, ALL, "auth", ""));
        }
        authorized.call(&Op::sync("/"));

        authorized.succeed(&Op::get_data("/data", true));
        authorized.succeed(&Op::get_children("/children", true));
        anna.succeed(&Op::set_data("/data", b"", -1));
        assert_eq!(authorized.expect_event(), (DATA_CHANGED, "/data".to_owned()));
        anna.create("/children/a");
        assert_eq!(authorized.expect_event(), (CHILDREN_CHANGED, "/children".to_owned()));

        // Restore the initial state for the next member.
        anna.succeed(&Op::delete("/children/a"));
        for path in ["/data", "/children"] {
            anna.succeed(&Op::set_acl(path, ALL, "world", "anyone"));
        }
    }
}
