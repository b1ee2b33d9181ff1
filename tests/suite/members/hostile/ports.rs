//! Tests invalid input on the peer port and on the ports for operators.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use harness::connection::ConnectRequest;
use harness::ports::PortRange;
use harness::{Ensemble, EnsembleOptions};

use super::target::{Target, encode_connect_request};

/// Connection preface of HTTP/2.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Types of HTTP/2 frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

/// Returns the inputs for each port, with descriptions.
fn invalid_inputs() -> Vec<(&'static str, Vec<u8>)> {
    let mut random = fastrand::Rng::with_seed(20_261_122);
    let mut noise = |bytes: usize| (0..bytes).map(|_| random.u8(..)).collect::<Vec<u8>>();

    // An HTTP/2 frame with this type, flags, stream, announced length and payload.
    let frame = |kind: u8, flags: u8, stream: u32, length: u32, payload: &[u8]| {
        [&length.to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    };
    let http2 = |frames: &[Vec<u8>]| [PREFACE, &frames.concat()].concat();
    let settings = frame(SETTINGS, 0, 0, 0, &[]);

    vec![
        ("nothing", Vec::new()),
        ("one byte", vec![0]),
        ("noise", noise(100_000)),
        ("a ZooKeeper connect request", encode_connect_request(&ConnectRequest::new(1_000)).to_vec()),
        ("a four-letter word", b"ruok".to_vec()),
        ("a TLS hello", vec![0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03]),
        ("the first message of a ZooKeeper peer", [&(-65_536_i64).to_be_bytes()[..], &noise(100)].concat()),
        ("HTTP/1.1", b"GET /commands/stats HTTP/1.1\r\nHost: x\r\n\r\n".to_vec()),
        ("an incomplete request", b"GET /commands/stats HTTP/1.1\r\nX: ".to_vec()),
        ("an endless request line", [b"GET /", &[b'x'; 1 << 20][..]].concat()),
        ("an endless header", [b"GET / HTTP/1.1\r\nX: ", &[b'x'; 1 << 20][..]].concat()),
        ("very many headers", [&b"GET / HTTP/1.1\r\n"[..], &b"X: y\r\n".repeat(20_000), b"\r\n"].concat()),
        (
            "an incomplete body",
            b"POST /commands/restore HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\nxx".to_vec(),
        ),
        ("a negative length", b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n".to_vec()),
        (
            "contradictory lengths",
            b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\
              Transfer-Encoding: chunked\r\n\r\nffffffffffffffffff\r\n"
                .to_vec(),
        ),
        (
            "a path outside of the directory",
            b"GET /commands/../../../../etc/passwd HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        ),
        ("invalid escapes", b"GET /commands/%zz%00%ff?a=%&%%% HTTP/1.1\r\nHost: x\r\n\r\n".to_vec()),
        ("an unknown method", b"FROB /commands/stats HTTP/1.1\r\nHost: x\r\n\r\n".to_vec()),
        ("an unknown version", b"GET / HTTP/9.9\r\n\r\n".to_vec()),
        ("only an HTTP/2 preface", PREFACE.to_vec()),
        ("HTTP/2 and noise", [PREFACE, &noise(100_000)].concat()),
        ("an HTTP/2 frame of 16 MiB", http2(&[settings.clone(), frame(DATA, 0, 1, 0xff_ffff, &[0; 100])])),
        ("settings of an invalid length", http2(&[frame(SETTINGS, 0, 0, 7, &[0; 7])])),
        ("a window update of zero", http2(&[settings.clone(), frame(WINDOW_UPDATE, 0, 0, 4, &[0; 4])])),
        ("invalid headers", http2(&[settings.clone(), frame(HEADERS, 4, 1, 64, &[0xff; 64])])),
        ("endless headers", {
            let first = frame(HEADERS, 0, 1, 16_384, &[0x40; 16_384]);
            let more = frame(CONTINUATION, 0, 1, 16_384, &[0x40; 16_384]);
            http2(&[vec![settings.clone(), first], vec![more; 100]].concat())
        }),
        ("very many resets", {
            let reset = (0..5_000_u32).map(|n| frame(RST_STREAM, 0, 2 * n + 1, 4, &[0, 0, 0, 8]));
            http2(&[vec![settings.clone()], reset.collect()].concat())
        }),
        (
            "very many pings",
            http2(&[vec![settings.clone()], vec![frame(PING, 0, 0, 8, &[0; 8]); 20_000]].concat()),
        ),
        ("very many settings", http2(&vec![settings; 20_000])),
    ]
}

/// Sends these bytes and reads the first part of the answer. Returns the open connection.
fn send(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5)).unwrap();
    stream.set_write_timeout(Some(Duration::from_secs(2))).unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(50))).unwrap();

    // The server may close the connection before it has read everything.
    let _ = stream.write_all(bytes);
    let mut buffer = [0; 4_096];
    let _ = stream.read(&mut buffer);
    stream
}

#[test]
fn invalid_input_on_the_peer_port_is_harmless() {
    let mut target = Target::start(&EnsembleOptions::corral(3));
    let address = peer_address(&target.ensemble);
    let mut connections = Vec::new();
    for (what, bytes) in invalid_inputs() {
        for _ in 0..3 {
            connections.push(send(address, &bytes));
        }
        target.check(what);
    }

    // 300 connections that send nothing.
    connections.extend((0..300).map(|_| TcpStream::connect(address).unwrap()));
    target.check_with_memory("invalid input on the peer port");

    drop(connections);
    target.check_with_memory("disconnects from the peer port");
    target.ensemble.wait_for_leader();
}

#[test]
fn invalid_input_on_the_operator_ports_is_harmless() {
    let mut port_range = PortRange::reserve().unwrap();
    let [admin, metrics] =
        [(); 2].map(|()| SocketAddr::from((Ipv4Addr::LOCALHOST, port_range.take().unwrap())));
    let options = EnsembleOptions::corral(1)
        .with_config_line("admin.enableServer=true")
        .with_config_line(&format!("admin.serverPort={}", admin.port()))
        .with_config_line(
            "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        )
        .with_config_line("metricsProvider.httpHost=127.0.0.1")
        .with_config_line(&format!("metricsProvider.httpPort={}", metrics.port()));
    let mut target = Target::start(&options);

    for port in [admin, metrics] {
        for (what, bytes) in invalid_inputs() {
            for _ in 0..3 {
                send(port, &bytes);
            }
            target.check(what);
        }
        target.check_with_memory("invalid input on a port for operators");

        // The port still answers valid requests.
        let mut answer = String::new();
        let mut stream = TcpStream::connect(port).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
    }
}

/// Returns the address on which the first member listens for peers.
fn peer_address(ensemble: &Ensemble) -> SocketAddr {
    let text = ensemble.config(1);
    let line = text.lines().find_map(|line| line.strip_prefix("server.1=127.0.0.1:")).unwrap();
    let port: u16 = line.split(':').next().unwrap().parse().unwrap();
    (Ipv4Addr::LOCALHOST, port).into()
}
