//! Tests the statistics that connections publish.
use proto::{OpCode, SessionId, Xid, Zxid};

use super::*;

fn address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 4_711))
}

fn answer_request(traffic: &mut ConnectionTraffic, xid: i32, op: OpCode, millis: u64) {
    let now = Instant::now();
    let request = RequestInfo { arrived: now, op: op as i32 };
    traffic.request_answered(Xid::new(xid), request, Zxid::new(7), now + Duration::from_millis(millis));
}

fn sample_value(stats: &Stats, name: &str) -> Value {
    stats.samples().into_iter().find(|sample| sample.name == name).expect("a reading").value
}

fn distributions(stats: &Stats, name: &str) -> Vec<(String, u64, u64)> {
    let Value::KeyedSummary { distributions, .. } = sample_value(stats, name) else {
        panic!("{name} has no keys")
    };
    distributions.into_iter().map(|(key, distribution)| (key, distribution.count, distribution.sum)).collect()
}

#[test]
fn totals_include_closed_connections() {
    let stats = Arc::new(Stats::new(Default::default()));
    assert_eq!(stats.latency().max, Duration::ZERO);

    let mut traffic = stats.add_connection(address(), 0);
    traffic.packet_received(40);
    traffic.packet_received(30);
    traffic.reply_sent(Xid::new(1), 104);
    traffic.reply_sent(Xid::PING, 20);
    answer_request(&mut traffic, 1, OpCode::GetData, 1);
    answer_request(&mut traffic, 2, OpCode::SetData, 3);
    assert_eq!(stats.packets(), (0, 0), "nothing was published yet");

    traffic.publish(1);
    traffic.publish(1);
    assert_eq!((stats.packets(), stats.outstanding()), ((2, 2), 1));
    assert_eq!(sample_value(&stats, "bytes_received_count"), Value::Count(78));
    assert_eq!(sample_value(&stats, "response_bytes"), Value::Count(100));
    let [connection] = stats.connections()[..] else { panic!("one connection") };
    assert_eq!(
        (connection.address, connection.queued, connection.received, connection.sent),
        (address(), 1, 2, 2)
    );

    traffic.events_sent(2, 80);
    drop(traffic);
    assert_eq!((stats.packets(), stats.connections().len(), stats.outstanding()), ((2, 4), 0, 0));
    assert_eq!(sample_value(&stats, "watch_bytes"), Value::Count(72));
    let latency = stats.latency();
    assert_eq!((latency.min, latency.max), (Duration::from_millis(1), Duration::from_millis(3)));
    assert!((latency.average_ms - 2.0).abs() < 1e-9);
    for (name, micros) in [("readlatency", 1_000), ("updatelatency", 3_000)] {
        let Value::Summary { distribution: (distribution, quantiles), .. } = sample_value(&stats, name)
        else {
            panic!("{name}")
        };
        assert_eq!((distribution.count, distribution.sum, quantiles.p50), (1, micros, micros), "{name}");
    }

    stats.reset();
    assert_eq!((stats.packets(), stats.latency().max), ((0, 0), Duration::ZERO));
}

#[test]
fn connection_shows_the_last_operation_of_its_session() {
    let stats = Arc::new(Stats::new(Default::default()));
    let mut traffic = stats.add_connection(address(), 1_234);
    let connection = || stats.connections()[0];
    assert_eq!((connection().session, connection().established_ms), (None, 1_234));

    traffic.session_opened(SessionId::from_wire(0x17), 4_000, Some((Duration::from_millis(2), Zxid::new(3))));
    let session = connection().session.expect("a session");
    assert_eq!((session.id, session.timeout_ms), (SessionId::from_wire(0x17), 4_000));
    assert_eq!(
        (session.last_op, session.last_cxid, session.last_zxid),
        ("SESS", Some(0), Some(Zxid::new(3)))
    );
    assert_eq!(session.latency_ms, [2, 2, 2, 2]);

    answer_request(&mut traffic, 5, OpCode::Create, 10);
    // Libraries use negative xids for requests of their own, which do not count as the client's.
    answer_request(&mut traffic, -2, OpCode::Ping, 0);
    // Authentication requests are not counted.
    answer_request(&mut traffic, -4, OpCode::Auth, 500);
    traffic.publish(0);
    let session = connection().session.expect("a session");
    assert_eq!(
        (session.last_op, session.last_cxid, session.last_zxid),
        ("PING", Some(5), Some(Zxid::new(7)))
    );
    assert_eq!(session.latency_ms, [0, 0, 4, 10]);

    stats.reset_connections();
    let session = connection().session.expect("a session");
    assert_eq!((session.last_op, session.last_cxid, session.last_zxid), ("NA", None, None));
    assert_eq!((session.latency_ms, connection().received), ([0; 4], 0));
}

#[test]
fn reads_are_counted_by_the_top_level_znode() {
    let stats = Arc::new(Stats::new(Default::default()));
    let mut traffic = stats.add_connection(address(), 0);
    for (path, data) in [("/a/b", 100), ("/a", 10), ("/b", 0), ("/a", 1), ("/", 5)] {
        traffic.packet_received(10);
        traffic.znode_read(path, data);
    }

    traffic.publish(0);
    let expected = [("a".to_owned(), 3, 4 + 2 + 2 + 111 + 3 * 68), ("b".to_owned(), 1, 2 + 68)];
    assert_eq!(distributions(&stats, "read_per_namespace"), expected);

    stats.namespaces().record_write("/b/c", 6);
    assert_eq!(distributions(&stats, "write_per_namespace"), [("b".to_owned(), 1, 10)]);

    stats.reset();
    assert_eq!(
        (distributions(&stats, "read_per_namespace"), distributions(&stats, "write_per_namespace")),
        (vec![], vec![])
    );
}

#[test]
fn requests_with_equal_latency_share_one_record() {
    let stats = Arc::new(Stats::new(Default::default()));
    let mut traffic = stats.add_connection(address(), 0);
    let now = Instant::now();
    for xid in 1..=64 {
        traffic.request_answered(
            Xid::new(xid),
            RequestInfo { arrived: now, op: OpCode::GetData as i32 },
            Zxid::new(1),
            now,
        );
    }
    assert_eq!(traffic.unpublished.runs.len(), 1);

    traffic.publish(0);
    let Value::Summary { distribution: (distribution, _), .. } = sample_value(&stats, "readlatency") else {
        panic!()
    };
    assert_eq!(distribution.count, 64);
}
