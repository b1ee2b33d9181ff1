//! Tests what a member takes as evidence that a client has received its events.
//!
//! The protocol has no acknowledgement, so after a reconnect a member repeats every event that is
//! not *confirmed*. Three things confirm an event:
//!
//! * The client presents a zxid that covers it.
//! * The client still sends requests one session timeout after the event was due. This is the
//!   inference that `corral.inferDelivery` enables.
//! * With `corral.closeConfirmsDelivery`, the client closes in answer to a stopping member.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use harness::watches::{ReconnectBehavior, Watch};
use harness::{Connection, Ensemble, Op, wait};

use super::{Client, create, start};

const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
const SHORT_TIMEOUT_MS: i32 = 5_000;
const RECURSIVE: [(Watch, &str); 1] = [(Watch::Recursive, "/")];

/// What a client does while its member stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    /// It reads to the end of the stream, and closes its side.
    ReadsAndCloses,
    /// It reads to the end, but the member hears nothing back, as with a stalled proxy.
    NeverCloses,
    /// It reads nothing, and closes its side only when it times out.
    TimesOut,
}

impl Reaction {
    fn perform(self, connection: &mut Connection) {
        if self == Self::TimesOut {
            std::thread::sleep(Duration::from_millis(700));
        } else {
            let error = std::iter::repeat_with(|| connection.receive()).find_map(Result::err).unwrap();
            assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
        }
        if self != Self::NeverCloses {
            let _is_broken = connection.close_write();
        }
    }
}

/// Stops and starts the member. Returns the events that each client receives afterwards.
fn events_after_a_restart<const N: usize>(config_line: &str, reactions: [Reaction; N]) -> [Vec<String>; N] {
    let mut ensemble = start(config_line);
    let mut clients = reactions.map(|_| Client::watching(&ensemble, 60_000, &RECURSIVE));
    create(&ensemble, &["/before"]);

    std::thread::scope(|scope| {
        for (client, reaction) in clients.iter_mut().zip(reactions) {
            scope.spawn(move || reaction.perform(&mut client.connection));
        }
        assert!(ensemble.stop(1).success());
    });

    ensemble.start_member(1);
    ensemble.wait_until_serving();
    create(&ensemble, &["/after"]);
    clients.map(|mut client| reconnect_with_list(&ensemble, &mut client, &RECURSIVE))
}

fn reconnect_with_list(ensemble: &Ensemble, client: &mut Client, watches: &[(Watch, &str)]) -> Vec<String> {
    client.reconnect(ensemble);
    client.call(&ReconnectBehavior::SetWatches2.request(client.last_zxid, watches.iter().copied()).unwrap())
}

#[test]
fn only_a_close_in_answer_to_a_stopping_member_confirms_the_events() {
    let [closes, never_closes, times_out] = events_after_a_restart(
        "corral.closeConfirmsDelivery=true",
        [Reaction::ReadsAndCloses, Reaction::NeverCloses, Reaction::TimesOut],
    );
    assert_eq!(closes, ["/after"]);
    assert_eq!(never_closes, ["/before", "/after"]);
    assert_eq!(times_out, ["/before", "/after"]);
}

#[test]
fn close_confirms_nothing_by_default_because_it_may_come_from_a_proxy() {
    let [events] = events_after_a_restart("", [Reaction::ReadsAndCloses]);
    assert_eq!(events, ["/before", "/after"]);
}

#[test]
fn without_inference_only_the_zxid_of_the_client_counts() {
    let lines = "corral.inferDelivery=false\ncorral.closeConfirmsDelivery=true";
    let [events] = events_after_a_restart(lines, [Reaction::ReadsAndCloses]);
    assert_eq!(events, ["/before", "/after"]);
}

#[test]
fn last_event_of_a_client_that_only_pings_is_confirmed() {
    let ensemble = start("");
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
    assert_eq!(client.ping(), ["/after"]);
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
