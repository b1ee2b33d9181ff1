//! Keeps a copy of ZooKeeper's tree and sessions, and applies its transactions.
//!
//! ZooKeeper's snapshots are fuzzy: the server keeps writing while it takes one, so a snapshot
//! contains parts of later transactions. Replaying the log over it still gives the exact state,
//! because each effect assigns absolute values and ignores a missing znode. A create or delete
//! first removes the whole subtree, which later transactions in the replay then create again.
mod deletions;
mod digest;
#[cfg(test)]
pub(crate) mod tests;
mod znode;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Bound::Excluded;

use anyhow::{Result, ensure};
use machine::{DeletionLog, RecordKey};
use proto::{Acl, ArcSlice, SessionId, ZnodePath, Zxid};

use crate::txn::{Effect, Txn};
use digest::TreeDigest;
pub(crate) use znode::Znode;

/// The state of a ZooKeeper server.
///
/// Invariants:
/// * every znode but the root has its parent;
/// * `digest` is the sum of the digests of all znodes;
/// * `owned` lists exactly the znodes with an owner.
#[derive(Debug, Default)]
pub struct Mirror {
    pub(crate) znodes: BTreeMap<ZnodePath, Znode>,
    /// The timeout of each session, in milliseconds.
    pub(crate) sessions: BTreeMap<SessionId, i32>,
    /// Each znode with an owner, sorted by that owner, to find the ephemeral znodes of a session.
    pub(crate) owned: BTreeSet<(i64, ZnodePath)>,
    /// The znodes and sessions that have changed since they were last converted to Corral's
    /// records.
    pub(crate) changed: BTreeSet<RecordKey>,
    /// The checksum of the tree, as ZooKeeper computes it.
    pub(crate) digest: TreeDigest,
    /// The distinct ACLs, which the znodes share to save memory.
    acls: HashSet<ArcSlice<Acl>>,
    last_zxid: Zxid,
    verification: Verification,
    deletions: DeletionLog,
}

/// The result of comparing the digest of the tree with that in ZooKeeper's transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verification {
    /// No transaction had a digest.
    #[default]
    Unknown,
    /// Both were equal at the last comparison, at this zxid.
    EqualAt(Zxid),
    /// They have differed since this zxid. That is normal during the replay after a snapshot.
    DiffersSince(Zxid),
}

impl Mirror {
    /// A state without znodes, to be filled from the snapshot with this zxid.
    pub(crate) fn at(last_zxid: Zxid) -> Self {
        Self { last_zxid, ..Self::default() }
    }

    /// The state of a new server.
    pub fn initial() -> Self {
        let mut mirror = Self::default();
        for path in ["/", "/zookeeper", "/zookeeper/quota"].into_iter().flat_map(ZnodePath::parse) {
            mirror.insert(path, Znode::new(Some([].into()), [Acl::open()].into(), 0, Zxid::ZERO, 0));
        }
        mirror
    }

    /// The last applied transaction.
    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// The result of the last comparison with ZooKeeper's digest.
    pub fn verification(&self) -> Verification {
        self.verification
    }

    /// Whether the two mirrors have different trees after the same transaction.
    pub fn contradicts(&self, other: &Self) -> bool {
        self.last_zxid == other.last_zxid && self.digest.utf8() != other.digest.utf8()
    }

    /// Whether ZooKeeper's digest depends on its charset, because a name is not ASCII.
    pub fn depends_on_charset(&self) -> bool {
        self.digest.depends_on_encoding()
    }

    /// The numbers of znodes and of sessions.
    pub fn counts(&self) -> (usize, usize) {
        (self.znodes.len(), self.sessions.len())
    }

    /// Applies the next transaction, and skips older ones. The last one may be repeated, because
    /// old snapshots can contain only part of it.
    ///
    /// # Errors
    /// Transactions before this one are missing.
    pub fn apply(&mut self, txn: &Txn) -> Result<()> {
        let zxid = txn.zxid;
        let last = self.last_zxid;
        if zxid < last {
            return Ok(());
        }

        // The lower 32 bits of a zxid count from 1 in each epoch.
        let begins_epoch = zxid.get() as u32 == 1;
        ensure!(
            zxid <= last.next() || begins_epoch,
            "the transactions between {last} and {zxid} are missing"
        );

        for effect in &txn.effects {
            self.perform(txn, effect.clone());
        }
        self.last_zxid = zxid;

        self.verification = match (txn.digest, self.verification) {
            (Some(digest), _) if self.digest.matches(digest) => Verification::EqualAt(zxid),
            // Keep the last result if there is no digest, and the first zxid of a lasting
            // difference.
            (None, known) | (_, known @ Verification::DiffersSince(_)) => known,
            (Some(_), _) => Verification::DiffersSince(zxid),
        };
        Ok(())
    }

    /// Applies one effect of a transaction.
    fn perform(&mut self, &Txn { session, zxid, time, digest, .. }: &Txn, effect: Effect) {
        match effect {
            Effect::Create { path, data, acl, owner, siblings_created } => {
                let Some(parent) = path.parent().filter(|parent| self.znodes.contains_key(*parent)) else {
                    return;
                };
                self.update(parent, |parent| {
                    // In ZooKeeper 3.6 and later, which have digests, the counter saturates, and
                    // pzxid then stops too. In older versions, it wraps around to negative numbers.
                    let is_newer = match digest {
                        Some(_) => siblings_created > parent.children_created,
                        None => siblings_created.wrapping_sub(parent.children_created) > 0,
                    };
                    if is_newer {
                        parent.children_created = siblings_created;
                    }
                    if is_newer || digest.is_none() {
                        parent.pzxid = parent.pzxid.max(zxid);
                    }
                });

                self.remove_subtree(&path);
                let znode = Znode::new(data, self.intern(acl), owner, zxid, time);
                self.insert(path, znode);
            }
            Effect::Delete(path) => self.delete(&path, zxid),
            Effect::SetData { path, data, version } => self.update(&path, |znode| {
                znode.data = data;
                znode.version = version;
                znode.mzxid = zxid;
                znode.mtime = time;
            }),
            Effect::SetAcl { path, acl, version } => {
                let acl = Some(self.intern(acl));
                self.update(&path, |znode| {
                    znode.acl = acl;
                    znode.aversion = version;
                });
            }
            // Corral publishes its own members.
            Effect::Reconfig(_) => {}
            Effect::OpenSession { timeout_ms } => self.open_session(session, timeout_ms),
            Effect::CloseSession(mut paths) => {
                let owned = self.owned.range((session.to_wire(), ZnodePath::root())..);
                paths.extend(
                    owned.take_while(|(owner, _)| *owner == session.to_wire()).map(|(_, path)| path.clone()),
                );
                paths.iter().for_each(|path| self.delete(path, zxid));

                self.sessions.remove(&session);
                self.changed.insert(RecordKey::Session(session));
            }
        }
    }

    pub(crate) fn open_session(&mut self, session: SessionId, timeout_ms: i32) {
        self.sessions.insert(session, timeout_ms);
        self.changed.insert(RecordKey::Session(session));
    }

    /// Adds a znode. Its parent must exist, and its path must be free.
    pub(crate) fn insert(&mut self, path: ZnodePath, znode: Znode) {
        self.digest.add(&path, &znode);
        if znode.owner != 0 {
            self.owned.insert((znode.owner, path.clone()));
        }
        self.changed.insert(RecordKey::Znode(path.clone()));
        self.znodes.insert(path, znode);
    }

    /// Changes a znode, if it exists.
    pub(crate) fn update(&mut self, path: &str, change: impl FnOnce(&mut Znode)) {
        let Some(znode) = self.znodes.get_mut(path) else { return };
        self.digest.remove(path, znode);
        change(znode);
        self.digest.add(path, znode);
        self.changed.extend(ZnodePath::parse(path).map(RecordKey::Znode));
    }

    /// All znodes below a path other than the root.
    pub(crate) fn descendants(&self, path: &str) -> impl Iterator<Item = (&ZnodePath, &Znode)> {
        // `0` is the character after `/`.
        self.znodes.range::<str, _>((Excluded(&*format!("{path}/")), Excluded(&*format!("{path}0"))))
    }

    fn delete(&mut self, path: &ZnodePath, zxid: Zxid) {
        let Some(parent) = path.parent() else { return };
        self.update(parent, |parent| parent.pzxid = parent.pzxid.max(zxid));
        self.log_deletion(path, zxid);
        self.remove_subtree(path);
    }

    fn remove_subtree(&mut self, root: &ZnodePath) {
        let paths: Vec<_> = self.descendants(root).map(|(path, _)| path).chain([root]).cloned().collect();
        for path in paths {
            let Some(znode) = self.znodes.remove(&path) else { continue };
            self.digest.remove(&path, &znode);
            self.owned.remove(&(znode.owner, path.clone()));
            self.changed.insert(RecordKey::Znode(path));
        }
    }

    fn intern(&mut self, acl: ArcSlice<Acl>) -> ArcSlice<Acl> {
        self.acls.get(&acl).cloned().unwrap_or_else(|| {
            self.acls.insert(acl.clone());
            acl
        })
    }
}
