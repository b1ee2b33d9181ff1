//! Models the znode tree: the effect of each write and the expected reply to each request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::Stat;

use super::history::{Answer, Lifetime, OperationResult, Request, name, parent};

/// A zxid. Negative values are unknown zxids, described by [`UnknownZxids`].
pub(super) type Zxid = i64;

const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const NO_CHILDREN_FOR_EPHEMERALS: i32 = -108;
const NODE_EXISTS: i32 = -110;
const NOT_EMPTY: i32 = -111;
/// Error code for the parts of a multi after the one that failed.
const NOT_EXECUTED: i32 = -2;

/// A znode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ModelZnode {
    pub(super) data: String,
    pub(super) czxid: Zxid,
    pub(super) mzxid: Zxid,
    pub(super) pzxid: Zxid,
    pub(super) version: i32,
    /// Number of children created so far.
    pub(super) children_created: i32,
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
            cversion: self.children_created.wrapping_mul(2).wrapping_sub(children),
            aversion: 0,
            ephemeral_owner: self.owner,
            data_length: i32::try_from(self.data.len()).unwrap_or(i32::MAX),
            num_children: children,
            ctime: 0,
            mtime: 0,
        }
    }

    /// Whether the server may delete the znode without a request.
    fn is_deletable_container(&self) -> bool {
        self.is_container && self.children_created > 0 && self.children.is_empty()
    }
}

/// The tree. Changes can be undone until they are [committed](Self::commit).
#[derive(Clone, Debug, Default)]
pub(super) struct ModelTree {
    nodes: BTreeMap<String, Arc<ModelZnode>>,
    /// Previous state of each changed path, in the order of the changes.
    undo: Vec<(String, Option<Arc<ModelZnode>>)>,
}

impl ModelTree {
    /// Paths of a session's ephemeral znodes.
    pub(super) fn owned(&self, session: i64) -> Vec<String> {
        let owned = self.nodes.iter().filter(|(_, node)| node.owner == session);
        owned.map(|(path, _)| path.clone()).collect()
    }

    /// Paths of the containers that the server may delete.
    pub(super) fn deletable_containers(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter(|(_, node)| node.is_deletable_container()).map(|(path, _)| path.as_str())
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
    pub(super) fn commit(&mut self) -> BTreeMap<String, Option<Arc<ModelZnode>>> {
        let changed: BTreeSet<String> = self.undo.drain(..).map(|(path, _)| path).collect();
        changed.into_iter().map(|path| (path.clone(), self.nodes.get(&path).cloned())).collect()
    }

    fn put(&mut self, path: &str, node: ModelZnode) {
        let before = self.nodes.insert(path.to_owned(), Arc::new(node));
        self.undo.push((path.to_owned(), before));
    }

    /// Executes a request as `session` at `zxid` and returns the expected reply.
    pub(super) fn execute(
        &mut self,
        request: &Request,
        session: i64,
        zxid: Zxid,
        zxids: &mut UnknownZxids,
    ) -> OperationResult {
        match request {
            Request::Create { .. } => self.create(request, session, zxid, zxids),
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
                self.remove(path, zxid, zxids);
                Ok(Answer::Done)
            }
            Request::Check { path, version } => self.expect_version(path, *version).map(|_| Answer::Done),
            Request::Multi(parts) => Ok(self.multi(parts, session, zxid, zxids)),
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
                self.end_session(session, zxid, zxids);
                Ok(Answer::Done)
            }
        }
    }

    /// Deletes the ephemeral znodes of a session.
    pub(super) fn end_session(&mut self, session: i64, zxid: Zxid, zxids: &mut UnknownZxids) {
        for path in self.owned(session) {
            self.remove(&path, zxid, zxids);
        }
    }

    /// Deletes an existing znode without children.
    pub(super) fn remove(&mut self, path: &str, zxid: Zxid, zxids: &mut UnknownZxids) {
        let before = self.nodes.remove(path);
        self.undo.push((path.to_owned(), before));
        let parent_path = parent(path);
        if let Some(node) = self.nodes.get(parent_path) {
            let mut node = ModelZnode::clone(node);
            node.children.remove(name(path));
            node.pzxid = zxids.max(node.pzxid, zxid);
            self.put(parent_path, node);
        }
    }

    /// Takes over the version from a reply if the znode is correct otherwise. So one violation does
    /// not cause a further one in each later reply.
    pub(super) fn adopt_version(&mut self, request: &Request, actual: &Answer, expected: &Answer) {
        let (actual, expected) = match (actual, expected) {
            (Answer::Stat(actual) | Answer::Data(_, actual), Answer::Stat(stat) | Answer::Data(_, stat)) => {
                (actual, stat)
            }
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

    fn expect_version(&self, path: &str, version: i32) -> Result<&Arc<ModelZnode>, i32> {
        let node = self.nodes.get(path).ok_or(NO_NODE)?;
        if version != -1 && version != node.version { Err(BAD_VERSION) } else { Ok(node) }
    }

    fn create(
        &mut self,
        request: &Request,
        session: i64,
        zxid: Zxid,
        zxids: &mut UnknownZxids,
    ) -> OperationResult {
        let Request::Create { path, data, lifetime, sequential, with_stat } = request else {
            return Err(NO_NODE);
        };
        let parent_path = parent(path);
        let node = self.nodes.get(parent_path);
        // Znodes above the round's root are not part of the model.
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
            node.pzxid = zxids.max(node.pzxid, zxid);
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

    fn multi(&mut self, parts: &[Request], session: i64, zxid: Zxid, zxids: &mut UnknownZxids) -> Answer {
        let savepoint = self.savepoint();
        let mut answers = Vec::with_capacity(parts.len());
        for part in parts {
            match self.execute(part, session, zxid, zxids) {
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

/// Transactions whose zxid is known only as a range.
#[derive(Clone, Debug, Default)]
pub(super) struct UnknownZxids(Vec<UnknownZxid>);

#[derive(Clone, Copy, Debug)]
struct UnknownZxid {
    /// The zxid is higher than this.
    after: i64,
    /// The zxid is at most this.
    until: i64,
    /// Whether no other write can have this zxid.
    is_unique: bool,
    value: Option<i64>,
}

impl UnknownZxids {
    /// Adds a zxid that is higher than `after` and at most `until`.
    pub(super) fn add_range(&mut self, after: i64, until: i64) -> Zxid {
        self.add(UnknownZxid { after, until, is_unique: true, value: None })
    }

    fn add(&mut self, unknown: UnknownZxid) -> Zxid {
        self.0.push(unknown);
        -i64::try_from(self.0.len()).unwrap_or(i64::MAX)
    }

    fn get(&self, zxid: Zxid) -> Option<&UnknownZxid> {
        (zxid < 0).then(|| self.0.get(unknown_zxid_index(zxid))).flatten()
    }

    /// The higher one of two zxids.
    fn max(&mut self, first: Zxid, second: Zxid) -> Zxid {
        let bounds = |zxid| {
            self.get(zxid)
                .map_or((zxid, zxid), |it| (it.value.unwrap_or(it.after + 1), it.value.unwrap_or(it.until)))
        };
        let ((first_min, first_max), (second_min, second_max)) = (bounds(first), bounds(second));
        if second_min >= first_max {
            second
        } else if first_min >= second_max {
            first
        } else {
            let after = first_min.max(second_min) - 1;
            self.add(UnknownZxid { after, until: first_max.max(second_max), is_unique: false, value: None })
        }
    }

    /// Whether a reply matches the expected one. If it does, the unknown zxids in it become known.
    pub(super) fn matches(
        &mut self,
        actual: &OperationResult,
        expected: &OperationResult,
        is_taken: &dyn Fn(i64) -> bool,
    ) -> bool {
        let mut learned = Vec::new();
        let matches = match (actual, expected) {
            (Ok(actual), Ok(expected)) => self.answer_matches(actual, expected, is_taken, &mut learned),
            (Err(actual), Err(expected)) => actual == expected,
            _ => false,
        };
        if matches {
            for (zxid, value) in learned {
                if let Some(unknown) = self.0.get_mut(unknown_zxid_index(zxid)) {
                    unknown.value = Some(value);
                }
            }
        }
        matches
    }

    fn answer_matches(
        &self,
        actual: &Answer,
        expected: &Answer,
        is_taken: &dyn Fn(i64) -> bool,
        learned: &mut Vec<(Zxid, i64)>,
    ) -> bool {
        let mut stats =
            |actual: &Stat, expected: &Stat| self.stat_matches(actual, expected, is_taken, learned);
        match (actual, expected) {
            (Answer::Done, Answer::Done) => true,
            (Answer::Created(path, None), Answer::Created(expected, None)) => path == expected,
            (Answer::Created(path, Some(actual)), Answer::Created(expected, Some(stat))) => {
                path == expected && stats(actual, stat)
            }
            (Answer::Stat(actual), Answer::Stat(expected)) => stats(actual, expected),
            (Answer::Data(actual, stat), Answer::Data(expected, expected_stat)) => {
                actual == expected && stats(stat, expected_stat)
            }
            (Answer::Children(actual, stat), Answer::Children(expected, expected_stat)) => {
                actual == expected && stats(stat, expected_stat)
            }
            (Answer::Multi(actual), Answer::Multi(expected)) => {
                actual.len() == expected.len()
                    && actual
                        .iter()
                        .zip(expected)
                        .all(|(actual, expected)| self.answer_matches(actual, expected, is_taken, learned))
            }
            (Answer::MultiFailed(actual), Answer::MultiFailed(expected)) => actual == expected,
            _ => false,
        }
    }

    fn stat_matches(
        &self,
        actual: &Stat,
        expected: &Stat,
        is_taken: &dyn Fn(i64) -> bool,
        learned: &mut Vec<(Zxid, i64)>,
    ) -> bool {
        let zxids =
            [(actual.czxid, expected.czxid), (actual.mzxid, expected.mzxid), (actual.pzxid, expected.pzxid)];
        let without_zxids = |stat: &Stat| Stat { czxid: 0, mzxid: 0, pzxid: 0, ctime: 0, mtime: 0, ..*stat };
        without_zxids(actual) == without_zxids(expected)
            && zxids.into_iter().all(|(actual, expected)| {
                let Some(unknown) = self.get(expected) else { return actual == expected };
                let known = learned.iter().find(|(zxid, _)| *zxid == expected).map(|(_, value)| *value);
                match unknown.value.or(known) {
                    Some(known) => actual == known,
                    None if unknown.is_unique && is_taken(actual) => false,
                    None if unknown.after < actual && actual <= unknown.until => {
                        learned.push((expected, actual));
                        true
                    }
                    None => false,
                }
            })
    }
}

fn unknown_zxid_index(zxid: Zxid) -> usize {
    usize::try_from(-zxid - 1).unwrap_or(usize::MAX)
}
