//! Tests that no restore and no forced ensemble reuses zxids that clients have seen.

use std::path::Path;

use harness::connection::ConnectRequest;
use harness::{Connection, EnsembleOptions, wait};

use super::AdminEnsemble;
use crate::copies::{copy, create, run_on};

#[test]
fn each_restore_of_one_backup_has_higher_zxids() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/fixtures/backup-format-1");
    for members in [1, 3] {
        let mut cluster = AdminEnsemble::prepare(&EnsembleOptions::members(members));
        let mut seen = 0;

        for has_lost_disks in [true, true, false] {
            if has_lost_disks {
                cluster.ensemble.ids().for_each(|id| cluster.ensemble.clear_data(id));
            }
            cluster.restore_all(&file, &["--replace"]);
            cluster.ensemble.start_all();

            let zxid = create(&cluster.ensemble, 1, "/fence");
            assert!(zxid > seen, "{zxid:#x} follows {seen:#x}");
            seen = zxid;
            cluster.ensemble.kill_all();
        }
    }
}

#[test]
fn each_ensemble_that_is_forced_from_one_copy_has_higher_zxids() {
    let mut cluster = AdminEnsemble::prepare(&EnsembleOptions::members(1));
    let server = &mut cluster.ensemble;
    server.start_all();
    let mut seen = create(server, 1, "/before");
    server.stop(1);
    let snapshot = server.directory(1).join("snapshot");
    copy(&server.data_dir(1), &snapshot);

    for _ in 0..2 {
        copy(&snapshot, &server.data_dir(1));
        run_on(server, 1, &["recover", "--force-new-ensemble", "--accept-data-loss"]);
        server.start_member(1);

        // The first client remembers the zxid of the previous ensemble, and must not be locked out.
        let request = ConnectRequest { last_zxid: seen, ..ConnectRequest::new(30_000) };
        wait::until("the client had a session", || {
            Connection::try_connect(server.address(1), &request, wait::TIMEOUT).ok()
        });

        let zxid = create(server, 1, "/fence");
        assert!(zxid > seen, "{zxid:#x} follows {seen:#x}");
        seen = zxid;
        server.kill(1);
    }
}
