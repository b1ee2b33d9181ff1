//! Encodes and decodes one chunk of the deletions that have left the history.

use machine::{DeletionScope, DeletionsRecord, EventId, PackedEvents, WatchEvent};
use proto::{Acl, ArcSlice, EventKind, Zxid, state};

use super::acl::{decode_acl, encode_acl};

/// Encodes a chunk. Each deletion is stored as its difference from the previous one.
pub(super) fn encode(record: &DeletionsRecord) -> state::Deletions {
    let DeletionsRecord { follows, deletions, .. } = record;
    let mut acls: Vec<ArcSlice<Acl>> = Vec::new();
    let mut number_of = |acl: &ArcSlice<Acl>| {
        let index = acls.iter().position(|known| known == acl).unwrap_or_else(|| {
            acls.push(acl.clone());
            acls.len() - 1
        });
        index as u32 + 1
    };

    let mut previous_zxid = follows.zxid;
    let mut previous_path = String::new();
    let mut path = String::new();
    let encoded = (0..deletions.len()).map(|index| {
        let WatchEvent { id, path, acl } = deletions.get(index, &mut path);
        let equal_bytes = previous_path.bytes().zip(path.bytes()).take_while(|(one, other)| one == other);
        let shared = path.floor_char_boundary(equal_bytes.count());
        let zxid_distance = id.zxid.get() - previous_zxid.get();

        previous_zxid = id.zxid;
        path.clone_into(&mut previous_path);
        state::Deletion {
            zxid_distance,
            ordinal: id.ordinal,
            shared: shared as u32,
            suffix: path[shared..].to_owned(),
            acl: acl.map_or(0, &mut number_of),
        }
    });

    state::Deletions {
        follows_zxid: follows.zxid.get(),
        follows_ordinal: follows.ordinal,
        deletions: encoded.collect(),
        acls: acls.iter().map(|acl| state::AclList { lines: acl.iter().map(encode_acl).collect() }).collect(),
    }
}

/// Decodes the chunk with this key.
///
/// # Errors
/// A description of the problem, if the message is invalid.
pub(super) fn decode(
    scope: DeletionScope,
    number: u64,
    message: state::Deletions,
) -> Result<DeletionsRecord, String> {
    let acls = message.acls.into_iter().map(|list| list.lines.into_iter().map(decode_acl).collect());
    let acls: Vec<ArcSlice<Acl>> = acls.collect();
    let id_of = |zxid, ordinal| EventId { zxid: Zxid::new(zxid), ordinal, kind: EventKind::Deleted };
    let follows = id_of(message.follows_zxid, message.follows_ordinal);

    let mut deletions = PackedEvents::default();
    let mut path = String::new();
    for deletion in message.deletions {
        let previous = deletions.last_id().unwrap_or(follows);
        let id = id_of(previous.zxid.get().saturating_add(deletion.zxid_distance), deletion.ordinal);
        if id <= previous || !deletions.has_room(id.zxid) || !path.is_char_boundary(deletion.shared as usize)
        {
            return Err(format!("the deletion in transaction {} does not fit its chunk", id.zxid));
        }

        path.truncate(deletion.shared as usize);
        path.push_str(&deletion.suffix);
        let acl = deletion.acl.checked_sub(1).map(|index| acls.get(index as usize).ok_or("unknown ACL"));
        deletions.push(WatchEvent { id, path: &path, acl: acl.transpose()? });
    }
    Ok(DeletionsRecord { scope, number, follows, deletions: deletions.into() })
}

#[cfg(test)]
mod tests {
    use machine::DeletionLog;

    use super::*;

    fn records() -> Vec<DeletionsRecord> {
        let acls: Vec<ArcSlice<Acl>> = (1..4).map(|entries| vec![Acl::open(); entries].into()).collect();
        let mut log = DeletionLog::default();
        for number in 1..1_000 {
            let id = EventId {
                zxid: Zxid::new(1 + number / 7 * 3),
                ordinal: (number % 7) as u32,
                kind: EventKind::Deleted,
            };
            let path = format!("/{}/job-{number}", ["é", "è", "queue"][number as usize % 3]);
            log.push(WatchEvent { id, path: &path, acl: acls.get(number as usize % 5) });
        }
        log.records(DeletionScope::Imported).collect()
    }

    #[test]
    fn chunks_survive_a_round_trip() {
        let records = records();
        assert!(records.len() > 2);
        for record in records {
            assert_eq!(decode(record.scope.clone(), record.number, encode(&record)), Ok(record));
        }
    }

    #[test]
    fn inconsistent_chunk_is_an_error() {
        let damages: [fn(&mut state::Deletion); 4] = [
            |deletion| deletion.shared = 1_000,
            |deletion| deletion.acl = 9,
            |deletion| deletion.ordinal = 0,
            |deletion| deletion.zxid_distance = u64::MAX,
        ];
        for damage in damages {
            let mut message = encode(&records()[0]);
            damage(&mut message.deletions[1]);
            assert!(decode(DeletionScope::Imported, 0, message).is_err());
        }
    }
}
