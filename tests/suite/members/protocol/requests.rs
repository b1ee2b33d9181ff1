//! Tests multis, syncs, credentials and ACLs.

use harness::codes::{AUTH_FAILED, BAD_ARGUMENTS, INVALID_ACL, NO_AUTH, NO_NODE};
use harness::connection::create_with_acl_entries;
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, Op};

use super::{read_data, start_standalone};
use crate::ALL_PERMISSIONS;

/// The xid of `auth` requests and their replies.
const AUTH_XID: i32 = -4;

/// The error of the operations of a multi after the one that failed.
const RUNTIME_INCONSISTENCY: i32 = -2;

#[test]
fn multi_is_atomic() {
    let ensemble = Ensemble::start_three();
    let mut connection = ensemble.open(1);

    let valid = [Op::create("/m", b"", PERSISTENT), Op::create("/m/a", b"", PERSISTENT), Op::delete("/m/a")];
    let reply = connection.call(&Op::multi(&valid));
    assert_eq!(reply.err, 0);
    assert_eq!(read_data(&mut connection, "/m"), Ok(String::new()));

    let invalid = [
        Op::create("/m/b", b"", PERSISTENT),
        Op::set_data("/m", b"changed", -1),
        Op::delete("/m/no-such"),
        Op::create("/m/c", b"", PERSISTENT),
    ];
    let reply = connection.call(&Op::multi(&invalid));
    assert_eq!((reply.err, reply.multi_errors()), (0, vec![0, 0, NO_NODE, RUNTIME_INCONSISTENCY]));

    for member in ensemble.ids() {
        let mut reader = ensemble.open(member);
        reader.call(&Op::sync("/"));
        assert_eq!(read_data(&mut reader, "/m"), Ok(String::new()));
        assert_eq!(reader.call(&Op::get_children("/m", false)).children(), Vec::<String>::new());
    }

    let empty = connection.call(&Op::multi(&[]));
    assert_eq!((empty.err, empty.multi_errors()), (0, vec![]));
}

#[test]
fn read_after_sync_shows_writes_of_other_members() {
    let ensemble = Ensemble::start_three();
    let mut clients: Vec<Connection> = ensemble.ids().map(|id| ensemble.open(id)).collect();
    clients[0].create("/synced");

    for round in 0..harness::size(30, 150) {
        let value = round.to_string();
        assert_eq!(clients[round % 3].call(&Op::set_data("/synced", value.as_bytes(), -1)).err, 0);
        for (index, client) in clients.iter_mut().enumerate() {
            assert_eq!(client.call(&Op::sync("/synced")).path(), "/synced");
            assert_eq!(read_data(client, "/synced"), Ok(value.clone()), "on member {}", index + 1);
        }
    }
}

#[test]
fn digest_credentials_and_acls_are_enforced() {
    let ensemble = start_standalone();
    let mut owner = ensemble.open(1);
    let mut anonymous = ensemble.open(1);

    let reply = owner.call(&Op::auth("digest", b"anna:secret"));
    assert_eq!((reply.xid, reply.zxid, reply.err), (AUTH_XID, 0, 0));
    let secret = create_with_acl_entries("/secret", PERSISTENT, [(ALL_PERMISSIONS, "auth", "")].into_iter());
    assert_eq!(owner.call(&secret).err, 0);
    // Null data is different from empty data.
    assert_eq!(owner.call(&Op::get_data("/secret", false)).data().0, None);

    for op in
        [Op::get_data("/secret", false), Op::set_data("/secret", b"", -1), Op::get_children("/secret", false)]
    {
        assert_eq!(anonymous.call(&op).err, NO_AUTH, "{op:?}");
    }
    // This connection has no identity that `auth` could refer to.
    assert_eq!(anonymous.call(&secret).err, INVALID_ACL);

    anonymous.send(&Op::auth("no-such-scheme", b"x")).unwrap();
    let reply = anonymous.expect_reply();
    assert_eq!((reply.xid, reply.err), (AUTH_XID, AUTH_FAILED));
    anonymous.expect_disconnect();
}

#[test]
fn empty_path_is_the_root_in_reads_only() {
    let ensemble = start_standalone();
    let mut client = ensemble.open(1);
    let reads = |path| {
        [
            Op::exists(path, false),
            Op::get_data(path, false),
            Op::get_children2(path, false),
            Op::get_acl(path),
        ]
    };

    for (empty, root) in reads("").iter().zip(reads("/")) {
        let reply = client.call(empty);
        assert_eq!((reply.err, reply.body), (0, client.call(&root).body), "{empty:?}");
    }
    assert_eq!(client.call(&Op::set_data("", b"", -1)).err, BAD_ARGUMENTS);
}
