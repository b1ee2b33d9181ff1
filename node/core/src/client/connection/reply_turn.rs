//! Lets a large reply wait for its turn while the pool for replies is exhausted.
use machine::Machine;
use proto::limits::REQUEST_BYTES_MAX;

use super::outbox::SMALL_SEND_BYTES;
use crate::budget::Account;
use crate::client::client_state::ClientState;
use crate::client::pipeline::LocalRequest;

/// Returns whether a catch-up may begin now. It counts as one of the largest replies, because its
/// memory follows the number of watches, which only the search shows.
pub(super) fn may_catch_up(account: &mut Account) -> bool {
    account.take_turn(REQUEST_BYTES_MAX)
}

/// Returns whether this request may be answered now. A small reply never waits.
pub(super) fn may_answer(
    machine: &Machine,
    client: &ClientState,
    request: Option<&LocalRequest>,
    account: &mut Account,
) -> bool {
    if !account.is_contended() {
        return true;
    }
    let read = match request {
        Some(LocalRequest::Read(read)) => read,
        Some(LocalRequest::SetWatches(_)) => return may_catch_up(account),
        _ => return true,
    };
    let bytes = match machine.estimate_reply(read, client.session) {
        bytes if bytes > SMALL_SEND_BYTES || account.is_waiting() => bytes,
        // The estimate assumes short names, so only the reply itself shows that it is small.
        _ => {
            match machine.read(read, client.session, client.as_identities()).map(|it| it.estimated_bytes()) {
                Ok(bytes) if bytes > SMALL_SEND_BYTES => bytes,
                _ => return true,
            }
        }
    };
    account.take_turn(bytes)
}
