//! Validates ACLs, matches them against clients, and stores each distinct ACL once.
//!
//! An ACL entry grants permissions to an id of the form `scheme:id`, such as `world:anyone`,
//! `ip:10.0.0.0/8` or `digest:alice:hash`. The pseudo-scheme `auth` in a request stands for all
//! identities that the client has authenticated as.

mod permission_cache;
mod scheme;
mod x500_name;

use std::net::IpAddr;

use foldhash::fast::RandomState;
use hashbrown::HashSet;
use proto::limits::AUTH_ACL_ENTRIES_MAX;
use proto::{Acl, ArcSlice, Code, Id, Permissions, Text};

use crate::command::Identities;
use crate::entry_flags::EntryFlags;
use crate::incremental_map::IncrementalMap;
use scheme::{IpRange, is_digest, is_kerberos_name, is_subject};

pub use permission_cache::AclCheckCache;

pub(crate) use permission_cache::PermissionCheck;

/// A pseudo-scheme that marks any SASL user, if the operator has set `letAnySaslUserDoX`: an ACL
/// entry of the scheme `sasl` with the same id then matches all SASL users. The member that holds
/// the connection adds it to the client's identities. It never appears in an ACL.
pub const ANY_SASL_USER: &str = "sasl*";

/// The SASL user that matches every ACL entry of the scheme `sasl`, whatever its id.
const SASL_SUPER_USER: &str = "super";

/// How many hash buckets are swept for unused ACLs each time an ACL is added.
const BUCKETS_PER_SWEEP: usize = 4;

/// Whether the client has this permission on a znode with this ACL (`proto/protocol.md`,
/// "Matching").
pub fn permits(acl: &[Acl], identities: Identities<'_>, permission: Permissions) -> bool {
    acl.is_empty()
        || acl.iter().any(|entry| entry.permissions.intersects(permission) && matches(&entry.id, identities))
        || identities.authenticated.iter().any(|id| id.scheme == "super")
}

/// Whether everyone may read. True for most znodes.
pub fn is_readable(acl: &[Acl]) -> bool {
    let is_anyone = |id: &Id| id.scheme == "world" && id.id == "anyone";
    acl.is_empty()
        || acl.iter().any(|entry| entry.permissions.intersects(Permissions::READ) && is_anyone(&entry.id))
}

/// Validates the ACL of a request: removes duplicates, and replaces the scheme `auth` with the
/// client's authenticated identities (`proto/protocol.md`, "Validation and expansion").
/// `entries_left` is the number of entries that `auth` may still expand to in this request, and is
/// reduced accordingly.
///
/// # Errors
/// [`Code::InvalidAcl`] if the ACL is empty, if an id is malformed or its scheme unknown, or if
/// `auth` expands to too many entries.
pub(crate) fn expand(
    requested: Option<&[Acl]>,
    identities: Identities<'_>,
    flags: EntryFlags,
    entries_left: &mut usize,
) -> Result<Vec<Acl>, Code> {
    let requested = requested.unwrap_or_default();
    let mut list = Vec::with_capacity(requested.len());
    let mut seen: HashSet<&Acl, RandomState> = HashSet::default();
    let mut expanded = 0;

    for entry in requested {
        if requested.len() > 1 && !seen.insert(entry) {
            continue;
        }
        match &*entry.id.scheme {
            "auth" => {
                let before = list.len();
                let authenticated =
                    identities.authenticated.iter().filter(|id| is_authenticated(&id.scheme, flags));
                list.extend(authenticated.map(|id| Acl { permissions: entry.permissions, id: id.clone() }));
                expanded += list.len() - before;
                if list.len() == before || expanded > AUTH_ACL_ENTRIES_MAX {
                    return Err(Code::InvalidAcl);
                }
            }
            _ if is_legal(&entry.id, flags) => list.push(entry.clone()),
            _ => return Err(Code::InvalidAcl),
        }
    }

    *entries_left = entries_left.checked_sub(expanded).ok_or(Code::InvalidAcl)?;
    if list.is_empty() { Err(Code::InvalidAcl) } else { Ok(list) }
}

/// The ACL as this client may read it: password hashes are visible only with permission to change
/// the ACL.
pub(crate) fn masked(acl: &[Acl], identities: Identities<'_>) -> Vec<Acl> {
    if permits(acl, identities, Permissions::ADMIN) {
        return acl.to_vec();
    }

    let mask = |entry: &Acl| match (&*entry.id.scheme, entry.id.id.split_once(':')) {
        ("digest", Some((user, _))) => {
            Acl { permissions: entry.permissions, id: Id::new("digest", format!("{user}:x")) }
        }
        _ => entry.clone(),
    };
    acl.iter().map(mask).collect()
}

/// Estimated memory of an ACL and of one entry, besides the texts.
const ACL_BYTES: u64 = 64;
const ENTRY_BYTES: u64 = 96;

/// The ACLs in use, each stored once: a tree of a million znodes has only a few.
///
/// Invariants:
/// * the ACL of every znode is stored here.
#[derive(Debug, Default)]
pub(crate) struct AclCache {
    /// Each ACL with the number of znodes that have it. The history or a transaction in progress
    /// may hold further references.
    by_content: IncrementalMap<ArcSlice<Acl>, usize>,
    /// The ACL that was requested last, which is usually requested again. Its count is here and not
    /// in `by_content`, so that a write needs no lookup.
    last: Option<(ArcSlice<Acl>, usize)>,
    /// The bucket of `by_content` from which unused ACLs are removed next.
    next_swept: usize,
    /// See [`Self::bytes`].
    bytes: u64,
}

impl AclCache {
    /// Returns the shared copy of an ACL. Copies its texts, which may be part of a client's request
    /// buffer that would otherwise stay in memory.
    pub(crate) fn intern(&mut self, list: &[Acl]) -> ArcSlice<Acl> {
        if let Some((last, _)) = self.last.as_ref().filter(|(last, _)| **last == *list) {
            return last.clone();
        }

        if let Some((last, znodes)) = self.last.take() {
            self.by_content.insert(last, znodes);
        }
        if let Some((known, znodes)) = self.by_content.get_key_value(list) {
            self.last = Some((known.clone(), *znodes));
            return known.clone();
        }

        // Remove unused ACLs from a few buckets for each new one. The result depends on temporary
        // references, so it may differ between members. That is harmless, because no outcome
        // depends on it.
        let is_used = |list: &ArcSlice<Acl>, _: &usize| list.strong_count() > 1;
        self.next_swept = self.by_content.retain_in_buckets(self.next_swept, BUCKETS_PER_SWEEP, is_used);

        let copied = |text: &Text| Text::from(&**text);
        let list: ArcSlice<Acl> = list
            .iter()
            .map(|entry| Acl {
                permissions: entry.permissions,
                id: Id { scheme: copied(&entry.id.scheme), id: copied(&entry.id.id) },
            })
            .collect();

        self.by_content.insert(list.clone(), 0);
        self.last = Some((list.clone(), 0));
        list
    }

    /// Estimated memory of the ACLs that znodes have, in bytes. Unlike the number of stored ACLs,
    /// it depends on the znodes alone.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts one more znode with this ACL.
    pub(crate) fn add_znode(&mut self, list: &ArcSlice<Acl>) {
        let znodes = self.count_mut(list);
        *znodes += 1;
        if *znodes == 1 {
            self.bytes += memory_bytes(list);
        }
    }

    /// Counts one less znode with this ACL.
    pub(crate) fn remove_znode(&mut self, list: &ArcSlice<Acl>) {
        let znodes = self.count_mut(list);
        *znodes -= 1;
        if *znodes == 0 {
            self.bytes -= memory_bytes(list);
        }
    }

    fn count_mut(&mut self, list: &ArcSlice<Acl>) -> &mut usize {
        match &mut self.last {
            Some((last, znodes)) if last.ptr_eq(list) => znodes,
            _ => self.by_content.get_mut(&**list).expect("the ACL of every znode is stored"),
        }
    }
}

/// Estimated memory of an ACL. Uses constants instead of `size_of`, because members of all releases
/// must reach the memory limit at the same write.
pub fn memory_bytes(list: &[Acl]) -> u64 {
    let entry_bytes = |entry: &Acl| ENTRY_BYTES + (entry.id.scheme.len() + entry.id.id.len()) as u64;
    ACL_BYTES + list.iter().map(entry_bytes).sum::<u64>()
}

/// Whether an ACL entry with this id matches the client.
fn matches(id_in_acl: &Id, identities: Identities<'_>) -> bool {
    match &*id_in_acl.scheme {
        "world" => id_in_acl.id == "anyone",
        "ip" => match (IpRange::parse(&id_in_acl.id), identities.address.parse::<IpAddr>()) {
            (Some(range), Ok(address)) => range.contains(address.to_canonical()),
            _ => false,
        },
        "sasl" => identities.authenticated.iter().any(|id| match &*id.scheme {
            "sasl" => id.id == id_in_acl.id || id.id == SASL_SUPER_USER,
            ANY_SASL_USER => id.id == id_in_acl.id,
            _ => false,
        }),
        _ => identities.authenticated.contains(id_in_acl),
    }
}

/// Whether `auth` includes identities of this scheme. The client's address is not authenticated,
/// and schemes that the leader has disabled do not count.
fn is_authenticated(scheme: &str, flags: EntryFlags) -> bool {
    match scheme {
        "digest" => !flags.contains(EntryFlags::DIGEST_DISABLED),
        "sasl" => flags.contains(EntryFlags::SASL_ENABLED),
        "x509" => flags.contains(EntryFlags::X509_ENABLED),
        _ => false,
    }
}

/// Whether an ACL may contain this id: its scheme must be enabled and its format valid.
fn is_legal(id: &Id, flags: EntryFlags) -> bool {
    match &*id.scheme {
        "world" => id.id == "anyone",
        "ip" => IpRange::parse(&id.id).is_some(),
        "digest" => !flags.contains(EntryFlags::DIGEST_DISABLED) && is_digest(&id.id),
        "sasl" => flags.contains(EntryFlags::SASL_ENABLED) && is_kerberos_name(&id.id),
        "x509" => flags.contains(EntryFlags::X509_ENABLED) && is_subject(&id.id),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_are_stored_once_and_swept() {
        let mut cache = AclCache::default();
        let kept = cache.intern(&[Acl::open()]);
        for user in 0..1_000 {
            let id = Id::new("digest", format!("{user}:x"));
            drop(cache.intern(&[Acl { permissions: Permissions::ALL, id }]));
        }

        assert!(cache.by_content.len() <= 16, "{} lists", cache.by_content.len());
        assert!(kept.ptr_eq(&cache.intern(&[Acl::open()])));
    }

    #[test]
    fn acl_memory_counts_once_while_any_znode_has_it() {
        let mut cache = AclCache::default();
        let readable = Acl { permissions: Permissions::READ, id: Id::anyone() };
        let (open, other) = (cache.intern(&[Acl::open()]), cache.intern(&[Acl::open(), readable.clone()]));
        assert_eq!(cache.bytes(), 0, "no znode has one of them");

        cache.add_znode(&open);
        // `open` enters `last` and leaves it again. Its count must survive both moves.
        assert!(open.ptr_eq(&cache.intern(&[Acl::open()])));
        cache.add_znode(&open);
        cache.add_znode(&other);
        assert!(other.ptr_eq(&cache.intern(&[Acl::open(), readable])));
        cache.add_znode(&other);

        let open_bytes = 64 + 96 + "worldanyone".len() as u64;
        let other_bytes = 64 + 2 * (96 + "worldanyone".len() as u64);
        assert_eq!(cache.bytes(), open_bytes + other_bytes);

        cache.remove_znode(&open);
        cache.remove_znode(&other);
        assert_eq!(cache.bytes(), open_bytes + other_bytes, "one znode still has each of them");
        cache.remove_znode(&other);
        assert_eq!(cache.bytes(), open_bytes);
        cache.remove_znode(&open);
        assert_eq!(cache.bytes(), 0);
    }
}
