//! Writes the data directory of a killed member, as a fixture for [`super::data_formats`].
//!
//! The member runs one workload, restarts, and runs it again below another znode. The first run
//! ends up in its state, and the second only in its log. Just before the member is killed, it
//! reports its digest and its tree, which are saved beside the data.

use std::fs;
use std::path::Path;

use harness::codes::{BAD_VERSION, NO_AUTH, NO_CHILDREN_FOR_EPHEMERALS, NO_NODE, NODE_EXISTS, NOT_EMPTY};
use harness::connection::ConnectRequest;
use harness::op::flags::{EPHEMERAL, EPHEMERAL_SEQUENTIAL, PERSISTENT, SEQUENTIAL};
use harness::tree::pipeline;
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, assert_output, run_corral, wait};
use proto::request::ZnodeCounters;
use serde_json::{Value, json};

use super::large_values::large_value;
use crate::{ALL_PERMISSIONS, READ_PERMISSION};

/// The file in a fixture that has the answers of the member.
pub(super) const REPORT: &str = "report.json";

/// The timeout of the sessions that must outlive the member.
const SESSION_TIMEOUT_MS: i32 = 600_000;

/// Thirty years, so that the znode still exists when a later release opens the fixture.
const LONG_TTL_MS: i64 = 30 * 365 * 24 * 3_600_000;

const CREDENTIALS: &[u8] = b"ann:secret";
/// An opcode of ClickHouse Keeper.
const CREATE_IF_NOT_EXISTS: i32 = 502;

/// Writes a fixture. `CORRAL_WRITE_BACKUP` names a file for a backup of the first run.
pub(super) fn write_killed_member(fixture: &Path) {
    assert!(!fixture.exists(), "{} already exists", fixture.display());
    let options = EnsembleOptions { has_keeper_port: true, ..EnsembleOptions::corral(1) }
        .with_admin()
        .with_quick_timers()
        .with_config_line(&format!("maxSessionTimeout={SESSION_TIMEOUT_MS}"))
        .with_config_line("znode.container.checkIntervalMs=100");
    let mut ensemble = Ensemble::start(&options);
    let admin = ensemble.admin_address(1).unwrap().to_string();

    let (mut client, session) = Connection::open(ensemble.address(1), SESSION_TIMEOUT_MS);
    run_workload(&ensemble, &mut client, "/in-state");
    if let Ok(file) = std::env::var("CORRAL_WRITE_BACKUP") {
        assert_output(&run_corral(&["backup", "--server", &admin, &file]), 0, &[]);
    }
    ensemble.restart_with(1, "");
    ensemble.wait_until_serving();

    let (mut client, _) = Connection::connect(ensemble.address(1), &ConnectRequest::resume(&session, 0));
    run_workload(&ensemble, &mut client, "/in-log");
    client.succeed_all([Op::set_data("/in-state/data", b"later", 1), Op::delete("/in-state/ephemeral")]);

    let tree = list_tree(&mut client);
    let digests = run_corral(&["digest", "--json", "--server", &admin]);
    assert_output(&digests, 0, &[]);
    let digest = &serde_json::from_slice::<Value>(&digests.stdout).unwrap()["members"][0];

    // An offline replay ends at the commit index, which an idle member writes a little later.
    let data = ensemble.data_dir(1);
    wait::until("the log had the commit index", || {
        let output = run_corral(&["inspect", "log", "--summary", "--json", data.to_str().unwrap()]);
        let log: Value = serde_json::from_slice(&output.stdout).ok()?;
        (log["committed"]["index"] == digest["index"]).then_some(())
    });
    ensemble.kill(1);

    for directory in ["log", "state"] {
        copy_data(&data.join(directory), &fixture.join(directory));
    }
    let report = json!({
        "zxid": digest["zxid"],
        "digest": digest["digest"],
        "session": session.session,
        "password": session.password,
        "tree": tree,
    });
    fs::write(fixture.join(REPORT), format!("{report:#}\n")).unwrap();
}

/// Lists the tree with one line for each znode: its path, data, ACL and Stat.
pub(super) fn list_tree(client: &mut Connection) -> Vec<String> {
    client.succeed(&Op::auth("digest", CREDENTIALS));
    list_subtree(client, "/")
}

fn list_subtree(client: &mut Connection, path: &str) -> Vec<String> {
    let (data, stat) = client.call(&Op::get_data(path, false)).data();
    let data = data.map_or_else(|| "null".to_owned(), |data| format!("crc32 {:08x}", crc32fast::hash(&data)));
    let acl = client.call(&Op::get_acl(path)).acl().join(", ");
    let zxids = [stat.czxid, stat.mzxid, stat.pzxid];
    let times = [stat.ctime, stat.mtime];
    let versions = [stat.version, stat.cversion, stat.aversion];
    let mut lines = vec![format!(
        "{path}: {} bytes, {data}, ACL [{acl}], zxids {zxids:?}, times {times:?}, versions {versions:?}, \
         owner {:#x}, {} children",
        stat.data_length, stat.ephemeral_owner, stat.num_children
    )];

    for name in client.call(&Op::get_children(path, false)).children() {
        lines.extend(list_subtree(client, &format!("{}/{name}", path.trim_end_matches('/'))));
    }
    lines
}

/// Copies a data directory, except for what is recreated on open: RocksDB's `LOG`, the lock files
/// and the files that only reserve space.
pub(super) fn copy_data(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name())).unwrap();
        let is_recreated =
            ["LO", "ballast", "spare-"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix));
        if path.is_dir() {
            copy_data(&path, &to.join(&name));
        } else if !is_recreated {
            fs::copy(&path, to.join(&name)).unwrap();
        }
    }
}

fn run_workload(ensemble: &Ensemble, client: &mut Connection, root: &str) {
    client.succeed_all([Op::auth("digest", CREDENTIALS), Op::create(root, b"", PERSISTENT)]);
    set_watches(ensemble, root);
    set_quota(client, root);
    write_znodes(client, root);
    end_sessions(ensemble, root);
    use_feature_levels(ensemble, client, root);

    wait::until("the leader deleted the expired znodes", || {
        let mut is_gone = |name| client.call(&Op::exists(&format!("{root}/{name}"), false)).err == NO_NODE;
        ["short-ttl", "emptied", "of-expired"].into_iter().all(&mut is_gone).then_some(())
    });
}

/// Leaves a disconnected session with watches of each kind, some of which the workload fires.
fn set_watches(ensemble: &Ensemble, root: &str) {
    let (mut watcher, _) = Connection::open(ensemble.address(1), SESSION_TIMEOUT_MS);
    for watch in Watch::ALL {
        for path in [root, &format!("{root}/gone"), &format!("{root}/never")] {
            watcher.call(&watch.set_request(path));
        }
    }

    // This is answered only after the watches are replicated.
    watcher.succeed(&Watch::Persistent.remove_request(root));
}

fn set_quota(client: &mut Connection, root: &str) {
    let quota = format!("/zookeeper/quota{root}");
    let writes = [
        Op::create(&quota, b"", PERSISTENT),
        Op::create(&format!("{quota}/zookeeper_limits"), b"count=5,bytes=1000", PERSISTENT),
        Op::create(&format!("{quota}/zookeeper_stats"), b"count=0,bytes=0", PERSISTENT),
    ];
    client.succeed_all(writes);
}

fn write_znodes(client: &mut Connection, root: &str) {
    let at = |name: &str| format!("{root}/{name}");
    let writes = [
        Op::create(&at("data"), b"first", PERSISTENT),
        Op::set_data(&at("data"), b"second", 0),
        Op::create2(&at("null"), b"x", PERSISTENT),
        Op::set_nullable_data(&at("null"), None, -1),
        Op::create(&at("large-grün"), &large_value(0, 10_000), PERSISTENT),
        Op::create(&at("gone"), b"x", PERSISTENT),
        Op::delete(&at("gone")),
        Op::create(&at("sequential-"), b"", SEQUENTIAL),
        Op::create(&at("ephemeral"), b"", EPHEMERAL),
        Op::create(&at("lock-"), b"", EPHEMERAL_SEQUENTIAL),
        Op::create_ttl(&at("long-ttl"), b"", LONG_TTL_MS),
        Op::create_ttl(&at("short-ttl"), b"", 1),
        Op::create_container(&at("container")),
        Op::create(&at("container/child"), b"", PERSISTENT),
        Op::create_container(&at("emptied")),
        Op::multi(&[Op::create(&at("emptied/child"), b"", PERSISTENT), Op::delete(&at("emptied/child"))]),
        Op::multi(&[Op::check(&at("data"), 1), Op::set_data(root, b"by a multi", -1)]),
        Op::create_with_acl(&at("by-login"), ALL_PERMISSIONS, "auth", ""),
        Op::create_with_acl(&at("by-address"), ALL_PERMISSIONS, "ip", "127.0.0.0/8"),
        Op::create(&at("read-only"), b"", PERSISTENT),
        Op::set_acl(&at("read-only"), READ_PERMISSION, "world", "anyone"),
    ];
    client.succeed_all(writes);

    for (request, err) in [
        (Op::create(&at("data"), b"", PERSISTENT), NODE_EXISTS),
        (Op::delete(&at("never")), NO_NODE),
        (Op::delete(&at("container")), NOT_EMPTY),
        (Op::set_data(&at("data"), b"", 7), BAD_VERSION),
        (Op::set_data(&at("read-only"), b"", -1), NO_AUTH),
        (Op::create(&at("ephemeral/child"), b"", PERSISTENT), NO_CHILDREN_FOR_EPHEMERALS),
    ] {
        assert_eq!(client.call(&request).err, err, "{request:?}");
    }
    let failing = Op::multi(&[Op::create(&at("rolled-back"), b"", PERSISTENT), Op::check(&at("data"), 7)]);
    assert_eq!(client.call(&failing).multi_errors(), [0, BAD_VERSION]);

    // Writes in flight together share log entries.
    let burst = (0..100).map(|number| Op::set_data(&at("container/child"), &[number], -1));
    pipeline(client, &Vec::from_iter(burst)).unwrap();
}

/// Closes one session, and abandons another to expire. Each has an ephemeral znode.
fn end_sessions(ensemble: &Ensemble, root: &str) {
    let (mut closing, _) = Connection::open(ensemble.address(1), SESSION_TIMEOUT_MS);
    closing.succeed_all([Op::create(&format!("{root}/of-closed"), b"", EPHEMERAL), Op::close_session()]);

    let (mut expiring, _) = Connection::open(ensemble.address(1), 3_000);
    expiring.succeed(&Op::create(&format!("{root}/of-expired"), b"", EPHEMERAL));
}

/// Sends the writes that only some feature levels have, or whose outcome depends on the level.
fn use_feature_levels(ensemble: &Ensemble, client: &mut Connection, root: &str) {
    let mntr = ensemble.four_letter(1, "mntr").unwrap();
    let level = mntr.lines().find_map(|line| line.strip_prefix("zk_corral_feature_level\t")?.parse().ok());

    if level >= Some(2) {
        let ensure = |name: &str| Op {
            opcode: CREATE_IF_NOT_EXISTS,
            ..Op::create(&format!("{root}/{name}"), b"", PERSISTENT)
        };
        let (mut keeper, _) = Connection::open(ensemble.keeper_address(1), SESSION_TIMEOUT_MS);
        keeper.succeed_all([ensure("of-keeper"), ensure("data"), Op::close_session()]);
    }
    if level >= Some(3) {
        let path = format!("{root}/null").into();
        client.succeed(&Op::raise_counters(&ZnodeCounters { path, version: 7, aversion: 8, sequence: 9 }));
    }

    // Level 4 refuses limits that cannot be read, and the levels before it store them.
    client.call(&Op::set_data(&format!("/zookeeper/quota{root}/zookeeper_limits"), b"many", -1));
}
