//! Compares the output of a C program against Corral and against ZooKeeper. The program uses
//! ZooKeeper's C client, as packaged by Debian.
//!
//! The expected text is generated:
//! `CORRAL_GOLDEN_FROM_APACHE=1 cargo test -p tests --test clients c_client` writes it from members
//! of Apache ZooKeeper 3.9.5. Review the diff afterwards.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op, ServerKind, Session, scratch_directory};

use crate::external_program::{Program, all_znode_types, restart_killed, sources};

#[test]
fn the_c_client_makes_synchronous_calls() {
    check("calls");
}

#[test]
fn the_c_client_makes_asynchronous_calls() {
    check("asynchronous-calls");
}

#[test]
fn the_c_client_receives_events_and_removes_watches() {
    check("watches");
}

#[test]
fn the_c_client_resumes_sessions_and_detects_expired_ones() {
    check("sessions");
}

#[test]
fn the_c_client_gets_one_reply_per_call_when_its_member_crashes() {
    check("failover");
}

#[test]
fn the_c_client_creates_container_and_ttl_znodes() {
    check("types");
}

/// Runs one part of the program and compares its output with that against ZooKeeper.
#[track_caller]
fn check(part: &str) {
    let golden = source_dir().join("expected").join(part).with_extension("txt");
    let write_golden = std::env::var_os("CORRAL_GOLDEN_FROM_APACHE").is_some();
    let mut options = all_znode_types(200);
    if write_golden {
        options.server = ServerKind::Apache39;
    }
    let mut ensemble = Ensemble::start(&options);
    let printed = run(&mut ensemble, part);
    if write_golden {
        std::fs::write(golden, printed).unwrap();
        return;
    }
    let expected = std::fs::read_to_string(&golden).unwrap();
    let mut differences = Vec::new();
    for (number, (expected, printed)) in expected.lines().zip(printed.lines()).enumerate() {
        if expected != printed {
            differences.push(format!("line {}: expected `{expected}`, actual `{printed}`", number + 1));
        }
    }
    if expected.lines().count() != printed.lines().count() {
        differences.push(format!(
            "expected {} lines, actual {}",
            expected.lines().count(),
            printed.lines().count()
        ));
    }
    assert!(
        differences.is_empty(),
        "the output differs from that against ZooKeeper:\n{}\n\n{printed}",
        differences.join("\n")
    );
}

/// Returns the output of the program, without its commands to the test. Those begin with `!`.
#[track_caller]
fn run(ensemble: &mut Ensemble, part: &str) -> String {
    let mut program =
        Program::start(Command::new(compiled_program()).args([&ensemble.connect_string(), part]));
    let mut printed = String::new();
    let mut killed = Vec::new();
    while let Some(line) = program.next_line() {
        let Some(command) = line.strip_prefix("! ") else {
            printed.push_str(&line);
            printed.push('\n');
            continue;
        };
        let words: Vec<&str> = command.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        match words[..] {
            ["kill", address, "make", new, "set", old] => {
                let address: SocketAddr = address.parse().unwrap();
                let member = ensemble.ids().find(|id| ensemble.address(*id) == address).unwrap();
                ensemble.kill(member);
                killed.push(member);
                let members: Vec<_> =
                    ensemble.ids().filter(|id| *id != member).map(|id| ensemble.address(id)).collect();
                let mut session = Session::open(&members, 20_000).unwrap();
                // No other client changes these two znodes, so a repeated request is harmless.
                let created = session.call_until_answered(&Op::create(new, b"", PERSISTENT)).unwrap();
                assert!([0, -110].contains(&created.err), "{new}: {}", created.err);
                assert_eq!(session.call_until_answered(&Op::set_data(old, b"", -1)).unwrap().err, 0);
            }
            ["heal"] => restart_killed(ensemble, &mut killed),
            _ => panic!("unknown command of the program: `{command}`"),
        }
        program.answer("done");
    }
    let status = program.wait();
    assert!(status.success(), "the program failed ({status}); see above. It printed:\n{printed}");
    printed
}

fn source_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/c")
}

/// Returns the program, compiled once per test run.
fn compiled_program() -> &'static Path {
    static COMPILED: OnceLock<PathBuf> = OnceLock::new();
    COMPILED.get_or_init(|| {
        let program = scratch_directory().join("c-client");
        // Concurrent test runs must not write the same file.
        let compiled = scratch_directory().join(format!("c-client-{}", std::process::id()));
        let status = Command::new("cc")
            .args(["-std=c11", "-D_GNU_SOURCE", "-DTHREADED", "-O1", "-Wall", "-Wextra", "-Werror", "-o"])
            .arg(&compiled)
            .args(sources(&source_dir(), "c"))
            .args(["-lzookeeper_mt", "-lpthread"])
            .status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "the C program does not compile: `apt-get install gcc libzookeeper-mt-dev`"
        );
        std::fs::rename(compiled, &program).unwrap();
        program
    })
}
