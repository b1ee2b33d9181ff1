//! Checks the versions of the builds around a release, and their order for dpkg and rpm.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::containers::{root, run_successfully};

const SCRIPT: &str = "deploy/build/version.sh";

/// Asserts that both package managers see each version as an upgrade of the one before it.
#[track_caller]
fn assert_ascending(versions: &[impl AsRef<str>]) {
    for pair in versions.windows(2) {
        let [older, newer] = [pair[0].as_ref(), pair[1].as_ref()];
        run_successfully(Command::new("dpkg").args(["--compare-versions", older, "lt", newer]));
        let comparison = format!("%{{lua: print(rpm.ver('{older}') < rpm.ver('{newer}'))}}");
        assert_eq!(run_successfully(Command::new("rpm").args(["--eval", &comparison])), "true", "{newer}");
    }
}

/// Runs commands in a directory. `commit DAY` commits all files at noon of that day of January
/// 2027.
fn shell(directory: &Path, commands: &str) -> String {
    let prelude = "export GIT_CONFIG_GLOBAL=/dev/null
                   export GIT_{AUTHOR,COMMITTER}_{NAME=test,EMAIL=test@localhost}
                   commit() { git add .; GIT_COMMITTER_DATE=2027-01-$1T12:00:00Z git commit -qm $1; }";
    run_successfully(
        Command::new("bash").args(["-ec", &format!("{prelude}\n{commands}")]).current_dir(directory),
    )
}

/// Creates a repository for version 1.2.9, whose first commit is of January 10.
fn repository() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir_all(directory.path().join("deploy/build")).unwrap();
    for file in [SCRIPT, ".gitattributes"] {
        fs::copy(root().join(file), directory.path().join(file)).unwrap();
    }
    fs::write(directory.path().join("Cargo.toml"), "[workspace.package]\nversion = \"1.2.9\"\n").unwrap();
    shell(directory.path(), "git init -q; commit 10");
    directory
}

#[test]
fn builds_around_a_release_have_distinct_and_ascending_versions() {
    let directory = repository();
    let mut packages = Vec::new();
    for (step, expected) in [
        ("touch file", "1.2.9-dev.20270110120000.gCOMMIT"),
        ("echo >>Cargo.toml", "1.2.9-dev.20270110120000.gCOMMIT.dirty"),
        ("commit 11", "1.2.9-dev.20270111120000.gCOMMIT"),
        ("git tag -am release v1.2.9", "1.2.9"),
        ("echo >>file", "1.2.10-dev.20270111120000.gCOMMIT.dirty"),
        ("commit 12", "1.2.10-dev.20270112120000.gCOMMIT"),
        ("sed -i s/1.2.9/1.3.0/ Cargo.toml; commit 13", "1.3.0-dev.20270113120000.gCOMMIT"),
    ] {
        let version = shell(directory.path(), &format!("{step}; {SCRIPT} | cut -d, -f1"));
        let commit = shell(directory.path(), "git rev-parse HEAD");
        assert_eq!(version, expected.replace("COMMIT", &commit[..8]), "after `{step}`");
        packages.push(version.replacen('-', "~", 1));
    }
    assert_ascending(&packages);
}

#[test]
fn source_archive_has_the_version_of_its_commit() {
    let directory = repository();
    let unpacked = format!("mkdir -p unpacked; git archive HEAD | tar -x -C unpacked; unpacked/{SCRIPT}");
    assert_eq!(shell(directory.path(), &unpacked), shell(directory.path(), SCRIPT));

    shell(directory.path(), "git tag v1.2.9");
    assert_eq!(shell(directory.path(), &unpacked), "1.2.9, built on 2027-01-10 12:00 UTC");

    let copied = shell(directory.path(), &format!("rm -r .git; {SCRIPT}"));
    assert_eq!(copied, "1.2.9-dev.0.unknown, built on 1970-01-01 00:00 UTC");
}
