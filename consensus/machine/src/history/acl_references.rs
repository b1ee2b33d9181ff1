//! Counts the memory of the ACLs that changes in the history refer to, each distinct ACL once.
//!
//! Equal ACLs may exist as several *copies*, each in its own allocation, and members share copies
//! differently. The estimate must be equal on all members, so it counts by content. But one
//! transaction may refer to an ACL of ten thousand entries tens of thousands of times, so counting
//! a reference must not read the entries. Hence two levels: references are counted by the address
//! of their copy, and copies by content.

use proto::{Acl, ArcSlice};

use crate::incremental_map::IncrementalMap;

/// Estimated memory of an ACL entry besides its text.
const ACL_ENTRY_BYTES: usize = 64;

/// The reference counts of all ACLs in the history.
#[derive(Debug, Default)]
pub(super) struct AclReferences {
    /// The number of references to each copy, by its memory address. Each of them keeps the copy
    /// alive, so the address is not reused.
    references: IncrementalMap<usize, usize>,
    /// The number of copies of each ACL.
    copies: IncrementalMap<ArcSlice<Acl>, usize>,
}

impl AclReferences {
    /// Counts one more reference, which the caller must keep until it removes it. Returns the
    /// memory that this adds.
    pub(super) fn add(&mut self, acl: &ArcSlice<Acl>) -> u64 {
        let is_new_copy = increment(self.references.get_or_default(&acl.as_ptr().addr()));
        let is_new = is_new_copy && increment(self.copies.get_or_default(acl));
        if is_new { acl_bytes(acl) } else { 0 }
    }

    /// Counts one reference less, and returns the memory that this frees.
    pub(super) fn remove(&mut self, acl: &ArcSlice<Acl>) -> u64 {
        let address = acl.as_ptr().addr();
        if !decrement(self.references.get_or_default(&address)) {
            return 0;
        }
        self.references.remove(&address);

        if !decrement(self.copies.get_or_default(acl)) {
            return 0;
        }
        self.copies.remove(acl);
        acl_bytes(acl)
    }

    /// The memory of all ACLs, recounted from scratch.
    pub(super) fn bytes(&self) -> u64 {
        self.copies.keys().map(|acl| acl_bytes(acl)).sum()
    }
}

/// Returns whether the count was 0.
fn increment(count: &mut usize) -> bool {
    *count += 1;
    *count == 1
}

/// Returns whether the count is 0 now.
fn decrement(count: &mut usize) -> bool {
    *count -= 1;
    *count == 0
}

fn acl_bytes(acl: &[Acl]) -> u64 {
    acl.iter().map(|acl| (ACL_ENTRY_BYTES + acl.id.scheme.len() + acl.id.id.len()) as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_acls_count_once_and_are_read_once_for_each_copy() {
        let first = ArcSlice::from(vec![Acl::open()]);
        let second = ArcSlice::from(vec![Acl::open()]);
        let bytes = acl_bytes(&first);
        let mut acls = AclReferences::default();

        let order = [&first, &second, &first, &second];
        assert_eq!(order.map(|acl| acls.add(acl)), [bytes, 0, 0, 0]);
        assert_eq!(acls.copies.get(&first), Some(&2));
        assert_eq!(order.map(|acl| acls.remove(acl)), [0, 0, 0, bytes]);
        assert!(acls.references.is_empty() && acls.copies.is_empty());
    }
}
