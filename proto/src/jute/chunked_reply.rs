//! Encodes large replies as chunks that share their values and lists with the tree.
//!
//! A thousand clients may read one value at once, and a reply in Keeper's dialect can have a
//! gigabyte of data. Copies of them would not fit in memory.
//!
//! A *chunk* is a piece of the frame. It is either *shared*, and then only refers to a value or to
//! encoded names of children, or a copy of the small fields in between. So the reply to a large
//! `getData` has four chunks: the header, the value's length, the shared value, and the stat.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::write::Writer;
use super::{multi_reply, reply};
use crate::reply::Listing;
use crate::{ArcSlice, Names, Reply, Xid, Zxid};

/// Shorter data is copied, because a chunk of its own takes as much memory.
const SHARED_BYTES_MIN: usize = 256;

/// An encoded frame in pieces.
#[derive(Debug, Default)]
pub struct ChunkedFrame {
    /// All pieces, in order. None is empty.
    pub chunks: VecDeque<Bytes>,
    /// The pieces that are not copies. Other frames may have them too.
    pub shared: Vec<Bytes>,
}

/// Returns the same bytes as [`reply::write_reply`].
pub fn encode(xid: Xid, zxid: Zxid, reply: &Reply) -> ChunkedFrame {
    let mut frame = body(reply);
    let mut header = BytesMut::new();
    header.count(reply::HEADER_BYTES + frame.chunks.iter().map(Bytes::len).sum::<usize>());
    let error = if let Reply::SaslFailed(code) = reply { code.to_wire() } else { 0 };
    reply::header(&mut header, xid, zxid.to_wire(), error);
    frame.chunks.push_front(header.freeze());
    frame
}

/// Encodes a reply without its header.
pub(super) fn body(reply: &Reply) -> ChunkedFrame {
    let mut writer = ChunkWriter::default();
    writer.reply(reply);
    writer.end_chunk();
    writer.done
}

#[derive(Default)]
struct ChunkWriter {
    /// The finished chunks.
    done: ChunkedFrame,
    /// The chunk into which small fields are being copied.
    open: BytesMut,
}

impl ChunkWriter {
    fn reply(&mut self, reply: &Reply) {
        match reply {
            Reply::Data(data, stat) => {
                self.data(data.as_ref());
                self.open.stat(stat);
            }
            Reply::Children(names) => self.names(names),
            Reply::ChildrenStat(names, stat) => {
                self.names(names);
                self.open.stat(stat);
            }
            Reply::Multi(results) => {
                for (op, result) in results {
                    match result {
                        Ok(reply) => {
                            multi_reply::header(&mut self.open, op.to_wire(), false, 0);
                            self.reply(reply);
                        }
                        Err(code) => multi_reply::error_result(&mut self.open, code.to_wire()),
                    }
                }
                // The end marker.
                multi_reply::header(&mut self.open, -1, true, -1);
            }
            Reply::Listing(listing) => self.listing(listing),
            Reply::KeeperMultiRead(results) => {
                // Unlike in ZooKeeper's multiRead, a failed part keeps its opcode, and has no
                // record.
                for (op, result) in results {
                    let error = result.as_ref().map_or_else(|code| code.to_wire(), |_| 0);
                    multi_reply::header(&mut self.open, op.to_wire(), false, error);
                    if let Ok(reply) = result {
                        self.reply(reply);
                    }
                }
                // The end marker.
                multi_reply::header(&mut self.open, -1, true, -1);
            }
            _ => reply::write_body(&mut self.open, reply),
        }
    }

    fn listing(&mut self, Listing { names, parent, stats, data }: &Listing) {
        self.names(names);
        self.open.stat(parent);
        self.open.count(stats.len());
        for stat in stats {
            self.open.stat(stat);
        }
        self.open.count(data.len());
        for data in data {
            self.data(data.as_ref());
        }
    }

    fn data(&mut self, data: Option<&ArcSlice<u8>>) {
        match data {
            Some(data) if data.len() >= SHARED_BYTES_MIN => {
                self.open.count(data.len());
                self.share(Bytes::from_owner(data.clone()));
            }
            _ => self.open.buffer(data.map(|data| &**data)),
        }
    }

    fn names(&mut self, names: &Names) {
        self.open.count(names.count());
        for part in names.parts() {
            if part.len() >= SHARED_BYTES_MIN {
                self.share(part.clone());
            } else {
                self.open.extend_from_slice(part);
            }
        }
    }

    /// Adds a chunk that refers to these bytes.
    fn share(&mut self, bytes: Bytes) {
        self.end_chunk();
        self.done.shared.push(bytes.clone());
        self.done.chunks.push_back(bytes);
    }

    fn end_chunk(&mut self) {
        if !self.open.is_empty() {
            self.done.chunks.push_back(self.open.split().freeze());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_that_ends_with_shared_data_has_no_empty_chunk() {
        let data = vec![Some(ArcSlice::from([7; SHARED_BYTES_MIN])); 2];
        let names = ["a", "b"].into_iter().collect();
        let listing = Listing { names, parent: crate::Stat::default(), stats: Vec::new(), data };
        let sizes = Vec::from_iter(body(&Reply::Listing(Box::new(listing))).chunks.iter().map(Bytes::len));
        assert_eq!(sizes, [94, SHARED_BYTES_MIN, 4, SHARED_BYTES_MIN]);
    }
}
