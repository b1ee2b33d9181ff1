//! Tests invalid paths in every operation that has one (`proto/protocol.md`, "Validation").

use bytes::BytesMut;
use harness::codes::{BAD_ARGUMENTS, MALFORMED, NO_NODE, NO_WATCHER};
use harness::op::flags::{PERSISTENT, SEQUENTIAL};
use harness::watches::ANY_WATCHER_TYPE;
use harness::{Op, Packet};
use proto::jute::write::Writer;

use super::target::{Target, error_code};
use crate::{ALL_PERMISSIONS, opcode};

/// Description, path, and the error codes of create, delete and exists.
const PATHS: [(&str, &[u8], [i32; 3]); 32] = [
    ("no slash", b"x", [BAD_ARGUMENTS, BAD_ARGUMENTS, NO_NODE]),
    ("no leading slash", b"x/y", [NO_NODE, NO_NODE, NO_NODE]),
    ("a slash at the end", b"/x/", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("two slashes", b"//", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("two leading slashes", b"//x", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("two slashes in the middle", b"/x//y", [NO_NODE, NO_NODE, NO_NODE]),
    ("a dot", b".", [BAD_ARGUMENTS, BAD_ARGUMENTS, NO_NODE]),
    ("a component of one dot", b"/.", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("a component of two dots", b"/..", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("one dot at the end", b"/x/.", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("two dots in the middle", b"/x/../y", [NO_NODE, NO_NODE, NO_NODE]),
    ("NUL", b"/\0", [BAD_ARGUMENTS, BAD_ARGUMENTS, BAD_ARGUMENTS]),
    ("NUL in the middle", b"/x\0y", [BAD_ARGUMENTS, BAD_ARGUMENTS, BAD_ARGUMENTS]),
    ("U+0001", b"/\x01", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("a line break", b"/x\ny", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("U+001F", b"/\x1f", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("U+007F", b"/\x7f", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("U+009F", b"/\xc2\x9f", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("U+E000", b"/\xee\x80\x80", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("U+F8FF", b"/\xef\xa3\xbf", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("U+FFF0", b"/\xef\xbf\xb0", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("U+FFFF", b"/\xef\xbf\xbf", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("U+10000", b"/\xf0\x90\x80\x80", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("CESU-8, U+10000 as Java writes it", b"/\xed\xa0\x80\xed\xb0\x80", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("half a surrogate", b"/\xed\xa0\x80", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("NUL as Java's own UTF-8 has it", b"/\xc0\x80", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("an invalid first byte", b"/\xff", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("a continuation byte alone", b"/\x80", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("a truncated sequence", b"/\xe2\x82", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("a slash in two bytes", b"\xc0\xafx", [BAD_ARGUMENTS, BAD_ARGUMENTS, NO_NODE]),
    ("Latin-1", b"/gr\xf6\xdfe", [BAD_ARGUMENTS, NO_NODE, NO_NODE]),
    ("UTF-16", b"\0/\0x", [BAD_ARGUMENTS, BAD_ARGUMENTS, BAD_ARGUMENTS]),
];

/// Creates a request whose record begins with this path. The path may have any bytes.
fn request(opcode: i32, path: Option<&[u8]>, rest: impl FnOnce(&mut BytesMut)) -> Op {
    Op::raw(opcode, |out| {
        out.buffer(path);
        rest(out);
    })
}

/// Puts `path` into a request that was built with an empty path, which is encoded as just its
/// length.
fn with_path(path: Option<&[u8]>, op: &Op) -> Op {
    request(op.opcode, path, |out| out.extend_from_slice(&op.body[size_of::<i32>()..]))
}

fn create(path: Option<&[u8]>, flags: i32) -> Op {
    with_path(path, &Op::create("", b"", flags))
}

/// A `delete` or a `check` of any version.
fn with_version(opcode: i32, path: Option<&[u8]>) -> Op {
    request(opcode, path, |out| out.int(-1))
}

fn set_data(path: Option<&[u8]>) -> Op {
    with_path(path, &Op::set_data("", b"", -1))
}

fn set_acl(path: Option<&[u8]>) -> Op {
    with_path(path, &Op::set_acl("", ALL_PERMISSIONS, "world", "anyone"))
}

#[test]
fn invalid_path_is_rejected_with_the_code_of_each_operation() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();
    assert_eq!(attacker.call(&create(Some(b"/x"), PERSISTENT)).err, 0);

    for (what, path, [created, deleted, exists]) in PATHS {
        let mut check = |operation: &str, op: &Op, expected: i32| {
            assert_eq!(
                error_code(&attacker.call(op)),
                expected,
                "{operation} of a path with {what}: {path:?}"
            );
        };

        let path = Some(path);
        check("create", &create(path, PERSISTENT), created);
        check("delete", &with_version(opcode::DELETE, path), deleted);
        check("setData", &set_data(path), BAD_ARGUMENTS);
        check("setACL", &set_acl(path), BAD_ARGUMENTS);
        check("exists", &request(opcode::EXISTS, path, |out| out.boolean(false)), exists);
        check("getData", &request(opcode::GET_DATA, path, |out| out.boolean(false)), NO_NODE);
        check("getACL", &request(opcode::GET_ACL, path, |_| {}), NO_NODE);
        check("getChildren", &request(opcode::GET_CHILDREN, path, |out| out.boolean(false)), NO_NODE);
        check("getChildren2", &request(opcode::GET_CHILDREN2, path, |out| out.boolean(false)), NO_NODE);
        check("getAllChildrenNumber", &request(opcode::GET_ALL_CHILDREN_NUMBER, path, |_| {}), NO_NODE);
        check(
            "removeWatches",
            &request(opcode::REMOVE_WATCHES, path, |out| out.int(ANY_WATCHER_TYPE)),
            NO_WATCHER,
        );

        // These operations do not validate the path.
        check("sync", &request(opcode::SYNC, path, |_| {}), 0);
        check("getEphemerals", &request(opcode::GET_EPHEMERALS, path, |_| {}), 0);
    }

    target.check("invalid paths");
}

#[test]
fn path_that_is_deep_and_long_is_rejected() {
    // ZooKeeper has no such limit.
    let mut target = Target::corral();
    let mut attacker = target.open_session();
    let mut path = String::new();
    let mut levels = 0;

    let error = loop {
        path.push('/');
        path.extend(std::iter::repeat_n('x', 1_000));
        match error_code(&attacker.call(&create(Some(path.as_bytes()), PERSISTENT))) {
            0 => levels += 1,
            code => break code,
        }
    };

    assert_eq!((levels, error), (64, BAD_ARGUMENTS));
    target.check("deep paths");
}

#[test]
fn invalid_path_is_rejected_in_a_multi() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();
    assert_eq!(attacker.call(&create(Some(b"/x"), PERSISTENT)).err, 0);

    for (what, path, [created, deleted, _]) in PATHS {
        let path = Some(path);
        for (op, expected) in [
            (create(path, PERSISTENT), created),
            (with_version(opcode::DELETE, path), deleted),
            (set_data(path), BAD_ARGUMENTS),
            (with_version(opcode::CHECK, path), BAD_ARGUMENTS),
        ] {
            let reply = attacker.call(&Op::multi(&[set_data(Some(b"/x")), op.clone()]));
            assert_eq!(reply.multi_errors(), [0, expected], "operation {} with {what}: {path:?}", op.opcode);
        }
    }

    target.check("multis with invalid paths");
}

#[test]
fn null_path_is_malformed() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();
    let read = |opcode| request(opcode, None, |out| out.boolean(false));

    for op in [
        create(None, PERSISTENT),
        with_version(opcode::DELETE, None),
        read(opcode::EXISTS),
        read(opcode::GET_DATA),
        request(opcode::GET_ACL, None, |_| {}),
        read(opcode::GET_CHILDREN),
        read(opcode::GET_CHILDREN2),
        request(opcode::GET_ALL_CHILDREN_NUMBER, None, |_| {}),
    ] {
        assert_eq!(error_code(&attacker.call(&op)), MALFORMED, "operation {}", op.opcode);
    }

    // These operations validate the path first, so they report bad arguments.
    for op in [set_data(None), set_acl(None)] {
        assert_eq!(error_code(&attacker.call(&op)), BAD_ARGUMENTS, "operation {}", op.opcode);
    }

    for op in [
        create(None, PERSISTENT),
        with_version(opcode::DELETE, None),
        set_data(None),
        with_version(opcode::CHECK, None),
    ] {
        assert_eq!(error_code(&attacker.call(&Op::multi(&[op]))), MALFORMED);
    }

    target.check("null paths");
}

#[test]
fn empty_path_is_rejected_in_writes() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();

    for (op, expected) in [
        (create(Some(b""), PERSISTENT), BAD_ARGUMENTS),
        (with_version(opcode::DELETE, Some(b"")), BAD_ARGUMENTS),
        (set_data(Some(b"")), BAD_ARGUMENTS),
        (set_acl(Some(b"")), BAD_ARGUMENTS),
    ] {
        assert_eq!(error_code(&attacker.call(&op)), expected, "operation {}", op.opcode);
    }

    target.check("empty paths");
}

#[test]
fn watch_on_an_invalid_path_is_accepted() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();

    for (what, path, [.., exists]) in PATHS {
        let reply = attacker.call(&request(opcode::EXISTS, Some(path), |out| out.boolean(true)));
        assert_eq!(error_code(&reply), exists, "exists of a path with {what}");
        for mode in [0, 1] {
            let reply = attacker.call(&request(opcode::ADD_WATCH, Some(path), |out| out.int(mode)));
            assert_eq!(error_code(&reply), 0, "addWatch of a path with {what}");
        }
        let reply =
            attacker.call(&request(opcode::REMOVE_WATCHES, Some(path), |out| out.int(ANY_WATCHER_TYPE)));
        assert_eq!(error_code(&reply), 0, "removeWatches of a path with {what}");
    }

    target.check("watches on invalid paths");
}

#[test]
fn sequential_path_is_validated_with_its_number() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();

    for (path, err) in [
        ("/", 0),
        ("/s", 0),
        ("/..", 0),
        ("//", BAD_ARGUMENTS),
        ("/s\u{1}", BAD_ARGUMENTS),
        ("s", BAD_ARGUMENTS),
    ] {
        let reply = attacker.call(&create(Some(path.as_bytes()), SEQUENTIAL));
        assert_eq!(error_code(&reply), err, "{path:?}");
    }

    target.check("prefixes of sequential znodes");
}

#[test]
fn paths_of_a_megabyte_use_bounded_memory() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();
    let long = [&b"/"[..], &vec![b'x'; 1_000_000]].concat();
    let deep = b"/x".repeat(500_000);

    assert_eq!(attacker.call(&create(Some(&long), PERSISTENT)).err, 0);
    assert_eq!(attacker.call(&request(opcode::EXISTS, Some(&long), |out| out.boolean(true))).err, 0);

    for _ in 0..20 {
        for (path, missing) in [(&deep, true), (&long, false)] {
            let err = attacker.call(&request(opcode::EXISTS, Some(path), |out| out.boolean(true))).err;
            assert_eq!(err == NO_NODE, missing);
            assert_eq!(attacker.call(&request(opcode::ADD_WATCH, Some(path), |out| out.int(1))).err, 0);
        }
        assert_eq!(attacker.call(&create(Some(&deep), PERSISTENT)).err, NO_NODE);
    }

    // Each change is compared with the watches, including those with paths of a megabyte.
    target.check_with_memory("paths of a megabyte");

    attacker.send(&with_version(opcode::DELETE, Some(&long))).unwrap();
    while matches!(attacker.receive().unwrap(), Packet::Event { .. }) {}
    assert_eq!(attacker.call(&request(opcode::EXISTS, Some(&long), |out| out.boolean(false))).err, NO_NODE);
    target.check("the removal of paths of a megabyte");
}
