//! Replaces the ACLs of a subtree, in such a way that a second run can finish an interrupted one.
//!
//! The new ACL may lock the command out. To a second run, the finished znodes then look like
//! another user's, and it would have to refuse. So the command leaves a *mark* on the root: an ACL
//! entry that grants nothing, and identifies the new ACL by a checksum. The steps are:
//!
//! 1. List the subtree, and [`probe`] whether the server would permit the changes. If the root has
//!    the mark already, the znodes that the server refuses count as finished.
//! 2. Add the mark to the root, if the new ACL may lock the command out.
//! 3. Set the ACLs, children first. The root comes last, which removes the mark.
use anyhow::{Context as _, Result};
use proto::jute::reply::{read_acl, read_stat};
use proto::{Acl, Code, Id, Op, Permissions, Version};

use super::acl_text::masked;
use super::client::{BATCH_OPERATIONS_MAX, Client};
use super::probe::{self, Listing};
use super::subtree::PublicPermissions;
use super::target::is_reserved;
use crate::cli::output::{print_note, progress};
use crate::cli::reason::rejection;

/// The unused permission bit that identifies a mark, and the bits that hold its checksum.
const MARK_BIT: i32 = 1 << 29;
const CHECKSUM_BITS: i32 = 0x0fff_ff00;

/// Sets this ACL on a subtree, and returns the subtree's paths.
pub(super) async fn set(
    client: &mut Client,
    root: &str,
    acl: &[Acl],
    is_dry_run: bool,
) -> Result<Vec<String>> {
    // Leave `/zookeeper` alone: clients read the member list there, and anyone who can write it can
    // change the membership.
    let is_wanted = |path: &str| root != "/" || !is_reserved(path);
    let Listing { mut paths, unreadable, mut samples } =
        probe::list(client, root, Permissions::ADMIN, is_wanted).await?;
    let (mut root_acl, aversion) = match client.call(&Op::get_acl(root)).await? {
        Ok(body) => (read_acl(body.clone())?, read_stat(&body)?.aversion),
        Err(_) => (Vec::new(), 0),
    };

    let mark = mark_for(acl);
    let is_resumed = root_acl.contains(&mark);
    if is_resumed {
        let finished = probe::refusals(client, &paths, |path| probe::acl_change(path, acl)).await?;
        let count = finished.len() + unreadable.0.len();
        paths = paths.iter().filter(|path| !finished.contains_key(path)).cloned().collect();
        print_note(format_args!(
            "this continues an interrupted run; znodes that it has changed, and that this login can no \
             longer check: {count}"
        ));
        samples.clear();
    } else {
        unreadable.check("nothing was changed")?;
    }

    // `samples` has one path for each existing ACL that may forbid the change.
    samples.push(root.to_owned());
    probe::acl_changes(client, &samples, acl).await.context("nothing was changed")?;
    if is_dry_run {
        return Ok(paths);
    }

    client.unfinished = Some("some ACLs may have been replaced: repeat this command".to_owned());
    let stays_open = [Permissions::READ, Permissions::ADMIN]
        .into_iter()
        .all(|permission| PublicPermissions::of(acl).may(permission));
    let needs_mark = !is_resumed && !stays_open && paths.len() > 1 && !root_acl.is_empty();
    if needs_mark {
        root_acl.push(mark);
        // This fails if the old ACL uses a scheme that the server no longer supports. That must not
        // prevent replacing the ACL.
        let _marked = client.call(&Op::set_acl_entries(root, &root_acl, aversion)).await?;
    }

    set_all(client, &paths, acl).await?;
    Ok(paths)
}

/// The mark for an ACL. Every reader can see it, so password hashes are left out of the checksum.
fn mark_for(acl: &[Acl]) -> Acl {
    let text = String::from_iter(acl.iter().map(|entry| masked(entry).to_string()));
    let checksum = crc32fast::hash(text.as_bytes()).cast_signed();
    Acl { permissions: Permissions::from_bits(MARK_BIT | checksum & CHECKSUM_BITS), id: Id::anyone() }
}

/// Sets the ACLs, children first, so that the rest can still be listed if the command is
/// interrupted.
async fn set_all(client: &mut Client, paths: &[String], acl: &[Acl]) -> Result<()> {
    let progress = progress("setting ACLs", Some(paths.len() as u64));
    for paths in paths.rchunks(BATCH_OPERATIONS_MAX) {
        let losses_before = client.lost_connections;
        let replies = client
            .call_all(paths.iter().rev().map(|path| Op::set_acl_entries(path, acl, Version::ANY.get())))
            .await?;

        // After a lost connection a request is resent, and its first copy may have locked it out.
        let was_resent = client.lost_connections > losses_before;
        let is_done = |code| code == Code::NoNode.to_wire() || (code == Code::NoAuth.to_wire() && was_resent);
        for (path, reply) in paths.iter().rev().zip(replies) {
            if let Some(code) = reply.err().filter(|code| !is_done(*code)) {
                return Err(rejection(path, code));
            }
        }
        progress.inc(paths.len() as u64);
    }
    Ok(())
}
