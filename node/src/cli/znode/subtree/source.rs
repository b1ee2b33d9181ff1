//! Reads the image of a subtree from a server, a backup or a dump.
//!
//! An [`Image`] is a complete copy of the subtree, in which each path is a *suffix* below the root.
//! A server *masks* an ACL for a client without the permission `a`: it shows `x` for each password
//! hash. Such znodes count as unreadable.
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use machine::{Record, ZnodeKind};
use node_remote::text::rfc3339;
use proto::request::Lifetime;
use storage::offline;

use super::counters::counter_of;
use super::dump_file;
use super::image::{Image, ImageZnode, Origin, SharedAcls};
use super::values::Values;
use crate::cli::output::progress;
use crate::cli::reason::Reason;
use crate::cli::scratch;
use crate::cli::znode::acl_text::is_masked;
use crate::cli::znode::client::Client;
use crate::cli::znode::target::{is_reserved, join, suffix};
use crate::cli::znode::walk::{Parts, walk};

/// The first bytes of every backup.
const BACKUP_START: &[u8] = b"corral backup\n";

/// Reads a subtree from a server.
pub(super) async fn read_server(client: &mut Client, path: &str, skips_unreadable: bool) -> Result<Image> {
    let root = client.full_path(path);
    let time = rfc3339(runtime::wall());
    let mut znodes = Vec::new();
    let mut acls = SharedAcls::default();
    let mut masked = Vec::new();
    let mut values = Values::default();

    let mut unreadable = walk(client, &root, usize::MAX, Parts::ALL, |path, znode| {
        // Copying a masked ACL, with `x` for each hash, would lock out the znode's owners for good.
        if is_masked(&znode.acl) {
            masked.push(path);
        } else if let Some(suffix) = part_of(&root, &path) {
            znodes.push(ImageZnode {
                suffix: suffix.into(),
                data: values.push(znode.data.as_deref()),
                acl: acls.share(&znode.acl),
                lifetime: if znode.stat.ephemeral_owner == 0 {
                    Lifetime::Persistent
                } else {
                    Lifetime::Ephemeral
                },
                counter: counter_of(&znode.stat),
                version: znode.stat.version,
                aversion: znode.stat.aversion,
            });
        }
    })
    .await?;

    masked.retain(|path| part_of(&root, path).is_some());
    if let Some(path) = masked.iter().min().filter(|path| !skips_unreadable || **path == root) {
        bail!(Reason::NoAuth.with(format_args!(
            "the subtree cannot be read completely, because the ACL of {path} shows the hashes of its \
             passwords only to a login with the permission `a`: use such a login, the super user or a backup"
        )));
    }

    unreadable.0.extend(masked);
    unreadable.0.retain(|path| part_of(&root, path).is_some());
    unreadable.0.sort_unstable();
    if !skips_unreadable || unreadable.0.first() == Some(&root) {
        unreadable.check("the subtree cannot be read completely")?;
    }

    // The children of a znode with a masked ACL were read, but have no parent in the image.
    let is_omitted = |path: &str| unreadable.0.binary_search_by(|other| other.as_str().cmp(path)).is_ok();
    if !unreadable.0.is_empty() {
        znodes.retain(|znode| !proto::path::ancestors(&join(&root, &znode.suffix)).any(is_omitted));
    }

    let omitted = unreadable.0.iter().map(|path| client.shown_path(path).to_owned()).collect();
    Image::new(
        Origin { root: path.to_owned(), time, has_kinds: false, is_stale: false, omitted },
        znodes,
        values,
    )
}

/// Reads a subtree from a backup or a dump, whichever the file is.
pub(super) fn read_file(file: &Path, chroot: &str, path: Option<&str>, is_edited: bool) -> Result<Image> {
    let is_streamed = file == Path::new(STANDARD_STREAM);
    let name = || file.display().to_string();
    let mut input: Box<dyn Read> =
        if is_streamed { Box::new(io::stdin()) } else { Box::new(File::open(file).with_context(name)?) };

    let mut start = Vec::new();
    input.by_ref().take(BACKUP_START.len() as u64).read_to_end(&mut start).with_context(name)?;
    ensure!(!start.is_empty(), Reason::Damaged.with(format_args!("{} is empty", name())));

    if start != BACKUP_START {
        let read = if is_edited { dump_file::read_edited } else { dump_file::read };
        return read(start.as_slice().chain(input), path).with_context(name);
    }

    let path =
        path.with_context(|| Reason::Refused.with(format_args!("{} is a backup: name the subtree", name())))?;
    if is_streamed || !file.is_file() {
        let stored = scratch::store(start.as_slice().chain(input))?;
        return read_backup(&scratch::path_of(&stored), chroot, path)
            .map_err(|error| Reason::of(&error).with(scratch::with_name(&error, Some(&stored))).into());
    }
    read_backup(file, chroot, path)
}

/// Reads a whole backup, and keeps only the subtree that a client with this chroot had at `path`.
pub(super) fn read_backup(file: &Path, chroot: &str, path: &str) -> Result<Image> {
    let root = join(chroot, path);
    let progress = progress("reading the records of the backup", None);
    let mut znodes = Vec::new();
    let mut acls = SharedAcls::default();
    let mut values = Values::default();

    let backup = offline::read_backup(file, |record| {
        progress.inc(1);
        let Record::Znode(znode) = record else { return };
        let Some(suffix) = part_of(&root, &znode.path) else { return };
        znodes.push(ImageZnode {
            suffix: suffix.into(),
            data: values.push(znode.data.as_deref()),
            acl: acls.share(&znode.acl),
            lifetime: match znode.kind {
                ZnodeKind::Persistent => Lifetime::Persistent,
                ZnodeKind::Ephemeral(_) => Lifetime::Ephemeral,
                ZnodeKind::Container => Lifetime::Container,
                ZnodeKind::Ttl(ttl_ms) => Lifetime::Ttl(ttl_ms),
            },
            // A counter that has overflowed cannot be restored.
            counter: znode.children_created.try_into().unwrap_or_default(),
            version: znode.version,
            aversion: znode.aversion,
        });
    })?;

    let time = rfc3339(backup.time);
    let origin =
        Origin { root: path.to_owned(), time, has_kinds: true, is_stale: backup.stale, omitted: Vec::new() };
    let within = if chroot.is_empty() { String::new() } else { format!(", below the chroot {chroot}") };
    Image::new(origin, znodes, values).with_context(|| format!("{}{within}", file.display()))
}

/// The suffix of a path, if it belongs to the subtree. `/zookeeper` is not part of `/`, because
/// each ensemble has its own.
fn part_of<'a>(root: &str, path: &'a str) -> Option<&'a str> {
    let is_excluded = root == "/" && is_reserved(path);
    if is_excluded { None } else { suffix(root, path) }
}

/// The name of standard input or output.
pub(super) const STANDARD_STREAM: &str = "-";
