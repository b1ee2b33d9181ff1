//! Models the znodes that only one client writes, and predicts the replies to its requests.

use std::collections::BTreeMap;

use checkers::watch_checker::paths::{PathId, Paths};
use harness::codes::{BAD_VERSION, NO_NODE, NODE_EXISTS, NOT_EMPTY};

use super::request::{Answer, Read, Write};

/// A state of the client's own znodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subtree(BTreeMap<PathId, Znode>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Znode {
    value: u64,
    version: i32,
}

impl Subtree {
    /// Applies all of these writes, or none if one fails.
    pub(super) fn write(&mut self, paths: &Paths, writes: &[Write]) -> Answer {
        let mut next = self.clone();
        if let Err(code) = writes.iter().try_for_each(|write| next.apply(paths, *write)) {
            return Answer::Failed(code);
        }
        *self = next;
        Answer::Done
    }

    pub(super) fn read(&self, paths: &Paths, read: Read, path: PathId) -> Answer {
        let Some(&Znode { value, version }) = self.0.get(&path) else { return Answer::Failed(NO_NODE) };
        match read {
            Read::GetData { .. } => Answer::Data { data: value.to_string(), version },
            Read::Exists { .. } => Answer::Stat { version, children: self.children(paths, path).len() },
            Read::GetChildren { .. } => Answer::Children(self.children(paths, path)),
            Read::GetAcl => Answer::Done,
        }
    }

    fn apply(&mut self, paths: &Paths, write: Write) -> Result<(), i32> {
        match write {
            Write::Create { path, value } => {
                if paths.parent(path).is_some_and(|parent| !self.0.contains_key(&parent)) {
                    return Err(NO_NODE);
                }
                if self.0.contains_key(&path) {
                    return Err(NODE_EXISTS);
                }
                self.0.insert(path, Znode { value, version: 0 });
            }
            Write::SetData { path, value, version } => {
                let znode = self.0.get_mut(&path).ok_or(NO_NODE)?;
                if version != -1 && version != znode.version {
                    return Err(BAD_VERSION);
                }
                *znode = Znode { value, version: znode.version + 1 };
            }
            Write::Delete { path } => {
                if !self.children(paths, path).is_empty() {
                    return Err(NOT_EMPTY);
                }
                self.0.remove(&path).ok_or(NO_NODE)?;
            }
        }
        Ok(())
    }

    fn children(&self, paths: &Paths, parent: PathId) -> Vec<String> {
        let children = self.0.keys().filter(|path| paths.parent(**path) == Some(parent));
        let mut names: Vec<String> = children.map(|path| paths.name(*path).to_owned()).collect();
        names.sort();
        names
    }
}
