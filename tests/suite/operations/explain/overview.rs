//! Checks the totals of `corral status`, the plots of a dead member, and the lists of the console.

use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{Ensemble, EnsembleOptions, Op, corral_command, http, run_corral, wait};
use serde_json::{Value, json};

fn get(ensemble: &Ensemble, id: usize, route: &str) -> Value {
    let server = ensemble.admin_address(id).unwrap();
    let (_, body) = http::call(server, &format!("GET /api/v1/{route}"), &[&ensemble.token_header(id)], "");
    serde_json::from_str(&body).unwrap()
}

#[test]
fn totals_count_the_state_and_know_the_backup_of_any_member() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    let totals = |ensemble: &Ensemble| ensemble.ask(1, &["status"])["totals"].clone();
    let before = totals(&ensemble);
    assert_eq!(before["last_backup_age_ms"], Value::Null);

    let mut client = ensemble.open(1);
    client.call(&Op::exists("/missing", true));
    client.call(&Op::create("/app", b"", PERSISTENT));
    let after = totals(&ensemble);
    assert_eq!(after["znodes"], before["znodes"].as_i64().unwrap() + 1);
    assert_eq!(after["watches"], 1);
    assert!(after["sessions"].as_i64() >= Some(1), "{after}");

    let file = ensemble.directory(2).join("backup");
    let mut backup = corral_command(&["backup", "--server", &ensemble.address(2).to_string()]);
    assert!(backup.arg(file).status().unwrap().success());
    assert!(totals(&ensemble)["last_backup_age_ms"].is_number());

    ensemble.restart_with(2, "");
    wait::until("the backup was known again", || totals(&ensemble)["last_backup_age_ms"].as_f64());
}

#[test]
fn plots_of_a_dead_member_remain_although_nobody_had_looked_at_them() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_admin());
    let points = |ensemble: &Ensemble, id| {
        let line = get(ensemble, id, "series?since=60")["series"]["memory_bytes"]["member 3"].clone();
        line.as_array().map_or(0, |values| values.iter().filter(|value| value.is_number()).count())
    };

    // Each point covers two seconds, and the other members copy the points as often.
    wait::until("member 3 had run for ten seconds", || (points(&ensemble, 3) >= 5).then_some(()));
    ensemble.kill(3);
    assert!(points(&ensemble, 1) > 0);
}

#[test]
fn session_is_labelled_only_with_a_path_that_the_caller_may_read() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    let server = ensemble.address(1).to_string();
    assert!(
        run_corral(&["create", "/hidden", "", "--acl", "world:anyone:c", "--server", &server])
            .status
            .success()
    );

    let labels = || {
        let sessions = ensemble.ask(1, &["sessions"])["sessions"].clone();
        let owners = sessions.as_array().unwrap().iter().filter(|session| session["ephemerals"] != 0);
        Value::from_iter(owners.map(|session| session["ephemeral_path"].clone()))
    };

    let mut client = ensemble.open(1);
    client.succeed(&Op::create("/hidden/broker", b"", EPHEMERAL));
    assert_eq!(labels(), json!([null]));
    client.succeed(&Op::create("/visible", b"", EPHEMERAL));
    assert_eq!(labels(), json!(["/visible"]));
}

#[test]
fn children_are_filtered_and_paged_in_both_orders() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    let mut client = ensemble.open(1);
    for path in ["/q", "/q/a", "/q/b", "/q/b1", "/q/bé", "/q/c"] {
        client.create(path);
    }

    for (query, names, next) in [
        ("order=descending", json!(["c", "bé", "b1", "b", "a"]), Value::Null),
        ("order=descending&prefix=b&limit=2", json!(["bé", "b1"]), json!("b1")),
        ("order=descending&prefix=b&after=b1", json!(["b"]), Value::Null),
        ("order=descending&prefix=b&after=z", json!(["bé", "b1", "b"]), Value::Null),
        ("prefix=b&after=b", json!(["b1", "bé"]), Value::Null),
    ] {
        let page = get(&ensemble, 1, &format!("children?path=/q&{query}"));
        let listed = page["children"].as_array().unwrap().iter().map(|child| child["name"].clone());
        assert_eq!((Value::from_iter(listed), &page["next"]), (names, &next), "{query}");
    }
}
