//! Maps the znode paths of a round to small ids, so that logs need little memory.
//!
//! A [round](super::round) records one history, on a set of znodes that is chosen at its start.

use std::collections::HashMap;

/// Id of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PathId(u32);

/// All znode paths of a round.
#[derive(Clone, Debug, Default)]
pub struct Paths {
    names: Vec<String>,
    parents: Vec<Option<PathId>>,
    ids: HashMap<String, PathId>,
}

impl Paths {
    /// Returns the id of a path and adds the path if it is new. The parent must be added first, or
    /// the path has no parent.
    ///
    /// # Panics
    /// If there are more than `u32::MAX` paths.
    pub fn add(&mut self, name: &str) -> PathId {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }

        let parent = name.rsplit_once('/').and_then(|(parent, _)| self.ids.get(parent)).copied();
        let id = PathId(u32::try_from(self.names.len()).expect("a round has fewer than u32::MAX znodes"));
        self.names.push(name.to_owned());
        self.parents.push(parent);
        self.ids.insert(name.to_owned(), id);
        id
    }

    /// Id of a path, if the path belongs to the round.
    pub fn find(&self, name: &str) -> Option<PathId> {
        self.ids.get(name).copied()
    }

    /// Path of an id.
    pub fn name(&self, id: PathId) -> &str {
        &self.names[id.0 as usize]
    }

    /// Parent, if it belongs to the round.
    pub fn parent(&self, id: PathId) -> Option<PathId> {
        self.parents[id.0 as usize]
    }

    /// Whether a path is `root` or below it.
    pub fn is_within(&self, id: PathId, root: PathId) -> bool {
        std::iter::successors(Some(id), |id| self.parent(*id)).any(|id| id == root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_paths_and_parents() {
        let mut paths = Paths::default();
        let [root, one, other] = ["/a", "/a/b", "/a/bc"].map(|name| paths.add(name));

        assert_eq!(paths.add("/a/b"), one);
        assert_eq!((paths.name(other), paths.parent(other), paths.parent(root)), ("/a/bc", Some(root), None));
        assert_eq!((paths.find("/a/b"), paths.find("/b")), (Some(one), None));
        assert!(paths.is_within(one, root) && paths.is_within(one, one));
        assert!(!paths.is_within(other, one) && !paths.is_within(root, one));
    }
}
