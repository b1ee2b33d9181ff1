//! Encodes and decodes the changes of one transaction in the history.
//!
//! The *history* is the recent changes, from which clients receive the watch events that they have
//! missed.
//!
//! A change contains the ACLs that were valid at the time. They are usually short, and are encoded
//! inline with the change. But in memory they are shared, and a multi of 1 MB can write tens of
//! thousands of times to a znode with 10,000 ACL entries. So if a transaction has many ACL entries,
//! each distinct list is encoded only once.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use machine::{ChangeAcls, ChangeKind, HistoryChange, HistoryRecord};
use proto::{Acl, ArcSlice, ZnodePath, Zxid, state};

use super::acl::{decode_acl, encode_acl};

/// Up to this many ACL entries per transaction, each list is encoded inline with its change. Older
/// builds know only this form.
const INLINE_ACL_ENTRIES_MAX: usize = 1_024;

/// Encodes the changes of a transaction.
pub(super) fn encode(history: &HistoryRecord) -> state::History {
    let all_acls = history.changes.iter().filter_map(|change| change.acls.as_ref());
    let acl_entries: usize = all_acls.map(|acls| acls.own.len() + acls.parent.len()).sum();
    let mut lists = AclLists::default();

    let changes = history.changes.iter().map(|change| {
        let path = Bytes::copy_from_slice(change.path.as_bytes());
        let kind = change.kind.event().to_wire().unsigned_abs();
        let plain = state::PastChange { path, kind, ..state::PastChange::default() };
        match &change.acls {
            None => plain,
            Some(acls) if acl_entries <= INLINE_ACL_ENTRIES_MAX => {
                let own = acls.own.iter().map(encode_acl).collect();
                let parent = acls.parent.iter().map(encode_acl).collect();
                state::PastChange { acls: Some(state::PastAcls { own, parent }), ..plain }
            }
            Some(acls) => {
                let own = lists.number_of(&acls.own);
                let parent = lists.number_of(&acls.parent);
                state::PastChange { own, parent, ..plain }
            }
        }
    });
    state::History { changes: changes.collect(), lists: lists.all }
}

/// Decodes the changes of a transaction.
///
/// # Errors
/// A description of the problem, if the message is invalid.
pub(super) fn decode(zxid: Zxid, history: state::History) -> Result<HistoryRecord, String> {
    let lists = history.lists.into_iter().map(|list| list.lines.into_iter().map(decode_acl).collect());
    let lists: Vec<ArcSlice<Acl>> = lists.collect();
    let changes = history.changes.into_iter().map(|change| decode_change(change, &lists));
    Ok(HistoryRecord { zxid, changes: changes.collect::<Result<_, _>>()? })
}

fn decode_change(change: state::PastChange, lists: &[ArcSlice<Acl>]) -> Result<HistoryChange, String> {
    let kinds = [ChangeKind::Created, ChangeKind::Deleted, ChangeKind::DataChanged];
    let kind = kinds.into_iter().find(|kind| kind.event().to_wire().unsigned_abs() == change.kind);
    let list_at = |number: u32| {
        let list = usize::try_from(number).ok().and_then(|number| lists.get(number.checked_sub(1)?));
        list.cloned().ok_or_else(|| format!("no ACL list with number {number}"))
    };

    // The ACLs are absent, given by their numbers in `lists` (from 1 on), or inline.
    let acls = match (change.acls, change.own, change.parent) {
        (None, 0, 0) => None,
        (None, own, parent) => Some(ChangeAcls { own: list_at(own)?, parent: list_at(parent)? }),
        (Some(acls), ..) => {
            let own = acls.own.into_iter().map(decode_acl).collect();
            let parent = acls.parent.into_iter().map(decode_acl).collect();
            Some(ChangeAcls { own, parent })
        }
    };

    let path = std::str::from_utf8(&change.path).ok().and_then(|path| ZnodePath::parse(path).ok());
    Ok(HistoryChange {
        path: path.ok_or_else(|| format!("invalid path: {:?}", change.path))?,
        kind: kind.ok_or_else(|| format!("unknown kind of change: {}", change.kind))?,
        acls: acls.map(Box::new),
    })
}

/// ACL lists, in the order of their first use.
#[derive(Default)]
struct AclLists {
    all: Vec<state::AclList>,
    /// The number of each list by address, to find a shared list without comparing its entries.
    by_address: HashMap<*const Acl, u32>,
    /// The number of each list by content. The output must not depend on which lists happen to be
    /// shared in this member's memory.
    by_content: HashMap<ArcSlice<Acl>, u32>,
}

impl AclLists {
    /// The number of a list, starting at 1.
    fn number_of(&mut self, list: &ArcSlice<Acl>) -> u32 {
        let vacant = match self.by_address.entry(list.as_ptr()) {
            Entry::Occupied(occupied) => return *occupied.get(),
            Entry::Vacant(vacant) => vacant,
        };

        let number = *self.by_content.entry(list.clone()).or_insert_with(|| {
            self.all.push(state::AclList { lines: list.iter().map(encode_acl).collect() });
            u32::try_from(self.all.len()).unwrap_or(u32::MAX)
        });
        *vacant.insert(number)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::{Id, Permissions};

    use super::*;

    fn acl(count: usize) -> ArcSlice<Acl> {
        let entry = |n| Acl { permissions: Permissions::READ, id: Id::new("digest", format!("user{n}:x")) };
        (0..count).map(entry).collect()
    }

    fn change_with_acls(own: ArcSlice<Acl>, parent: ArcSlice<Acl>) -> HistoryChange {
        let path = ZnodePath::parse("/a").unwrap();
        HistoryChange {
            path,
            kind: ChangeKind::DataChanged,
            acls: Some(Box::new(ChangeAcls { own, parent })),
        }
    }

    #[test]
    fn long_acl_is_encoded_once() {
        let long = acl(10_000);
        let short = acl(1);
        let changes = (0..1_000).map(|_| change_with_acls(long.clone(), short.clone())).chain([
            change_with_acls(acl(1), acl(10_000)),
            HistoryChange { acls: None, ..change_with_acls(acl(0), acl(0)) },
            change_with_acls(acl(0), acl(0)),
        ]);
        let history = HistoryRecord { zxid: Zxid::new(5), changes: changes.collect() };

        let message = encode(&history);

        assert_eq!(message.lists.len(), 3);
        assert!(message.encoded_len() < 1_000_000, "{} bytes", message.encoded_len());
        assert_eq!(decode(Zxid::new(5), message).unwrap(), history);
    }

    #[test]
    fn short_acls_are_encoded_with_their_changes() {
        let changes = [change_with_acls(acl(2), acl(1)), change_with_acls(acl(2), acl(0))];
        let history = HistoryRecord { zxid: Zxid::new(5), changes: changes.into_iter().collect() };
        let message = encode(&history);
        assert!(message.lists.is_empty() && message.changes.iter().all(|change| change.acls.is_some()));
        assert_eq!(decode(Zxid::new(5), message).unwrap(), history);
    }

    #[test]
    fn missing_acl_list_is_an_error() {
        let change =
            state::PastChange { path: Bytes::from_static(b"/a"), kind: 3, own: 1, parent: 2, acls: None };
        let lists = vec![state::AclList::default()];
        assert!(decode(Zxid::new(5), state::History { changes: vec![change], lists }).is_err());
    }
}
