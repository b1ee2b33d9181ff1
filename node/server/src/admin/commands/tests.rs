//! Tests the answers of the AdminServer's commands.
use consensus::Role;
use node_config::version;

use super::*;
use crate::admin::test_report::{self, config, ensemble, report};

#[track_caller]
fn ask(name: &str, report: &Report<'_>) -> String {
    match answer(name, CommandRequest::default(), report) {
        CommandAnswer::Json(200, text)
        | CommandAnswer::Refused(200, text, _)
        | CommandAnswer::Action(_, text) => {
            text.replace(&version::long(), "3.9.5-corral-x.y.z, built on a day")
        }
        other => panic!("{name}: {other:?}"),
    }
}

fn parsed(answer: &CommandAnswer) -> (u16, Value) {
    match answer {
        CommandAnswer::Json(status, text) | CommandAnswer::Refused(status, text, _) => {
            (*status, serde_json::from_str(text).expect("JSON"))
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn answers_of_a_leader() {
    let config = ensemble();
    let report = report(&config, Role::Leader);

    for name in [
        "configuration",
        "connection_stat_reset",
        "connections",
        "dirs",
        "environment",
        "get_trace_mask",
        "hash",
        "initial_configuration",
        "is_read_only",
        "last_snapshot",
        "leader",
        "monitor",
        "observer_connection_stat_reset",
        "observers",
        "ruok",
        "server_stats",
        "stat_reset",
        "stats",
        "system_properties",
        "voting_view",
        "zabstate",
    ] {
        insta::assert_snapshot!(name, ask(name, &report));
    }
}

#[test]
fn standalone_server_has_no_ensemble_state() {
    let config = config("");
    let report = report(&config, Role::Leader);

    assert_eq!(
        parsed(&answer("lead", CommandRequest::default(), &report)),
        (200, json!({ "command": "leader", "error": "server is not initialized" }))
    );

    let body = |name| parsed(&answer(name, CommandRequest::default(), &report)).1;
    assert_eq!(
        body("zabstate"),
        json!({ "command": "zabstate", "error": null, "voting": false, "zabstate": "" })
    );
    assert_eq!(body("voting_view")["current_config"], json!({}));
}

#[test]
fn answers_contain_the_primary_command_name() {
    let config = ensemble();
    let report = report(&config, Role::Follower);

    let primary: Vec<&str> = COMMANDS.iter().filter_map(|(_, names)| names.first().copied()).collect();
    assert!(primary.is_sorted(), "{primary:?}");

    for (command, names) in COMMANDS {
        for name in names {
            assert_eq!(COMMANDS.iter().filter(|(_, others)| others.contains(name)).count(), 1, "{name}");
            match answer(name, CommandRequest { trace_mask: Some("7"), ..CommandRequest::default() }, &report)
            {
                CommandAnswer::Json(200, text) | CommandAnswer::Action(_, text) => {
                    let answer: Value = serde_json::from_str(&text).expect("JSON");
                    assert_eq!((&answer["command"], &answer["error"]), (&json!(names[0]), &Value::Null));
                }
                CommandAnswer::Watching(primary, format) => {
                    assert_eq!((primary, Command::Watching(format)), (names[0], command));
                }
                CommandAnswer::Dump(primary) => assert_eq!((primary, command), (names[0], Command::Dump)),
                CommandAnswer::Digest(primary) => assert_eq!((primary, command), (names[0], Command::Digest)),
                CommandAnswer::FeatureLevels(primary, false) => {
                    assert_eq!((primary, command), (names[0], Command::FeatureLevel));
                }
                CommandAnswer::Maintenance(primary, task) => {
                    assert_eq!((primary, task), (names[0], Task::DrainProgress));
                }
                CommandAnswer::MethodNotAllowed => assert_eq!(command.need(), Need::Administrator, "{name}"),
                CommandAnswer::Snapshot(primary, ..) => {
                    assert_eq!((primary, command), (names[0], Command::Snapshot));
                }
                other => panic!("{name}: {other:?}"),
            }
        }
    }
}

#[test]
fn rejected_commands_have_an_error() {
    let config = ensemble();
    let serving = report(&config, Role::Follower);

    assert_eq!(
        ask("wchx", &serving),
        "{\n  \"command\": \"wchx\",\n  \"error\": \"Unknown command: wchx\"\n}\n"
    );

    let not_serving = Report { serving: Serving::No, ..report(&config, Role::Looking) };
    for (name, status) in [("srvr", 200), ("wchs", 200), ("ruok", 200), ("snapshot", 503)] {
        let refusal = parsed(&answer(name, CommandRequest::default(), &not_serving));
        assert_eq!(refusal, (status, json!({ "command": name, "error": NOT_SERVING })));
    }

    for name in ["env", "gtmk", "mntr", "sysp", "zabstate"] {
        assert!(ask(name, &not_serving).contains("\"error\": null"), "{name}");
    }

    let posted = CommandRequest { is_post: true, ..CommandRequest::default() };
    assert_eq!(answer("ruok", posted, &serving), CommandAnswer::MethodNotAllowed);
}

#[test]
fn trace_mask_must_be_a_number() {
    let config = ensemble();
    let report = report(&config, Role::Follower);
    let ask =
        |trace_mask| answer("stmk", CommandRequest { trace_mask, ..CommandRequest::default() }, &report);

    let CommandAnswer::Action(OperatorAction::SetTraceMask(5), text) = ask(Some("5")) else {
        panic!("{:?}", ask(Some("5")))
    };
    let body: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(body, json!({ "command": "set_trace_mask", "error": null, "tracemask": 5 }));

    let missing = "setTraceMask requires long traceMask argument";
    for (mask, error) in [(None, missing.to_owned()), (Some("x"), format!("{missing}, got x"))] {
        assert_eq!(parsed(&ask(mask)), (200, json!({ "command": "set_trace_mask", "error": error })));
    }
}

#[test]
fn backup_is_sent_or_has_an_error_status() {
    let config = ensemble();
    let report = report(&config, Role::Follower);

    for (name, is_post) in [("snapshot", true), ("restore", false)] {
        let request = CommandRequest { is_post, ..CommandRequest::default() };
        assert_eq!(answer(name, request, &report), CommandAnswer::MethodNotAllowed);
    }

    let authorized = CommandRequest::default();
    for (streaming, sends_data) in [(None, true), (Some("true"), true), (Some("false"), false)] {
        let request = CommandRequest { streaming, ..authorized };
        assert_eq!(
            answer("snap", request, &report),
            CommandAnswer::Snapshot("snapshot", sends_data, StaleBackup::Refused)
        );
    }

    let stale = CommandRequest { stale: Some("true"), ..authorized };
    let stale_backup = CommandAnswer::Snapshot("snapshot", true, StaleBackup::Accepted);
    assert_eq!(answer("snap", stale, &report), stale_backup);

    let leaderless = Report { serving: Serving::No, ..test_report::report(&config, Role::Follower) };
    assert_eq!(answer("snap", stale, &leaderless), stale_backup);
    assert_eq!(parsed(&answer("snap", authorized, &leaderless)).0, 503);

    assert_eq!(parsed(&answer("rest", CommandRequest { is_post: true, ..authorized }, &report)).0, 503);

    let backups_disabled = test_report::config("admin.snapshot.enabled=false\n");
    let report = test_report::report(&backups_disabled, Role::Follower);
    assert_eq!(parsed(&answer("snapshot", authorized, &report)).0, 503);
}

#[test]
fn index_links_to_all_commands() {
    let links = links("/commands");
    assert_eq!(links.lines().count(), 2 * COMMANDS.len());
    assert!(links.contains("<a href=\"/commands/watches\">watches</a>\n<br/>\n"), "{links}");
}
