//! Reads a ZooKeeper snapshot: a header, sessions, ACLs, znodes, and up to two trailing sections.
//!
//! The trailing sections hold the digest of the tree and the last zxid. The znodes and each
//! trailing section are followed by a *seal*: the checksum of all bytes before it.
use std::collections::HashMap;
use std::io::Read;

use anyhow::{Context as _, Result, ensure};
use proto::{Acl, SessionId, Zxid};

use crate::compression::decompress;
use crate::input::{Input, parse_path};
use crate::mirror::{Mirror, Znode};

/// Magic, version 2, and the database id -1.
pub(crate) const HEADER: [u8; 16] = *b"ZKSN\0\0\0\x02\xff\xff\xff\xff\xff\xff\xff\xff";

/// Ends the znodes, and each seal.
pub(crate) const END_MARK: &str = "/";

/// The key of the open ACL, which is not in the table.
const OPEN_ACL_KEY: i64 = -1;

/// Size of the section with the last zxid, including its seal.
const ZXID_SECTION_BYTES: usize = 21;

/// An upper bound on the size of both trailing sections.
const SECTIONS_BYTES_MAX: u64 = 256;

/// Reads a snapshot, plain or compressed, whose file name has this zxid. Also returns the newest
/// zxid that occurs in the snapshot, which the log must reach.
///
/// # Errors
/// Names the byte of the uncompressed file at which damage is found.
pub fn read(file: impl Read, zxid: Zxid) -> Result<(Mirror, Zxid)> {
    let mut input = Input::new(decompress(file)?);
    read_parts(&mut input, zxid).with_context(|| format!("byte {}", input.position))
}

fn read_parts(input: &mut Input<impl Read>, zxid: Zxid) -> Result<(Mirror, Zxid)> {
    ensure!(input.array()? == HEADER, "the header is not that of a snapshot");
    let mirror = read_state(input, zxid)?;
    check_seal(input)?;
    let digest_zxid = read_sections(input.buffer_rest(&mut Vec::new(), SECTIONS_BYTES_MAX)?)?;

    let znodes = mirror.znodes.iter().filter(|(path, _)| !path.starts_with("/zookeeper/"));
    let newest = znodes.flat_map(|(_, znode)| [znode.mzxid, znode.pzxid]).fold(digest_zxid, Zxid::max);
    Ok((mirror, newest))
}

/// Reads sessions, ACLs and znodes. A leader sends the same bytes to a new observer.
pub(crate) fn read_state(input: &mut Input<impl Read>, zxid: Zxid) -> Result<Mirror> {
    let mut mirror = Mirror::at(zxid);

    // The sessions, each with its timeout.
    for (session, timeout_ms) in input.vector(|input| Ok((input.long()?, input.int()?)))? {
        mirror.open_session(SessionId::from_wire(session), timeout_ms);
    }

    // The table of ACLs, to which the znodes refer by key.
    let mut acls: HashMap<_, _> =
        input.vector(|input| Ok((input.long()?, input.acl()?)))?.into_iter().collect();
    acls.insert(OPEN_ACL_KEY, [Acl::open()].into());

    // The znodes, each after its parent.
    while let Some(path) = Some(input.text()?).filter(|path| path != END_MARK) {
        let path = parse_path(&path)?;
        let has_parent = path.parent().is_none_or(|parent| mirror.znodes.contains_key(parent));
        ensure!(has_parent && !mirror.znodes.contains_key(&path), "znode {path} is out of place");
        let znode = Znode {
            data: input.data()?,
            acl: acls.get(&input.long()?).cloned(),
            czxid: input.zxid()?,
            mzxid: input.zxid()?,
            ctime: input.long()?,
            mtime: input.long()?,
            version: input.int()?,
            children_created: input.int()?,
            aversion: input.int()?,
            owner: input.long()?,
            pzxid: input.zxid()?,
        };
        mirror.insert(path, znode);
    }
    Ok(mirror)
}

/// Reads the trailing sections, and returns the zxid at which the digest was taken, or 0. The
/// sections have no tags, so they are recognized by their length.
fn read_sections(mut input: Input<&[u8]>) -> Result<Zxid> {
    let mut digest_zxid = Zxid::ZERO;
    if input.rest().len() > ZXID_SECTION_BYTES {
        digest_zxid = input.zxid()?;
        // Version 1 has the digest as text.
        if input.int()? == 1 { input.text().map(drop) } else { input.long().map(drop) }?;
        check_seal(&mut input)?;
    }

    if !input.rest().is_empty() {
        input.zxid()?;
        check_seal(&mut input)?;
    }

    ensure!(input.rest().is_empty(), "there is data after the end");
    Ok(digest_zxid)
}

fn check_seal(input: &mut Input<impl Read>) -> Result<()> {
    let computed = i64::from(input.checksum.checksum());
    ensure!(input.long()? == computed && input.text()? == END_MARK, "the checksum does not match");
    Ok(())
}
