//! Encodes requests, including invalid ones and null fields.

use bytes::{BufMut, Bytes, BytesMut};
use proto::jute::write::Writer;

use super::opcode;
use super::step::{Request, ZxidRef};
use super::values::AclEntry;

/// A request body under construction. `None` encodes null, which is the length -1.
#[derive(Debug, Default)]
pub(super) struct RequestBuilder(BytesMut);

impl RequestBuilder {
    pub(super) fn string(mut self, text: Option<&str>) -> Self {
        self.0.buffer(text.map(str::as_bytes));
        self
    }

    pub(super) fn buffer(mut self, bytes: Option<&[u8]>) -> Self {
        self.0.buffer(bytes);
        self
    }

    pub(super) fn int(mut self, value: i32) -> Self {
        self.0.put_i32(value);
        self
    }

    pub(super) fn long(mut self, value: i64) -> Self {
        self.0.put_i64(value);
        self
    }

    pub(super) fn byte(mut self, value: u8) -> Self {
        self.0.put_u8(value);
        self
    }

    pub(super) fn strings(mut self, texts: Option<&[String]>) -> Self {
        match texts {
            None => self.0.put_i32(-1),
            Some(texts) => {
                self.0.count(texts.len());
                texts.iter().for_each(|text| self.0.text(text));
            }
        }
        self
    }

    pub(super) fn acl(mut self, entries: Option<&[AclEntry]>) -> Self {
        match entries {
            None => self.0.put_i32(-1),
            Some(entries) => {
                self.0.count(entries.len());
                for (perms, scheme, id) in entries {
                    self.0.put_i32(*perms);
                    self.0.buffer(scheme.as_deref().map(str::as_bytes));
                    self.0.buffer(id.as_deref().map(str::as_bytes));
                }
            }
        }
        self
    }

    /// Appends one operation of a multi. Its header is the opcode, `done` = false, and `err` = -1.
    pub(super) fn operation(mut self, op: i32, body: &[u8]) -> Self {
        self.0.put_i32(op);
        self.0.put_u8(0);
        self.0.put_i32(-1);
        self.0.put_slice(body);
        self
    }

    /// Appends the end marker of a multi.
    pub(super) fn end_of_multi(self) -> Self {
        self.int(-1).byte(1).int(-1)
    }

    pub(super) fn bytes(self) -> Bytes {
        self.0.freeze()
    }

    pub(super) fn request(self, op: i32) -> Request {
        Request::new(op, self.bytes())
    }
}

/// Encodes `setWatches` or `setWatches2` with these lists: data, exist, child, persistent and
/// recursive. `setWatches` has only the first three.
pub(super) fn set_watches(op: i32, since: ZxidRef, lists: &[Vec<String>]) -> Request {
    let count = if op == opcode::SET_WATCHES { 3 } else { 5 };
    // The zxid is a placeholder. It is filled in from `since` when the request is sent.
    let mut builder = RequestBuilder::default().long(0);
    for list in lists.iter().take(count) {
        builder = builder.strings(Some(list));
    }
    Request { since: Some(since), ..builder.request(op) }
}
