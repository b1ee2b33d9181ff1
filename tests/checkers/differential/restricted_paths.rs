//! Finds the paths that a request may hide from some clients.

use proto::acl::Acl;
use proto::jute::request::read_write;
use proto::request::Write;
use proto::{OpCode, Text};

use super::step::Request;

/// Returns the paths for which the request has another ACL than the open one.
pub(super) fn restricted_by(request: &Request) -> Vec<Text> {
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
