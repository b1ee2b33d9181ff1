//! Tests `corral load`, `copy` and `rm -r` when they are interrupted at one of their writes.
//!
//! The command connects through a proxy, which counts its writes and injects a [`Fault`] at one of
//! them. After a lost connection, the command must continue by itself. After a kill, a second run
//! must complete the work.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Output};

use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op, output_text, wait};
use proto::OpCode;

use super::{
    AS_SUPER, command, contents, create, create_application, create_many, expect, next_number, open_as_super,
    start,
};

/// What happens to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    RequestLost,
    ReplyLost,
    /// The write is applied, and the command is killed.
    Killed,
}

/// Runs a command whose first server is a proxy to `member`, followed by the connect string
/// `others`. `at_write` is called before each write with its number, starting at 1, and returns the
/// fault to inject.
fn run_with_faults(
    mut command: std::process::Command,
    (member, others): (SocketAddr, &str),
    mut at_write: impl FnMut(usize) -> Option<Fault>,
) -> Output {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    command.env("CORRAL_SERVER", format!("{},{others}", proxy.local_addr().unwrap()));
    let mut child = command.spawn().unwrap();

    let mut writes = 0;
    wait::until("the command ended", || {
        if let Ok((client, _)) = proxy.accept() {
            // The relay ends with an error when either side closes its connection.
            let _ = relay(client, member, &mut child, || {
                writes += 1;
                at_write(writes)
            });
        }
        child.try_wait().unwrap()
    });
    child.wait_with_output().unwrap()
}

/// Forwards one request at a time, and its reply.
fn relay(
    mut client: TcpStream,
    member: SocketAddr,
    child: &mut Child,
    mut at_write: impl FnMut() -> Option<Fault>,
) -> io::Result<()> {
    const WRITES: [OpCode; 6] = [
        OpCode::Create,
        OpCode::Delete,
        OpCode::SetData,
        OpCode::SetAcl,
        OpCode::Multi,
        OpCode::RaiseCounters,
    ];

    let mut server = TcpStream::connect(member)?;
    client.set_nodelay(true)?;
    server.write_all(&read_frame(&mut client)?)?;
    client.write_all(&read_frame(&mut server)?)?;

    loop {
        let request = read_frame(&mut client)?;
        // The opcode follows the length and the xid.
        let is_write = WRITES.iter().any(|opcode| request[8..12] == opcode.to_wire().to_be_bytes());
        // A probe only tests a permission, with a write that must fail. It ends with the version
        // -2, which no znode has, perhaps followed by the end of its multi.
        let is_probe = request.windows(4).rev().take(10).any(|bytes| bytes == (-2_i32).to_be_bytes());
        let fault = if is_write && !is_probe { at_write() } else { None };
        if fault == Some(Fault::RequestLost) {
            return Ok(());
        }

        server.write_all(&request)?;
        let reply = read_frame(&mut server)?;
        match fault {
            None => client.write_all(&reply)?,
            Some(Fault::Killed) => return child.kill(),
            Some(_) => return Ok(()),
        }
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(4 + u32::from_be_bytes(length) as usize, 0);
    stream.read_exact(&mut frame[4..]).map(|()| frame)
}

pub(super) fn run_through_proxy(
    ensemble: &Ensemble,
    line: &str,
    at_write: impl FnMut(usize) -> Option<Fault>,
) -> Output {
    run_with_faults(command(ensemble, line), (ensemble.address(1), ""), at_write)
}

#[test]
fn load_is_completed_after_a_fault_at_any_write() {
    // The load's writes: the overwrite, the creations, the counter, and the ACLs of three parents.
    const WRITES: usize = 6;

    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    create_application(&mut client);
    let original = contents(&mut client, "/app");
    expect(&ensemble, &format!("dump /app file {AS_SUPER}"), 0, "");

    for fault in [Fault::RequestLost, Fault::ReplyLost, Fault::Killed] {
        for number in 1..=WRITES {
            let root = format!("/{fault:?}-{number}");
            let mut has_happened = false;
            client.succeed_all([Op::create(&root, b"other", PERSISTENT)]);

            let line = format!("load file --to {root} --existing overwrite");
            let mut output = run_through_proxy(&ensemble, &line, |write| {
                has_happened |= write == number;
                (write == number).then_some(fault)
            });
            if fault == Fault::Killed {
                output = command(&ensemble, &line).output().unwrap();
            }

            // Alice's znodes cannot be compared once they are finished.
            let codes = if fault == Fault::Killed { &[0, 3][..] } else { &[0] };
            assert!(has_happened && codes.contains(&output.status.code().unwrap()), "{root}: {output:?}");
            assert_eq!(contents(&mut client, &root), original, "{root}");
            assert!(next_number(&mut client, &format!("{root}/queue")) >= 12, "{root}");
        }
    }
}

#[test]
fn unfinished_parent_is_open_only_to_its_loader() {
    let ensemble = start(1, "");
    create_application(&mut open_as_super(&ensemble, 1));
    expect(&ensemble, &format!("dump /app/hers file {AS_SUPER}"), 0, "");

    run_through_proxy(&ensemble, "load file --to /new --auth digest:bob:other", |_| Some(Fault::Killed));
    expect(&ensemble, "ls /new --auth digest:bob:other", 0, "inner");
    expect(&ensemble, "ls /new", 1, "NoAuth");
}

#[test]
fn load_does_not_replace_what_another_client_writes_meanwhile() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    client.succeed_all(["/a", "/a/x", "/b", "/c"].map(create));
    client.succeed_all([Op::create("/d", b"old", PERSISTENT)]);
    expect(&ensemble, "dump /a file", 0, "");

    for (root, path, write, fault) in [
        ("/b", "/b/x", Op::create("/b/x", b"theirs", PERSISTENT), None),
        ("/c", "/c/x", Op::create("/c/x", b"theirs", PERSISTENT), Some(Fault::RequestLost)),
        ("/d", "/d", Op::set_data("/d", b"theirs", -1), Some(Fault::RequestLost)),
    ] {
        let output =
            run_through_proxy(&ensemble, &format!("load file --to {root} --existing overwrite"), |number| {
                if number != 1 {
                    return None;
                }
                client.succeed_all([write.clone()]);
                fault
            });
        assert!(output.status.code() == Some(1) && output_text(&output).contains(path), "{output:?}");
        expect(&ensemble, &format!("get {path}"), 0, "theirs");
    }
}

#[test]
fn deletion_passes_over_lost_replies_and_znodes_that_are_gone() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    create_many(&mut client, "/a", 1_100);

    let output = run_through_proxy(&ensemble, "rm -r /a", |number| {
        if number != 1 {
            return None;
        }
        client.succeed_all([Op::delete("/a/child-0")]);
        Some(Fault::ReplyLost)
    });
    assert_eq!(output_text(&output), "znodes deleted: 1101\n");
    expect(&ensemble, "ls /a", 1, "NoNode");
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn copy_continues_when_the_leader_dies() {
    let mut ensemble = start(3, "");
    let leader = ensemble.wait_for_leader();
    let follower = ensemble.follower();
    create_many(&mut ensemble.open(leader), "/a", 3_500);

    let copy = command(&ensemble, "copy /a /b");
    let servers = ensemble.connect_string();
    let output = run_with_faults(copy, (ensemble.address(leader), &servers), |number| {
        if number == 2 {
            ensemble.kill(leader);
        }
        None
    });

    assert!(output.status.success() && ensemble.pid(leader).is_none(), "{output:?}");
    let mut client = open_as_super(&ensemble, follower);
    assert_eq!(contents(&mut client, "/b"), contents(&mut client, "/a"));
}
