//! Fuzzes the decoders of the client protocol.

use bytes::{Bytes, BytesMut};
use proto::jute::{connect, frame, request};
use proto::request::{Dialect, Write};
use proto::{OpCode, Request};

use crate::bounds::assert_memory_limit;

/// The frame limit here. It is small, so that inputs reach it.
const FRAME_BYTES_MAX: usize = 1_000;

/// Splits a stream into frames. The first byte of the input is the size of the chunks in which the
/// rest arrives. Each frame must be equal to its bytes in the stream.
///
/// # Panics
/// This function and the following ones panic if the decoder breaks its promise.
pub fn frames(data: &[u8]) {
    let Some((&first, stream)) = data.split_first() else { return };

    assert_memory_limit(stream.len() + FRAME_BYTES_MAX, || {
        let mut buffer = BytesMut::new();
        let mut offset = 0;
        for piece in stream.chunks(usize::from(first).max(1)) {
            buffer.extend_from_slice(piece);
            loop {
                match frame::take(&mut buffer, FRAME_BYTES_MAX) {
                    Ok(Some(frame)) => {
                        assert!(frame.len() <= FRAME_BYTES_MAX, "a frame is longer than the limit");
                        let prefix =
                            i32::from_be_bytes(stream[offset..offset + 4].try_into().unwrap_or_default());
                        assert_eq!(
                            usize::try_from(prefix),
                            Ok(frame.len()),
                            "the length of the frame differs from its prefix"
                        );
                        assert_eq!(
                            stream[offset + 4..offset + 4 + frame.len()],
                            frame,
                            "the frame differs from the stream"
                        );
                        offset += 4 + frame.len();
                    }
                    Ok(None) => break,
                    Err(overlong) => {
                        let is_within_limit =
                            usize::try_from(overlong.length).is_ok_and(|length| length <= FRAME_BYTES_MAX);
                        assert!(!is_within_limit, "a frame within the limit was rejected: {overlong}");
                        return;
                    }
                }
            }
        }

        assert!(stream.len() - offset < 4 + FRAME_BYTES_MAX, "a complete frame was not returned");
    });
}

/// Decodes a connect request.
pub fn connect_request(data: &[u8]) {
    let frame = Bytes::copy_from_slice(data);
    assert_memory_limit(0, || {
        if let Ok(request) = connect::read_connect_request(frame) {
            assert!(
                data.len() >= 28 + request.password.len(),
                "the decoder read beyond the end of the frame"
            );
            assert!(request.timeout_ms == i32::from_be_bytes(data[12..16].try_into().unwrap_or_default()));
        }
    });
}

/// Decodes a request after the connect request: its header, its body and, for writes, the record
/// that is otherwise decoded when it is applied.
pub fn requests(data: &[u8]) {
    let frame = Bytes::copy_from_slice(data);
    assert_memory_limit(data.len(), || {
        let Ok((_, op, body)) = request::read_header(frame) else {
            assert!(data.len() < 8, "a complete header was rejected");
            return;
        };
        match request::read_body(op, body.clone()) {
            Ok(Request::Write(op, body)) => drop(request::read_write(op, body)),
            Ok(Request::Unsupported(number)) => assert_eq!(number, op),
            Ok(_) | Err(_) => {}
        }
    });
}

/// Decodes the body as a multi and as a multiRead.
pub fn multi(data: &[u8]) {
    let body = Bytes::copy_from_slice(data);
    assert_memory_limit(data.len(), || {
        // Their operations differ, so only an empty body is valid as both.
        let writes = request::read_write(OpCode::Multi, body.clone());
        let reads = request::read_body(OpCode::MultiRead.to_wire(), body);
        if let (Ok(Write::Multi(writes)), Ok(_)) = (&writes, &reads) {
            assert!(writes.is_empty(), "a body with operations is valid as multi and as multiRead");
        }
    });
}

/// Decodes a request in Keeper's dialect. An extension must not enter the log under an opcode of
/// ZooKeeper, whose outcome is fixed.
pub fn keeper_requests(data: &[u8]) {
    let frame = Bytes::copy_from_slice(data);
    assert_memory_limit(data.len(), || {
        let Ok((_, op, body)) = request::read_header(frame) else { return };
        let dialect = Dialect::Keeper { request_bytes_max: FRAME_BYTES_MAX };
        let Ok(Request::Write(op, body)) = dialect.read_body(op, body) else { return };
        let has_extension = request::read_write(op, body).is_ok_and(|write| match write {
            Write::Multi(parts) => parts.iter().any(|part| matches!(part, Write::Keeper(_))),
            write => matches!(write, Write::Keeper(_)),
        });
        assert!(!has_extension || OpCode::from_wire(op.to_wire()).is_none(), "{op:?} carries an extension");
    });
}
