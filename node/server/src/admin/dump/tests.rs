//! Tests the session dump of a leader and of a follower.
use node_telemetry::stats::SessionStats;

use super::*;

const A: SessionId = SessionId::from_wire(0x100_0001_06bf_0000);
const B: SessionId = SessionId::from_wire(0x100_0001_06bf_0001);

fn connection(session: Option<SessionId>) -> ConnectionStats {
    let session = session.map(|id| SessionStats {
        id,
        timeout_ms: 30_000,
        last_op: "PING",
        last_cxid: None,
        last_zxid: None,
        last_response_ms: 0,
        latency_ms: [0; 4],
    });
    ConnectionStats {
        address: "127.0.0.1:40112".parse().expect("an address"),
        queued: 0,
        received: 0,
        sent: 0,
        session,
        established_ms: 0,
        silent: Duration::ZERO,
        is_four_letter_word: session.is_none(),
        uses_tls: false,
    }
}

fn dump(sessions: Sessions) -> SessionDump {
    let path = |path: &str| ZnodePath::parse(path).expect("a path");
    let connections = group_by_second(
        0,
        [(10, None), (30, Some(A)), (30, Some(B))]
            .map(|(seconds, session)| (Duration::from_secs(seconds), connection(session))),
    );
    SessionDump {
        sessions,
        ephemerals: vec![(A, vec![path("/e"), path("/locks/n_0000000001")])],
        connections,
    }
}

fn by_expiry() -> Sessions {
    // Sunday, 6 November 1994.
    let wall = 784_111_000_000;
    Sessions::ByExpiry(group_by_second(
        wall,
        [(Duration::from_secs(20), A), (Duration::from_millis(20_400), B)],
    ))
}

#[test]
fn dump_of_a_leader() {
    insta::assert_snapshot!(dump(by_expiry()).text().collect::<String>());
}

#[test]
fn dump_of_a_follower() {
    let sessions = Sessions::WithTimeouts(vec![(A, 30_000), (B, 4_000)]);
    insta::assert_snapshot!(dump(sessions).text().collect::<String>());
}

#[test]
fn dump_as_json() {
    let a = A.to_wire();
    let b = B.to_wire();
    let ephemerals = json!({ a.to_string(): ["/e", "/locks/n_0000000001"] });
    let expected = json!({
        "expiry_time_to_session_ids": { "784111021000": [a, b] },
        "session_id_to_ephemeral_paths": ephemerals,
    });

    assert_eq!(dump(by_expiry()).json(), expected);
    assert_eq!(dump(Sessions::WithTimeouts(vec![])).json()["expiry_time_to_session_ids"], json!({}));
}
