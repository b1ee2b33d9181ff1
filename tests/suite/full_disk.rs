//! Tests members whose disks are full.
//!
//! No member may stop, clients must be able to delete data, and all writes must be accepted again
//! when there is space.
//!
//! Each member has a small in-memory file system. The tests run in their own mount namespace, so
//! that all these file systems disappear when they end.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use harness::codes::{NO_NODE, NODE_EXISTS, SYSTEM_ERROR};
use harness::op::flags::{PERSISTENT, SEQUENTIAL};
use harness::{Connection, Ensemble, EnsembleOptions, Op, ServerKind, scratch_directory, wait};
use libtest_mimic::{Arguments, Trial};

const TIMEOUT_MS: i32 = 20_000;

/// Size of each member's disk.
const DISK_BYTES: u64 = 128 << 20;

/// Free space that each disk should keep. A disk with less is *low*.
const RESERVE_BYTES: u64 = 32 << 20;

/// Set in the process that runs in the namespace.
const IN_NAMESPACE: &str = "CORRAL_TEST_MOUNT_NAMESPACE";

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let is_in_namespace = std::env::var_os(IN_NAMESPACE).is_some();
    // The test list must show the skip too, because nextest treats any normal exit as a pass.
    let skipped = if ServerKind::under_test().is_apache() {
        Some("it tests a limit of Corral".to_owned())
    } else if is_in_namespace {
        None
    } else {
        check_namespaces().err()
    };

    // Run this binary again inside the namespace.
    if !arguments.list && skipped.is_none() && !is_in_namespace {
        let mut tests = in_namespace(&std::env::current_exe().unwrap());
        let status = tests.args(std::env::args_os().skip(1)).env(IN_NAMESPACE, "1").status().unwrap();
        return if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }

    if let Some(reason) = &skipped {
        eprintln!("the tests with full disks are skipped, not passed: {reason}");
    }

    let trial = |name: &str, test: fn()| {
        let run = move || {
            test();
            Ok(())
        };
        Trial::test(name, run).with_ignored_flag(skipped.is_some())
    };

    let trials = vec![
        trial("full_disks_stop_no_member_and_clients_can_delete", full_disks_stop_no_member),
        trial("leader_with_a_low_disk_transfers_its_leadership", || leader_with_a_low_disk(3)),
        trial("leader_whose_disk_stays_just_below_its_reserve_transfers_too", || leader_with_a_low_disk(9)),
        trial("disk_that_is_low_for_a_moment_moves_no_leader", disk_is_low_for_a_moment),
        trial("deletes_free_disks_that_clients_have_filled", || filled_under_load(false)),
        trial("deletes_free_disks_that_another_file_has_filled", || filled_under_load(true)),
        trial("rejected_writes_take_no_disk_space", rejected_writes_take_no_disk_space),
        trial("member_starts_on_a_full_disk", member_starts_on_a_full_disk),
    ];
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// A command that runs the program in a namespace in which it may mount file systems.
fn in_namespace(program: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--mount"]).arg(program);
    command
}

fn check_namespaces() -> Result<(), String> {
    let attempt =
        in_namespace(Path::new("mount")).args(["-t", "tmpfs", "tmpfs"]).arg(scratch_directory()).output();
    let attempt = attempt.map_err(|error| format!("there is no `unshare` command ({error})"))?;

    if !attempt.status.success() {
        let error = String::from_utf8_lossy(&attempt.stderr);
        return Err(format!("this system does not allow user namespaces ({})", error.trim()));
    }
    Ok(())
}

/// A member's disk: a tmpfs at its data directory.
struct SmallDisk {
    data: PathBuf,
}

impl SmallDisk {
    /// Mounts an empty disk as the data directory of a member that was never started.
    fn mount(ensemble: &Ensemble, member: usize) -> Self {
        let data = ensemble.data_dir(member);
        let id = fs::read(data.join("myid")).unwrap();
        let size = format!("size={DISK_BYTES}");
        let status = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&data).status();
        assert!(status.unwrap().success(), "mount {}", data.display());
        fs::write(data.join("myid"), id).unwrap();
        Self { data }
    }

    /// Fills the disk until about this many bytes are free.
    fn fill(&self, free: i64) {
        let disk = rustix::fs::statvfs(&self.data).unwrap();
        let bytes = (disk.f_bavail * disk.f_frsize).cast_signed() - free;
        let filler = File::options().create(true).append(true).open(self.data.join("filler"));
        let mut filler = filler.unwrap();
        for _ in 0..bytes >> 16 {
            // The last bytes may not fit.
            let _full = filler.write(&[7; 1 << 16]);
        }
    }

    fn delete_filler(&self) {
        fs::remove_file(self.data.join("filler")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The members may still be running, so unmount lazily.
        let _ended = Command::new("umount").arg("--lazy").arg(&self.data).status();
    }
}

/// Starts three members, each with a small disk.
fn start(lines: &[&str]) -> (Ensemble, Vec<SmallDisk>) {
    let reserve = format!("corral.diskReserveMiB={}", RESERVE_BYTES >> 20);
    let options = EnsembleOptions::members(3).on_disk().with_admin().with_config_line(&reserve);
    let mut ensemble =
        Ensemble::prepare(&lines.iter().fold(options, |options, line| options.with_config_line(line)));
    let disks = ensemble.ids().map(|id| SmallDisk::mount(&ensemble, id)).collect();
    ensemble.start_all();
    ensemble.wait_until_recovered();
    (ensemble, disks)
}

fn full_disks_stop_no_member() {
    let (ensemble, disks) = start(&["corral.logMaxMiB=16"]);
    let (mut client, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let create = |number: usize| Op::create(&format!("/{number}"), &[7; 1_000], PERSISTENT);
    for number in 0..500 {
        assert_eq!(client.call(&create(number)).err, 0);
    }

    // Use up most of the reserve.
    disks.iter().for_each(|disk| disk.fill(RESERVE_BYTES as i64 / 3));
    let mut next = 500;
    wait::until("writes were rejected", || {
        next += 1;
        let err = client.call(&create(next)).err;
        assert!([0, SYSTEM_ERROR].contains(&err), "create: error {err}");
        (err == SYSTEM_ERROR).then_some(())
    });

    // Another file takes the remaining space.
    disks.iter().for_each(|disk| disk.fill(0));
    for id in ensemble.ids() {
        // Two low disks are enough to reject writes. The third member may measure its disk later.
        ensemble.wait_for_metric(id, "corral_disk_low", 1);
        ensemble.wait_for_metric_in(id, "corral_disk_free_bytes", ..RESERVE_BYTES as i64);

        // New sessions, reads and deletes work without free space.
        let (mut client, _) = Connection::open(ensemble.address(id), TIMEOUT_MS);
        for number in 100 * id..100 * id + 100 {
            assert_eq!(client.call(&Op::delete(&format!("/{number}"))).err, 0, "delete {number}");
        }
        client.succeed(&Op::exists("/0", false));
        assert_eq!(client.call(&create(100 * id)).err, SYSTEM_ERROR);
        ensemble.wait_for_line(id, &["disk space low"]);
    }
    assert!(ensemble.ids().any(|id| ensemble.log(id).contains("too few voters have disk space")));

    disks.iter().for_each(SmallDisk::delete_filler);
    // The first client has sent no pings, so its session may have ended.
    let mut client = ensemble.open(1);
    wait::until("writes were accepted again", || (client.call(&create(100)).err == 0).then_some(()));
    assert_eq!(ensemble.compare_digests(), Ok(()));
}

fn disk_is_low_for_a_moment() {
    let (ensemble, disks) = start(&["corral.electionTimeoutMinMs=2000", "corral.electionTimeoutMaxMs=4000"]);
    let leader = ensemble.wait_for_leader();
    for _ in 0..4 {
        disks[leader - 1].fill(RESERVE_BYTES as i64 * 9 / 10);
        ensemble.wait_for_metric(leader, "corral_disk_low", 1);
        disks[leader - 1].delete_filler();
        ensemble.wait_for_metric(leader, "corral_disk_low", 0);
        assert_eq!(ensemble.wait_for_leader(), leader);
    }
}

/// Checks that a leader hands over when only this many tenths of its disk reserve are left.
fn leader_with_a_low_disk(tenths: i64) {
    let (ensemble, disks) = start(&[]);
    let leader = ensemble.wait_for_leader();
    ensemble.wait_for_line(leader, &["the log is limited to a quarter of its disk"]);
    let (mut client, _) = Connection::open(ensemble.address(leader), TIMEOUT_MS);

    disks[leader - 1].fill(RESERVE_BYTES as i64 * tenths / 10);
    let mut created = 0;
    wait::until("another member led", || {
        let path = format!("/{created}");
        assert_eq!(client.call(&Op::create(&path, b"", PERSISTENT)).err, 0, "a majority has disk space");
        created += 1;
        ensemble.leader().filter(|current| *current != leader)
    });
}

/// Writes as fast as one client can until writes are rejected, and then deletes most znodes. With
/// `by_another_file`, a file takes all free space halfway through and is never deleted.
fn filled_under_load(by_another_file: bool) {
    let (mut ensemble, disks) = start(&[]);
    let (mut client, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);

    // Use unsorted names and incompressible data, so that compactions have work to do.
    let path = |number: u64| format!("/{:x}", fastrand::Rng::with_seed(number).u64(..));
    let data = |number: u64| {
        let mut data = vec![0; 250_000];
        fastrand::Rng::with_seed(number).fill(&mut data);
        data
    };
    let create = |client: &mut Connection, number| match client
        .call(&Op::create(&path(number), &data(number), PERSISTENT))
        .err
    {
        0 => true,
        SYSTEM_ERROR => false,
        error => panic!("create: error {error}"),
    };

    let mut written = 0;
    // Writes may be rejected briefly, until the members have compacted their logs.
    while wait::within(Duration::from_secs(3), || create(&mut client, written).then_some(())).is_some() {
        written += 1;
        assert!(written < 1_000, "the disks are not full");
        if by_another_file && written == 220 {
            disks.iter().for_each(|disk| disk.fill(0));
        }
    }
    assert!(written >= 200, "only {written} znodes fit");

    for number in (0..written).filter(|number| number % 20 != 0) {
        client.succeed(&Op::delete(&path(number)));
    }

    wait::until("writes were accepted again", || create(&mut client, written).then_some(()));
    ensemble.wait_until_serving();
    assert_eq!(ensemble.compare_digests(), Ok(()));

    ensemble.kill_all();
    ensemble.start_all();
    for id in ensemble.ids() {
        let mut client = ensemble.open(id);
        client.call(&Op::sync("/"));
        for number in (0..written).step_by(20).chain([written]) {
            assert!(
                client.call(&Op::get_data(&path(number), false)).data().0.unwrap() == data(number),
                "member {id}"
            );
        }
    }
}

fn rejected_writes_take_no_disk_space() {
    let (ensemble, disks) = start(&[]);
    let (mut client, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let data = [7; 100_000];
    client.succeed(&Op::create("/large", &data, PERSISTENT));
    client.create("/small");

    disks.iter().for_each(|disk| disk.fill(RESERVE_BYTES as i64 / 2));
    ensemble.ids().for_each(|id| ensemble.wait_for_metric(id, "corral_disk_low", 1));
    let sequential = Op::create("/n", b"", SEQUENTIAL);
    wait::until("writes were rejected", || (client.call(&sequential).err == SYSTEM_ERROR).then_some(()));

    // Each write in the log takes a zxid, even if it fails.
    let create = Op::create("/new", &data, PERSISTENT);
    let before = client.call(&Op::sync("/")).zxid;
    let multi = Op::multi(std::slice::from_ref(&create));
    (0..100).for_each(|_| assert_eq!(client.call(&multi).multi_errors(), [SYSTEM_ERROR]));
    for write in [Op::set_data("/small", &data, -1), sequential, create] {
        (0..100).for_each(|_| assert_eq!(client.call(&write).err, SYSTEM_ERROR));
    }
    let logged = client.call(&Op::sync("/")).zxid - before;
    assert!(logged < 40, "{logged} of 400 rejected writes are in the log");

    // Writes that fail for another reason keep their error, and writes that do not grow the state
    // succeed.
    let moved = Op::multi(&[Op::delete("/large"), Op::create("/moved", &data[..50_000], PERSISTENT)]);
    for (write, error) in [
        (Op::create("/small", b"", PERSISTENT), NODE_EXISTS),
        (Op::create("/no/parent", b"", PERSISTENT), NO_NODE),
        (Op::set_data("/large", &data, -1), 0),
        (moved, 0),
    ] {
        assert_eq!(client.call(&write).err, error);
    }

    disks.iter().for_each(SmallDisk::delete_filler);
    wait::until("writes were accepted again", || {
        (client.call(&Op::set_data("/small", &data, -1)).err == 0).then_some(())
    });
}

fn member_starts_on_a_full_disk() {
    let (mut ensemble, disks) = start(&[]);
    ensemble.open(1).create("/a");

    ensemble.kill_all();
    disks.iter().for_each(|disk| disk.fill(0));
    ensemble.start_all();

    assert_eq!(ensemble.open(2).call(&Op::create("/b", b"", PERSISTENT)).err, SYSTEM_ERROR);
    ensemble.open(3).succeed(&Op::delete("/a"));
}
