//! Converts ACL entries to protobuf and back.

use proto::{Acl, Id, Permissions, Text, state};

pub(super) fn encode_acl(acl: &Acl) -> state::Acl {
    state::Acl {
        permissions: acl.permissions.bits(),
        scheme: acl.id.scheme.to_string(),
        id: acl.id.id.to_string(),
    }
}

pub(super) fn decode_acl(acl: state::Acl) -> Acl {
    Acl {
        permissions: Permissions::from_bits(acl.permissions),
        id: Id { scheme: Text::from(acl.scheme), id: Text::from(acl.id) },
    }
}
