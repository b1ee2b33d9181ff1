//! Tests that no TLS record holds bytes of two packets.
//!
//! This is one of the rules of the wire in `proto/protocol.md`. The client's requests pass through
//! a relay, which adds TLS and inspects the records of the member.

use harness::certificates::Certificates;
use harness::op::flags::PERSISTENT;
use harness::relay::{Relay, RelayOptions};
use harness::{Connection, Ensemble, Op, Packet};

use super::TIMEOUT_MS;
use super::tls::unified_port_options;

/// A reply with the third value fills a record exactly. The last three are sent in chunks.
const VALUE_BYTES: [usize; 7] = [0, 1_000, 16_292, 16_293, 33_000, 100_000, 900_000];

/// More replies than one system call can send.
const SMALL_READS: usize = 200;

#[test]
fn pipelined_replies_and_events_of_all_sizes_have_records_of_their_own() {
    let certificates = Certificates::new();
    let ensemble = Ensemble::start(&unified_port_options(1, &certificates));
    let target_tls = Some(certificates.client_config(Some(&certificates.issue("client", "/CN=client"))));
    let options = RelayOptions { target_tls, is_checked: true, ..RelayOptions::default() };
    let relay = Relay::start(ensemble.address(1), options).unwrap();
    let (mut client, _) = Connection::open(relay.address(), TIMEOUT_MS);

    for bytes in VALUE_BYTES {
        let value = vec![7; bytes];
        client.succeed(&Op::create("/value", &value, PERSISTENT));

        let mut requests = vec![Op::get_data("/value", true); 3];
        requests.extend(vec![Op::exists("/", false); SMALL_READS]);
        requests.push(Op::delete("/value"));
        requests.iter().for_each(|request| _ = client.send(request).unwrap());

        for _ in 0..3 {
            assert!(client.expect_reply().data().0.unwrap() == value, "{bytes} bytes");
        }
        let rest: Vec<_> = (0..SMALL_READS + 2).map(|_| client.receive().unwrap()).collect();
        assert!(matches!(rest[SMALL_READS..], [Packet::Event { .. }, Packet::Reply(_)]), "{bytes} bytes");
    }
    assert_eq!(relay.take_violations(), [""; 0]);
}
