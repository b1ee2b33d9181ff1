//! Recognizes the requests that only Corral's own commands send.
//!
//! There are three: the write `RaiseCounters`, and a `getData` of [`SERVER_FACTS`] or of a path
//! below [`EXPLANATIONS`]. These paths are no znodes, and their data is JSON.

use bytes::Bytes;
use machine::{EntryFlags, Machine};
use proto::request::{Dialect, EXPLANATIONS, Read, Request, SERVER_FACTS, ServerFacts};
use proto::{Code, OpCode};

use crate::context::ServerContext;

/// Reads the body of a request: one of these, or one of the port's dialect.
pub(super) fn read_body(
    context: &ServerContext,
    dialect: Dialect,
    op: i32,
    body: Bytes,
) -> Result<Request, Code> {
    if op == OpCode::RaiseCounters.to_wire() {
        return Ok(Request::Write(OpCode::RaiseCounters, body));
    }
    Ok(match dialect.read_body(op, body).or(Err(Code::MarshallingError))? {
        Request::Read(Read::GetData { path, .. }) if path == SERVER_FACTS => {
            Request::Fact(serde_json::to_vec(&facts(context)).unwrap_or_default().into())
        }
        Request::Read(Read::GetData { path, .. }) if path.starts_with(EXPLANATIONS) => {
            Request::Question(path[EXPLANATIONS.len()..].to_owned())
        }
        request => request,
    })
}

fn facts(context: &ServerContext) -> ServerFacts {
    let config = &context.config.consensus;
    context.consensus.read(|machine: &Machine| ServerFacts {
        raises_counters: true,
        enforces_quotas: Some(config.entry_flags.contains(EntryFlags::QUOTA_ENFORCED)),
        memory_left: config.state_bytes_max.map(|max| max.saturating_sub(machine.state_bytes())),
    })
}
