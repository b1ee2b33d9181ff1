//! Converts ZooKeeper's state to the records of a new Corral ensemble.
//!
//! The source is a [`Mirror`], an in-memory copy of ZooKeeper's tree and sessions. The result has
//! one *record* for each znode and session, which is how a member stores its state:
//!
//! 1. [`Mirror::review`] checks that the state can be converted.
//! 2. [`Mirror::take_changes`] converts the records that have changed. A member that follows
//!    ZooKeeper calls it again and again, so that little is left to do at the switch.
//! 3. [`Mirror::finish`] converts the rest, and chooses the new ensemble's cluster id and first
//!    zxid.
//!
//! Each member converts the state independently, and all must get the same result. So the result
//! may depend only on what all ZooKeeper servers agree on. The exception is ZooKeeper's last
//! deletions, which are no part of the digest. An *epoch* is the upper 32 bits of a zxid.
use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use machine::{
    ConnectionId, FeatureLevel, GlobalsRecord, Machine, QUOTAS, Record, RecordKey, Session, ZNODE_BYTES,
    ZnodeKind, ZnodeRecord,
};
use proto::password::zookeeper_password;
use proto::{Attachment, ClusterId, MemberId, Seq, SessionId, Text, ZnodePath, Zxid};

use crate::config_znode::{self, CONFIG};
use crate::mirror::{Mirror, Znode};
use crate::txn::{CONTAINER_OWNER, TTL_BITS, TTL_OWNER};

/// Number of epochs to skip, because an unnoticed election may have shown clients a newer epoch.
const EPOCH_GAP: u64 = 16;

/// Sessions with a shorter timeout may expire during the switch to Corral.
const SHORT_TIMEOUT_MS: i32 = 10_000;

const KNOWN_SCHEMES: [&str; 5] = ["world", "ip", "digest", "sasl", "x509"];

/// Records by key, with `None` for removed ones.
pub type Changes = Vec<(RecordKey, Option<Record>)>;

/// The settings that decide whether a state can be taken over.
#[derive(Clone, Copy, Debug)]
pub struct Requirements {
    /// ZooKeeper's `emulate353TTLNodes`: whether TTL znodes may be in the format of 3.5.3.
    pub has_old_ttl_znodes: bool,
    /// Corral's `jute.maxbuffer`.
    pub frame_bytes: usize,
}

impl Mirror {
    /// Checks that the replayed state can be converted. Returns warnings for the operator.
    ///
    /// # Errors
    /// Names a znode that cannot be converted.
    pub fn review(&self, requirements: Requirements) -> Result<Vec<String>> {
        ensure!(self.znodes.contains_key("/"), "the state has no root");

        let mut schemes = BTreeSet::new();
        let mut large = Vec::new();
        let mut orphans = Vec::new();
        for (path, znode) in self.znodes.iter().filter(|(path, _)| path.as_str() != CONFIG) {
            let acl = znode.acl.as_deref().with_context(|| format!("the ACL of {path} is missing"))?;
            schemes.extend(
                acl.iter().map(|entry| &*entry.id.scheme).filter(|scheme| !KNOWN_SCHEMES.contains(scheme)),
            );
            large.extend((data_bytes(znode) > requirements.frame_bytes).then_some(path.as_str()));

            let newest = znode.czxid.max(znode.mzxid).max(znode.pzxid);
            ensure!(newest.epoch() <= self.last_zxid().epoch(), "{path} is of a later epoch than the log");

            // A znode has no kind if it is ephemeral and its session has ended.
            let has_children =
                || matches!(path.as_str(), "/" | "/zookeeper") || self.descendants(path).next().is_some();
            match self.kind_of(znode.owner) {
                None | Some(ZnodeKind::Ephemeral(_)) if has_children() => {
                    bail!("the ephemeral znode {path} has children")
                }
                None => orphans.push(path.as_str()),
                Some(ZnodeKind::Ttl(_)) if znode.owner < TTL_OWNER && !requirements.has_old_ttl_znodes => {
                    bail!(
                        "{path} looks like a TTL znode of ZooKeeper 3.5.3: set \
                         `emulate353TTLNodes=true` in its zoo.cfg"
                    )
                }
                Some(_) => {}
            }
        }

        let short = self.sessions.iter().filter(|(_, timeout)| **timeout < SHORT_TIMEOUT_MS);
        let warnings = [
            warning(
                "ACL schemes that Corral lacks, and that will admit no client",
                schemes.into_iter().map(str::escape_debug),
            ),
            warning("znodes above `jute.maxbuffer`, which clients cannot write again", large),
            warning("ephemeral znodes without a session, which are left out", orphans),
            warning("sessions with a timeout below 10 s, which may expire", short.map(|(id, _)| id)),
            self.znodes.get(CONFIG).and_then(|znode| config_znode::acl_warning(znode.acl.as_deref()?)),
        ];
        Ok(warnings.into_iter().flatten().collect())
    }

    /// Whether any ACL names this scheme.
    pub fn uses_scheme(&self, scheme: &str) -> bool {
        let acls = self.znodes.values().filter_map(|znode| znode.acl.as_deref());
        acls.flat_map(|acl| acl.iter()).any(|entry| &*entry.id.scheme == scheme)
    }

    /// Converts up to `count` records that have changed since they were last taken.
    pub fn take_changes(&mut self, count: usize) -> Changes {
        let keys: Vec<_> = std::iter::from_fn(|| self.changed.pop_first()).take(count).collect();
        let record = |key: &RecordKey| match key {
            RecordKey::Session(id) => {
                self.sessions.get(id).map(|timeout_ms| session_record(*id, *timeout_ms))
            }
            RecordKey::Znode(path) => self.znode_record(path),
            _ => None,
        };
        keys.iter().map(|key| (key.clone(), record(key))).collect()
    }

    /// Returns the final changes, which complete the state, and its global values. `epoch` is
    /// ZooKeeper's highest known epoch.
    ///
    /// # Errors
    /// No epoch is left.
    pub fn finish(&mut self, epoch: u64, feature_level: FeatureLevel) -> Result<(Changes, GlobalsRecord)> {
        self.count_quota_usage();
        let last_zxid = self.first_zxid(epoch)?;
        let cluster = self.cluster_id(epoch, feature_level);
        // There is no history, so returning clients receive the events that the tree implies.
        let globals = GlobalsRecord { last_zxid, now: 0, pruned_to: last_zxid, cluster, feature_level };

        // Add the znodes that a new ensemble has and the converted state lacks, such as
        // `/zookeeper/config`.
        let is_missing =
            |record: &Record| matches!(record, Record::Znode(own) if self.znode_record(&own.path).is_none());
        let mut added: Vec<_> =
            Machine::new().records().filter(is_missing).chain([Record::Globals(globals)]).collect();
        if feature_level.logs_deletions() {
            added.extend(self.deletion_records());
        }

        let mut changes = self.take_changes(usize::MAX);
        changes.extend(added.into_iter().map(|record| (record.key(), Some(record))));
        Ok((changes, globals))
    }

    /// The id of the ensemble that starts from this state. Members with different states get
    /// different ids, and reject each other. The upper 32 bits are ZooKeeper's last epoch: see
    /// [`epoch_of`].
    ///
    /// ZooKeeper's last zxid is not hashed, because a copy of the same state that is made after an
    /// election has a zxid of the new epoch.
    pub fn cluster_id(&self, epoch: u64, feature_level: FeatureLevel) -> Option<ClusterId> {
        // ZooKeeper's digest covers neither the sessions nor the descendants of `/zookeeper`.
        let sessions = self.sessions.iter().flat_map(|(id, timeout_ms)| [id.to_wire(), (*timeout_ms).into()]);
        let internal = self.descendants("/zookeeper").filter(|(path, _)| path.as_str() != CONFIG);
        let internal = internal.flat_map(|(_, znode)| [znode.mzxid.to_wire(), znode.aversion.into()]);
        let facts = sessions.chain(internal).map(i64::cast_unsigned);
        let facts = facts.chain([self.digest.utf8(), feature_level.number().into()]);

        // The lower 32 bits are a hash of these facts.
        let mix = |hash: u64, fact: u64| (hash.rotate_left(23) ^ fact).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let epoch = epoch.max(self.last_zxid().epoch());
        ClusterId::new((epoch << 32 | facts.fold(1, mix) >> 32).max(1))
    }

    /// The zxid with which the new ensemble begins, after ZooKeeper's highest known `epoch`.
    ///
    /// # Errors
    /// No epoch is left.
    pub fn first_zxid(&self, epoch: u64) -> Result<Zxid> {
        Ok(Zxid::new(self.first_epoch(epoch)? << 32))
    }

    /// A lower bound on the memory that a member accounts for these znodes, in bytes.
    pub fn state_bytes_min(&self) -> u64 {
        self.znodes.iter().map(|(path, znode)| ZNODE_BYTES + (path.len() + data_bytes(znode)) as u64).sum()
    }

    /// The first epoch of the new ensemble, [`EPOCH_GAP`] after the `known` one.
    fn first_epoch(&self, known: u64) -> Result<u64> {
        let first = known.max(self.last_zxid().epoch()) + EPOCH_GAP;
        (first < i32::MAX as u64).then_some(first).context("no zxids are left after those of ZooKeeper")
    }

    /// Recomputes the usage in the quota statistics, because ZooKeeper's servers update it without
    /// a transaction.
    fn count_quota_usage(&mut self) {
        // `/zookeeper/quota/a/zookeeper_stats` has the usage of the subtree `/a`.
        let usage = |(stats, _): (&ZnodePath, _)| {
            let path = stats.strip_prefix(QUOTAS)?.strip_suffix("/zookeeper_stats")?;
            let subtree = self.descendants(path).map(|(_, znode)| znode).chain(self.znodes.get(path));
            let kept = subtree.filter(|znode| self.kind_of(znode.owner).is_some());
            let (count, bytes) =
                kept.fold((0_usize, 0), |(count, bytes), znode| (count + 1, bytes + data_bytes(znode)));
            Some((stats.clone(), format!("count={count},bytes={bytes}")))
        };

        let usages: Vec<_> = self.descendants(QUOTAS).filter_map(usage).collect();
        for (stats, text) in usages {
            self.update(&stats, |znode| znode.data = Some(text.as_bytes().into()));
        }
    }

    /// The record of a znode; `None` if it does not exist, is not copied, or has no ACL yet.
    fn znode_record(&self, path: &ZnodePath) -> Option<Record> {
        let znode = self.znodes.get(path).filter(|_| path.as_str() != CONFIG)?;
        Some(Record::Znode(ZnodeRecord {
            path: path.clone(),
            data: znode.data.clone(),
            acl: znode.acl.clone()?,
            czxid: znode.czxid,
            mzxid: znode.mzxid,
            pzxid: znode.pzxid,
            ctime: znode.ctime,
            mtime: znode.mtime,
            version: znode.version,
            aversion: znode.aversion,
            children_created: znode.children_created,
            kind: self.kind_of(znode.owner)?,
        }))
    }

    /// The kind of a znode with this `ephemeralOwner`; `None` for an ephemeral znode whose session
    /// has ended.
    fn kind_of(&self, owner: i64) -> Option<ZnodeKind> {
        let session = SessionId::from_wire(owner);
        match owner {
            0 => Some(ZnodeKind::Persistent),
            CONTAINER_OWNER => Some(ZnodeKind::Container),
            _ if self.sessions.contains_key(&session) => Some(ZnodeKind::Ephemeral(session)),
            // ZooKeeper 3.5.3 marks a TTL znode with the same bit as a container.
            _ => matches!(owner & !TTL_BITS, TTL_OWNER | CONTAINER_OWNER)
                .then_some(ZnodeKind::Ttl(owner & TTL_BITS)),
        }
    }
}

/// Extracts from a cluster id the last epoch of the ZooKeeper ensemble that it was converted from.
pub fn epoch_of(cluster: ClusterId) -> u64 {
    cluster.get() >> 32
}

fn session_record(id: SessionId, timeout_ms: i32) -> Record {
    Record::Session(Session {
        id,
        password: zookeeper_password(id),
        timeout_ms: timeout_ms.unsigned_abs(),
        attachment: Attachment::new(1),
        next_seq: Seq::new(1),
        // Each session needs a connection of its own. No running member uses these connection ids.
        connection: ConnectionId { member: MemberId::new(0), boot: 0, number: id.to_wire().cast_unsigned() },
        address: Text::default(),
        seen_at_reconnect: Vec::new().into(),
        received: Zxid::ZERO,
        sent_until: machine::ChangeId::default(),
        last_watch_update: 0,
    })
}

fn data_bytes(znode: &Znode) -> usize {
    znode.data.as_deref().map_or(0, <[u8]>::len)
}

/// A warning with the number of the `found` items and the first of them; `None` if there are none.
fn warning(subject: &str, found: impl IntoIterator<Item: std::fmt::Display>) -> Option<String> {
    let mut found = found.into_iter();
    let first = found.next()?;
    Some(format!("{subject}: {}, such as {first}", found.count() + 1))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fastrand::Rng;
    use machine::{Machine, MachineBuilder};

    use super::*;
    use crate::mirror::tests::{SESSION, next_txn, random_effect};

    #[test]
    fn state_built_from_changes_in_any_batches_equals_the_state_on_disk() {
        for seed in 0..300 {
            let mut rng = Rng::with_seed(seed);
            let mut mirror = Mirror::initial();
            let mut builder = MachineBuilder::default();
            let mut disk = BTreeMap::new();
            let mut write = |changes: Changes| {
                disk.extend(changes.iter().cloned());
                builder.write(changes);
            };

            for _ in 0..100 {
                mirror.open_session(SESSION, 1);
                let effects = Vec::from_iter(random_effect(&mirror, &mut rng));
                mirror.apply(&next_txn(&mirror, effects)).unwrap();
                if rng.u8(..4) == 0 {
                    write(mirror.take_changes(rng.usize(..6)));
                }
            }
            write(mirror.finish(1, FeatureLevel::NEWEST).unwrap().0);

            let mut built = builder.finish().unwrap();
            let loaded = Machine::restore(disk.into_values().flatten()).unwrap();
            built.assert_invariants();
            assert_eq!(
                (built.digest(), built.state_bytes()),
                (loaded.digest(), loaded.state_bytes()),
                "{seed}"
            );
            assert!(built.take_changes().is_empty());
        }
    }

    #[test]
    fn first_epoch_leaves_a_gap_and_keeps_zxids_positive() {
        let mirror = Mirror::initial();
        assert_eq!(mirror.first_epoch(3).unwrap(), 19);
        assert!(mirror.first_epoch(0x7fff_fff0).is_err());
    }

    #[test]
    fn cluster_id_follows_from_state_and_epoch_but_not_from_the_last_zxid() {
        let id = |mirror: &Mirror, epoch| mirror.cluster_id(epoch, FeatureLevel::NEWEST).unwrap();
        let [before_election, mut after_election] = [1 << 32 | 7, 2 << 32].map(Zxid::new).map(Mirror::at);
        assert_eq!(id(&before_election, 2), id(&after_election, 2));
        assert_eq!([1, 2].map(|epoch| epoch_of(id(&before_election, epoch))), [1, 2]);

        after_election.open_session(SessionId::from_wire(5), 1);
        assert_ne!(id(&before_election, 2), id(&after_election, 2));
    }

    #[test]
    fn owner_decides_the_kind() {
        let mut mirror = Mirror::initial();
        let of_server_255 = SessionId::from_wire(TTL_OWNER + 1);
        mirror.open_session(of_server_255, 1);
        for (owner, kind) in [
            (TTL_OWNER + 1, Some(ZnodeKind::Ephemeral(of_server_255))),
            (TTL_OWNER + 600, Some(ZnodeKind::Ttl(600))),
            (i64::MIN + 600, Some(ZnodeKind::Ttl(600))),
            (i64::MIN, Some(ZnodeKind::Container)),
            (1 << 56, None),
        ] {
            assert_eq!(mirror.kind_of(owner), kind, "{owner:#x}");
        }
    }
}
