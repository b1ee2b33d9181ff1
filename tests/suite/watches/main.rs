//! Runs golden traces of watches: which events clients receive while connections and members fail.
//!
//! The scripts are in `tests/data/traces/watches`. Each runs on three real members, with clients on
//! real connections. A command is one line that begins with `>`. `home` is the member of most
//! clients.
//!
//! ```text
//! > members                       starts three members; `wired` allows partitions, and with
//!                                 `lagging` a short downtime already requires a snapshot
//! > home leads                    names the leader `home` and the others `second` and `third`
//! > home follows                  names a follower `home`, the other `third`, the leader `leader`
//! > ann opens home set-watches-2  opens a client on `home`; after a reconnect it sends
//!                                 `set-watches-2`, `set-watches` or `nothing`; timeout=60000
//! > ann,bea get /a watch          runs a command for several clients; also `exists` and `ls`
//! > ann watches persistent /a     adds a persistent or `recursive` watch
//! > ann unwatches data /a         removes `data`, `child`, `persistent`, `recursive` or `any`
//!                                 watches
//! > ann remembers data /a         adds a watch that no member knows, as if a member had crashed
//!                                 before it replicated the watch
//! > ann creates /a x ephemeral    creates a znode with data `x`
//! > ann sets /a x                 writes data; with `bytes=100 times=200` several times
//! > ann deletes /a
//! > ann proves ann:secret         authenticates with the digest scheme
//! > ann shuts /a                  hides a znode from all others by its ACL; `frees` reverts that
//! > ann hears                     receives everything that is due, after a sync
//! > ann pings                     receives everything that a partitioned member can send by itself
//! > ann awaits 5                  waits for this many events
//! > ann leaves                    disconnects
//! > ann loses                     reads until the member disconnects
//! > ann returns third             reconnects to `third` with its session and sends its watches;
//!                                 `of=/a,/b` sends only these, and `full` adds as many others as
//!                                 libraries put into one packet
//! > ann adds of=/c                sends another such packet
//! > ann closes                    closes its session
//! > ann reads /a while wes sets times=200
//! > kill home                     sends SIGKILL; also `start`, `stop`, `pause`, `continue`,
//!                                 `cut-off`, `disconnect` and `rejoin`
//! > kill all                      kills all members; also `start all`
//! > home has it from a snapshot   waits until `home` has received a snapshot
//! ```
//!
//! The output below a command lists what each client received, in order. Clients that received the
//! same are listed together. A successful write has a number, and an event has the number of its
//! write: `3 ann ! deleted /a`. `3+` is a change after write 3 that no client requested, such as a
//! session expiry. `-1` is an event whose zxid the member did not know. An event is `late` if an
//! earlier reply has shown its zxid, and `unasked` if the client has no such watch.
//!
//! No command waits for a fixed time. Events that are due precede the reply to a sync, so an event
//! that has not arrived by then is missing.
//!
//! `make bless` writes the actual output into the scripts. Review the diff afterwards.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod client;
mod trace_runner;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use harness::ServerKind;
use libtest_mimic::{Arguments, Trial};

use trace_runner::TraceRunner;

type Fallible<T> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/traces/watches");
    let scripts: BTreeSet<PathBuf> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!scripts.is_empty(), "there are no traces");

    let trials = scripts.into_iter().map(|script| {
        let name = script.file_name().unwrap().to_string_lossy().into_owned();
        let trial = Trial::test(name, move || {
            let mut runner = TraceRunner::default();
            // Panic, because then the harness prints the logs of the members.
            goldenscript::run(&mut runner, &script).unwrap_or_else(|error| panic!("{error}"));
            Ok(())
        });
        // ZooKeeper does not deliver all of these events.
        trial.with_ignored_flag(ServerKind::under_test().is_apache())
    });
    libtest_mimic::run(&Arguments::from_args(), trials.collect()).exit_code()
}
