//! Asks a server whether it would permit a write, without changing anything.
//!
//! A command that changes many znodes should not fail halfway for a reason that it could have
//! foreseen. It cannot evaluate ACLs itself, because servers mask hashes and may support more
//! schemes. So it sends a probe: the write with a version that no znode has. Servers check the
//! version last, so `BadVersion` means that the write is permitted.
//!
//! To save requests, a subtree is probed by *samples*: one znode for each distinct ACL. An ACL is
//! *masked* if the server has replaced its password hashes by `x`.
use std::collections::BTreeMap;

use anyhow::Result;
use proto::jute::reply::read_multi_failure;
use proto::request::{CreateMode, ZnodeCounters};
use proto::{Acl, Code, Id, Op, OpCode, Permissions};

use super::acl_text::is_masked;
use super::client::{BATCH_OPERATIONS_MAX, Client};
use super::walk::{self, Parts, Unreadable, tree_order};
use crate::cli::reason::rejection;

/// A version that never matches. Versions count up from 0, and -1 matches any.
const NO_VERSION: i32 = -2;

/// The paths of a subtree, with one sample path for each ACL that may deny a permission.
pub(super) struct Listing {
    /// In the order of [`tree_order`].
    pub(super) paths: Vec<String>,
    pub(super) unreadable: Unreadable,
    pub(super) samples: Vec<String>,
}

/// Lists the paths of a subtree that `is_wanted` accepts. For [`Permissions::DELETE`], each sample
/// is a child of a znode with such an ACL, because the parent's ACL governs deletion.
pub(super) async fn list(
    client: &mut Client,
    root: &str,
    permission: Permissions,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Listing> {
    let mut paths = Vec::new();
    let mut samples = BTreeMap::new();
    let visit = |path: String, znode: walk::RemoteZnode| {
        let is_open = znode
            .acl
            .iter()
            .any(|entry| entry.id == Id::anyone() && entry.permissions.intersects(permission));
        let sample = if permission == Permissions::DELETE {
            znode.children.first().map(|name| walk::child_path(&path, name))
        } else {
            Some(path.clone())
        };
        if !is_wanted(&path) {
            return;
        }

        if !is_open && let Some(sample) = sample {
            // Masked ACLs that look equal may differ, for example after a password change, so each
            // gets its own sample.
            let masked_at = is_masked(&znode.acl).then(|| path.clone());
            samples.entry((znode.acl, masked_at)).or_insert(sample);
        }
        paths.push(path);
    };

    let mut unreadable =
        walk::walk(client, root, usize::MAX, Parts { data: false, acl: true }, visit).await?;
    unreadable.0.retain(|path| is_wanted(path));
    paths.sort_unstable_by(|one, other| tree_order(one, other));
    Ok(Listing { paths, unreadable, samples: samples.into_values().collect() })
}

/// Fails unless these znodes may be deleted.
pub(super) async fn deletions(client: &mut Client, paths: &[String]) -> Result<()> {
    check(client, paths, deletion).await
}

/// Fails unless these znodes may get this ACL.
pub(super) async fn acl_changes(client: &mut Client, paths: &[String], acl: &[Acl]) -> Result<()> {
    check(client, paths, |path| acl_change(path, acl)).await
}

/// The probe for a deletion. The znode need not exist, because its parent's ACL decides.
pub(super) fn deletion(path: &str) -> Op {
    Op::delete_version(path, NO_VERSION)
}

/// The probe for a write of data.
pub(super) fn write(path: &str) -> Op {
    Op::set_data(path, b"", NO_VERSION)
}

/// The probe for a new ACL.
pub(super) fn acl_change(path: &str, acl: &[Acl]) -> Op {
    Op::set_acl_entries(path, acl, NO_VERSION)
}

/// The probe for raising the versions and the sequence counter of a znode.
pub(super) fn raise(path: &str) -> Op {
    Op::raise_counters(&ZnodeCounters { path: path.into(), sequence: NO_VERSION, ..ZnodeCounters::default() })
}

/// The probe for a creation. A create has no version, so it goes into a multi with a check that
/// fails.
pub(super) fn creation(path: &str, acl: &[Acl], mode: CreateMode) -> Op {
    Op::multi(&[Op::create_znode(path, None, acl, mode), Op::check("/", NO_VERSION)])
}

/// Sends the probe for each subject. Returns the subjects whose write would fail, with the error
/// code.
pub(super) async fn refusals<'a, T: Ord>(
    client: &mut Client,
    subjects: &'a [T],
    probe: impl Fn(&T) -> Op,
) -> Result<BTreeMap<&'a T, i32>> {
    let is_refusal = |code: &i32| ![Code::BadVersion, Code::NoNode].map(Code::to_wire).contains(code);
    let mut refused = BTreeMap::new();
    for subjects in subjects.chunks(BATCH_OPERATIONS_MAX) {
        for (subject, reply) in subjects.iter().zip(client.call_all(subjects.iter().map(&probe)).await?) {
            let code = match reply {
                // In the probe for a creation, only a failure of the first operation is a refusal.
                Ok(body) if probe(subject).opcode == OpCode::Multi.to_wire() => {
                    read_multi_failure(body)?.filter(|(at, _)| *at == 0).map(|(_, code)| code)
                }
                reply => reply.err().filter(is_refusal),
            };
            refused.extend(code.map(|code| (subject, code)));
        }
    }
    Ok(refused)
}

async fn check(client: &mut Client, paths: &[String], probe: impl Fn(&str) -> Op) -> Result<()> {
    let refused = refusals(client, paths, |path| probe(path)).await?.pop_first();
    refused.map_or(Ok(()), |(path, code)| Err(rejection(path, code)))
}
