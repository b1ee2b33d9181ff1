//! Checks permissions for one client and caches the results for long ACLs.

use std::cell::RefCell;
use std::collections::BTreeMap;

use proto::{Acl, ArcSlice, Code, Permissions};

use super::permits;
use crate::command::Identities;

/// The longest ACL, in entries, that is checked again instead of cached.
const UNCACHED_ENTRIES_MAX: usize = 32;

/// Caches the results of checks on long ACLs. `Q` is the question that was asked of an ACL, such as
/// the wanted permissions. An ACL may have tens of thousands of entries, and one request may check
/// it tens of thousands of times, so each question is answered only once.
#[derive(Debug)]
pub struct AclCheckCache<Q>(BTreeMap<(AclAddress, Q), CachedResult>);

/// The memory address of an ACL, which identifies it without reading its entries.
type AclAddress = usize;

/// The ACL, which keeps its address from being reused, and the result.
type CachedResult = (ArcSlice<Acl>, bool);

impl<Q> Default for AclCheckCache<Q> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Q: Ord> AclCheckCache<Q> {
    /// Returns the cached result for an ACL and a question, or computes it with `check`.
    pub fn get_or_check(&mut self, acl: &ArcSlice<Acl>, question: Q, check: impl FnOnce() -> bool) -> bool {
        if acl.len() <= UNCACHED_ENTRIES_MAX {
            return check();
        }
        let key = (acl.as_ptr().addr(), question);
        let (_, result) = self.0.entry(key).or_insert_with(|| (acl.clone(), check()));
        *result
    }
}

/// Checks ACLs for one request or one reconnect.
#[derive(Debug)]
pub(crate) struct PermissionCheck<'a> {
    /// The identities of the client.
    pub(crate) identities: Identities<'a>,
    /// Whether an ACL grants some permissions, by their bits.
    cache: RefCell<AclCheckCache<i32>>,
}

impl<'a> PermissionCheck<'a> {
    /// A check with an empty cache.
    pub(crate) fn new(identities: Identities<'a>) -> Self {
        Self { identities, cache: RefCell::default() }
    }

    /// As [`permits`], but cached.
    pub(crate) fn permits(&self, acl: &ArcSlice<Acl>, permission: Permissions) -> bool {
        self.cache
            .borrow_mut()
            .get_or_check(acl, permission.bits(), || permits(acl, self.identities, permission))
    }

    /// As [`Self::permits`], with the error code for a missing permission.
    pub(crate) fn require(&self, acl: &ArcSlice<Acl>, permission: Permissions) -> Result<(), Code> {
        if self.permits(acl, permission) { Ok(()) } else { Err(Code::NoAuth) }
    }
}

#[cfg(test)]
mod tests {
    use proto::{Id, Text};

    use super::*;

    #[test]
    fn long_acl_is_checked_once_per_permission() {
        let entry = |id: &str| Acl { permissions: Permissions::READ, id: Id::new("ip", id) };
        let [own, other] = ["10.0.0.1", "10.0.0.2"].map(|last| {
            let entries = std::iter::repeat_n(entry("10.0.0.3"), UNCACHED_ENTRIES_MAX).chain([entry(last)]);
            ArcSlice::from(entries.collect::<Vec<_>>())
        });
        let address = Text::from("10.0.0.1");
        let check = PermissionCheck::new(Identities { address: &address, authenticated: &[] });

        for _ in 0..2 {
            assert!(check.permits(&own, Permissions::READ));
            assert!(!check.permits(&own, Permissions::WRITE));
            assert!(!check.permits(&other, Permissions::READ));
        }
        assert_eq!(check.cache.borrow().0.len(), 3);
    }
}
