//! Encodes deliveries into frames.
use std::time::Instant;

use bytes::Bytes;
use proto::jute;

use super::connection::Outbox;
use super::pipeline::Pipeline;
use crate::session::mailbox::Delivery;
use crate::stats::{ConnectionTraffic, RequestInfo};

/// A write was answered out of order. The log keeps the order of a session's writes, so this is a
/// bug of the server, and the client must not receive the wrong reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OutOfOrder;

/// Adds the frame of a live event.
pub(super) fn write_event(out: &mut Outbox, frame: &Bytes, traffic: &mut ConnectionTraffic) {
    out.push_frame(frame);
    traffic.events_sent(1, frame.len());
    let body = frame.get(4..).unwrap_or_default();
    if let Some((zxid, (kind, path))) = jute::reply::read_zxid(body).zip(jute::reply::read_event(body)) {
        traffic.event_encoded(zxid, kind, path, false);
    }
}

/// Encodes a reply, and returns its bytes.
///
/// # Errors
/// [`OutOfOrder`]: nothing was encoded.
pub(super) fn write_delivery(
    out: &mut Outbox,
    delivery: Delivery,
    pipeline: &mut Pipeline<RequestInfo>,
    traffic: &mut ConnectionTraffic,
    now: Instant,
) -> Result<usize, OutOfOrder> {
    let (xid, zxid, result) = match delivery {
        Delivery::Reply { xid, zxid, result } => (xid, zxid, result),
        Delivery::WriteReply { seq, zxid, result } => {
            let request = pipeline.complete_write(seq).ok_or(OutOfOrder)?;
            traffic.request_answered(request.xid, request.arrived, zxid, now);
            (request.xid, zxid, result)
        }
        // The handshake has taken the connect response, and the connection handles the other kinds
        // itself.
        Delivery::Connected(_)
        | Delivery::ConnectRejected
        | Delivery::MissedEvents(_)
        | Delivery::ListReply { .. }
        | Delivery::Events(_)
        | Delivery::InterleavedReply { .. }
        | Delivery::ReconfigStarted
        | Delivery::LateWatches(_)
        | Delivery::SnapshotInstalled { .. } => return Err(OutOfOrder),
    };
    if result.is_err() {
        traffic.error_sent();
    }
    let bytes = out.push_reply(xid, zxid, &result);
    traffic.reply_sent(xid, bytes);
    Ok(bytes)
}
