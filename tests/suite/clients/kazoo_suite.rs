//! Runs kazoo's own tests: each that passes against Apache ZooKeeper 3.9.5 must pass against
//! Corral.
//!
//! The list is generated: `CORRAL_GOLDEN_FROM_APACHE=1 cargo test -p tests --test clients
//! kazoos_own` runs the tests against ZooKeeper and writes `clients/kazoo/passes-*.txt`. Review the
//! diff afterwards. Tests for features that Corral lacks are listed with the reason in
//! `clients/kazoo/awaited.txt`, and must fail.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::{Ensemble, EnsembleOptions, ServerKind, corral_binary, scratch_directory};
use serde_json::{Value, json};

use crate::external_program::Program;
use harness::python::python_with_kazoo;

/// Time limit of one test in seconds. The longest waits half a minute for a ping.
const TEST_SECONDS_MAX: u32 = 60;

/// Number of tests that may be repeated. Some give a client five seconds for something that takes
/// longer on a busy machine. If more tests fail, load is not the cause.
const RETRIES_MAX: usize = 4;

/// Outcome of a passed test, as the plugin reports it.
const PASSED: &str = "passed";

#[test]
fn kazoos_own_tests_pass_against_one_member() {
    check(1, "passes-one.txt");
}

#[test]
fn kazoos_own_tests_pass_against_three_members() {
    check(3, "passes-three.txt");
}

#[track_caller]
fn check(members: usize, baseline: &str) {
    let baseline = source_dir().join(baseline);
    if std::env::var_os("CORRAL_GOLDEN_FROM_APACHE").is_some() {
        return write_baseline(members, &baseline);
    }
    let expected = lines(&baseline);
    let known_failures = expected_failures();
    let mut outcomes = run(members, ServerKind::under_test(), None);
    let failed = |outcomes: &Outcomes| -> BTreeSet<String> {
        let passed = |test: &&String| outcomes.get(*test).is_some_and(|(outcome, _)| outcome == PASSED);
        let failures = expected.iter().filter(|test| !passed(test));
        failures.filter(|test| !known_failures.contains_key(*test)).cloned().collect()
    };
    let failures = failed(&outcomes);
    if (1..=RETRIES_MAX).contains(&failures.len()) {
        for test in &failures {
            eprintln!("--- retry: {test} {:?}", outcomes.get(test));
        }
        outcomes.extend(run(members, ServerKind::under_test(), Some(&failures)));
    }
    let describe = |test: &String| match outcomes.get(test) {
        Some((outcome, text)) => format!("--- {test} {outcome}\n{text}"),
        None => format!("--- {test} was not run"),
    };
    let mut errors: Vec<String> = failed(&outcomes).iter().map(describe).collect();
    for (test, reason) in known_failures.iter().filter(|(test, _)| expected.contains(*test)) {
        if outcomes.get(test).is_some_and(|(outcome, _)| outcome == PASSED) {
            errors.push(format!("--- {test} passes: remove it from awaited.txt ({reason})"));
        }
    }
    let passed = outcomes.values().filter(|(outcome, _)| outcome == PASSED).count();
    eprintln!("{passed} of {} tests passed; {} pass against ZooKeeper", outcomes.len(), expected.len());
    assert!(errors.is_empty(), "{} failures in kazoo's own tests:\n{}", errors.len(), errors.join("\n"));
}

/// Writes the list of tests that pass in at least one of two runs.
#[track_caller]
fn write_baseline(members: usize, path: &Path) {
    let mut outcomes = run(members, ServerKind::Apache39, None);
    let failed: BTreeSet<String> =
        outcomes.iter().filter(|(_, (outcome, _))| outcome != PASSED).map(|(test, _)| test.clone()).collect();
    outcomes.extend(run(members, ServerKind::Apache39, Some(&failed)));
    for (test, (outcome, text)) in outcomes.iter().filter(|(_, (outcome, _))| outcome != PASSED) {
        eprintln!("--- against ZooKeeper: {test} {outcome}\n{text}");
    }
    outcomes.retain(|_, (outcome, _)| outcome == PASSED);
    assert!(outcomes.len() > 400, "only {} of kazoo's tests pass", outcomes.len());
    let names: String = outcomes.into_keys().map(|test| test + "\n").collect();
    std::fs::write(path, names).unwrap();
}

fn source_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/kazoo")
}

fn lines(path: &Path) -> BTreeSet<String> {
    std::fs::read_to_string(path).unwrap().lines().map(str::to_owned).collect()
}

/// Returns the tests for features that Corral lacks, with the reasons.
fn expected_failures() -> BTreeMap<String, String> {
    let line = |line: String| {
        let (test, reason) = line.split_once(": ").unwrap_or_else(|| panic!("no reason: `{line}`"));
        (test.to_owned(), reason.to_owned())
    };
    lines(&source_dir().join("awaited.txt")).into_iter().map(line).collect()
}

/// Outcome of a test, and the error text if it failed.
type Outcome = (String, String);

type Outcomes = BTreeMap<String, Outcome>;

/// Runs all of kazoo's tests, or only those in `only`.
#[track_caller]
fn run(members: usize, server: ServerKind, only: Option<&BTreeSet<String>>) -> Outcomes {
    if server == ServerKind::Corral {
        // Build the server now, so that this does not count for the time limit of a test.
        corral_binary().unwrap();
    }
    let mut pytest = start(members, only);
    let mut ensemble = None;
    let mut outcomes = Outcomes::new();
    while let Some(command) = next_command(&mut pytest, members) {
        let member = command["member"].as_u64().and_then(|member| usize::try_from(member).ok());
        let running =
            |ensemble: Option<_>| ensemble.unwrap_or_else(|| panic!("no ensemble is prepared: {command}"));
        let answer = match (command["do"].as_str(), member) {
            (Some("prepare"), None) => {
                // Stop the old ensemble first, because the number of ensembles at a time is
                // limited.
                drop(ensemble.take());
                let prepared = Ensemble::prepare(&ensemble_options(&command, server));
                let addresses: Vec<String> = prepared.addresses().iter().map(ToString::to_string).collect();
                ensemble = Some(prepared);
                json!({ "addresses": addresses })
            }
            (Some("start"), Some(member)) => json!(running(ensemble.as_mut()).start_member(member)),
            (Some("stop"), Some(member)) => json!(running(ensemble.as_mut()).stop(member).success()),
            (Some("wait"), None) => json!(running(ensemble.as_mut()).wait_until_serving()),
            (Some("end"), None) => {
                drop(ensemble.take());
                Value::Null
            }
            (Some("note"), None) => {
                let text = |key: &str| command[key].as_str().unwrap_or_default().to_owned();
                outcomes.insert(text("test"), (text("outcome"), text("text")));
                Value::Null
            }
            _ => panic!("unknown command of kazoo's tests: {command}"),
        };
        pytest.answer(&answer.to_string());
    }
    outcomes
}

/// Returns the options of the ensemble that kazoo's tests requested.
fn ensemble_options(command: &Value, server: ServerKind) -> EnsembleOptions {
    let strings = |key: &str| -> Vec<String> {
        command[key].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let members = usize::try_from(command["members"].as_u64().unwrap()).unwrap();
    let mut options =
        EnsembleOptions { server, jvm_flags: strings("flags"), ..EnsembleOptions::members(members) };
    // The harness enables the four-letter words itself.
    options.config_lines = strings("lines").into_iter().filter(|line| !line.starts_with("4lw.")).collect();
    // Corral reads ZooKeeper's Java properties as keys of `zoo.cfg`.
    let keys =
        options.jvm_flags.iter().filter_map(|flag| flag.strip_prefix("-Dzookeeper.")).map(str::to_owned);
    options.config_lines.extend(keys);
    if let Some(users) = command["jaas"].as_str() {
        let path = scratch_directory().join(format!("kazoo-jaas-{members}.conf"));
        std::fs::write(&path, users).unwrap();
        let property = format!("java.security.auth.login.config={}", path.display());
        options.jvm_flags.push(format!("-D{property}"));
        options.config_lines.push(property);
        options
            .config_lines
            .push("authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider".into());
    }
    options
}

/// Starts kazoo's tests.
fn start(members: usize, only: Option<&BTreeSet<String>>) -> Program {
    let mut command = Command::new(python_with_kazoo());
    if let Some(only) = only {
        command.env("ENSEMBLE_TESTS", only.iter().cloned().collect::<Vec<_>>().join("\n"));
    }
    command
        .args(["-m", "pytest", "--quiet", "--no-header", "-p", "no:cacheprovider"])
        .args(["-p", "ensemble_plugin", "--pyargs", "kazoo.tests", "--timeout"])
        .arg(TEST_SECONDS_MAX.to_string())
        .current_dir(scratch_directory())
        .env("PYTHONPATH", source_dir())
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("ZOOKEEPER_CLUSTER_SIZE", members.to_string())
        .env("ZOOKEEPER_VERSION", "3.9.5")
        .env_remove("CI")
        .stderr(File::create(output_file(members)).unwrap());
    Program::start(&mut command)
}

/// Path of the output of pytest. It goes to a file because it includes the expected failures. The
/// test itself prints all others.
fn output_file(members: usize) -> PathBuf {
    scratch_directory().join(format!("kazoo-printed-{members}.txt"))
}

/// Returns the next command of the tests, or `None` after all have run.
fn next_command(pytest: &mut Program, members: usize) -> Option<Value> {
    let Some(line) = pytest.next_line() else {
        let status = pytest.wait();
        // The exit code is 1 if tests have failed, and 5 if there were none.
        if !matches!(status.code(), Some(0 | 1 | 5)) {
            let printed = std::fs::read(output_file(members)).unwrap();
            panic!("pytest: {status}\n{}", String::from_utf8_lossy(&printed));
        }
        return None;
    };
    Some(serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}")))
}
