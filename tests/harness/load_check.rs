//! Compares the final state of the members with the replies that a load received.
//!
//! Each session of a [load](crate::load) records which of its writes were acknowledged. Those must
//! be in the tree exactly once. A write without a reply may be there or not.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::load::{ROOT, SHARED, WriteCount, WriteRecord, znode_data};
use crate::tree::TreeSnapshot;

/// Reads the tree of each member after a sync and compares it with the sessions' records and with
/// the other members. The load must be paused. Returns the number of znodes.
///
/// # Panics
/// If a member lacks an acknowledged write, has data that no session wrote, or differs from another
/// member.
#[track_caller]
pub fn check_load(members: &[SocketAddr], records: &[WriteRecord]) -> usize {
    let trees: Vec<TreeSnapshot> = members
        .iter()
        .map(|member| {
            TreeSnapshot::read(*member, ROOT).unwrap_or_else(|error| panic!("read {member}: {error}"))
        })
        .collect();

    let mut violations = Vec::new();
    for (member, tree) in members.iter().zip(&trees) {
        violations.extend(
            find_violations(records, tree).into_iter().map(|violation| format!("{member}: {violation}")),
        );
        let differences = trees[0].differences(tree);
        violations.extend(
            differences.into_iter().map(|line| format!("{member} differs from {}: {line}", members[0])),
        );
    }

    let count = violations.len();
    violations.truncate(40);
    assert!(violations.is_empty(), "{count} violations. The first are:\n{}", violations.join("\n"));
    trees[0].0.len()
}

/// Describes how `tree` contradicts the records.
pub fn find_violations(records: &[WriteRecord], tree: &TreeSnapshot) -> Vec<String> {
    let mut violations = Vec::new();
    for record in records {
        violations.extend(record.violations.iter().map(|line| format!("session {}: {line}", record.number)));
        check_named(record, tree, &mut violations);
        check_sequential(record, tree, &mut violations);
        check_counter(&format!("{}/counter", record.root()), record.counter_writes, tree, &mut violations);
    }

    let shared =
        records.iter().map(|record| record.shared_writes).fold(WriteCount::default(), |sum, count| {
            WriteCount {
                acknowledged: sum.acknowledged + count.acknowledged,
                unknown: sum.unknown + count.unknown,
                version: sum.version.max(count.version),
            }
        });
    check_counter(SHARED, shared, tree, &mut violations);
    violations
}

fn check_named(record: &WriteRecord, tree: &TreeSnapshot, violations: &mut Vec<String>) {
    for (path, acknowledged) in &record.fixed_names {
        let Some(znode) = tree.0.get(path) else {
            if *acknowledged {
                violations.push(format!("{path} was acknowledged and is missing"));
            }
            continue;
        };

        let owner = if record.ephemeral.contains(path) { record.session } else { 0 };
        if znode.stat.ephemeral_owner != owner {
            violations
                .push(format!("{path} has owner {:#x}, expected {owner:#x}", znode.stat.ephemeral_owner));
        }

        // The name is `n` or `e`, followed by the step that created the znode.
        let step = path.rsplit(['n', 'e']).next().and_then(|digits| digits.parse().ok()).unwrap_or_default();
        if tree.text(path) != Some(znode_data(record.number, step)) {
            violations.push(format!("{path} contains {:?}", tree.text(path)));
        }
    }
}

fn check_sequential(record: &WriteRecord, tree: &TreeSnapshot, violations: &mut Vec<String>) {
    for (path, value) in &record.sequential {
        if tree.text(path).as_ref() != Some(value) {
            violations
                .push(format!("{path} was acknowledged with {value} and contains {:?}", tree.text(path)));
        }
    }

    // Conversely, each existing znode was written once, by a write that was acknowledged or has an
    // unknown outcome.
    let prefix = format!("{}/q-", record.root());
    let mut found: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for path in tree.0.keys().filter(|path| path.starts_with(&prefix)) {
        found.entry(tree.text(path).unwrap_or_default()).or_default().push(path);
    }

    for (value, paths) in found {
        if paths.len() > 1 {
            violations.push(format!("{value} was written once and exists as {paths:?}"));
        }
        let is_known = record.sequential_unknown.contains(&value)
            || paths.iter().all(|path| record.sequential.get(*path) == Some(&value));
        if !is_known {
            violations.push(format!("{paths:?} contains {value}, which no session wrote"));
        }
    }
}

fn check_counter(path: &str, count: WriteCount, tree: &TreeSnapshot, violations: &mut Vec<String>) {
    let Some(znode) = tree.0.get(path) else {
        violations.push(format!("{path} is missing"));
        return;
    };

    let version = znode.stat.version;
    if version < count.acknowledged || version > count.acknowledged + count.unknown {
        violations.push(format!(
            "{path} has version {version} after {} acknowledged writes and {} unknown ones",
            count.acknowledged, count.unknown
        ));
    }
    if version < count.version {
        violations
            .push(format!("{path} has version {version}, but version {} was acknowledged", count.version));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::Stat;

    use super::*;
    use crate::tree::Znode;

    fn example_record() -> WriteRecord {
        let mut record = WriteRecord { session: 7, ..WriteRecord::default() };
        record.fixed_names.insert("/load/s0/n1".into(), true);
        record.fixed_names.insert("/load/s0/n2".into(), false);
        record.fixed_names.insert("/load/s0/e1".into(), true);
        record.ephemeral.insert("/load/s0/e1".into());
        record.sequential.insert("/load/s0/q-0000000001".into(), "s0-1".into());
        record.sequential_unknown.insert("s0-2".into());
        record.counter_writes = WriteCount { acknowledged: 2, unknown: 1, version: 2 };
        record
    }

    fn example_tree() -> TreeSnapshot {
        let mut tree = TreeSnapshot::default();
        put(&mut tree, "/load/shared", "", 0, 0);
        put(&mut tree, "/load/s0/counter", "s0-2", 2, 0);
        put(&mut tree, "/load/s0/n1", "s0-1", 0, 0);
        put(&mut tree, "/load/s0/e1", "s0-1", 0, 7);
        put(&mut tree, "/load/s0/q-0000000001", "s0-1", 0, 0);
        tree
    }

    fn put(tree: &mut TreeSnapshot, path: &str, data: &str, version: i32, owner: i64) {
        let stat = Stat { version, ephemeral_owner: owner, ..Stat::default() };
        let data = Some(Bytes::copy_from_slice(data.as_bytes()));
        tree.0.insert(path.into(), Znode { data, stat });
    }

    #[track_caller]
    fn check(damage: impl FnOnce(&mut TreeSnapshot), expected: &str) {
        let mut tree = example_tree();
        damage(&mut tree);

        let violations = find_violations(&[example_record()], &tree);
        assert!(
            violations.iter().any(|line| line.contains(expected)),
            "{expected:?} not among {violations:?}"
        );
    }

    #[test]
    fn correct_tree_has_no_violations() {
        let mut tree = example_tree();
        assert_eq!(find_violations(&[example_record()], &tree), Vec::<String>::new());

        put(&mut tree, "/load/s0/n2", "s0-2", 0, 0);
        put(&mut tree, "/load/s0/q-0000000002", "s0-2", 0, 0);
        put(&mut tree, "/load/s0/counter", "s0-3", 3, 0);
        assert_eq!(find_violations(&[example_record()], &tree), Vec::<String>::new());
    }

    #[test]
    fn lost_write_is_reported() {
        check(|tree| drop(tree.0.remove("/load/s0/n1")), "/load/s0/n1 was acknowledged and is missing");
        check(|tree| drop(tree.0.remove("/load/s0/q-0000000001")), "contains None");
        check(|tree| put(tree, "/load/s0/counter", "", 1, 0), "has version 1 after 2");
    }

    #[test]
    fn lost_ephemeral_znode_is_reported() {
        check(|tree| drop(tree.0.remove("/load/s0/e1")), "/load/s0/e1 was acknowledged and is missing");
        check(|tree| put(tree, "/load/s0/e1", "s0-1", 0, 8), "has owner 0x8");
    }

    #[test]
    fn duplicate_write_is_reported() {
        check(|tree| put(tree, "/load/s0/q-0000000009", "s0-1", 0, 0), "exists as");
        check(|tree| put(tree, "/load/s0/counter", "", 4, 0), "has version 4 after 2");
    }

    #[test]
    fn unrequested_write_is_reported() {
        check(|tree| put(tree, "/load/s0/q-0000000009", "s0-77", 0, 0), "which no session wrote");
    }

    #[test]
    fn differences_between_members_are_reported() {
        let mut other = example_tree();
        put(&mut other, "/load/s0/n1", "s0-1", 5, 0);
        assert_eq!(example_tree().differences(&other).len(), 1);
    }
}
