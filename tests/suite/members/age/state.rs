//! Tests the state's memory use after quiet hours, snapshots, deletions and a long downtime.
//!
//! The *history* is the part of the state that keeps recent changes for clients that missed events.

use std::time::Duration;

use harness::disk_faults::DiskFault;
use harness::op::flags::PERSISTENT;
use harness::tree::pipeline;
use harness::{Ensemble, Op, corral_command, output_text, wait};
use proto::limits::{HISTORY_CHANGES_MAX, PERSIST_DELAY_MAX};

use super::{chart_members, create, open, write_all};

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn quiet_hours_with_a_full_history_take_no_memory() {
    const BATCHES: u32 = 6_000;
    let options = chart_members(1).with_admin().with_clock_shifts().with_config_line("syncLimit=10000");
    let ensemble = Ensemble::start(&options);
    let mut client = open(&ensemble, 1);
    create(&mut client, "/a", b"");
    let write = Op::set_data("/a", b"x", -1);

    // The oldest transactions are small, so that each new one displaces one.
    pipeline(&mut client, &vec![write.clone(); 2 * BATCHES as usize]).unwrap();
    write_all(&mut client, std::iter::repeat_n(write.clone(), HISTORY_CHANGES_MAX - 2 * BATCHES as usize));

    let before = ensemble.peak_memory_mib(1);
    // Each step jumps over the longest time for which a change may wait for its write to disk.
    for step in 1..=2 * BATCHES {
        ensemble.set_clocks_ahead(step * PERSIST_DELAY_MAX);
        assert_eq!(client.call(&write).err, 0);
    }

    wait::until("the whole state was read", || ensemble.compare_digests().ok());
    let after = ensemble.peak_memory_mib(1);
    assert!(after <= before + 48, "the peak has gone from {before} to {after} MiB");
}

/// Starts three members whose log is compacted early. Returns them, the leader and a follower.
fn members_with_a_short_log() -> (Ensemble, usize, usize) {
    let options = chart_members(3).with_slow_elections().with_admin().with_config_line("corral.logMaxMiB=8");
    let ensemble = Ensemble::start(&options.with_config_line("corral.recorderMiB=0"));
    let leader = ensemble.wait_for_leader();
    let follower = ensemble.follower();
    create(&mut open(&ensemble, leader), "/large", b"");
    (ensemble, leader, follower)
}

/// Writes more than the log and a connection's buffers can hold.
fn outrun_the_log(ensemble: &Ensemble, leader: usize) {
    let mut client = open(ensemble, leader);
    let purged = ensemble.metric(leader, "corral_log_purged");
    let write = Op::set_data("/large", &[7; 100_000], -1);
    wait::until("the log was compacted", || {
        assert!((0..50).all(|_| client.call(&write).err == 0));
        (ensemble.metric(leader, "corral_log_purged") > purged + 400).then_some(())
    });
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn snapshots_take_no_second_history() {
    let (mut ensemble, leader, follower) = members_with_a_short_log();

    // The history then has the only copies of 100 MB of paths.
    let path = |number| format!("/{}{number}", "x".repeat(900));
    let come_and_go = |number| [Op::create(&path(number), b"", PERSISTENT), Op::delete(&path(number))];
    write_all(&mut open(&ensemble, leader), (0..110_000).flat_map(come_and_go));
    ensemble.wait_until_serving();

    // Restart the follower to reset its peak memory.
    ensemble.stop(follower);
    ensemble.start_and_wait(follower);
    let before = ensemble.peak_memory_mib(follower);

    let snapshots = |ensemble: &Ensemble| ensemble.log(follower).matches("replaced by a snapshot").count();
    for _ in 0..2 {
        let earlier = snapshots(&ensemble);
        ensemble.pause(follower);
        outrun_the_log(&ensemble, leader);
        ensemble.resume(follower);
        wait::until("a snapshot was installed", || (snapshots(&ensemble) > earlier).then_some(()));
        ensemble.wait_until_serving();
    }

    let after = ensemble.peak_memory_mib(follower);
    assert!(after <= before + 90, "the peak has gone from {before} to {after} MiB");
    ensemble.compare_digests().unwrap();
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn leader_reads_no_snapshot_until_an_absent_member_returns() {
    let (mut ensemble, leader, follower) = members_with_a_short_log();
    ensemble.kill(follower);
    let mut random = fastrand::Rng::with_seed(1);
    create(
        &mut open(&ensemble, leader),
        "/data",
        &std::iter::repeat_with(|| random.u8(..)).take(1_000_000).collect::<Vec<_>>(),
    );
    outrun_the_log(&ensemble, leader);

    wait::until("the leader read nearly nothing for two seconds", || {
        let before = ensemble.process_figure(leader, "io", "rchar");
        std::thread::sleep(Duration::from_secs(2));
        (ensemble.process_figure(leader, "io", "rchar") < before + 500_000).then_some(())
    });

    ensemble.start_and_wait(follower);
    ensemble.wait_for_line(leader, &["finished sending a snapshot"]);
    ensemble.wait_for_line(follower, &["finished receiving a snapshot"]);
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn large_entries_that_wait_for_apply_take_no_memory() {
    let options = chart_members(3).with_slow_elections().with_admin().with_disk_faults();
    let ensemble = Ensemble::start(&options.with_config_line("syncLimit=10000"));
    let follower = ensemble.follower();
    let mut client = open(&ensemble, ensemble.wait_for_leader());
    create(&mut client, "/large", b"");

    ensemble.set_disk_fault(follower, Some((DiskFault::Hang, "/state/")));
    let write = Op::set_data("/large", &vec![7; 1_000_000], -1);
    assert!((0..600).all(|_| client.call(&write).err == 0));

    let peak = ensemble.peak_memory_mib(follower);
    assert!(peak < 350, "the follower has taken {peak} MiB");

    ensemble.set_disk_fault(follower, None);
    wait::until("the follower had the same state", || ensemble.compare_digests().ok());
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn memory_of_deleted_znodes_returns_to_the_system() {
    let ensemble = Ensemble::start(
        &chart_members(1).with_config_line("corral.logMaxMiB=64").with_config_line("corral.recorderMiB=0"),
    );
    let mut client = open(&ensemble, 1);

    let paths = (0..150_000).map(|number| format!("/{number}"));
    write_all(&mut client, paths.clone().map(|path| Op::create(&path, &[7; 950], PERSISTENT)));
    write_all(&mut client, paths.map(|path| Op::delete(&path)));

    wait::until("half of the memory was returned", || {
        (ensemble.memory_mib(1) < ensemble.peak_memory_mib(1) / 2).then_some(())
    });
}

/// Guards against a linker that silently drops the allocator's options.
#[test]
#[ignore = "needs jemalloc: run `make test-all`"]
fn allocator_has_its_options() {
    let output = corral_command(&["--version"]).env("MALLOC_CONF", "confirm_conf:true").output().unwrap();
    assert!(output_text(&output).contains("Set conf value: narenas:1"), "{}", output_text(&output));
}
