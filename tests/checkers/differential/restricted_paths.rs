//! Finds the paths whose ACL may hide their events from some clients.

use proto::acl::Acl;
use proto::jute::request::read_write;
use proto::request::Write;
use proto::{OpCode, Text};

use super::exchange::Exchange;
use super::normalized::relative_zxid;
use super::step::Request;

/// Records that a request has set, or tried to set, an ACL on a path that is not the open one.
#[derive(Clone, Debug)]
pub struct Restriction {
    path: Text,
    /// The relative zxid of that request is at most this.
    pub(super) zxid_max: i64,
}

impl Restriction {
    /// Returns the restrictions in the requests of one client.
    pub(super) fn all_in(exchange: &Exchange) -> impl Iterator<Item = Self> {
        let zxids = exchange.messages[1].iter().filter_map(|message| relative_zxid(message.field("zxid")));
        let zxid_max = zxids.max().unwrap_or(i64::MAX);

        exchange.requests.iter().flat_map(restricted_by).map(move |path| Self { path, zxid_max })
    }

    /// Whether the restriction applies to this znode, which may have a sequence number appended.
    pub(super) fn covers(&self, znode: &str) -> bool {
        znode.strip_prefix(&*self.path).is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()))
    }
}

/// Returns the paths for which the request has an ACL other than the open one.
fn restricted_by(request: &Request) -> Vec<Text> {
    let write = OpCode::from_wire(request.op).and_then(|op| read_write(op, request.body.clone()).ok());
    let writes = match write {
        Some(Write::Multi(writes)) => writes,
        write => write.into_iter().collect(),
    };

    let acls = writes.into_iter().filter_map(|write| match write {
        Write::Create(create) => Some((create.path, create.acl?)),
        Write::SetAcl { path, acl, .. } => Some((path, acl?)),
        _ => None,
    });
    acls.filter(|(_, acl)| !acl.contains(&Acl::open())).map(|(path, _)| path).collect()
}
