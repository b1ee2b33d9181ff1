//! Tests members whose disks are nearly full: no member stops, clients can delete data, and all
//! writes are accepted again when there is space.
//!
//! Each member has a small file system of its own, in memory. So the test runs in its own mount
//! namespace, and all file systems disappear with it.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op, ServerKind, scratch_directory, wait};
use libtest_mimic::{Arguments, Trial};

const TIMEOUT_MS: i32 = 20_000;

/// Size of each member's disk.
const DISK_BYTES: u64 = 96 << 20;

/// Free space that each disk should keep.
const RESERVE_BYTES: u64 = 24 << 20;

const THROTTLED: i32 = -127;

/// Set in the process that runs in the namespace.
const IN_NAMESPACE: &str = "CORRAL_TEST_MOUNT_NAMESPACE";

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let mut skipped = ServerKind::under_test().is_apache().then(|| "it tests a limit of Corral".to_owned());
    if !arguments.list && skipped.is_none() && std::env::var_os(IN_NAMESPACE).is_none() {
        match run_in_namespace() {
            Ok(code) => return code,
            Err(reason) => skipped = Some(reason),
        }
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
        trial("leader_with_a_low_disk_transfers_its_leadership", leader_with_a_low_disk),
    ];
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Runs this program again, in a namespace in which it may mount file systems.
fn run_in_namespace() -> Result<ExitCode, String> {
    let unshare = |program: &Path| {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount"]).arg(program);
        command
    };
    let attempt =
        unshare(Path::new("mount")).args(["-t", "tmpfs", "tmpfs"]).arg(scratch_directory()).output();
    let attempt = attempt.map_err(|error| format!("there is no `unshare` command ({error})"))?;
    if !attempt.status.success() {
        let error = String::from_utf8_lossy(&attempt.stderr);
        return Err(format!("this system does not allow user namespaces ({})", error.trim()));
    }
    let mut tests = unshare(&std::env::current_exe().unwrap());
    let status = tests.args(std::env::args_os().skip(1)).env(IN_NAMESPACE, "1").status().unwrap();
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The disk of a member.
struct SmallDisk {
    member: usize,
    data: PathBuf,
}

impl SmallDisk {
    /// Mounts an empty disk as the data directory of a member that was never started.
    fn mount(ensemble: &Ensemble, member: usize) -> Self {
        let data = ensemble.directory(member).join("data");
        let id = fs::read(data.join("myid")).unwrap();
        let size = format!("size={DISK_BYTES}");
        let status = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&data).status();
        assert!(status.unwrap().success(), "mount {}", data.display());
        fs::write(data.join("myid"), id).unwrap();
        Self { member, data }
    }

    /// Fills the disk until about this many bytes are free.
    fn fill(&self, ensemble: &Ensemble, free: i64) {
        let bytes = ensemble.metric(self.member, "corral_disk_free_bytes") - free;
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
        // The members may still run, so the disk disappears after them.
        let _ended = Command::new("umount").arg("--lazy").arg(&self.data).status();
    }
}

/// Starts three members, each with a small disk.
fn start(lines: &[&str]) -> (Ensemble, Vec<SmallDisk>) {
    let reserve = format!("corral.diskReserveMiB={}", RESERVE_BYTES >> 20);
    let options = EnsembleOptions::members(3).with_admin().with_config_line(&reserve);
    let mut ensemble =
        Ensemble::prepare(&lines.iter().fold(options, |options, line| options.with_config_line(line)));
    let disks = ensemble.ids().map(|id| SmallDisk::mount(&ensemble, id)).collect();
    for id in ensemble.ids() {
        ensemble.start_member(id);
    }
    ensemble.wait_until_serving();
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
    disks.iter().for_each(|disk| disk.fill(&ensemble, RESERVE_BYTES as i64 / 3));
    let mut next = 500;
    wait::until("writes were rejected", || {
        next += 1;
        let err = client.call(&create(next)).err;
        assert!([0, THROTTLED].contains(&err), "create: error {err}");
        (err == THROTTLED).then_some(())
    });
    // Now something else takes the rest.
    disks.iter().for_each(|disk| disk.fill(&ensemble, 0));
    for id in ensemble.ids() {
        // Two low disks are enough to reject writes. The third member may measure its disk later.
        ensemble.wait_for_metric(id, "corral_disk_low", 1);
        assert!(ensemble.metric(id, "corral_disk_free_bytes") < RESERVE_BYTES as i64, "member {id}");
        // New sessions, reads and deletes do not need the space that is missing.
        let (mut client, _) = Connection::open(ensemble.address(id), TIMEOUT_MS);
        for number in 100 * id..100 * id + 100 {
            assert_eq!(client.call(&Op::delete(&format!("/{number}"))).err, 0, "delete {number}");
        }
        assert_eq!(client.call(&Op::exists("/0", false)).err, 0);
        assert_eq!(client.call(&create(100 * id)).err, THROTTLED);
        let log = ensemble.log(id);
        assert!(log.contains("disk space low") && log.contains("too few voters have disk space"), "{log}");
    }
    disks.iter().for_each(SmallDisk::delete_filler);
    wait::until("writes were accepted again", || (client.call(&create(100)).err == 0).then_some(()));
    assert_eq!(ensemble.compare_digests(), Ok(()));
}

fn leader_with_a_low_disk() {
    let (ensemble, disks) = start(&[]);
    let leader = ensemble.wait_for_leader();
    assert!(ensemble.log(leader).contains("the disk is too small for the log"));
    let (mut client, _) = Connection::open(ensemble.address(leader), TIMEOUT_MS);
    disks[leader - 1].fill(&ensemble, RESERVE_BYTES as i64 / 3);
    let mut created = 0;
    wait::until("another member led", || {
        let path = format!("/{created}");
        assert_eq!(client.call(&Op::create(&path, b"", PERSISTENT)).err, 0, "a majority has disk space");
        created += 1;
        ensemble.leader().filter(|current| *current != leader)
    });
}
