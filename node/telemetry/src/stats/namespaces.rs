//! Counts the bytes read and written by top-level znode, as ZooKeeper does.
use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use proto::limits::{NAMESPACE_BYTES_MAX, NAMESPACES_MEASURED_MAX};
use runtime::random::Hashing;

use crate::metrics::Distribution;

/// Size that ZooKeeper counts for a `Stat`, in bytes.
const STAT_BYTES: usize = 68;

/// The top-level znodes that were read or written, each with a permanent number.
#[derive(Debug, Default)]
pub struct Namespaces {
    names: RwLock<Names>,
    /// Bytes written, by namespace. Only the thread that applies writes updates it.
    written: Mutex<Vec<Distribution>>,
}

#[derive(Debug, Default)]
struct Names {
    by_name: HashMap<Arc<str>, Namespace, Hashing>,
    in_order: Vec<Arc<str>>,
}

/// The number of a top-level znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Namespace(usize);

impl Namespace {
    /// Returns the entry of this namespace.
    pub(super) fn entry_in(self, distributions: &mut Vec<Distribution>) -> &mut Distribution {
        if distributions.len() <= self.0 {
            distributions.resize(self.0 + 1, Distribution::default());
        }
        &mut distributions[self.0]
    }
}

/// The top-level name of a path: `a` for `/a/b`, and `None` for the root or a very long name.
pub(super) fn top_level_name(path: &str) -> Option<&str> {
    let name = path.strip_prefix('/')?;
    let name = name.split_once('/').map_or(name, |(top, _)| top);
    (1..=NAMESPACE_BYTES_MAX).contains(&name.len()).then_some(name)
}

/// The bytes that ZooKeeper counts for a read or write of `data` bytes at `path`.
pub(super) fn zookeeper_bytes(path: &str, data: usize, with_stat: bool) -> u64 {
    (path.len() + data + if with_stat { STAT_BYTES } else { 0 }) as u64
}

impl Namespaces {
    /// The number of a top-level znode, or `None` if too many are counted already.
    pub(super) fn namespace(&self, name: &str) -> Option<Namespace> {
        if let Some(known) = self.names.read().by_name.get(name) {
            return Some(*known);
        }

        let names = &mut *self.names.write();
        if names.in_order.len() >= NAMESPACES_MEASURED_MAX {
            return None;
        }
        let name: Arc<str> = name.into();
        let number = Namespace(names.in_order.len());
        Some(*names.by_name.entry(name).or_insert_with_key(|name| {
            names.in_order.push(name.clone());
            number
        }))
    }

    /// Counts a write of `data` bytes at `path` by any client of the ensemble.
    pub fn record_write(&self, path: &str, data: usize) {
        if let Some(namespace) = top_level_name(path).and_then(|name| self.namespace(name)) {
            namespace.entry_in(&mut self.written.lock()).add(zookeeper_bytes(path, data, false), 1);
        }
    }

    /// Bytes written, by number.
    pub(super) fn written_bytes(&self) -> Vec<Distribution> {
        self.written.lock().clone()
    }

    /// Pairs distributions, which are indexed by namespace, with their names. The result is sorted
    /// by name, and omits empty distributions.
    pub(super) fn with_names(&self, distributions: Vec<Distribution>) -> Vec<(String, Distribution)> {
        let names = self.names.read();
        let all = names.in_order.iter().zip(distributions);
        let mut named: Vec<_> = all
            .filter(|(_, distribution)| distribution.count > 0)
            .map(|(name, distribution)| (name.to_string(), distribution))
            .collect();
        named.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        named
    }

    /// Resets the written bytes.
    pub(super) fn reset(&self) {
        self.written.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_is_the_top_level_znode() {
        for (path, expected) in
            [("/", None), ("/a", Some("a")), ("/a/b/c", Some("a")), ("", None), ("a", None), ("//", None)]
        {
            assert_eq!(top_level_name(path), expected, "{path}");
        }
        assert_eq!(top_level_name(&format!("/{}/a", "n".repeat(NAMESPACE_BYTES_MAX + 1))), None);
    }

    #[test]
    fn writes_are_counted_by_namespace() {
        let namespaces = Namespaces::default();
        namespaces.record_write("/b/c", 10);
        namespaces.record_write("/a", 1);
        namespaces.record_write("/b", 0);
        namespaces.record_write("/", 99);

        let written = namespaces.with_names(namespaces.written_bytes());
        let written: Vec<_> = written
            .iter()
            .map(|(name, distribution)| (name.as_str(), distribution.count, distribution.sum))
            .collect();
        assert_eq!(written, [("a", 1, 3), ("b", 2, 16)]);

        namespaces.reset();
        assert_eq!(namespaces.with_names(namespaces.written_bytes()), []);
    }

    #[test]
    fn number_of_namespaces_is_limited() {
        let namespaces = Namespaces::default();
        (0..NAMESPACES_MEASURED_MAX).for_each(|n| assert!(namespaces.namespace(&n.to_string()).is_some()));
        assert_eq!(namespaces.namespace("one more"), None);
        assert_eq!(namespaces.namespace("7"), Some(Namespace(7)));
    }
}
