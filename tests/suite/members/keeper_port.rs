//! Tests the port with the extensions of ClickHouse Keeper, byte by byte.
//!
//! On this port a member speaks Keeper's *dialect* of the protocol: it has more operations, and
//! another format for errors in a multi. A client discovers the operations by reading a bitmap of
//! feature flags. "Keeper's extensions" in `proto/protocol.md` defines all of them.

use bytes::{BufMut, BytesMut};
use harness::codes::{
    BAD_ARGUMENTS, CHILDREN_CHANGED, CREATED, DELETED, MALFORMED, NO_NODE, NODE_EXISTS, SYSTEM_ERROR,
    UNIMPLEMENTED,
};
use harness::op::flags::{EPHEMERAL, PERSISTENT, SEQUENTIAL};
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};
use proto::jute::write::Writer;

use crate::opcode;

const TIMEOUT_MS: i32 = 60_000;
const FLAGS: &str = "/keeper/feature_flags";

/// The feature flags with all extensions, and before the feature level allows Keeper's writes.
const ALL_FLAGS: [u8; 2] = [0xfa, 0x22];

/// The error codes that `harness::codes` lacks.
const RUNTIME_INCONSISTENCY: i32 = -2;
const OPERATION_TIMEOUT: i32 = -7;

fn options(members: usize) -> EnsembleOptions {
    EnsembleOptions { has_keeper_port: true, ..EnsembleOptions::members(members).with_admin() }
}

fn open_keeper(ensemble: &Ensemble, id: usize) -> Connection {
    Connection::open(ensemble.keeper_address(id), TIMEOUT_MS).0
}

/// A request whose record is a path, followed by these bytes.
fn with_path(opcode: i32, path: &str, rest: &[u8]) -> Op {
    Op::raw(opcode, |out| {
        out.text(path);
        out.put_slice(rest);
    })
}

fn create_if_not_exists(path: &str) -> Op {
    Op { opcode: opcode::CREATE_IF_NOT_EXISTS, ..Op::create(path, b"", PERSISTENT) }
}

fn remove_recursive(path: &str) -> Op {
    with_path(opcode::REMOVE_RECURSIVE, path, &u32::MAX.to_be_bytes())
}

fn multi_read(reads: &[Op]) -> Op {
    Op { opcode: opcode::MULTI_READ, ..Op::multi(reads) }
}

/// The body of a reply to a multi, from the opcode, the error and the record of each part.
fn results(parts: &[(i32, i32, &[u8])]) -> BytesMut {
    let mut out = BytesMut::new();
    for (index, (opcode, error, record)) in parts.iter().chain(&[(-1, -1, &[][..])]).enumerate() {
        out.int(*opcode);
        out.boolean(index == parts.len());
        out.int(*error);
        out.put_slice(record);
    }
    out
}

fn flags(connection: &mut Connection) -> Vec<u8> {
    connection.call(&Op::get_data(FLAGS, false)).data().0.unwrap().to_vec()
}

#[test]
fn first_client_of_a_new_ensemble_finds_all_flags_and_they_are_no_znodes() {
    let ensemble = Ensemble::start(&options(3).with_config_line("jute.maxbuffer=20000000"));
    let mut keeper = open_keeper(&ensemble, 1);

    assert_eq!(flags(&mut keeper), ALL_FLAGS);
    assert_eq!(keeper.call(&Op::get_data("/keeper/max_request_size", false)).data().0.unwrap(), "20000000");
    assert_eq!(keeper.call(&Op::get_children("/", false)).children(), ["zookeeper"]);
    assert_eq!(ensemble.open(1).call(&Op::get_data(FLAGS, false)).err, NO_NODE);
}

#[test]
fn port_selects_the_dialect() {
    let ensemble = Ensemble::start(&options(1));
    let mut keeper = open_keeper(&ensemble, 1);
    let mut plain = ensemble.open(1);
    let missing = multi_read(&[Op::get_data("/none", false)]);
    assert_eq!(keeper.call(&missing).body, results(&[(opcode::GET_DATA, NO_NODE, b"")]));
    // In ZooKeeper's dialect, a failed part has the opcode -1, and repeats its error as its record.
    assert_eq!(plain.call(&missing).body, results(&[(-1, NO_NODE, &NO_NODE.to_be_bytes())]));

    // A version and a stat whose fields are all -1, which matches any value.
    let any = [0xff; 72];
    let writes = Op::multi(&[
        with_path(opcode::CHECK_NOT_EXISTS, "/a", &any[..4]),
        create_if_not_exists("/a"),
        with_path(opcode::CHECK_STAT, "/a", &any),
        remove_recursive("/a"),
    ]);
    assert_eq!(
        keeper.call(&writes).body,
        results(&[
            (opcode::CHECK_NOT_EXISTS, 0, b""),
            (opcode::CREATE_IF_NOT_EXISTS, 0, b"\0\0\0\x02/a"),
            (opcode::CHECK_STAT, 0, b""),
            (opcode::REMOVE_RECURSIVE, 0, b"")
        ])
    );
    assert_eq!(
        keeper
            .call(&Op::multi(&[
                create_if_not_exists("/a"),
                with_path(opcode::CHECK_NOT_EXISTS, "/a", &any[..4])
            ]))
            .multi_errors(),
        [0, NODE_EXISTS]
    );

    assert_eq!(
        keeper.call(&multi_read(&[Op::exists("/", true)])).err,
        MALFORMED,
        "watches are not announced"
    );
    assert_eq!(plain.call(&writes).err, MALFORMED);
    assert_eq!(plain.call(&multi_read(&[Op::exists("/", false)])).err, MALFORMED);

    // The ordinary port knows neither Keeper's operations nor -14, their multi's opcode in the log.
    for opcode in [500, 501, 502, 503, 504, 506, -14] {
        assert_eq!(
            ensemble.open(1).call(&with_path(opcode, "/", &any)).err,
            UNIMPLEMENTED,
            "opcode {opcode}"
        );
    }
}

#[test]
fn lists_have_keepers_format_and_set_a_child_watch() {
    let ensemble = Ensemble::start(&options(1));
    let mut keeper = open_keeper(&ensemble, 1);
    for (path, flags) in [("/a", PERSISTENT), ("/a/e", EPHEMERAL), ("/a/p", PERSISTENT)] {
        keeper.succeed(&Op::create(path, b"x", flags));
    }

    // After the path come the watch flag and a filter: 0 for all children, 1 for those that are not
    // ephemeral, 2 for the ephemeral ones. A list with details adds flags for stats and for data.
    let [parent, child] = ["/a", "/a/e"].map(|path| keeper.call(&Op::exists(path, false)).body);
    let filtered = [&b"\0\0\0\x01\0\0\0\x01e"[..], &parent].concat();
    let detailed = [&filtered, &b"\0\0\0\x01"[..], &child, b"\0\0\0\x01\0\0\0\x01x"].concat();
    let lists = multi_read(&[
        with_path(opcode::FILTERED_LIST, "/a", &[0, 2]),
        with_path(opcode::LIST_WITH_DETAILS, "/a", &[0, 2, 1, 1]),
    ]);
    assert_eq!(
        keeper.call(&lists).body,
        results(&[(opcode::GET_CHILDREN2, 0, &filtered), (opcode::LIST_WITH_DETAILS, 0, &detailed)])
    );
    assert_eq!(keeper.call(&with_path(opcode::FILTERED_LIST, "/a", &[0, 3])).err, MALFORMED);

    for (number, list) in [
        with_path(opcode::FILTERED_LIST, "/a", &[1, 0]),
        with_path(opcode::FILTERED_LIST, "/a", &[1, 1]),
        with_path(opcode::LIST_WITH_DETAILS, "/a", &[1, 0, 0, 1]),
    ]
    .iter()
    .enumerate()
    {
        assert_eq!(keeper.call(list).err, 0);
        let (events, _) = keeper.call_with_events(&create_if_not_exists(&format!("/a/{number}")));
        assert_eq!(events, [(CHILDREN_CHANGED, "/a".to_owned())], "{list:?}");
    }
}

#[test]
fn only_a_multi_read_may_exceed_the_limits_of_the_client_port() {
    let ensemble = Ensemble::start(&options(1));
    let mut keeper = open_keeper(&ensemble, 1);
    let data: Vec<u8> = (0..1_000_000_u32).map(|byte| (byte % 251) as u8).collect();
    keeper.succeed(&Op::create("/large", &data, PERSISTENT));
    let large = keeper.call(&Op::get_data("/large", false)).body;

    // The request has 2 MB, and the reply 40 MB. The write behind it keeps its place.
    let missing = vec![Op::get_data("/a/row/that/is/missing", false); 65_409];
    keeper.send(&multi_read(&[vec![Op::get_data("/large", false); 40], missing].concat())).unwrap();
    keeper.send(&Op::set_data("/large", b"", -1)).unwrap();
    let expected =
        [vec![(opcode::GET_DATA, 0, &large[..]); 40], vec![(opcode::GET_DATA, NO_NODE, &[][..]); 65_409]]
            .concat();
    assert!(keeper.expect_reply().body == results(&expected));
    assert_eq!(keeper.expect_reply().stat().version, 1);

    let creates = ["/a", "/b"].map(|path| Op::create(path, &data, PERSISTENT));
    assert_eq!(keeper.call(&Op::multi(&creates)).multi_errors(), [BAD_ARGUMENTS, RUNTIME_INCONSISTENCY]);
    assert_eq!(keeper.call(&Op::set_data("/large", &[0; 1 << 20], -1)).err, BAD_ARGUMENTS);
    assert_eq!(keeper.call(&Op::get_children("/", false)).children(), ["large", "zookeeper"]);
    ensemble.wait_for_line(1, &["WARN", "exceeds `jute.maxbuffer`"]);
}

#[test]
fn keepers_writes_survive_a_kill_and_their_missed_events_reach_a_client_of_the_ordinary_port() {
    let mut ensemble = Ensemble::start(&options(3));
    let leader = ensemble.wait_for_leader();
    let follower = ensemble.follower();
    let (mut watcher, session) = Connection::open(ensemble.address(leader), TIMEOUT_MS);
    assert_eq!(watcher.call(&Watch::Recursive.set_request("/a")).err, 0);
    let seen = watcher.call(&Op::create("/replicates-the-watch", b"", PERSISTENT)).zxid;

    let mut keeper = open_keeper(&ensemble, follower);
    ensemble.kill(leader);
    let creates = ["/a", "/a/b", "/a", "/kept"].map(create_if_not_exists);
    for write in [Op::multi(&creates), create_if_not_exists("/a/b"), remove_recursive("/a")] {
        assert_eq!(keeper.call(&write).err, 0);
    }

    // The members read these entries from their logs.
    ensemble.kill_all();
    ensemble.start_all();

    let mut watcher = ensemble.reattach(leader, &session, seen);
    let (events, reply) = watcher.call_with_events(&Op::exists("/kept", false));
    let expected = [(CREATED, "/a"), (CREATED, "/a/b"), (DELETED, "/a/b"), (DELETED, "/a")];
    assert_eq!((events, reply.err), (expected.map(|(kind, path)| (kind, path.to_owned())).to_vec(), 0));
    assert_eq!(ensemble.compare_digests(), Ok(()));
}

#[test]
fn audit_log_and_explanations_name_keepers_writes() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("audit.log");
    let lines = format!("audit.enable=true\ncorral.auditFile={}", file.display());
    let ensemble = Ensemble::start(&options(1).with_config_line(&lines));

    let (mut keeper, session) = Connection::open(ensemble.keeper_address(1), TIMEOUT_MS);
    assert_eq!(keeper.call(&Op::multi(&["/a", "/a/b"].map(create_if_not_exists))).err, 0);
    assert_eq!(keeper.call(&remove_recursive("/a")).err, 0);

    let audit = wait::until("the removal was audited", || {
        std::fs::read_to_string(&file)
            .ok()
            .filter(|text| text.contains("operation=removeRecursive\tznode=/a\tresult=success"))
    });
    assert!(audit.contains("operation=createIfNotExists\tznode=/a/b\t"), "{audit}");
    let answer = ensemble.wait_for_verdict(1, &["explain", "znode", "/a/b"], "deleted").to_string();
    assert!(answer.contains(&format!("{:#x}", session.session)), "{answer}");
}

#[test]
fn each_port_has_its_own_error_at_the_memory_limit() {
    let ensemble = Ensemble::start(&options(1).with_config_line("corral.memoryMaxMiB=16"));
    let mut plain = ensemble.open(1);
    let large = Op::create("/n", &vec![0; 500_000], SEQUENTIAL);
    assert_eq!(
        wait::until("a write failed", || Some(plain.call(&large).err).filter(|code| *code != 0)),
        SYSTEM_ERROR
    );
    assert_eq!(open_keeper(&ensemble, 1).call(&large).err, OPERATION_TIMEOUT);
}
