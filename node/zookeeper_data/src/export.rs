//! Writes Corral's state as a snapshot that ZooKeeper can load.
//!
//! The snapshot has a header, the sessions, a table of the distinct ACLs, the znodes, and a
//! checksum. A znode refers to its ACL by a key in that table. [`snapshot`](crate::snapshot) reads
//! this format.
use std::collections::{BTreeSet, HashMap};
use std::io::{self, Write};

use adler2::Adler32;
use bytes::BytesMut;
use machine::{Machine, Record, ZnodeKind, ZnodeRecord};
use proto::Acl;
use proto::jute::write::Writer as _;

use crate::config_znode::{self, CONFIG};
use crate::snapshot::{END_MARK, HEADER};
use crate::txn::{CONTAINER_OWNER, TTL_OWNER};

/// One of the [`warnings`]. Stored exports are searched for this text, so it must not change.
pub const TTL_WARNING: &str = "ZooKeeper deletes the TTL znodes unless it has `extendedTypesEnabled=true`";

/// Writes sessions and znodes. ZooKeeper creates `/zookeeper/config` itself, so that znode is
/// written only if it has had children.
///
/// # Errors
/// Writing to `file` fails.
pub fn write_snapshot(machine: &Machine, mut file: impl Write) -> io::Result<()> {
    let mut znodes: Vec<_> = znodes(machine)
        .filter(|znode| znode.path.as_str() != CONFIG || znode.children_created != 0)
        .collect();
    // A parent must come before its children.
    znodes.sort_unstable_by(|one, other| one.path.cmp(&other.path));

    let mut acl_keys: HashMap<&[Acl], i64> = HashMap::new();
    for znode in &znodes {
        let next = acl_keys.len() as i64 + 1;
        acl_keys.entry(&znode.acl).or_insert(next);
    }

    let mut out = BytesMut::from(&HEADER[..]);
    let mut checksum = Adler32::new();
    put_tables(&mut out, machine, &acl_keys);
    for znode in &znodes {
        put_znode(&mut out, znode, acl_keys[&*znode.acl]);
        checksum.write_slice(&out);
        file.write_all(&out)?;
        out.clear();
    }

    // End the znodes, and append the checksum of everything before it.
    out.text(END_MARK);
    checksum.write_slice(&out);
    out.long(checksum.checksum().into());
    out.text(END_MARK);
    file.write_all(&out)?;
    file.flush()
}

/// Returns what the operator must do so that ZooKeeper treats the znodes as Corral does.
pub fn warnings(machine: &Machine) -> BTreeSet<String> {
    let warning = |znode: ZnodeRecord| match znode.kind {
        ZnodeKind::Ttl(_) => Some(TTL_WARNING.to_owned()),
        _ if znode.path.as_str() == CONFIG => config_znode::acl_warning(&znode.acl),
        _ => None,
    };
    znodes(machine).filter_map(warning).collect()
}

fn znodes(machine: &Machine) -> impl Iterator<Item = ZnodeRecord> {
    machine.records().filter_map(|record| if let Record::Znode(znode) = record { Some(znode) } else { None })
}

/// Writes the sessions and the table of ACLs.
fn put_tables(out: &mut BytesMut, machine: &Machine, acl_keys: &HashMap<&[Acl], i64>) {
    out.count(machine.stats().sessions);
    for session in machine.sessions() {
        out.long(session.id.to_wire());
        out.int(session.timeout_ms.cast_signed());
    }

    out.count(acl_keys.len());
    for (acl, key) in acl_keys {
        out.long(*key);
        out.count(acl.len());
        for Acl { permissions, id } in *acl {
            out.int(permissions.bits());
            out.text(&id.scheme);
            out.text(&id.id);
        }
    }
}

fn put_znode(out: &mut BytesMut, znode: &ZnodeRecord, acl_key: i64) {
    // The root is written as the empty string.
    out.text(znode.path.trim_end_matches('/'));
    out.buffer(znode.data.as_deref());
    for value in [acl_key, znode.czxid.to_wire(), znode.mzxid.to_wire(), znode.ctime, znode.mtime] {
        out.long(value);
    }
    for value in [znode.version, znode.children_created, znode.aversion] {
        out.int(value);
    }
    out.long(match znode.kind {
        ZnodeKind::Persistent => 0,
        ZnodeKind::Ephemeral(session) => session.to_wire(),
        ZnodeKind::Container => CONTAINER_OWNER,
        ZnodeKind::Ttl(millis) => TTL_OWNER | millis,
    });
    out.long(znode.pzxid.to_wire());
}
