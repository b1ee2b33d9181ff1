//! Converts the requests of a history to the client protocol, and decodes their replies.

use harness::Op;
use harness::connection::{self, read_stat};
use harness::op::flags;
use proto::OpCode;
use proto::jute::read::{Malformed, Reader};

use super::history::{Answer, Lifetime, OperationResult, Request};

/// Encodes a request.
pub(super) fn encode(request: &Request) -> Op {
    match request {
        Request::Create { path, data, lifetime, sequential, with_stat } => {
            let flags = if *sequential { flags::SEQUENTIAL } else { flags::PERSISTENT };
            match lifetime {
                Lifetime::Container => Op::create_container_with(path, data.as_bytes()),
                Lifetime::Ephemeral if *with_stat => {
                    Op::create2(path, data.as_bytes(), flags | flags::EPHEMERAL)
                }
                Lifetime::Ephemeral => Op::create(path, data.as_bytes(), flags | flags::EPHEMERAL),
                Lifetime::Persistent if *with_stat => Op::create2(path, data.as_bytes(), flags),
                Lifetime::Persistent => Op::create(path, data.as_bytes(), flags),
            }
        }
        Request::SetData { path, data, version } => Op::set_data(path, data.as_bytes(), *version),
        Request::Delete { path, version } => Op::delete_version(path, *version),
        Request::Check { path, version } => Op::check(path, *version),
        Request::Multi(parts) => Op::multi(&parts.iter().map(encode).collect::<Vec<_>>()),
        Request::GetData(path) => Op::get_data(path, false),
        Request::Exists(path) => Op::exists(path, false),
        Request::Children(path) => Op::get_children2(path, false),
        Request::Sync(path) => Op::sync(path),
        Request::Close => Op::close_session(),
    }
}

/// Decodes a reply.
///
/// # Errors
/// If the record does not match the request.
pub(super) fn decode(request: &Request, reply: &connection::Reply) -> Result<OperationResult, Malformed> {
    if reply.err != 0 {
        return Ok(Err(reply.err));
    }
    decode_answer(request, &mut Reader::new(reply.body.clone())).map(Ok)
}

fn decode_answer(request: &Request, r: &mut Reader) -> Result<Answer, Malformed> {
    Ok(match request {
        Request::Create { lifetime, with_stat, .. } => {
            let path = r.text()?.to_string();
            let has_stat = *with_stat || *lifetime == Lifetime::Container;
            Answer::Created(path, if has_stat { Some(read_stat(r)?) } else { None })
        }
        Request::SetData { .. } | Request::Exists(_) => Answer::Stat(read_stat(r)?),
        Request::Delete { .. } | Request::Check { .. } | Request::Sync(_) | Request::Close => Answer::Done,
        Request::GetData(_) => {
            let data = r.buffer()?.unwrap_or_default();
            Answer::Data(String::from_utf8_lossy(&data).into_owned(), read_stat(r)?)
        }
        Request::Children(_) => {
            let mut names = r.vector(|r| Ok(r.text()?.to_string()))?.unwrap_or_default();
            names.sort();
            Answer::Children(names, read_stat(r)?)
        }
        Request::Multi(parts) => decode_multi(parts, r)?,
    })
}

fn decode_multi(parts: &[Request], r: &mut Reader) -> Result<Answer, Malformed> {
    const FAILED: i32 = -1;
    let mut answers = Vec::new();
    let mut codes = Vec::new();

    for part in parts {
        let kind = r.int()?;
        let done = r.boolean()?;
        let err = r.int()?;
        if done {
            return Err(Malformed);
        }
        if kind == FAILED {
            codes.push(err);
            r.int()?;
        } else if OpCode::from_wire(kind).is_some() {
            answers.push(decode_answer(part, r)?);
        } else {
            return Err(Malformed);
        }
    }

    match (answers.len(), codes.len()) {
        (_, 0) => Ok(Answer::Multi(answers)),
        (0, _) => Ok(Answer::MultiFailed(codes)),
        _ => Err(Malformed),
    }
}
