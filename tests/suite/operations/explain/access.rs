//! Tests who may read and change what through the routes of the console.

use harness::watches::Watch;
use harness::{Ensemble, Op, wait};

use super::{TIMEOUT_MS, create, open, start, succeed};
use crate::{ALL_PERMISSIONS, READ_PERMISSION};

/// The header of a caller who has no identity other than its IP address.
pub(super) const IP: &str = "Authorization: ip";

/// Status and body of `METHOD path`, for a caller who has the member's token.
pub(super) fn call(ensemble: &Ensemble, request: &str, headers: &[&str], body: &str) -> (u16, String) {
    let token = ensemble.token_header(1);
    harness::http::call(ensemble.admin_address(1).unwrap(), request, &[headers, &[&token]].concat(), body)
}

#[test]
fn other_sites_anonymous_callers_and_writers_are_refused_by_default() {
    let ensemble = start(1, &[]);
    let mut client = ensemble.open(1);
    let login = "Authorization: digest alice:secret";
    succeed(
        &mut client,
        &[
            Op::auth("digest", b"alice:secret"),
            Op::create_with_acl("/private", ALL_PERMISSIONS, "auth", ""),
            create("/private/name"),
        ],
    );

    for (request, headers, status) in [
        ("GET /", &[][..], 307),
        ("GET /console/", &[], 200),
        ("GET /console/", &["Host: rebound.example"], 421),
        ("GET /api/v1/ensemble", &[IP, "Host: rebound.example"], 421),
        ("GET /api/v1/ensemble", &[IP, "Sec-Fetch-Site: cross-site"], 403),
        ("GET /api/v1/znode?path=/private", &[IP], 403),
        ("GET /api/v1/children?path=/private", &[IP], 403),
        ("GET /api/v1/changes?path=/private&recursive=true", &[IP], 403),
        ("GET /api/v1/znode?path=/private", &[login], 200),
        ("GET /api/v1/children?path=/&limit=1001", &[IP], 400),
        ("POST /api/v1/znode?path=/new", &[login], 403),
    ] {
        assert_eq!(call(&ensemble, request, headers, "").0, status, "{request} {headers:?}");
    }

    // All permissions on the root are no substitute for the token.
    succeed(&mut client, &[Op::set_acl("/", ALL_PERMISSIONS, "auth", "")]);
    let status =
        |request, headers| harness::http::call(ensemble.admin_address(1).unwrap(), request, headers, "").0;
    let callers: [&[&str]; 3] = [&[], &[IP], &[login]];
    let statuses = callers
        .map(|who| ["GET /api/v1/ensemble", "GET /api/v1/sessions"].map(|request| status(request, who)));
    assert_eq!(statuses, [[401, 401], [200, 403], [200, 403]]);
}

#[test]
fn without_backups_only_the_overview_is_answered() {
    let ensemble = start(1, &["admin.snapshot.enabled=false"]);
    let requests = ["GET /console/", "GET /api/v1/sessions", "GET /api/v1/ensemble"];
    assert_eq!(requests.map(|request| call(&ensemble, request, &[IP], "").0), [403, 403, 200]);
}

#[test]
fn pages_escape_names_and_lists_continue_without_a_gap() {
    let ensemble = start(1, &[]);
    let names = ["<img onerror=x>", "a", "a-1", "a.2", "b\u{202e}"];
    succeed(
        &mut ensemble.open(1),
        &[vec![create("/p")], names.map(|name| create(&format!("/p/{name}"))).into()].concat(),
    );

    for route in ["znode?path=/p", "changes?path=/&recursive=true", "top?window=600"] {
        let (_, page) = call(&ensemble, &format!("GET /api/v1/{route}"), &[IP, "Accept: text/html"], "");
        assert!(
            page.contains("&lt;img onerror=x&gt;") && !page.contains("<img") && !page.contains('\u{202e}'),
            "{page}"
        );
    }

    let page = |query: &str| {
        serde_json::from_str::<serde_json::Value>(
            &call(&ensemble, &format!("GET /api/v1/children?path=/p&{query}"), &[IP], "").1,
        )
        .unwrap()
    };
    assert_eq!(page("limit=2")["next"], "a");
    let rest = page("prefix=a&after=a");
    assert_eq!(
        Vec::from_iter(rest["children"].as_array().unwrap().iter().map(|child| &child["name"])),
        ["a-1", "a.2"]
    );
    assert!(call(&ensemble, "GET /api/v1/usage?path=/p", &[IP], "").1.contains("has 6 znodes"));
}

#[test]
fn writer_changes_znodes_under_their_acls_and_ends_a_session() {
    let ensemble = start(3, &["corral.console=write", "audit.enable=true"]);
    let (mut client, id, response) = open(&ensemble, 1, TIMEOUT_MS);
    succeed(
        &mut client,
        &[
            Op::create_with_acl("/fixed", READ_PERMISSION, "world", "anyone"),
            Watch::Persistent.set_request("/a"),
            create("/replicates-the-watch"),
        ],
    );

    for (request, status) in [
        ("POST /api/v1/znode?path=/a", 200),
        ("PUT /api/v1/znode?path=/a", 400),
        ("PUT /api/v1/znode?path=/a&version=7", 409),
        ("PUT /api/v1/znode?path=/a&version=0", 200),
        ("PUT /api/v1/znode?path=/fixed&version=0", 403),
    ] {
        assert_eq!(call(&ensemble, request, &[IP], "text").0, status, "{request}");
    }
    assert_eq!(client.call_with_events(&Op::get_data("/a", false)).1.data().0.unwrap(), "text");

    assert!(
        call(&ensemble, "GET /api/v1/preview/deletion?path=/a", &[IP], "").1.contains("notifies 1 session")
    );
    assert_eq!(call(&ensemble, "DELETE /api/v1/znode?path=/a&version=1", &[IP], "").0, 200);

    assert_eq!(call(&ensemble, &format!("DELETE /api/v1/sessions/{id}"), &[IP], "").0, 200);
    let answer = ensemble.wait_for_verdict(2, &["explain", "session", &id], "ended_by_operator").to_string();
    let hexadecimal: String = response.password.iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(!answer.contains("password") && !answer.contains(&hexadecimal));

    let line = format!("session={id}\tuser=127.0.0.1\tip=127.0.0.1\toperation=endSession");
    wait::until("the audit log named the operator", || {
        let audit = std::fs::read_to_string(ensemble.directory(1).join("data/zookeeper_audit.log")).unwrap();
        (audit.contains("operation=delete\tznode=/a") && audit.contains(&line)).then_some(())
    });
}
