//! Tests that ACLs filter missed events like live ones, in any order of login and watch list.

use harness::watches::Watch;
use harness::{Ensemble, Op};

use super::{Client, create, start, watch_list};
use crate::ALL_PERMISSIONS;

const PATHS: [&str; 3] = ["/data", "/persistent", "/open"];
const WATCHES: [(Watch, &str); 4] = [
    (Watch::Data, "/data"),
    (Watch::Persistent, "/persistent"),
    (Watch::Data, "/open"),
    (Watch::Data, "/live"),
];

fn login() -> Op {
    Op::auth("digest", b"owner:secret")
}

fn as_owner(ensemble: &Ensemble, requests: &[Op]) {
    let mut owner = ensemble.open(1);
    assert!([login()].iter().chain(requests).all(|request| owner.call(request).err == 0));
}

/// Returns a client that has missed a change of each of [`PATHS`], and has not logged in.
fn start_with_absent() -> (Ensemble, Client) {
    let ensemble = start("");
    create(&ensemble, &WATCHES.map(|(_, path)| path));
    let mut client = Client::watching(&ensemble, 30_000, &WATCHES);
    client.reconnect(&ensemble);

    as_owner(
        &ensemble,
        &["/data", "/persistent", "/live"].map(|path| Op::set_acl(path, ALL_PERMISSIONS, "auth", "")),
    );
    as_owner(&ensemble, &PATHS.map(|path| Op::set_data(path, b"", -1)));
    (ensemble, client)
}

#[test]
fn missed_events_follow_the_acl() {
    for sends_list in [false, true] {
        let (_ensemble, mut client) = start_with_absent();
        let first = if sends_list { watch_list(&client, &WATCHES) } else { Op::ping() };
        assert_eq!([client.call(&first), client.ping()].concat(), ["/open"]);
    }
}

#[test]
fn login_after_the_list_loses_no_event() {
    let (ensemble, mut client) = start_with_absent();
    assert_eq!(client.call(&watch_list(&client, &WATCHES)), ["/open"]);
    as_owner(&ensemble, &[Op::set_data("/live", b"", -1)]);

    let requests = [Op::auth("digest", b"other:x"), login(), login(), Op::ping()];
    assert_eq!(requests.map(|request| client.call(&request)).concat(), ["/data", "/persistent", "/live"]);
}

#[test]
fn disconnect_between_list_and_login_loses_no_event() {
    let (ensemble, mut client) = start_with_absent();
    client.call(&watch_list(&client, &WATCHES));

    client.reconnect(&ensemble);
    client.call(&login());
    assert_eq!(client.call(&watch_list(&client, &WATCHES[..2])), ["/data", "/persistent"]);
}
