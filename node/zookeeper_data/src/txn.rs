//! Decodes a ZooKeeper transaction.
//!
//! Log files and the leader's packets use the same encoding: a header with session, xid, zxid, time
//! and type, then a body for that type, and from ZooKeeper 3.6 on a digest of the tree. The body
//! becomes a list of [`Effect`]s, of which only a multi has more than one.
use anyhow::{Result, bail};
use proto::{Acl, ArcSlice, SessionId, ZnodePath, Zxid};

use crate::input::Input;

// The types of transactions.
const ERROR: i32 = -1;
const CREATE_SESSION: i32 = -10;
const CLOSE_SESSION: i32 = -11;
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const SET_DATA: i32 = 5;
const SET_ACL: i32 = 7;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
const CREATE2: i32 = 15;
const RECONFIG: i32 = 16;
const CREATE_CONTAINER: i32 = 19;
const DELETE_CONTAINER: i32 = 20;
const CREATE_TTL: i32 = 21;

/// The stored owner of a container.
pub(crate) const CONTAINER_OWNER: i64 = i64::MIN;
/// The stored owner of a TTL znode is this, plus the milliseconds in [`TTL_BITS`].
pub(crate) const TTL_OWNER: i64 = 0xff << 56;
pub(crate) const TTL_BITS: i64 = (1 << 40) - 1;

/// The version number that precedes a digest of the tree.
const DIGEST_VERSION: [u8; 4] = [0, 0, 0, 2];

/// A ZooKeeper transaction.
#[derive(Clone, Debug)]
pub struct Txn {
    pub(crate) session: SessionId,
    pub(crate) zxid: Zxid,
    pub(crate) time: i64,
    /// Empty if the request has failed.
    pub(crate) effects: Vec<Effect>,
    /// Whether the server deleted a container or a TTL znode on its own.
    pub(crate) is_cleanup: bool,
    /// The digest of the tree afterwards, from ZooKeeper 3.6 on.
    pub(crate) digest: Option<u64>,
}

/// One change. Its values are absolute, so applying it is idempotent.
#[derive(Clone, Debug)]
pub(crate) enum Effect {
    Create {
        path: ZnodePath,
        data: Option<ArcSlice<u8>>,
        acl: ArcSlice<Acl>,
        /// The stored `ephemeralOwner`: 0, a session id, or the marker of a container or TTL znode.
        owner: i64,
        /// The parent's stored `cversion` afterwards, which counts the children created so far.
        siblings_created: i32,
    },
    Delete(ZnodePath),
    SetData {
        path: ZnodePath,
        data: Option<ArcSlice<u8>>,
        version: i32,
    },
    SetAcl {
        path: ZnodePath,
        acl: ArcSlice<Acl>,
        version: i32,
    },
    /// The new server lines.
    Reconfig(String),
    OpenSession {
        timeout_ms: i32,
    },
    /// Lists the session's ephemeral znodes, in ZooKeeper 3.6 and later.
    CloseSession(Vec<ZnodePath>),
}

impl Txn {
    pub(crate) fn decode(entry: &[u8]) -> Result<Self> {
        let input = &mut Input::new(entry);
        let session = SessionId::from_wire(input.long()?);
        let _xid = input.int()?;
        let zxid = input.zxid()?;
        let time = input.long()?;
        let kind = input.int()?;

        let effects = match kind {
            MULTI => multi(input, session)?,
            kind => Vec::from_iter(effect(kind, input, session)?),
        };
        let digest = digest(input.rest()).filter(|_| !effects.is_empty());
        Ok(Self { session, zxid, time, effects, is_cleanup: kind == DELETE_CONTAINER, digest })
    }

    /// The first znode that a client has changed. The end of a session does not count.
    pub(crate) fn written_path(&self) -> Option<&ZnodePath> {
        let mut effects = self.effects.iter().filter(|_| !self.is_cleanup);
        effects.find_map(|effect| match effect {
            Effect::Create { path, .. }
            | Effect::Delete(path)
            | Effect::SetData { path, .. }
            | Effect::SetAcl { path, .. } => Some(path),
            Effect::Reconfig(_) | Effect::OpenSession { .. } | Effect::CloseSession(_) => None,
        })
    }

    /// The new server lines, if this is a reconfiguration.
    pub fn server_lines(&self) -> Option<&str> {
        if let [Effect::Reconfig(lines)] = &self.effects[..] { Some(lines) } else { None }
    }
}

/// Decodes a multi. A failed one still contains the operations before the failed one, but has no
/// effects.
fn multi(input: &mut Input<&[u8]>, session: SessionId) -> Result<Vec<Effect>> {
    let parts = input.vector(|input| Ok((input.int()?, input.buffer()?.unwrap_or_default())))?;
    if parts.iter().any(|(kind, _)| *kind == ERROR) {
        return Ok(Vec::new());
    }
    parts
        .iter()
        .filter_map(|(kind, body)| effect(*kind, &mut Input::new(body), session).transpose())
        .collect()
}

fn effect(kind: i32, input: &mut Input<&[u8]>, session: SessionId) -> Result<Option<Effect>> {
    Ok(Some(match kind {
        CREATE | CREATE2 | CREATE_CONTAINER | CREATE_TTL => create(kind, input, session)?,
        DELETE | DELETE_CONTAINER => Effect::Delete(input.path()?),
        SET_DATA => Effect::SetData { path: input.path()?, data: input.data()?, version: input.int()? },
        SET_ACL => Effect::SetAcl { path: input.path()?, acl: input.acl()?, version: input.int()? },
        RECONFIG => {
            let _path = input.path()?;
            let lines = input.text()?;
            let _version = input.int()?;
            Effect::Reconfig(lines)
        }
        CREATE_SESSION => Effect::OpenSession { timeout_ms: input.int()? },
        // A digest looks like a list of two paths, but is too short for one.
        CLOSE_SESSION if input.rest().is_empty() || digest(input.rest()).is_some() => {
            Effect::CloseSession(Vec::new())
        }
        CLOSE_SESSION => Effect::CloseSession(input.vector(Input::path)?),
        CHECK | ERROR => return Ok(None),
        _ => bail!("the transaction type {kind} is unknown"),
    }))
}

fn create(kind: i32, input: &mut Input<&[u8]>, session: SessionId) -> Result<Effect> {
    let path = input.path()?;
    let data = input.data()?;
    let acl = input.acl()?;
    let is_ephemeral = matches!(kind, CREATE | CREATE2) && input.array()? != [0];
    let siblings_created = input.int()?;

    let owner = match kind {
        CREATE_CONTAINER => CONTAINER_OWNER,
        CREATE_TTL => TTL_OWNER | input.long()?,
        _ if is_ephemeral => session.to_wire(),
        _ => 0,
    };
    Ok(Effect::Create { path, data, acl, owner, siblings_created })
}

/// The digest of the tree, if the rest of a transaction is exactly that.
fn digest(rest: &[u8]) -> Option<u64> {
    rest.strip_prefix(&DIGEST_VERSION)?.try_into().ok().map(u64::from_be_bytes)
}
