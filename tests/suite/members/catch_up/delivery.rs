//! Tests what a member takes as evidence that a client has received its events.
//!
//! The protocol has no acknowledgement, so after a reconnect a member repeats every event that is
//! not *confirmed*. Two things confirm an event:
//!
//! * The client presents a zxid that covers it.
//! * The client still sends requests one session timeout after the event was due. This is the
//!   inference that `corral.inferDelivery` enables.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use harness::watches::{ReconnectBehavior, Watch};
use harness::{Ensemble, Op, wait};

use super::{Client, create, start};

const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
const SHORT_TIMEOUT_MS: i32 = 5_000;
const RECURSIVE: [(Watch, &str); 1] = [(Watch::Recursive, "/")];

fn reconnect_with_list(ensemble: &Ensemble, client: &mut Client, watches: &[(Watch, &str)]) -> Vec<String> {
    client.reconnect(ensemble);
    client.call(&ReconnectBehavior::SetWatches2.request(client.last_zxid, watches.iter().copied()).unwrap())
}

/// A proxy closes both sides at once, whatever its client has read. An earlier release had a key
/// that trusted such a close.
#[test]
fn close_in_answer_to_a_stopping_member_confirms_nothing() {
    let mut ensemble = start("corral.closeConfirmsDelivery=true");
    ensemble.wait_for_line(1, &["corral.closeConfirmsDelivery", "ignored"]);
    let mut client = Client::watching(&ensemble, 60_000, &RECURSIVE);
    create(&ensemble, &["/before"]);

    std::thread::scope(|scope| {
        scope.spawn(|| {
            let error = std::iter::repeat_with(|| client.connection.receive()).find_map(Result::err).unwrap();
            assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
            let _is_broken = client.connection.close_write();
        });
        assert!(ensemble.stop(1).success());
    });

    ensemble.start_and_wait(1);
    create(&ensemble, &["/after"]);
    assert_eq!(reconnect_with_list(&ensemble, &mut client, &RECURSIVE), ["/before", "/after"]);
}

#[test]
fn without_inference_only_the_zxid_of_the_client_counts() {
    assert_eq!(events_after_a_confirmation("corral.inferDelivery=false"), ["/before", "/after"]);
}

#[test]
fn last_event_of_a_client_that_only_pings_is_confirmed() {
    assert_eq!(events_after_a_confirmation(""), ["/after"]);
}

/// Returns the events that a client which only pings receives after a reconnect.
fn events_after_a_confirmation(config_line: &str) -> Vec<String> {
    let ensemble = start(config_line);
    let mut client = Client::watching(&ensemble, SHORT_TIMEOUT_MS, &RECURSIVE);
    let updates = || ensemble.metric(1, "corral_watch_reports");
    let updates_before = updates();

    create(&ensemble, &["/before"]);
    assert_eq!(client.ping(), ["/before"]);

    wait::until("the member has replicated what the client has received", || {
        client.ping();
        (updates() > updates_before).then_some(())
    });

    // The log entry for the reconnect follows that update.
    client.reconnect(&ensemble);
    create(&ensemble, &["/after"]);
    client.ping()
}

#[test]
fn client_that_pings_and_does_not_read_loses_no_event() {
    let ensemble = start("");
    let one_shot = [(Watch::Exists, "/one")];
    let mut clients =
        [&one_shot, &RECURSIVE].map(|watches| Client::watching(&ensemble, SHORT_TIMEOUT_MS, watches));

    // The member assumes a very slow network, on which ten of these events take ten seconds. The
    // short event for `/one` is due at once.
    let long: Vec<String> = (0..30).map(|number| format!("/{number:0>1000}")).collect();
    let paths: Vec<&str> = ["/one"].into_iter().chain(long.iter().map(String::as_str)).collect();

    let end = Instant::now() + SHORT_TIMEOUT * 5 / 2;
    let mut to_create = paths.chunks(10);
    while Instant::now() < end || to_create.len() > 0 {
        if let Some(next) = to_create.next() {
            create(&ensemble, next);
        }
        for client in &mut clients {
            client.connection.send(&Op::ping()).unwrap();
        }
        std::thread::sleep(Duration::from_millis(200));
    }

    assert_eq!(reconnect_with_list(&ensemble, &mut clients[0], &one_shot), ["/one"]);
    assert_eq!(reconnect_with_list(&ensemble, &mut clients[1], &RECURSIVE), paths);
}
