//! Tests that large subtrees and backups are streamed through pipes and files, not held in memory.
use std::fs::{self, File};
use std::io;

use harness::{Ensemble, output_text, wait};

use super::{command, expect, start, write_dump};

/// Runs a command that must succeed, and returns its highest sampled memory usage in MiB.
fn peak_mib(ensemble: &Ensemble, line: &str) -> u64 {
    let mut child = command(ensemble, line).spawn().unwrap();
    let mut peak = 0;
    while child.try_wait().unwrap().is_none() {
        peak = peak.max(harness::process::figure(child.id(), "status", "RssAnon").unwrap_or(0));
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    assert!(child.wait().unwrap().success(), "{line}: {}", output_text(&child.wait_with_output().unwrap()));
    peak >> 10
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn commands_take_less_memory_than_their_data() {
    let ensemble = start(1, "");
    let data = format!(r#""data":"{}""#, "x".repeat(20_000));
    write_dump(
        &ensemble,
        (0..4_000)
            .map(|number| format!("/a/{number}"))
            .chain(["/a".to_owned()])
            .map(|path| (path, data.clone())),
    );

    for line in ["load file --edited", "copy /a /b", "dump /b second", "load second --to /a"] {
        let mib = peak_mib(&ensemble, line);
        assert!((1..50).contains(&mib), "{line}: {mib} MiB");
    }
}

#[test]
fn backup_passes_through_pipes_and_counts_only_when_it_is_saved() {
    let mut ensemble = start(1, "admin.rateLimiterIntervalInMS=0");
    let age = |ensemble: &Ensemble| ensemble.metric(1, "corral_backup_age_seconds");
    let record = ensemble.directory(1).join("data/state/last-backup");
    expect(&ensemble, "create /a data", 0, "");

    ensemble.kill(1);
    fs::write(&record, "1").unwrap();
    ensemble.start_all();

    let full = command(&ensemble, "backup -").stdout(File::create("/dev/full").unwrap()).output();
    let closed =
        command(&ensemble, "backup -").stdout(io::pipe().map(|(_, writer)| writer).unwrap()).output();
    assert_eq!([full, closed].map(|output| output.unwrap().status.code()), [Some(1); 2]);
    expect(&ensemble, "backup - --keep 2", 1, "need a directory");
    assert!(age(&ensemble) > 86_400);

    for reader in ["restore --check -", "load - /a --to /b"] {
        let mut backup = command(&ensemble, "backup -").spawn().unwrap();
        let read = command(&ensemble, reader).stdin(backup.stdout.take().unwrap()).output().unwrap();
        assert!(backup.wait().unwrap().success() && read.status.success(), "{}", output_text(&read));
    }
    expect(&ensemble, "get /b", 0, "data");
    assert!(age(&ensemble) < 86_400 && !ensemble.directory(1).join("-").exists());
    wait::until("the time was recorded", || (fs::read(&record).unwrap().len() > 1).then_some(()));
}
