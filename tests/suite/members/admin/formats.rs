//! Compares the output of four-letter words and AdminServer commands with ZooKeeper's.
//!
//! The formats must match, because tools parse them.
//!
//! The expected output, `forms.txt`, is generated: `make apache` records it from members of Apache
//! ZooKeeper 3.9. Review the diff afterwards. It has the *form* of each answer: the text without
//! its numbers, ids, addresses and dates, or the keys of a JSON answer.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use harness::codes::NO_NODE;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{Connection, EnsembleOptions, Op, ServerKind, wait};
use serde_json::Value;

use super::{AdminEnsemble, http};

const WORDS: [&str; 17] = [
    "ruok", "isro", "srvr", "stat", "conf", "envi", "cons", "dirs", "dump", "wchs", "wchc", "wchp", "hash",
    "gtmk", "crst", "srst", "mntr",
];

const COMMANDS: [&str; 28] = [
    "configuration",
    "connections",
    "dirs",
    "dump",
    "environment",
    "get_trace_mask",
    "set_trace_mask",
    "set_trace_mask?traceMask=5",
    "hash",
    "initial_configuration",
    "is_read_only",
    "last_snapshot",
    "leader",
    "observers",
    "server_stats",
    "stats",
    "voting_view",
    "watches",
    "watches_by_path",
    "watch_summary",
    "zabstate",
    "ruok",
    "snapshot",
    "restore",
    "no_such_command",
    "connection_stat_reset",
    "stat_reset",
    "observer_connection_stat_reset",
];

/// Substrings that identify metrics about ZooKeeper's internals, which Corral does not have.
const INTERNAL_METRICS: [&str; 38] = [
    "add_dead_watcher_stall_time",
    "close_session_prep_time",
    "cnxn_closed_without_zk_server_running",
    "commit_commit_proc_",
    "commit_process_time",
    "commit_propagation_latency",
    "concurrent_request_processing_",
    "dead_watchers_",
    "diff_count",
    "inflight_",
    "insecure_admin_count",
    "learner_commit_",
    "learner_proposal_",
    "learner_request_",
    "local_write_committed_",
    "netty_",
    "observer_sync_time",
    "om_",
    "outstanding_changes_",
    "pending_session_queue_size",
    "prep_",
    "proposal_ack_creation_latency",
    "proposal_latency",
    "proposal_process_time",
    "quit_leading_",
    "read_commit",
    "read_final_",
    "reads_",
    "request_commit_queued",
    "requests_",
    "restore_",
    "server_write_",
    "session_queues_",
    "skip_learner_",
    "snapshot_",
    "socket_closing_time",
    "startup_",
    "sync_process",
];

/// Continues [`INTERNAL_METRICS`].
const MORE_INTERNAL_METRICS: [&str; 5] =
    ["time_waiting_", "write_batch_", "write_commit", "write_final_", "learner_handler_"];

#[test]
fn output_forms_match_zookeeper() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("suite/members/admin/forms.txt");
    let write_golden = std::env::var_os("CORRAL_GOLDEN_FROM_APACHE").is_some();
    if super::is_apache() && !write_golden {
        return;
    }

    let mut forms = String::new();
    for members in [1, 3] {
        // The answers depend on the role, so the leader must not change.
        let mut options = EnsembleOptions::members(members).with_slow_elections();
        if write_golden {
            options.server = ServerKind::Apache39;
        }

        let mut cluster = AdminEnsemble::prepare_with(&options, "admin.enableServer=true\n");
        cluster.ensemble.start_all();
        let leader = cluster.ensemble.wait_for_leader();
        for id in cluster.ensemble.ids() {
            let role = match (members, id == leader) {
                (1, _) => "standalone",
                (_, true) => "leader",
                // One follower is enough.
                _ if id == 3 || leader == 3 && id == 2 => "follower",
                _ => continue,
            };

            let _clients = clients(&cluster, id);
            for word in WORDS {
                let actual = cluster.ensemble.four_letter(id, word).unwrap_or_default();
                let form = if word == "mntr" { metric_names(&actual) } else { answer_lines(word, &actual) };
                let _written = write!(forms, "=== {role} {word}\n{form}");
            }

            for command in COMMANDS {
                let (status, body) = http(cluster.admin(id), "GET", &format!("/commands/{command}"));
                let actual: Value =
                    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}"));
                let mut keys = BTreeSet::new();
                keys_of(&actual, "", &mut keys);
                let keys: Vec<String> = keys.into_iter().collect();
                let error = actual["error"].as_str().unwrap_or("null");
                let _written = write!(forms, "=== {role} /commands/{command}\n{status} error={error}\n");
                let _written = writeln!(forms, "{}", keys.join("\n"));
            }
        }
    }

    if write_golden {
        std::fs::write(golden, forms).unwrap();
        return;
    }

    let expected = sections(&std::fs::read_to_string(golden).unwrap());
    let actual = sections(&forms);
    assert_eq!(expected.keys().collect::<Vec<_>>(), actual.keys().collect::<Vec<_>>());
    for (name, expected) in &expected {
        if name.ends_with(" mntr") {
            check_names(name, expected, &actual[name]);
        } else {
            assert_eq!(&actual[name], expected, "{name}");
        }
    }
}

/// Opens sessions that have ephemerals and watches, so that the answers are not empty.
fn clients(cluster: &AdminEnsemble, id: usize) -> [Connection; 2] {
    let (mut one, first) = cluster.client(id);
    let (mut two, second) = cluster.client(id);
    let _may_exist = one.call(&Op::create("/made", b"", PERSISTENT));
    one.succeed(&Op::create(&format!("/held-{id}"), b"", EPHEMERAL));
    one.succeed(&Op::sync("/made"));
    one.succeed(&Op::get_data("/made", true));
    assert_eq!(two.call(&Op::exists("/missing", true)).err, NO_NODE);

    // Corral lists a watch once it is replicated, and the reply does not wait for that.
    wait::until("the watches were listed", || {
        let listing = cluster.four_letter(id, "wchc");
        let is_listed = |session: i64| listing.contains(&format!("{session:#x}\n"));
        (is_listed(first.session) && is_listed(second.session)).then_some(())
    });
    [one, two]
}

/// Returns the distinct lines of an answer without their values, and how it ends.
fn answer_lines(word: &str, answer: &str) -> String {
    let mut seen = BTreeSet::new();
    let mut lines: Vec<String> = Vec::new();
    for line in answer.lines().filter(|line| !line.starts_with("Member ")) {
        let form = match line.split_once('=') {
            Some((key, _)) if word == "envi" => format!("{key}=…"),
            Some((key @ ("dataDir" | "dataLogDir"), _)) => format!("{key}=…"),
            _ => without_values(line),
        };
        if seen.insert(form.clone()) {
            lines.push(form);
        }
    }

    // The order of connections is arbitrary.
    let first = lines.iter().position(|line| line.starts_with(" /")).unwrap_or(0);
    let count = lines[first..].iter().take_while(|line| line.starts_with(" /")).count();
    lines[first..first + count].sort_unstable();

    let breaks = answer.len() - answer.trim_end_matches('\n').len();
    let mut form: String = lines.iter().map(|line| format!("{line}\n")).collect();
    let _written = writeln!(form, "({breaks} line breaks at the end)");
    form
}

/// Returns the line without numbers, ids, addresses, dates and versions.
fn without_values(line: &str) -> String {
    if line.starts_with("Zookeeper version: ") {
        return "Zookeeper version: …".to_owned();
    }
    // The order of paths is arbitrary.
    if let Some(indent) = ["", "\t"].iter().find(|indent| line.starts_with(&format!("{indent}/"))) {
        return format!("{indent}/…");
    }
    if line.contains(" expire at ") {
        return "N expire at …".to_owned();
    }

    let mut form = String::new();
    let mut rest = line.replace("127.0.0.1", "HOST");
    if let Some((key, value)) = rest.split_once('=')
        && !line.starts_with(' ')
        && value.trim_start_matches('-').parse::<u64>().is_ok()
    {
        return format!("{key}=N");
    }

    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (before, number) = rest.split_at(start);
        form.push_str(before.strip_suffix('-').unwrap_or(before));
        let is_hex = number.starts_with("0x");
        let end = number
            .char_indices()
            .find(|(at, c)| {
                !(c.is_ascii_digit() || *c == '.' || is_hex && (*at == 1 || c.is_ascii_hexdigit()))
            })
            .map_or(number.len(), |(at, _)| at);
        form.push_str(if is_hex { "HEX" } else { "N" });
        rest = number[end..].to_owned();
    }
    form + &rest
}

/// Returns the metric names of an `mntr` answer, each summary once.
fn metric_names(answer: &str) -> String {
    let names: BTreeSet<&str> = answer
        .lines()
        .filter_map(|line| line.strip_prefix("zk_")?.split('\t').next())
        .map(|name| match name.split_once('_') {
            Some(("avg" | "cnt" | "sum" | "p50" | "p95" | "p99" | "p999", name)) => name,
            Some(("min" | "max", rest)) if answer.contains(&format!("zk_cnt_{rest}\t")) => rest,
            _ => name,
        })
        .filter(|name| !name.ends_with("_per_namespace"))
        .collect();
    names.into_iter().map(|name| format!("{name}\n")).collect()
}

/// Checks that Corral has all metrics of ZooKeeper except those about internals.
#[track_caller]
fn check_names(section: &str, expected: &str, actual: &str) {
    let actual: BTreeSet<&str> = actual.lines().collect();
    let is_internal = |name: &str| {
        let is_latency = ["avg_latency", "max_latency", "min_latency"].contains(&name);
        !is_latency && INTERNAL_METRICS.iter().chain(&MORE_INTERNAL_METRICS).any(|stem| name.contains(stem))
    };
    let missing: Vec<&str> =
        expected.lines().filter(|name| !actual.contains(name) && !is_internal(name)).collect();
    assert!(missing.is_empty(), "{section}: {missing:?}");

    let expected: BTreeSet<&str> = expected.lines().collect();
    let is_own = |name: &str| name.starts_with("corral_") || name.starts_with("ttl_node_");
    let additional: Vec<&&str> =
        actual.iter().filter(|name| !expected.contains(*name) && !is_own(name)).collect();
    // `followers` is the name of `learners` before 3.6. Followers of older versions report
    // `synced_observers`.
    assert!(
        additional.iter().all(|name| ["followers", "synced_observers"].contains(name)),
        "{section}: {additional:?}"
    );
}

/// Collects the keys of an answer and of all objects in it. Paths and numbers among the keys are
/// replaced, and Corral's own keys are left out.
fn keys_of(value: &Value, prefix: &str, keys: &mut BTreeSet<String>) {
    match value {
        Value::Object(entries) => {
            for (key, entry) in entries {
                if ["home_members", "session_id_to_home_member"].contains(&key.as_str()) {
                    continue;
                }
                let is_name = key.starts_with('/') || key.parse::<u64>().is_ok();
                let key = format!("{prefix}.{}", if is_name { "…" } else { key });
                keys_of(entry, &key, keys);
                keys.insert(key);
            }
        }
        Value::Array(elements) => {
            elements.iter().for_each(|element| keys_of(element, &format!("{prefix}[]"), keys));
        }
        _ => {}
    }
}

fn sections(text: &str) -> BTreeMap<String, String> {
    let sections = text.split("=== ").skip(1).filter_map(|section| section.split_once('\n'));
    sections.map(|(name, body)| (name.to_owned(), body.to_owned())).collect()
}
