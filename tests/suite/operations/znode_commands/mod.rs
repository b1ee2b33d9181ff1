//! Tests the commands for znodes and subtrees, as operators and their scripts use them.

mod daily;
mod guards;
mod interruptions;
mod lifetimes;
mod numbers;
mod output;
mod prefixes;
mod streams;
mod subtree;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::process::Command;

use bytes::Bytes;
use harness::connection::create_with_acl_entries;
use harness::op::flags::{EPHEMERAL, PERSISTENT, SEQUENTIAL};
use harness::{Connection, Ensemble, EnsembleOptions, Op, corral_command, output_text};

use crate::{ALL_PERMISSIONS, READ_PERMISSION};

/// The identity of `super:test`.
const SUPER_ID: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
const AS_SUPER: &str = "--auth digest:super:test";

/// The identity of `alice:secret`.
const ALICE_ID: &str = "alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=";
const AS_ALICE: &str = "--auth digest:alice:secret";

fn options(members: usize) -> EnsembleOptions {
    let common = format!("DigestAuthenticationProvider.superDigest={SUPER_ID}\nmaxSessionTimeout=3600000");
    EnsembleOptions::members(members).with_config_line(&common)
}

fn start(members: usize, lines: &str) -> Ensemble {
    Ensemble::start(&options(members).with_admin().with_config_line(lines))
}

/// Starts ZooKeeper, which cannot set counters and versions.
fn start_zookeeper() -> Ensemble {
    let mut options = options(1);
    options.server = harness::ServerKind::Apache39;
    Ensemble::start(&options)
}

/// A command for this ensemble, in the directory of member 1. Spaces separate its arguments.
fn command(ensemble: &Ensemble, line: &str) -> Command {
    let mut command = corral_command(&Vec::from_iter(line.split(' ')));
    command.env("CORRAL_SERVER", ensemble.connect_string()).current_dir(ensemble.directory(1));
    // These commands need a login to fill protected parents. No ACL names this one.
    if line.starts_with("load ") || line.starts_with("copy ") {
        command.env("CORRAL_AUTH", "digest:restorer:password");
    }
    command
}

/// Runs a command, which must exit with `code` and print `text`. Returns its whole output, with
/// runs of whitespace collapsed to one space.
#[track_caller]
fn expect(ensemble: &Ensemble, line: &str, code: i32, text: &str) -> String {
    let output = command(ensemble, line).output().unwrap();
    let squeeze = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ") + "\n";
    let printed: String = output_text(&output).lines().map(squeeze).collect();

    assert!(
        output.status.code() == Some(code) && printed.contains(text),
        "{line}: {}\n{printed}",
        output.status
    );
    printed
}

/// A session that no ACL restricts.
fn open_as_super(ensemble: &Ensemble, id: usize) -> Connection {
    let mut client = ensemble.open(id);
    client.succeed_all([Op::auth("digest", b"super:test"), Op::sync("/")]);
    client
}

fn create(path: &str) -> Op {
    Op::create(path, b"", PERSISTENT)
}

/// Creates a znode with null data that only Alice may use.
fn create_for_alice(path: &str) -> Op {
    create_with_acl_entries(path, PERSISTENT, [(ALL_PERMISSIONS, "digest", ALICE_ID)].into_iter())
}

/// Creates a parent with this many children.
fn create_many(client: &mut Connection, parent: &str, count: usize) {
    let children = Vec::from_iter((0..count).map(|number| create(&format!("{parent}/child-{number}"))));
    client.succeed_all([create(parent)].into_iter().chain(children.chunks(250).map(Op::multi)));
}

/// Creates `/app` with everything that is hard to copy. The session owns `/app/ephemeral`.
fn create_application(client: &mut Connection) {
    let item = || Op::create("/app/queue/item-", b"job", SEQUENTIAL);
    client.succeed_all([
        create("/app"),
        Op::create("/app/binary", &Vec::from_iter(0..=u8::MAX), PERSISTENT),
        Op::create("/app/ephemeral", b"", EPHEMERAL),
        create("/app/ü \"\\"),
        create_for_alice("/app/hers"),
        create_for_alice("/app/hers/inner"),
        create_for_alice("/app/hers/inner/leaf"),
        create("/app/hers-2"),
        Op::create_with_acl("/app/queue", READ_PERMISSION, "world", "anyone"),
    ]);
    client.succeed_all(std::iter::repeat_with(item).take(12));
    client.succeed_all((0..10).map(|number| Op::delete(&format!("/app/queue/item-{number:010}"))));
}

/// Data and ACL of each persistent znode, by its path below `root`.
fn contents(client: &mut Connection, root: &str) -> BTreeMap<String, (Option<Bytes>, Vec<String>)> {
    client.succeed_all([Op::sync("/")]);

    let mut found = BTreeMap::new();
    let mut open = vec![String::new()];
    while let Some(suffix) = open.pop() {
        let path = format!("{root}{suffix}");
        let (data, stat) = client.call(&Op::get_data(&path, false)).data();
        let children = client.call(&Op::get_children(&path, false)).children();
        open.extend(children.iter().map(|name| format!("{suffix}/{name}")));
        if stat.ephemeral_owner == 0 {
            found.insert(suffix, (data, client.call(&Op::get_acl(&path)).acl()));
        }
    }
    found
}

/// Writes a dump for `load file --edited`. Each znode is given by its path and further JSON fields,
/// and gets an open ACL.
fn write_dump(ensemble: &Ensemble, znodes: impl IntoIterator<Item = (String, String)>) {
    let mut file = BufWriter::new(File::create(ensemble.directory(1).join("file")).unwrap());
    for (path, fields) in znodes {
        writeln!(file, r#"{{"path":"{path}","acl":[["world","anyone",31]],{fields}}}"#).unwrap();
    }
}

/// The sequence number that the next child of a parent gets.
fn next_number(client: &mut Connection, parent: &str) -> u32 {
    let path = client.call(&Op::create(&format!("{parent}/"), b"", SEQUENTIAL)).path();
    client.succeed_all([Op::delete(&path)]);
    path.rsplit('/').next().unwrap().parse().unwrap()
}
