//! Decodes ZooKeeper's encoding, jute, from an unframed stream.
use std::fmt;
use std::io::{self, Read};

use adler2::Adler32;
use anyhow::{Context as _, Result, ensure};
use proto::{Acl, ArcSlice, Id, Permissions, ZnodePath, Zxid};

/// Limit on the memory reserved for a buffer before it is read, because its length may be corrupt.
const RESERVE_BYTES_MAX: usize = 4_096;

/// A stream, with the number and the checksum of the bytes read from it.
pub(crate) struct Input<R> {
    source: R,
    pub(crate) position: u64,
    pub(crate) checksum: Adler32,
}

impl<R: Read> Input<R> {
    pub(crate) fn new(source: R) -> Self {
        Self { source, position: 0, checksum: Adler32::new() }
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.source.read_exact(&mut bytes).context("the data ends")?;
        self.count(&bytes);
        Ok(bytes)
    }

    pub(crate) fn int(&mut self) -> Result<i32> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn long(&mut self) -> Result<i64> {
        self.array().map(i64::from_be_bytes)
    }

    pub(crate) fn zxid(&mut self) -> Result<Zxid> {
        self.long().map(Zxid::from_wire)
    }

    /// Reads a length-prefixed buffer; `None` for null.
    pub(crate) fn buffer(&mut self) -> Result<Option<Vec<u8>>> {
        let Some(length) = self.length()? else { return Ok(None) };
        let mut bytes = Vec::with_capacity(length.min(RESERVE_BYTES_MAX));
        if self.source.by_ref().take(length as u64).read_to_end(&mut bytes)? < length {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof))
                .context("the data ends within a field");
        }
        self.count(&bytes);
        Ok(Some(bytes))
    }

    pub(crate) fn data(&mut self) -> Result<Option<ArcSlice<u8>>> {
        Ok(self.buffer()?.as_deref().map(ArcSlice::from))
    }

    /// ZooKeeper writes a character above U+FFFF as two surrogates, which UTF-8 forbids.
    pub(crate) fn text(&mut self) -> Result<String> {
        Ok(String::from_utf8(self.buffer()?.unwrap_or_default()).unwrap_or_else(|invalid| {
            let bytes = invalid.as_bytes();
            cesu8::from_cesu8(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes)).into_owned()
        }))
    }

    pub(crate) fn path(&mut self) -> Result<ZnodePath> {
        parse_path(&self.text()?)
    }

    /// Reads a list. Null is treated as empty.
    pub(crate) fn vector<T>(&mut self, mut element: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..self.length()?.unwrap_or(0)).map(|_| element(self)).collect()
    }

    pub(crate) fn id(&mut self) -> Result<Id> {
        Ok(Id::new(self.text()?, self.text()?))
    }

    pub(crate) fn acl(&mut self) -> Result<ArcSlice<Acl>> {
        Ok(self
            .vector(|input| Ok(Acl { permissions: Permissions::from_bits(input.int()?), id: input.id()? }))?
            .into())
    }

    /// Reads the rest into memory, up to a limit, so that its length is known.
    pub(crate) fn buffer_rest<'a>(&mut self, bytes: &'a mut Vec<u8>, limit: u64) -> Result<Input<&'a [u8]>> {
        self.source.by_ref().take(limit).read_to_end(bytes)?;
        Ok(Input { source: bytes, position: self.position, checksum: self.checksum })
    }

    fn length(&mut self) -> Result<Option<usize>> {
        let length = self.int()?;
        ensure!(length >= -1, "a length is negative");
        Ok(length.try_into().ok())
    }

    fn count(&mut self, bytes: &[u8]) {
        self.position += bytes.len() as u64;
        self.checksum.write_slice(bytes);
    }
}

impl<'a> Input<&'a [u8]> {
    /// The bytes that are not read yet.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.source
    }
}

/// Parses a path. Snapshots represent the root as the empty string.
pub(crate) fn parse_path(text: &str) -> Result<ZnodePath> {
    ZnodePath::parse(if text.is_empty() { "/" } else { text })
        .map_err(|_| InvalidPath(format!("{text:.200}")).into())
}

/// A path that Corral does not accept, truncated for display. ZooKeeper 3.4 allows six characters
/// that later versions forbid.
#[derive(Debug)]
pub struct InvalidPath(String);

impl fmt::Display for InvalidPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not a valid path; if ZooKeeper has this znode, delete it there", self.0)
    }
}

impl std::error::Error for InvalidPath {}
