//! Generates malformed requests and frames.

use bytes::Bytes;
use fastrand::Rng;

use crate::differential::step::Request;
use crate::differential::values::pick;

/// Truncates, extends or changes the body of a request.
pub(super) fn corrupt(rng: &mut Rng, request: &Request) -> Request {
    let mut body = request.body.to_vec();
    let random_offset = |rng: &mut Rng, len: usize| if len == 0 { 0 } else { rng.usize(..len) };

    match rng.u32(..10) {
        0..4 => body.truncate(random_offset(rng, request.body.len())),
        4..6 => body.extend_from_slice(&[0xee; 5][..rng.usize(1..5)]),
        6..9 if body.len() >= 4 => {
            // Often overwrite a length: the first field, or any multiple of four.
            let at = if rng.bool() { 0 } else { random_offset(rng, body.len() - 3) & !3 };
            let number: i32 = *pick(rng, &[&-1, &-2, &0, &1, &i32::MAX, &i32::MIN, &1000, &0x0010_0000]);
            body[at..at + 4].copy_from_slice(&number.to_be_bytes());
        }
        _ if !body.is_empty() => {
            let at = random_offset(rng, body.len());
            body[at] = rng.u8(..);
        }
        _ => body.push(0),
    }

    Request { body: Bytes::from(body), ..request.clone() }
}

/// Generates a frame that contains no request.
pub(super) fn invalid_frame(rng: &mut Rng) -> Bytes {
    let mut bytes = Vec::new();
    let length: i32 = *pick(rng, &[&-1, &i32::MIN, &i32::MAX, &1_048_576, &0, &3, &4, &7]);
    bytes.extend_from_slice(&length.to_be_bytes());
    if let Ok(length @ 0..16) = usize::try_from(length) {
        bytes.extend((0..length).map(|_| rng.u8(..)));
    }
    Bytes::from(bytes)
}
