//! Tests the relay between a mock member and a mock library.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use tokio_rustls::rustls::{ClientConnection, ServerConnection, Stream};

use super::{Direction, Relay, RelayOptions};
use crate::certificates::Certificates;
use crate::ports::PortRange;

const GET_DATA: i32 = 4;
const SASL: i32 = 102;

#[test]
fn blocked_relay_delivers_data_and_connections_after_it_is_restored() {
    let (listener, address) = listen();
    let relay = Relay::to(address).unwrap();
    let (mut client, mut server) = connect(&relay, &listener);
    pass(&mut client, &mut server, b"a");

    relay.block_direction(Direction::Forward);
    client.write_all(b"b").unwrap();
    pass(&mut server, &mut client, b"c");
    relay.block();
    server.write_all(b"d").unwrap();
    let mut late = TcpStream::connect(relay.address()).unwrap();
    assert!(is_silent(&mut client) && is_silent(&mut server));
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err(), "a blocked relay opened a connection");
    listener.set_nonblocking(false).unwrap();

    relay.restore();
    expect(&mut server, b"b");
    expect(&mut client, b"d");
    drop(listener.accept().unwrap());
    assert!(is_closed(&mut late));
}

#[test]
fn disconnected_relay_closes_both_ends_and_refuses_connections() {
    let (listener, address) = listen();
    let relay = Relay::to(address).unwrap();
    let (mut client, mut server) = connect(&relay, &listener);

    relay.disconnect();
    assert!(is_closed(&mut client) && is_closed(&mut server));
    assert!(is_closed(&mut TcpStream::connect(relay.address()).unwrap()));

    relay.restore();
    let (mut client, mut server) = connect(&relay, &listener);
    pass(&mut client, &mut server, b"a");
    drop(relay);
    assert!(is_closed(&mut client));
}

#[test]
fn stall_spares_later_connections_and_loses_its_data() {
    let (listener, address) = listen();
    let relay = Relay::to(address).unwrap();
    let (mut stalled, mut server) = connect(&relay, &listener);
    pass(&mut stalled, &mut server, b"a");

    relay.stall(Direction::Backward);
    server.write_all(b"b").unwrap();
    assert!(is_silent(&mut stalled));
    let (mut later, mut server) = connect(&relay, &listener);

    relay.reset_stalled();
    assert!(is_closed(&mut stalled));
    pass(&mut server, &mut later, b"c");
}

#[test]
fn delayed_relay_delivers_data_later_and_not_more_slowly() {
    const ROUND_TRIP: Duration = Duration::from_millis(200);
    const PIECES: u32 = 50;
    let (listener, address) = listen();
    let relay = Relay::to(address).unwrap();
    relay.set_round_trip(ROUND_TRIP);
    let (mut client, server) = connect(&relay, &listener);
    thread::spawn(move || std::io::copy(&mut &server, &mut &server));

    let begun = Instant::now();
    for _ in 0..PIECES {
        client.write_all(b"a").unwrap();
        thread::sleep(Duration::from_millis(1));
    }
    expect(&mut client, &[b'a'; PIECES as usize]);

    let took = begun.elapsed();
    assert!(took >= ROUND_TRIP, "{took:?}");
    assert!(took < ROUND_TRIP * PIECES / 2, "the pieces were delivered one after the other: {took:?}");
}

#[test]
fn records_with_one_packet_pass_although_they_share_a_write() {
    let large = reply(2, 20_000);
    let records = [&handshake(), &reply(1, 0), &large[..3], &large[3..16_387], &large[16_387..]];

    let (relay, received) = relay_records(&records);
    assert!(received == records, "lengths: {:?}", received.iter().map(Vec::len).collect::<Vec<_>>());
    assert_eq!(relay.findings().packets, 3);
}

#[test]
fn record_with_bytes_of_two_packets_is_reported_and_delivered() {
    let stream = [handshake(), reply(1, 0), reply(2, 0)].concat();
    // The packets end at 12, 32 and 52.
    for (first_end, second_end, packet, excess) in [(32, 40, 1, 20), (12, 33, 2, 1), (12, 31, 2, 20)] {
        let records = [&stream[..first_end], &stream[first_end..second_end], &stream[second_end..]];

        let (relay, received) = relay_records(&records);
        assert_eq!(received, records);
        let violations = relay.take_violations();
        let expected = format!("packet {packet}: its TLS record also holds {excess} bytes of later packets");
        assert!(matches!(&violations[..], [only] if only.ends_with(&expected)), "{violations:?}");
    }
}

#[test]
#[should_panic(expected = "unsolicited reply: no open request has the xid 7")]
fn violation_fails_the_test_when_the_relay_is_dropped() {
    let (_relay, mut library, mut member) = connect_plain();
    pass(&mut library, &mut member, &handshake());
    pass(&mut member, &mut library, &[handshake(), reply(7, 0)].concat());
}

#[test]
fn plain_packets_may_share_a_write_and_logins_are_counted() {
    for (opcode, sasl_logins) in [(SASL, 1), (GET_DATA, 0)] {
        let (relay, mut library, mut member) = connect_plain();
        for piece in [handshake(), request(1, opcode), request(2, SASL)].concat().chunks(5) {
            pass(&mut library, &mut member, piece);
        }
        pass(&mut member, &mut library, &[handshake(), reply(1, 0), reply(2, 0)].concat());

        let findings = relay.findings();
        assert_eq!((findings.packets, findings.sasl_logins), (3, sasl_logins));
    }
}

#[test]
fn answer_to_a_four_letter_word_passes_after_a_half_close() {
    let (_relay, mut library, mut member) = connect_plain();
    library.write_all(b"ruok").unwrap();
    library.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(std::io::read_to_string(&member).unwrap(), "ruok");

    member.write_all(b"imok").unwrap();
    drop(member);
    assert_eq!(std::io::read_to_string(library).unwrap(), "imok");
}

#[test]
fn connection_to_a_dead_member_is_closed() {
    let mut ports = PortRange::reserve().unwrap();
    let relay = Relay::checking((Ipv4Addr::LOCALHOST, ports.take().unwrap()).into());
    assert_eq!(TcpStream::connect(relay.address()).unwrap().read(&mut [0]).unwrap(), 0);
}

#[test]
fn library_that_does_not_read_blocks_the_member() {
    let (_relay, mut library, mut member) = connect_plain();
    pass(&mut library, &mut member, b"dump");
    member.set_write_timeout(Some(Duration::from_millis(200))).unwrap();

    // That is far more than the buffers of four sockets hold.
    let megabyte = vec![b'x'; 1 << 20];
    let error = (0..256).find_map(|_| member.write_all(&megabyte).err());
    assert_eq!(error.map(|error| error.kind()), Some(ErrorKind::WouldBlock));
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat()
}

/// Stands for a connect request or its response, whose content the relay does not read.
fn handshake() -> Vec<u8> {
    framed(&[0; 8])
}

fn request(xid: i32, opcode: i32) -> Vec<u8> {
    framed(&[xid.to_be_bytes(), opcode.to_be_bytes()].concat())
}

fn reply(xid: i32, body_bytes: usize) -> Vec<u8> {
    framed(&[&xid.to_be_bytes()[..], &[0; 12], &vec![7; body_bytes]].concat())
}

fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Returns a checking relay, and the sockets of the library and of the member.
fn connect_plain() -> (Relay, TcpStream, TcpStream) {
    let (listener, address) = listen();
    let relay = Relay::checking(address);
    let (library, member) = connect(&relay, &listener);
    (relay, library, member)
}

/// Returns both ends of a new connection.
fn connect(relay: &Relay, target: &TcpListener) -> (TcpStream, TcpStream) {
    (TcpStream::connect(relay.address()).unwrap(), target.accept().unwrap().0)
}

fn is_silent(end: &mut TcpStream) -> bool {
    end.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    let read = end.read(&mut [0]);
    end.set_read_timeout(None).unwrap();
    read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn is_closed(end: &mut TcpStream) -> bool {
    !matches!(end.read(&mut [0]), Ok(1))
}

fn pass(from: &mut TcpStream, to: &mut TcpStream, bytes: &[u8]) {
    from.write_all(bytes).unwrap();
    expect(to, bytes);
}

fn expect(end: &mut TcpStream, bytes: &[u8]) {
    let mut received = vec![0; bytes.len()];
    end.read_exact(&mut received).unwrap();
    assert_eq!(received, bytes);
}

/// A member answers two requests with these records. Returns the records that the library receives.
fn relay_records(records: &[&[u8]]) -> (Relay, Vec<Vec<u8>>) {
    let certificates = Certificates::new();
    let (listener, address) = listen();
    let options = RelayOptions {
        client_tls: Some(certificates.server_config()),
        target_tls: Some(certificates.client_config(None)),
        is_checked: true,
        ..RelayOptions::default()
    };
    let relay = Relay::start(address, options).unwrap();

    let requests = [handshake(), request(1, GET_DATA), request(2, GET_DATA)].concat();
    let received = thread::scope(|scope| {
        scope.spawn(|| serve(&listener, &certificates, requests.len(), records));
        receive_records(relay.address(), &certificates, &requests)
    });
    (relay, received)
}

/// Awaits the requests, and sends all records in one system call.
fn serve(listener: &TcpListener, certificates: &Certificates, request_bytes: usize, records: &[&[u8]]) {
    let mut tls = ServerConnection::new(certificates.server_config()).unwrap();
    let (mut socket, _) = listener.accept().unwrap();
    Stream::new(&mut tls, &mut socket).read_exact(&mut vec![0; request_bytes]).unwrap();

    for record in records {
        tls.writer().write_all(record).unwrap();
    }
    tls.send_close_notify();
    let mut encrypted = Vec::new();
    while tls.wants_write() {
        tls.write_tls(&mut encrypted).unwrap();
    }
    socket.write_all(&encrypted).unwrap();
}

/// Sends the requests, and decrypts each record by itself until the relay closes the connection.
fn receive_records(relay: SocketAddr, certificates: &Certificates, requests: &[u8]) -> Vec<Vec<u8>> {
    let mut tls = ClientConnection::new(certificates.client_config(None), relay.ip().into()).unwrap();
    let mut socket = TcpStream::connect(relay).unwrap();
    Stream::new(&mut tls, &mut socket).write_all(requests).unwrap();

    let mut encrypted = Vec::new();
    socket.read_to_end(&mut encrypted).unwrap();
    let mut rest = &encrypted[..];
    let mut records = Vec::new();

    // The header of a TLS record has five bytes, and ends with the length.
    while let [_, _, _, high, low, ..] = *rest {
        let mut record = rest.split_off(..5 + usize::from(u16::from_be_bytes([high, low]))).unwrap();
        while !record.is_empty() {
            tls.read_tls(&mut record).unwrap();
        }
        let mut content = vec![0; tls.process_new_packets().unwrap().plaintext_bytes_to_read()];
        tls.reader().read_exact(&mut content).unwrap();
        records.push(content);
    }

    // The alert that closes the connection has no content.
    records.retain(|record| !record.is_empty());
    records
}
