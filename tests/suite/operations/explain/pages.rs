//! Tests the contents of the console's tree and search.
//!
//! `third_party/console` tests them in a browser.
use harness::{Ensemble, Op};
use serde_json::Value;

use super::access::{IP, call};
use super::{create, start, succeed};
use crate::ALL_PERMISSIONS;

const ALICE: &str = "Authorization: digest alice:secret";

/// Starts a member where only Alice may list `/private`, and returns her connection too.
fn start_with_secret() -> (Ensemble, harness::Connection) {
    let ensemble = start(1, &[]);
    let mut client = ensemble.open(1);
    succeed(
        &mut client,
        &[Op::auth("digest", b"alice:secret"), Op::create_with_acl("/private", ALL_PERMISSIONS, "auth", "")],
    );
    succeed(
        &mut client,
        &["/private/config", "/private/known", "/app", "/app/Config", "/app/Config/a"].map(create),
    );
    (ensemble, client)
}

/// The names in the lines of the tree.
fn tree(ensemble: &Ensemble, login: &str, query: &str) -> Vec<String> {
    let (_, page) = call(ensemble, &format!("GET /api/v1/tree?{query}"), &[login, "Accept: text/html"], "");
    let names = page.split(r#"class="name">"#).skip(1);
    names.map(|rest| rest.split_once('<').unwrap().0.to_owned()).collect()
}

#[test]
fn tree_lists_only_the_children_that_the_viewer_may_list() {
    let (ensemble, _client) = start_with_secret();
    let names = |login, query| tree(&ensemble, login, query).join(" ");
    assert_eq!(names(ALICE, "open=/private"), "/ app private config known zookeeper");
    assert_eq!(names(IP, "open=/private"), "/ app private zookeeper");

    // ACLs are not inherited, so a viewer who knows this path may read it.
    assert_eq!(names(IP, "open=/private/known"), "/ app private known zookeeper");
    assert_eq!(names(IP, "open=/app/missing%0A//%0Ano+path&path=/other"), "/ app Config private zookeeper");
    assert_eq!(call(&ensemble, &format!("GET /api/v1/tree?open={}", "/%0A".repeat(33)), &[IP], "").0, 400);
}

#[test]
fn large_parent_gets_few_lines_and_is_searched_to_its_end() {
    let (ensemble, mut client) = start_with_secret();
    let children = Vec::from_iter((0..3_000).map(|number| create(&format!("/app/Config/a/n{number:04}"))));
    succeed(&mut client, &[Op::multi(&children)]);

    let names = tree(&ensemble, IP, "open=/app/Config/a&path=/app/Config/a/n2500");
    assert_eq!(names[33..], ["n0029", "n2500", "2,969 more…", "private", "zookeeper"]);
    assert_eq!(found(&search(&ensemble, IP, "n2999"), "znodes", "path"), ["/app/Config/a/n2999"]);
    let many = search(&ensemble, IP, "n");
    assert_eq!((found(&many, "znodes", "path").len(), &many["partial"]), (200, &Value::Bool(true)));
    assert!(call(&ensemble, "GET /api/v1/usage?path=/app", &[IP], "").1.contains("has 3,003 znodes"));
}

#[test]
fn search_finds_names_users_and_addresses_and_never_fails() {
    let (ensemble, _client) = start_with_secret();
    let paths = |login, text| found(&search(&ensemble, login, text), "znodes", "path");

    assert_eq!(paths(IP, "config"), ["/app/Config", "/zookeeper/config"]);
    assert_eq!(paths(ALICE, "config"), ["/app/Config", "/private/config", "/zookeeper/config"]);
    assert_eq!(paths(IP, "app/conf"), ["/app/Config"]);
    assert_eq!(found(&search(&ensemble, IP, "alice"), "sessions", "address"), ["127.0.0.1"]);
    assert_eq!(found(&search(&ensemble, IP, "127.0."), "addresses", "address"), ["127.0.0.1"]);
    let zxid = serde_json::from_str::<Value>(&call(&ensemble, "GET /api/v1/znode?path=/app", &[IP], "").1)
        .unwrap()["stat"]["czxid"]
        .take();
    assert_eq!(found(&search(&ensemble, IP, zxid.as_str().unwrap()), "changes", "path"), ["/app"]);

    for text in ["", "+", "nonsense", "///", "/a//b", "/..", "0x", "-5", "987654", "%00", "%FF", "%C4%B0"] {
        assert_eq!(search(&ensemble, IP, text)["verdict"], "no_match", "{text}");
    }
}

fn search(ensemble: &Ensemble, login: &str, text: &str) -> Value {
    let (status, body) = call(ensemble, &format!("GET /api/v1/search?q={text}"), &[login], "");
    assert_eq!(status, 200, "{text}: {body}");
    serde_json::from_str(&body).unwrap()
}

/// One column of a table in an answer.
fn found(answer: &Value, table: &str, column: &str) -> Vec<String> {
    let rows = answer[table].as_array().unwrap_or_else(|| panic!("{answer:#}"));
    rows.iter().map(|row| row[column].as_str().unwrap().to_owned()).collect()
}
