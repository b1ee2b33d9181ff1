//! Generates multi and multiRead requests.

use fastrand::Rng;

use super::{Area, SequenceOptions, requests};
use crate::differential::encode::RequestBuilder;
use crate::differential::opcode;
use crate::differential::step::Request;
use crate::differential::values::{chance, common_path, path, pick, version};

fn check(rng: &mut Rng) -> Request {
    RequestBuilder::default().string(path(rng).as_deref()).int(version(rng)).request(opcode::CHECK)
}

/// Generates an operation that is likely to succeed, so that not every multi fails.
fn simple_operation(rng: &mut Rng) -> Request {
    let path = common_path(rng);
    match rng.u32(..10) {
        0..3 => requests::simple_create(rng, &path),
        3 => RequestBuilder::default().string(Some(&path)).int(-1).request(opcode::DELETE),
        4..7 => {
            RequestBuilder::default().string(Some(&path)).buffer(Some(b"m")).int(-1).request(opcode::SET_DATA)
        }
        _ => RequestBuilder::default().string(Some(&path)).int(-1).request(opcode::CHECK),
    }
}

fn operation(rng: &mut Rng, options: &SequenceOptions) -> Request {
    match rng.u32(..100) {
        0..50 => simple_operation(rng),
        50..70 => requests::create(rng, options),
        70..80 => requests::delete(rng),
        80..88 => requests::set_data(rng),
        88..97 => check(rng),
        // Operations that a multi may not contain: reads, a nested multi, unknown ones and the
        // like.
        _ if options.has(Area::Malformed) => {
            let op = *pick(
                rng,
                &[
                    &opcode::GET_DATA,
                    &opcode::GET_CHILDREN,
                    &opcode::EXISTS,
                    &opcode::GET_ACL,
                    &opcode::SET_ACL,
                    &opcode::SYNC,
                    &opcode::MULTI,
                    &opcode::RECONFIG,
                    &opcode::DELETE_CONTAINER,
                    &opcode::AUTH,
                    &opcode::CLOSE_SESSION,
                    &opcode::CREATE_SESSION,
                    &77,
                    &0,
                ],
            );
            let body = RequestBuilder::default().string(path(rng).as_deref()).byte(0);
            if op == opcode::MULTI { body.end_of_multi().request(op) } else { body.request(op) }
        }
        _ => simple_operation(rng),
    }
}

/// Generates a multi. Half of them have only operations that are likely to succeed.
pub(super) fn multi(rng: &mut Rng, options: &SequenceOptions) -> Request {
    let count = *pick(rng, &[&0, &1, &1, &2, &2, &3, &4, &6]);
    let is_valid = chance(rng, 50);

    let mut builder = RequestBuilder::default();
    for _ in 0..count {
        let part = if is_valid { simple_operation(rng) } else { operation(rng, options) };
        builder = builder.operation(part.op, &part.body);
    }

    builder.end_of_multi().request(opcode::MULTI)
}

/// Generates a multiRead.
pub(super) fn multi_read(rng: &mut Rng) -> Request {
    let mut builder = RequestBuilder::default();
    for _ in 0..rng.usize(0..5) {
        // Rarely, an operation that a multiRead may not contain.
        let op = if chance(rng, 97) {
            *pick(rng, &[&opcode::GET_DATA, &opcode::GET_CHILDREN])
        } else {
            *pick(
                rng,
                &[&opcode::CREATE, &opcode::DELETE, &opcode::EXISTS, &opcode::GET_CHILDREN2, &opcode::CHECK],
            )
        };
        let body = RequestBuilder::default().string(path(rng).as_deref()).byte(rng.u8(0..2)).bytes();
        builder = builder.operation(op, &body);
    }
    builder.end_of_multi().request(opcode::MULTI_READ)
}
