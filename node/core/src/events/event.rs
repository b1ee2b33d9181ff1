//! Defines the event of one-shot watches, which is encoded once for all its recipients.

use bytes::{Bytes, BytesMut};
use machine::EventId;
use proto::{Acl, ArcSlice, jute};

use node_telemetry::recorder::connections::path_hash;

/// A change of a znode, ready to be sent.
#[derive(Debug, PartialEq)]
pub struct Event {
    pub(crate) id: EventId,
    pub(crate) frame: Bytes,
    /// The ACL at the time of the change; `None` if everybody may receive the event.
    pub(crate) acl: Option<ArcSlice<Acl>>,
    /// Names the znode in the records of a connection.
    pub(crate) path_hash: u32,
}

impl Event {
    /// Encodes the event of the znode at `path`.
    pub(crate) fn new(id: EventId, path: &str, acl: Option<ArcSlice<Acl>>) -> Self {
        let mut frame = BytesMut::with_capacity(jute::reply::EVENT_BYTES + path.len());
        jute::reply::write_event(&mut frame, Some(id.zxid), id.kind, path);
        Self { id, frame: frame.freeze(), acl, path_hash: path_hash(path) }
    }
}
