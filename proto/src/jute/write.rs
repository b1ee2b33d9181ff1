//! Encodes primitive values.

use bytes::{BufMut, BytesMut};

use crate::Stat;

/// Appends primitive values to a buffer.
pub trait Writer {
    /// Writes one byte, 0 or 1.
    fn boolean(&mut self, value: bool);
    /// Writes four bytes.
    fn int(&mut self, value: i32);
    /// Writes eight bytes.
    fn long(&mut self, value: i64);
    /// Writes a length and the bytes. Null has the length -1.
    fn buffer(&mut self, value: Option<&[u8]>);
    /// Writes a length and the text.
    fn text(&mut self, value: &str);
    /// Writes the count that precedes a list.
    fn count(&mut self, value: usize);
    /// Writes the record of `proto/protocol.md`, "Stat rules": 68 bytes.
    fn stat(&mut self, value: &Stat);
}

impl Writer for BytesMut {
    fn boolean(&mut self, value: bool) {
        self.put_u8(u8::from(value));
    }

    fn int(&mut self, value: i32) {
        self.put_i32(value);
    }

    fn long(&mut self, value: i64) {
        self.put_i64(value);
    }

    fn buffer(&mut self, value: Option<&[u8]>) {
        match value {
            None => self.put_i32(-1),
            Some(bytes) => {
                self.count(bytes.len());
                self.put_slice(bytes);
            }
        }
    }

    fn text(&mut self, value: &str) {
        self.buffer(Some(value.as_bytes()));
    }

    fn count(&mut self, value: usize) {
        // The format has no larger length. All data of the server is much smaller.
        self.put_i32(i32::try_from(value).unwrap_or(i32::MAX));
    }

    fn stat(&mut self, value: &Stat) {
        self.put_i64(value.czxid);
        self.put_i64(value.mzxid);
        self.put_i64(value.ctime);
        self.put_i64(value.mtime);
        self.put_i32(value.version);
        self.put_i32(value.cversion);
        self.put_i32(value.aversion);
        self.put_i64(value.ephemeral_owner);
        self.put_i32(value.data_length);
        self.put_i32(value.num_children);
        self.put_i64(value.pzxid);
    }
}
