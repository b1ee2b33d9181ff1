//! Models the znode tree: the effect of each write and the expected reply to each request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use harness::codes::{BAD_VERSION, NO_CHILDREN_FOR_EPHEMERALS, NO_NODE, NODE_EXISTS, NOT_EMPTY};
use proto::Stat;

use super::history::{Answer, Lifetime, OperationResult, Request, name, parent};

/// Error code for the parts of a multi after the one that failed.
const NOT_EXECUTED: i32 = -2;

/// A znode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ModelZnode {
    pub(super) data: String,
    pub(super) czxid: i64,
    pub(super) mzxid: i64,
    pub(super) pzxid: i64,
    pub(super) version: i32,
    /// Number of children created so far.
    pub(super) children_created: i32,
    /// The session of an ephemeral znode, otherwise 0.
    pub(super) owner: i64,
    pub(super) is_container: bool,
    pub(super) children: BTreeSet<String>,
}

impl ModelZnode {
    pub(super) fn stat(&self) -> Stat {
        let children = i32::try_from(self.children.len()).unwrap_or(i32::MAX);
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            pzxid: self.pzxid,
            version: self.version,
            // Each create and each deletion of a child counts: created + (created - remaining).
            cversion: self.children_created.wrapping_mul(2).wrapping_sub(children),
            aversion: 0,
            ephemeral_owner: self.owner,
            data_length: i32::try_from(self.data.len()).unwrap_or(i32::MAX),
            num_children: children,
            ctime: 0,
            mtime: 0,
        }
    }
}

/// Changed paths with their new state.
pub(super) type Changes = BTreeMap<String, Option<Arc<ModelZnode>>>;

/// The tree. Changes can be undone until they are [committed](Self::commit).
#[derive(Debug, Default)]
pub(super) struct ModelTree {
    nodes: BTreeMap<String, Arc<ModelZnode>>,
    /// Previous state of each changed path, in the order of the changes.
    undo: Vec<(String, Option<Arc<ModelZnode>>)>,
}

impl ModelTree {
    /// Whether the server may delete the znode without a request.
    pub(super) fn is_deletable_container(&self, path: &str) -> bool {
        let node = self.nodes.get(path);
        node.is_some_and(|node| node.is_container && node.children_created > 0 && node.children.is_empty())
    }

    /// A point to which [`Self::roll_back`] can return.
    pub(super) fn savepoint(&self) -> usize {
        self.undo.len()
    }

    pub(super) fn roll_back(&mut self, savepoint: usize) {
        while self.undo.len() > savepoint {
            let Some((path, before)) = self.undo.pop() else { return };
            match before {
                Some(node) => self.nodes.insert(path, node),
                None => self.nodes.remove(&path),
            };
        }
    }

    /// Commits all changes and returns the changed paths with their new state.
    pub(super) fn commit(&mut self) -> Changes {
        let changed: BTreeSet<String> = self.undo.drain(..).map(|(path, _)| path).collect();
        changed.into_iter().map(|path| (path.clone(), self.nodes.get(&path).cloned())).collect()
    }

    fn put(&mut self, path: &str, node: ModelZnode) {
        let before = self.nodes.insert(path.to_owned(), Arc::new(node));
        self.undo.push((path.to_owned(), before));
    }

    /// Executes a request as `session` at `zxid` and returns the expected reply.
    pub(super) fn execute(&mut self, request: &Request, session: i64, zxid: i64) -> OperationResult {
        match request {
            Request::Create { .. } => self.create(request, session, zxid),
            Request::SetData { path, data, version } => {
                let mut node = ModelZnode::clone(self.expect_version(path, *version)?);
                node.data.clone_from(data);
                node.mzxid = zxid;
                node.version = node.version.wrapping_add(1);
                let stat = node.stat();
                self.put(path, node);
                Ok(Answer::Stat(stat))
            }
            Request::Delete { path, version } => {
                if !self.expect_version(path, *version)?.children.is_empty() {
                    return Err(NOT_EMPTY);
                }
                self.remove(path, zxid);
                Ok(Answer::Done)
            }
            Request::Check { path, version } => self.expect_version(path, *version).map(|_| Answer::Done),
            Request::Multi(parts) => Ok(self.multi(parts, session, zxid)),
            Request::GetData(path) => {
                self.expect_version(path, -1).map(|n| Answer::Data(n.data.clone(), n.stat()))
            }
            Request::Exists(path) => self.expect_version(path, -1).map(|node| Answer::Stat(node.stat())),
            Request::Children(path) => {
                let node = self.expect_version(path, -1)?;
                Ok(Answer::Children(node.children.iter().cloned().collect(), node.stat()))
            }
            Request::Sync(_) => Ok(Answer::Done),
            Request::Close => {
                self.end_session(session, zxid);
                Ok(Answer::Done)
            }
        }
    }

    /// Deletes the ephemeral znodes of a session.
    pub(super) fn end_session(&mut self, session: i64, zxid: i64) {
        let owned = self.nodes.iter().filter(|(_, node)| node.owner == session);
        let paths: Vec<String> = owned.map(|(path, _)| path.clone()).collect();
        for path in paths {
            self.remove(&path, zxid);
        }
    }

    /// Deletes an existing znode without children.
    pub(super) fn remove(&mut self, path: &str, zxid: i64) {
        let before = self.nodes.remove(path);
        self.undo.push((path.to_owned(), before));

        let parent_path = parent(path);
        if let Some(node) = self.nodes.get(parent_path) {
            let mut node = ModelZnode::clone(node);
            node.children.remove(name(path));
            node.pzxid = zxid;
            self.put(parent_path, node);
        }
    }

    /// Adopts the version in the reply to a write, if the znode is otherwise as expected. One wrong
    /// version then does not make all later replies wrong.
    pub(super) fn adopt_version(&mut self, request: &Request, actual: &Answer, expected: &Answer) {
        let (actual, expected) = match (actual, expected) {
            (Answer::Stat(actual), Answer::Stat(expected)) => (actual, expected),
            (Answer::Multi(actual), Answer::Multi(expected)) => {
                let parts = request.parts().iter().zip(actual.iter().zip(expected));
                return parts
                    .for_each(|(part, (actual, expected))| self.adopt_version(part, actual, expected));
            }
            _ => return,
        };

        let node = request.path().and_then(|path| Some((path, self.nodes.get(path)?)));
        if let Some((path, node)) = node
            && actual.mzxid == expected.mzxid
            && actual.version != expected.version
        {
            self.put(path, ModelZnode { version: actual.version, ..ModelZnode::clone(node) });
        }
    }

    /// Returns the znode if it has this version. -1 matches any.
    fn expect_version(&self, path: &str, version: i32) -> Result<&Arc<ModelZnode>, i32> {
        let node = self.nodes.get(path).ok_or(NO_NODE)?;
        if version != -1 && version != node.version { Err(BAD_VERSION) } else { Ok(node) }
    }

    fn create(&mut self, request: &Request, session: i64, zxid: i64) -> OperationResult {
        let Request::Create { path, data, lifetime, sequential, with_stat } = request else {
            return Err(NO_NODE);
        };

        let parent_path = parent(path);
        let node = self.nodes.get(parent_path);
        // The znode `/` is not part of the model.
        if node.is_none() && parent_path != "/" {
            return Err(NO_NODE);
        }

        let created = node.map_or(0, |node| node.children_created);
        let path = if *sequential { format!("{path}{created:010}") } else { path.clone() };
        if self.nodes.contains_key(&path) {
            return Err(NODE_EXISTS);
        }
        if node.is_some_and(|node| node.owner != 0) {
            return Err(NO_CHILDREN_FOR_EPHEMERALS);
        }

        if let Some(node) = node {
            let mut node = ModelZnode::clone(node);
            node.children.insert(name(&path).to_owned());
            node.children_created = node.children_created.wrapping_add(1);
            node.pzxid = zxid;
            self.put(parent_path, node);
        }

        let node = ModelZnode {
            data: data.clone(),
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            owner: if *lifetime == Lifetime::Ephemeral { session } else { 0 },
            is_container: *lifetime == Lifetime::Container,
            ..ModelZnode::default()
        };
        // The reply to createContainer always contains the Stat.
        let stat = (*with_stat || *lifetime == Lifetime::Container).then(|| node.stat());
        self.put(&path, node);
        Ok(Answer::Created(path, stat))
    }

    fn multi(&mut self, parts: &[Request], session: i64, zxid: i64) -> Answer {
        let savepoint = self.savepoint();
        let mut answers = Vec::with_capacity(parts.len());

        for part in parts {
            match self.execute(part, session, zxid) {
                Ok(answer) => answers.push(answer),
                Err(code) => {
                    self.roll_back(savepoint);
                    let mut codes = vec![0; answers.len()];
                    codes.push(code);
                    codes.resize(parts.len(), NOT_EXECUTED);
                    return Answer::MultiFailed(codes);
                }
            }
        }
        Answer::Multi(answers)
    }
}
