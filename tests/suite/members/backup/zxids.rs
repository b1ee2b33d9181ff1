//! Tests that a restore never reuses zxids that clients have seen.

use std::fs;
use std::path::Path;

use harness::op::flags::PERSISTENT;
use harness::{EnsembleOptions, Op, output_text};

use super::AdminEnsemble;

#[test]
fn second_restore_does_not_reuse_zxids_that_only_the_log_has() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/fixtures/backup-format-1");
    let mut cluster = AdminEnsemble::prepare(&EnsembleOptions::members(1));
    cluster.restore_all(&file, &[]);
    // A member that has never run may be restored again.
    cluster.restore_all(&file, &["--replace"]);

    cluster.ensemble.start_all();
    let zxid = cluster.ensemble.open(1).call(&Op::create("/fence", b"", PERSISTENT)).zxid;
    cluster.ensemble.kill(1);

    let refused = output_text(&cluster.restore(1, &file, &["--replace"]));
    let advised = refused.split("add --zxids-above 0x").nth(1).unwrap_or_else(|| panic!("{refused}"));
    assert!(i64::from_str_radix(advised.trim(), 16).unwrap() >= zxid, "{refused}");
}

#[test]
fn restore_warns_if_the_last_zxid_of_the_old_data_is_unknown() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/fixtures/backup-format-1");
    let cluster = AdminEnsemble::prepare(&EnsembleOptions::members(1));
    let warns = || {
        let output = cluster.restore(1, &file, &["--replace"]);
        assert!(output.status.success(), "{}", output_text(&output));
        output_text(&output).contains("its last zxid is unknown")
    };
    assert!(!warns() && !warns());

    let data = cluster.ensemble.directory(1).join("data");
    for lost in ["log", "state"] {
        fs::remove_dir_all(data.join(lost)).unwrap();
        assert!(warns(), "without {lost}");
    }

    // Corrupt the log.
    for file in fs::read_dir(data.join("log")).unwrap() {
        fs::write(file.unwrap().path(), [7; 4_096]).unwrap();
    }
    assert!(warns());
}
