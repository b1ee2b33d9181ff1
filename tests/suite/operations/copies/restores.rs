//! Tests members that are restored from snapshots of their disks.
//!
//! A restored member has lost its latest writes. If a majority is restored and continues, its log
//! *diverges* from that of the remaining member. That member must move its data aside, into a
//! directory `diverged-…`, and follow the majority. `corral_histories_aside` counts such
//! directories.

use std::fs;
use std::path::PathBuf;

use harness::{Ensemble, EnsembleOptions, output_text, run_corral, wait};

use super::{copy, create, run_on, take_snapshot, tree, wait_until_served};
use crate::starts::start_with;

/// A member with these lines always starts its election too late to win.
const CAMPAIGNS_LATE: &str = "corral.electionTimeoutMinMs=1500\ncorral.electionTimeoutMaxMs=1800";

/// Restores members 1 and 2 to snapshots from before `/lost`, and lets them continue without member
/// 3.
fn restore_majority(options: EnsembleOptions) -> Ensemble {
    let mut ensemble = Ensemble::start(&options.with_admin());
    create(&ensemble, 1, "/kept");
    let snapshots = [1, 2].map(|id| take_snapshot(&mut ensemble, id, "snapshot"));
    create(&ensemble, 3, "/lost");
    create(&ensemble, 3, "/lost-too");

    ensemble.kill_all();
    for (id, snapshot) in (1..).zip(snapshots) {
        copy(&snapshot, &ensemble.data_dir(id));
        ensemble.start_member(id);
    }

    create(&ensemble, 1, "/new");
    ensemble
}

#[test]
fn restored_majority_does_not_outvote_a_running_member() {
    let mut ensemble = Ensemble::start_three();
    let snapshots = [1, 2].map(|id| take_snapshot(&mut ensemble, id, "snapshot"));
    create(&ensemble, 3, "/newest");
    ensemble.stop_all();

    ensemble.append_config_line(3, CAMPAIGNS_LATE);
    ensemble.start_member(3);
    wait::until("member 3 ran", || ensemble.four_letter(3, "ruok").ok());

    for (id, snapshot) in (1..).zip(snapshots) {
        copy(&snapshot, &ensemble.data_dir(id));
        ensemble.start_member(id);
    }

    assert_eq!([1, 2, 3].map(|id| tree(&ensemble, id)), [["newest"]; 3]);
}

#[test]
fn copy_from_the_time_of_a_single_server_does_not_outvote_its_ensemble() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3));
    start_with(&mut ensemble, 1, &[1]);
    create(&ensemble, 1, "/first");
    let snapshot = take_snapshot(&mut ensemble, 1, "snapshot");

    ensemble.stop(1);
    ensemble.ids().for_each(|id| start_with(&mut ensemble, id, &[1, 2, 3]));
    ensemble.wait_until_serving();
    ensemble.wait_for_metric(1, "synced_followers", 2);
    create(&ensemble, 2, "/newest");
    ensemble.stop_all();

    copy(&snapshot, &ensemble.data_dir(1));
    for id in [2, 3] {
        ensemble.append_config_line(id, CAMPAIGNS_LATE);
        ensemble.start_member(id);
        wait::until("the member ran", || ensemble.four_letter(id, "ruok").ok());
    }

    ensemble.start_member(1);
    assert_eq!([1, 2, 3].map(|id| tree(&ensemble, id)), [["first", "newest"]; 3]);
}

#[test]
fn newest_snapshot_that_boots_last_keeps_its_writes_aside_and_serves_the_tree_of_the_others() {
    // With a short log, the leader has long since purged the entries at which the logs diverge.
    let short_log = EnsembleOptions::members(3).with_config_line("snapCount=10\ncorral.logKeep=1");
    for (options, further_writes) in [(EnsembleOptions::members(3), 0), (short_log, 30)] {
        let mut ensemble = restore_majority(options);
        for number in 0..further_writes {
            create(&ensemble, 1, &format!("/new/{number}"));
        }

        ensemble.start_member(3);
        assert_eq!(tree(&ensemble, 3), ["kept", "new"]);
        assert_eq!(ensemble.compare_digests(), Ok(()));
        ensemble.wait_for_line(3, &["ERROR", "log has diverged from the majority"]);

        ensemble.wait_for_metric(3, "corral_histories_aside", 1);
        let status = ensemble.wait_for_verdict(1, &["status"], "degraded").to_string();
        assert!(status.contains("Member 3 has moved its diverged data aside"), "{status}");

        let aside = diverged_directory(&ensemble, 3);
        let inspected = output_text(&run_corral(&["inspect", "state", aside.to_str().unwrap()]));
        assert!(inspected.contains("/lost"), "{inspected}");

        fs::remove_dir_all(aside).unwrap();
        ensemble.wait_for_verdict(1, &["status"], "healthy");
    }
}

#[test]
fn diverged_logs_show_everywhere_until_a_majority_repairs_them() {
    // An election during the snapshots would give member 3 a term that member 1 does not exceed.
    let mut ensemble = restore_majority(EnsembleOptions::members(3).with_slow_elections());
    ensemble.kill_all();
    ensemble.start_member(1);
    ensemble.start_member(3);

    // Only member 1 can campaign, because it has the later term, so it detects the divergence.
    ensemble.wait_for_line(1, &["ERROR", "have diverged", "corral recover"]);
    // A member publishes its status shortly after it logs the error.
    wait::until("the status named the difference", || {
        let status = ensemble.wait_for_verdict(3, &["status"], "unavailable").to_string();
        status.contains("Member 1 has diverged from member 3").then_some(())
    });

    let health = output_text(&run_corral(&["health", &ensemble.address(1).to_string()]));
    assert!(health.contains("members 1 and 3 have diverged"), "{health}");

    let admin = ensemble.admin_address(1).unwrap();
    let has_alarm = |value: u8| {
        let (_, page) = harness::http::call(admin, "GET /metrics", &[], "");
        page.lines().any(|line| line.starts_with(&format!("corral_members_differ {value}"))).then_some(())
    };
    wait::until("the metric showed the difference", || has_alarm(1));

    ensemble.start_member(2);
    assert_eq!(tree(&ensemble, 3), ["kept", "new"]);
    wait::until("the metric was cleared", || has_alarm(0));
}

#[test]
fn last_write_of_an_idle_ensemble_is_kept_aside_and_can_be_served_again() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    let mut client = ensemble.open(3);
    let snapshots = [1, 2].map(|id| take_snapshot(&mut ensemble, id, "snapshot"));
    client.create("/only");

    // Snapshot member 3 once its disk has the write, but before the session expires.
    let newest = wait::until("the disk had the commit", || {
        let snapshot = take_snapshot(&mut ensemble, 3, "snapshot");
        let listed = output_text(&run_corral(&["inspect", "transactions", snapshot.to_str().unwrap()]));
        (listed.contains("/only") && !listed.contains("xpire")).then_some(snapshot)
    });

    ensemble.kill_all();
    for (id, snapshot) in (1..).zip(snapshots) {
        copy(&snapshot, &ensemble.data_dir(id));
        ensemble.start_member(id);
    }
    wait_until_served(&ensemble, 1);

    copy(&newest, &ensemble.data_dir(3));
    ensemble.start_member(3);
    wait_until_served(&ensemble, 3);
    ensemble.wait_for_metric(3, "corral_histories_aside", 1);

    // A single server can serve the data that was moved aside.
    let mut reader = Ensemble::prepare(&EnsembleOptions::members(1));
    copy(&diverged_directory(&ensemble, 3), &reader.data_dir(1));
    fs::write(reader.data_dir(1).join("myid"), "3").unwrap();
    run_on(&reader, 1, &["recover", "--force-new-ensemble", "--accept-data-loss"]);
    reader.start_all();

    assert_eq!(tree(&reader, 1), ["only"]);
}

fn diverged_directory(ensemble: &Ensemble, id: usize) -> PathBuf {
    let mut entries = fs::read_dir(ensemble.data_dir(id)).unwrap().map(|entry| entry.unwrap().path());
    entries.find(|path| path.to_str().unwrap().contains("/diverged-")).unwrap()
}

#[test]
fn session_ids_differ_after_all_disks_were_restored() {
    let mut server = Ensemble::start(&EnsembleOptions::members(1));
    let snapshot = take_snapshot(&mut server, 1, "snapshot");

    let [first, second] = [(); 2].map(|()| {
        server.kill(1);
        copy(&snapshot, &server.data_dir(1));
        server.start_all();
        [(); 20].map(|()| harness::Connection::open(server.address(1), 30_000).1.session)
    });

    assert!(first.iter().all(|id| !second.contains(id)), "{first:x?} and {second:x?}");
}
