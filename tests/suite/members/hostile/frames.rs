//! Tests invalid, incomplete and oversized frames.
//!
//! A frame is a length of four bytes, followed by that many bytes. In a request, they begin with
//! the xid and the opcode.

use std::io::Write;

use bytes::{BufMut, BytesMut};
use harness::codes::NO_NODE;
use harness::connection::{ConnectRequest, PING_XID};
use harness::op::flags::PERSISTENT;
use harness::{EnsembleOptions, Op};

use super::target::{Target, encode_connect_request, framed, read_to_end};
use crate::opcode;

/// The largest frame, by default: `jute.maxbuffer`.
const FRAME_BYTES_MAX: usize = 0xf_ffff;

/// Invalid frames after which the start of the next frame is unknown.
const INVALID_FRAMES: [(&str, &[u8]); 12] = [
    ("of length -1", &[0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0]),
    ("of length -2", &[0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 0]),
    ("of the most negative length", &[0x80, 0, 0, 0, 0, 0, 0, 0]),
    ("of the largest length", &[0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]),
    ("one byte above jute.maxbuffer", &[0, 0x10, 0, 0, 0, 0, 0, 0]),
    ("empty", &[0, 0, 0, 0]),
    ("of one byte", &[0, 0, 0, 1, 7]),
    ("of three bytes", &[0, 0, 0, 3, 1, 2, 3]),
    ("of four bytes, with an xid but no operation", &[0, 0, 0, 4, 0, 0, 0, 1]),
    ("of seven bytes", &[0, 0, 0, 7, 0, 0, 0, 1, 0, 0, 0]),
    ("that is an HTTP request", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
    ("that is a TLS hello", &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03, 0x00]),
];

#[test]
fn invalid_frame_closes_the_connection_of_a_session() {
    let mut target = Target::standalone();
    for (what, bytes) in INVALID_FRAMES {
        let mut attacker = target.open_session();
        attacker.write(bytes).unwrap_or_else(|error| panic!("cannot send a frame {what}: {error}"));
        attacker.expect_disconnect();
        target.check(&format!("a frame {what}"));
    }
}

#[test]
fn invalid_first_frame_closes_the_connection() {
    let mut target = Target::standalone();
    for (what, bytes) in INVALID_FRAMES {
        let mut client = target.dial();
        client.write_all(bytes).unwrap_or_else(|error| panic!("cannot send a frame {what}: {error}"));
        assert_eq!(read_to_end(&mut client, &format!("a frame {what}")), b"", "a first frame {what}");
        target.check(&format!("a frame {what}"));
    }
}

#[test]
fn session_sent_byte_by_byte_is_served() {
    let mut target = Target::standalone();
    let mut slow = harness::Connection::dial(target.address()).unwrap();

    let mut bytes = encode_connect_request(&ConnectRequest::new(30_000));
    bytes.put_slice(&framed(1, &Op::create("/slow", b"byte by byte", PERSISTENT)));
    bytes.put_slice(&framed(2, &Op::get_data("/slow", true)));
    bytes.put_slice(&framed(3, &Op::close_session()));

    for byte in bytes {
        slow.write(&[byte]).unwrap();
    }

    // The connect response reads like a reply whose xid is the protocol version.
    assert_eq!(slow.expect_reply().xid, 0);
    assert_eq!(slow.expect_reply().path(), "/slow");
    assert_eq!(&slow.expect_reply().data().0.unwrap()[..], b"byte by byte");
    assert_eq!((slow.expect_reply().xid, slow.receive().is_err()), (3, true));
    target.check("a client that sends single bytes");
}

#[test]
fn incomplete_frames_do_not_affect_other_clients() {
    let mut target = Target::standalone();
    let connect_request = encode_connect_request(&ConnectRequest::new(30_000));
    let request = framed(1, &Op::create("/never", &[7; 100], PERSISTENT));
    let mut connections = Vec::new();

    // Stop at every byte of a connect request and of another request, and keep all connections
    // open.
    for end in 1..connect_request.len() {
        let mut client = target.dial();
        client.write_all(&connect_request[..end]).unwrap();
        connections.push(client);
    }

    for end in 1..request.len() {
        let mut attacker = target.open_session();
        attacker.write(&request[..end]).unwrap();
        connections.push(attacker.into_stream());
    }
    target.check("incomplete frames");

    drop(connections);
    let mut other = target.open_session();
    assert_eq!(other.call(&Op::exists("/never", false)).err, NO_NODE);
    target.check("disconnects after incomplete frames");
}

#[test]
fn announced_frame_length_allocates_no_memory() {
    // ZooKeeper allocates the announced length and runs out of memory.
    let mut target = Target::corral();
    let prefix = u32::try_from(FRAME_BYTES_MAX).unwrap().to_be_bytes();
    // The clients announce a gigabyte in all, and send only the four bytes of each length.
    let connections: Vec<_> = (0..1_000)
        .map(|_| {
            let mut client = target.dial();
            client.write_all(&prefix).unwrap();
            client
        })
        .collect();

    target.check_with_memory("1,000 announced frames");
    drop(connections);
}

#[test]
fn default_jute_maxbuffer_is_exact() {
    let mut target = Target::standalone();
    for (bytes, passes) in [(FRAME_BYTES_MAX, true), (FRAME_BYTES_MAX + 1, false)] {
        let mut attacker = target.open_session();
        let mut frame = BytesMut::new();
        frame.put_u32(u32::try_from(bytes).unwrap());
        // A ping with many bytes after its last field.
        frame.put_i32(PING_XID);
        frame.put_i32(opcode::PING);
        frame.resize(4 + bytes, 7);

        // The member may close the connection before it has received everything.
        let _ = attacker.write(&frame);
        if passes {
            assert_eq!(attacker.expect_reply().xid, PING_XID);
        } else {
            attacker.expect_disconnect();
        }
        target.check("a frame at the limit");
    }
}

#[test]
fn configured_jute_maxbuffer_is_enforced() {
    // ZooKeeper reads this only from a system property.
    let mut target = Target::start(&EnsembleOptions::corral(1).with_config_line("jute.maxbuffer=4096"));
    for (data, passes) in [(4_000, true), (4_096, false)] {
        let mut attacker = target.open_session();
        let path = format!("/data-{data}");
        let _ = attacker.write(&framed(1, &Op::create(&path, &vec![7; data], PERSISTENT)));
        if passes {
            assert_eq!(attacker.expect_reply().err, 0);
        } else {
            attacker.expect_disconnect();
        }
        target.check("a frame at the configured limit");
    }
}
