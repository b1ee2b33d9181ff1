//! Tests backups and the ensembles that are restored from them.
//!
//! `corral backup` downloads the state from a member's AdminServer into a file. `corral restore`
//! writes that file into the data directory of a stopped member.

mod zxids;

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use harness::codes::NO_NODE;
use harness::connection::ConnectRequest;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::relay::Relay;
use harness::{
    Connection, Ensemble, EnsembleOptions, Op, assert_output, corral_binary, output_text, run_corral, wait,
};
use rustix::process::{Pid, Signal, kill_process};

/// Longer than any fault of these tests.
const TIMEOUT_MS: i32 = 30_000;

/// The login of the super user, and the configuration line that defines this user.
const SUPER: &str = "digest:super:secret";
const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// Returns the rest of the output line that begins with `word`.
fn value_after(output: &Output, word: &str) -> String {
    let text = output_text(output);
    let line = text.lines().find_map(|line| line.strip_prefix(word));
    line.unwrap_or_else(|| panic!("no {word} in {text}")).trim().to_owned()
}

/// An ensemble whose members have AdminServers. It is not started yet.
struct AdminEnsemble {
    ensemble: Ensemble,
    /// The address of each member's AdminServer.
    admin: Vec<String>,
}

impl AdminEnsemble {
    fn prepare(options: &EnsembleOptions) -> Self {
        let ensemble = Ensemble::prepare(&options.clone().with_admin());
        let admin = ensemble.ids().map(|id| ensemble.admin_address(id).unwrap().to_string()).collect();
        Self { ensemble, admin }
    }

    fn backup(&self, id: usize, file: &Path, flags: &[&str]) -> Output {
        let arguments = ["backup", "--server", &self.admin[id - 1], file.to_str().unwrap()];
        run_corral(&[&arguments, flags].concat())
    }

    fn restore(&self, id: usize, file: &Path, flags: &[&str]) -> Output {
        let zoo_cfg = self.ensemble.directory(id).join("zoo.cfg");
        run_corral(&[&["restore", file.to_str().unwrap(), zoo_cfg.to_str().unwrap()], flags].concat())
    }

    /// Restores all members. Returns the digest, which must be equal on all of them.
    #[track_caller]
    fn restore_all(&self, file: &Path, flags: &[&str]) -> String {
        let digests: Vec<String> = self
            .ensemble
            .ids()
            .map(|id| {
                let restored = self.restore(id, file, flags);
                assert_output(&restored, 0, &[]);
                value_after(&restored, "restored    digest")
            })
            .collect();
        assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
        digests[0].split(',').next().unwrap().to_owned()
    }

    fn data_dirs(&self) -> Vec<PathBuf> {
        self.ensemble.ids().map(|id| self.ensemble.data_dir(id)).collect()
    }
}

fn create(client: &mut Connection, path: &str, flags: i32) {
    assert_eq!(client.call(&Op::create(path, b"data", flags)).err, 0, "{path}");
}

/// A restored ensemble has exactly the writes before the backup, and neither the sessions nor the
/// member addresses of the old ensemble.
#[test]
fn restored_ensemble_has_all_writes_acknowledged_before_the_backup() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("backup");
    let mut old = AdminEnsemble::prepare(&EnsembleOptions::corral(3));
    old.ensemble.start_all();

    // The client writes to one member and the backup comes from another, which may not have applied
    // everything yet.
    let (mut client, response) = Connection::open(old.ensemble.address(1), TIMEOUT_MS);
    for number in 0..200 {
        create(&mut client, &format!("/n-{number}"), PERSISTENT);
    }
    create(&mut client, "/goes", EPHEMERAL);

    let taken = old.backup(2, &file, &[]);
    assert_output(&taken, 0, &[]);

    // This write is not in the backup.
    create(&mut client, "/later", PERSISTENT);
    let last_old_zxid = client.call(&Op::get_data("/later", false)).zxid;
    let repeated = old.backup(2, &file, &[]);
    assert!(output_text(&repeated).contains("already exists"), "{}", output_text(&repeated));

    let check = run_corral(&["restore", "--check", file.to_str().unwrap()]);
    assert_output(&check, 0, &[]);
    assert_eq!(value_after(&check, "digest"), value_after(&taken, "digest"));

    old.ensemble.stop_all();
    drop(old);

    // Restore the backup into a new ensemble, whose data directories must then be identical.
    let mut new = AdminEnsemble::prepare(&EnsembleOptions::corral(3));
    let digest = new.restore_all(&file, &[]);
    let dirs: Vec<String> = new.data_dirs().iter().map(|directory| directory.display().to_string()).collect();
    let comparison =
        run_corral(&[&["digest"], &*dirs.iter().map(String::as_str).collect::<Vec<_>>()].concat());
    assert!(
        comparison.status.success() && output_text(&comparison).contains(&digest),
        "{}",
        output_text(&comparison)
    );

    new.ensemble.start_all();
    for id in new.ensemble.ids() {
        let mut client = new.ensemble.open(id);
        client.call(&Op::sync("/"));
        for number in 0..200 {
            assert_eq!(
                client.call(&Op::get_data(&format!("/n-{number}"), false)).data().0.unwrap(),
                &b"data"[..]
            );
        }
        for path_not_in_backup in ["/later", "/goes"] {
            assert_eq!(
                client.call(&Op::get_data(path_not_in_backup, false)).err,
                NO_NODE,
                "{path_not_in_backup}"
            );
        }

        // New zxids must be higher than those of the old ensemble, or its clients would be
        // rejected.
        let path = format!("/new-{id}");
        create(&mut client, &path, PERSISTENT);
        assert!(client.call(&Op::get_data(&path, false)).zxid > last_old_zxid);
    }

    // Sessions of the old ensemble have expired on every member.
    let (_, refused) =
        Connection::connect(new.ensemble.address(3), &ConnectRequest::resume(&response, last_old_zxid));
    assert_eq!(refused.timeout_ms, 0, "{refused:?}");

    let comparison = run_corral(&["digest", "--server", &new.admin[0]]);
    assert_output(&comparison, 0, &[]);
    drop(new);

    // Members of the old ensemble may still run. A standalone server must not publish their
    // addresses, because clients connect to what they find there.
    let mut standalone = AdminEnsemble::prepare(&EnsembleOptions::corral(1));
    standalone.restore_all(&file, &[]);
    standalone.ensemble.start_all();
    let mut client = standalone.ensemble.open(1);
    let (members, _) = client.call(&Op::get_data("/zookeeper/config", false)).data();
    assert_eq!(members.unwrap(), &b""[..]);
}

#[test]
fn damaged_backup_is_rejected_and_the_data_is_unchanged() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("backup");
    let damaged = scratch.path().join("damaged");
    let mut cluster = AdminEnsemble::prepare(&EnsembleOptions::corral(1));
    cluster.ensemble.start_all();
    let mut client = cluster.ensemble.open(1);
    for number in 0..50 {
        create(&mut client, &format!("/n-{number}"), PERSISTENT);
    }

    let taken = cluster.backup(1, &file, &[]);
    assert_output(&taken, 0, &[]);

    let while_running = cluster.restore(1, &file, &["--replace"]);
    assert!(output_text(&while_running).contains("is running: "), "{}", output_text(&while_running));
    cluster.ensemble.stop(1);
    let before = file_names(&cluster.data_dirs()[0]);

    // Each kind of damage is reported, and leaves the data directory as it was.
    let backup = fs::read(&file).unwrap();
    let flipped = |at: usize| {
        let mut bytes = backup.clone();
        bytes[at] ^= 4;
        bytes
    };
    let extended = [&*backup, b"x"].concat();

    for (bytes, expected) in [
        (flipped(3), "is not a Corral backup"),
        (vec![0x1f, 0x8b, 8, 0], "is compressed"),
        (flipped(backup.len() / 2), "is damaged"),
        (flipped(backup.len() - 3), "is damaged"),
        (backup[..backup.len() / 2].to_vec(), "is damaged: it is truncated"),
        (backup[..backup.len() - 1].to_vec(), "is damaged: it is truncated"),
        (extended, "is damaged: there is data after its end"),
    ] {
        fs::write(&damaged, bytes).unwrap();
        let refused = cluster.restore(1, &damaged, &["--replace"]);
        assert_output(&refused, 1, &[expected]);
    }

    let without_replace = cluster.restore(1, &file, &[]);
    assert!(output_text(&without_replace).contains("add --replace"), "{}", output_text(&without_replace));
    assert_eq!(file_names(&cluster.data_dirs()[0]), before);
}

/// Opens a backup of format 1, with the state of `fixtures/data-format-1`. This format must stay
/// readable: a new format gets a new fixture.
#[test]
fn backup_format_1_is_restored() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/fixtures/backup-format-1");
    let checked = run_corral(&["restore", "--check", file.to_str().unwrap()]);
    assert_output(&checked, 0, &[]);
    assert_eq!(value_after(&checked, "digest"), "59da99eb161de997, verified");
    assert!(!output_text(&checked).contains("STALE"), "{}", output_text(&checked));

    let mut cluster = AdminEnsemble::prepare(&EnsembleOptions::corral(1));
    cluster.restore_all(&file, &[]);
    cluster.ensemble.start_all();
    let mut client = cluster.ensemble.open(1);

    for number in 0..10 {
        let data = client.call(&Op::get_data(&format!("/filled-{number}"), false)).data().0.unwrap();
        assert_eq!(data.len(), if number == 3 { 3 } else { 300 }, "/filled-{number}");
    }
    for (path, err) in [("/container", 0), ("/ttl", 0), ("/ephemeral", NO_NODE), ("/filled-0/gone", NO_NODE)]
    {
        assert_eq!(client.call(&Op::exists(path, false)).err, err, "{path}");
    }
    create(&mut client, "/goes-on", PERSISTENT);
}

#[test]
fn backup_of_release_0_1_0_is_restored() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/fixtures/backup-0.1.0");
    let checked = run_corral(&["restore", "--check", file.to_str().unwrap()]);
    assert_eq!(value_after(&checked, "digest"), "fdc3efa268ac8f50, verified");

    let mut cluster = AdminEnsemble::prepare(&EnsembleOptions::corral(1));
    cluster.restore_all(&file, &[]);
    cluster.ensemble.start_all();
    cluster.ensemble.open(1).succeed(&Op::get_data("/in-state/data", false));
}

#[test]
fn member_without_a_leader_gives_only_backups_marked_as_stale() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("backup");
    let stale = scratch.path().join("stale");
    let mut cluster = AdminEnsemble::prepare(
        &EnsembleOptions::corral(3).with_relays().with_config_line("admin.rateLimiterIntervalInMS=0"),
    );
    cluster.ensemble.start_all();
    let mut client = cluster.ensemble.open(1);
    create(&mut client, "/before", PERSISTENT);

    let current = cluster.backup(3, &scratch.path().join("whole"), &["--stale"]);
    assert!(
        current.status.success() && !output_text(&current).contains("STALE"),
        "{}",
        output_text(&current)
    );

    // Member 3 may be the leader. A connected client survives the election, but a new one may be
    // refused.
    cluster.ensemble.isolate(3);
    create(&mut client, "/acknowledged", PERSISTENT);
    let refused = cluster.backup(3, &file, &[]);
    assert_eq!(refused.status.code(), Some(1), "{}", output_text(&refused));
    // Soon afterwards the member does not serve any requests, which gives the other error.
    let reasons = ["the backup might lack acknowledged writes", "not currently serving requests"];
    assert!(reasons.iter().any(|reason| output_text(&refused).contains(reason)), "{}", output_text(&refused));
    assert!(!file.exists());

    let servers = format!("{},{},{}", cluster.admin[2], cluster.admin[0], cluster.admin[1]);
    // The other two refuse as well while they elect a leader, as after a stall of the machine.
    wait::until("the next member gave the backup", || {
        run_corral(&["backup", "--server", &servers, file.to_str().unwrap()]).status.success().then_some(())
    });

    let taken = cluster.backup(3, &stale, &["--stale"]);
    assert_output(&taken, 0, &[]);
    assert!(value_after(&taken, "STALE").contains("may be missing"), "{}", output_text(&taken));
    let checked = run_corral(&["restore", "--check", stale.to_str().unwrap()]);
    assert_eq!(output_text(&checked), output_text(&taken));
}

/// Runs a backup that must fail, against a mock server that gives these answers in order. Returns
/// the command's output.
fn backup_with_answers(answers: &'static [&str]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        // Before each request, the command asks for the path of the token's file.
        for answer in answers.iter().flat_map(|answer| ["HTTP/1.1 200 OK\r\n\r\n", answer]) {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().map(Result::unwrap).find(String::is_empty);
            stream.write_all(answer.as_bytes()).unwrap();
        }
    });

    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("backup");
    let output = run_corral(&["backup", "--server", &server, file.to_str().unwrap()]);
    assert!(!output.status.success() && !file.exists(), "{}", output_text(&output));
    output_text(&output)
}

#[test]
fn backup_asks_again_if_the_member_loses_its_leader_meanwhile() {
    let text = backup_with_answers(&[
        "HTTP/1.1 503 Service Unavailable\r\n\r\n{\"error\": \"no leader\"}",
        "HTTP/1.1 403 Forbidden\r\n\r\n{\"error\": \"second answer\"}",
    ]);
    assert!(text.contains("for an election") && text.contains("second answer"), "{text}");
}

#[test]
fn broken_transfer_names_the_member() {
    let text = backup_with_answers(&[
        "HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\nContent-Length: 99\r\n\r\nstart",
    ]);
    assert!(text.contains("no backup was saved: the transfer from 127.0.0.1:"), "{text}");
}

fn file_names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[test]
fn backup_without_the_token_needs_the_login_of_an_administrator() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("backup");
    let options = EnsembleOptions::corral(1)
        .with_config_line(SUPER_DIGEST)
        .with_config_line("admin.rateLimiterIntervalInMS=3600000");
    let mut cluster = AdminEnsemble::prepare(&options);
    cluster.ensemble.start_all();
    // The command sends no token through a forwarder.
    let forwarder = Relay::to(cluster.ensemble.admin_address(1).unwrap()).unwrap();
    cluster.admin[0] = format!("http://{}", forwarder.address());

    for (flags, expected) in [
        (&[][..], "403"),
        (&["--auth", "digest:super:guess"], "password is wrong"),
        (&["--auth", "unknown:eve"], "401"),
    ] {
        let refused = cluster.backup(1, &file, flags);
        assert_output(&refused, 1, &[expected]);
        assert!(!file.exists());
    }

    // The backup must not inherit the mode of a staging file that another program left behind.
    let staging = file.with_added_extension("part");
    fs::write(&staging, "")
        .and_then(|()| fs::set_permissions(&staging, fs::Permissions::from_mode(0o644)))
        .unwrap();
    let taken = cluster.backup(1, &file, &["--auth", SUPER]);
    assert_output(&taken, 0, &[]);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    let too_soon = cluster.backup(1, &scratch.path().join("another"), &["--auth", SUPER]);
    assert!(output_text(&too_soon).contains("429"), "{}", output_text(&too_soon));
}

#[test]
fn schedule_keeps_the_newest_backups_and_outlasts_an_outage() {
    let mut member = AdminEnsemble::prepare(&EnsembleOptions::members(1));
    let directory = member.ensemble.directory(1).join("backups");
    let log = member.ensemble.directory(1).join("schedule");
    let output = fs::File::create(&log).unwrap();
    let mut command = Command::new(corral_binary().unwrap());
    command.args(["backup", "--every", "1s", "--keep", "2", "--server", &member.admin[0]]).arg(&directory);
    let mut schedule = command.stderr(output.try_clone().unwrap()).stdout(output).spawn().unwrap();

    let prints = |text| {
        wait::within(wait::TIMEOUT, || fs::read_to_string(&log).unwrap().contains(text).then_some(()))
            .is_some()
    };

    let has_retried = prints("trying again");
    member.ensemble.start_all();
    let has_pruned = prints("deleted");
    kill_process(Pid::from_child(&schedule), Signal::TERM).unwrap();

    assert!(
        schedule.wait().unwrap().success() && has_retried && has_pruned,
        "{:?}",
        fs::read_to_string(&log)
    );
    let files = fs::read_dir(&directory).unwrap().map(|file| file.unwrap().path());
    let backups = files.filter(|file| file.extension().unwrap() == "backup");
    let valid: Vec<bool> = backups
        .map(|file| run_corral(&["restore", "--check", file.to_str().unwrap()]).status.success())
        .collect();
    assert_eq!(valid, [true; 2]);
}

#[test]
fn schedule_deletes_no_backup_of_another_ensemble() {
    let options = EnsembleOptions::members(1).with_config_line("admin.rateLimiterIntervalInMS=0");
    let mut member = AdminEnsemble::prepare(&options);
    let directory = member.ensemble.directory(1).join("backups");

    // File names have a resolution of one second, so each backup is renamed to an earlier day.
    let save = |member: &AdminEnsemble, day: u32| {
        let saved = member.backup(1, &directory, &["--keep", "2"]);
        assert_output(&saved, 0, &[]);
        let name = format!("corral-2001-01-0{day}T00.00.00Z.backup");
        fs::rename(value_after(&saved, "saved"), directory.join(name)).unwrap();
        saved
    };

    member.ensemble.start_all();
    for day in 1..=3 {
        save(&member, day);
    }
    fs::write(directory.join("corral-2001-01-04T00.00.00Z.backup"), "unreadable").unwrap();

    // With its data cleared, the member starts another ensemble.
    member.ensemble.stop(1);
    member.ensemble.clear_data(1);
    member.ensemble.start_all();
    let [.., last] = [5, 6, 7].map(|day| save(&member, day));

    let expected = [2, 3, 4, 6, 7].map(|day| format!("corral-2001-01-0{day}T00.00.00Z.backup"));
    assert_eq!(file_names(&directory), expected);
    assert!(value_after(&last, "kept").starts_with("3 of another"), "{}", output_text(&last));
}
