//! Sums the digests of znodes as ZooKeeper does, for each encoding that it may use.
//!
//! ZooKeeper hashes a path in Java's default charset. Up to Java 17, that charset depends on the
//! locale, and is ASCII if none is set. The files do not record which charset a server used.
use std::array;

use super::Znode;

/// The encodings, by the highest character that each has. Java writes `?` for all higher ones.
/// `None` is UTF-8, and the others are ASCII and ISO 8859-1.
const ENCODINGS: [Option<u8>; 3] = [None, Some(0x7f), Some(0xff)];

/// The digest of a tree, in each of the [`ENCODINGS`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TreeDigest([u64; ENCODINGS.len()]);

impl TreeDigest {
    /// The digest of a server that uses UTF-8.
    pub(crate) fn utf8(self) -> u64 {
        self.0[0]
    }

    /// Whether a server could have computed this digest.
    pub(super) fn matches(self, digest: u64) -> bool {
        self.0.contains(&digest)
    }

    /// Whether the tree has a name whose bytes depend on the encoding.
    pub(super) fn depends_on_encoding(self) -> bool {
        self.0 != [self.utf8(); ENCODINGS.len()]
    }

    pub(super) fn add(&mut self, path: &str, znode: &Znode) {
        let shares = shares(path, znode);
        self.0 = array::from_fn(|encoding| self.0[encoding].wrapping_add(shares[encoding]));
    }

    pub(super) fn remove(&mut self, path: &str, znode: &Znode) {
        let shares = shares(path, znode);
        self.0 = array::from_fn(|encoding| self.0[encoding].wrapping_sub(shares[encoding]));
    }
}

/// One znode's contribution to the digest, in each encoding.
fn shares(path: &str, znode: &Znode) -> [u64; ENCODINGS.len()] {
    // Each server writes below `/zookeeper` locally, so the digest excludes those znodes.
    if path.starts_with("/zookeeper/") {
        return [0; ENCODINGS.len()];
    }

    let path = path.trim_end_matches('/');
    let in_utf8 = znode.digest(path.as_bytes());
    ENCODINGS.map(|encoding| match encoding {
        Some(highest) if !path.is_ascii() => {
            let encode = |letter| u8::try_from(letter).ok().filter(|byte| *byte <= highest).unwrap_or(b'?');
            znode.digest(&Vec::from_iter(path.chars().map(encode)))
        }
        _ => in_utf8,
    })
}
