//! Defines access control lists and permissions.

use std::fmt;
use std::ops::BitOr;

use crate::Text;

/// A set of permissions: the bits of `proto/protocol.md`, "Permissions". Unknown bits are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Permissions(i32);

impl Permissions {
    /// Read data and children and, as in ZooKeeper since 3.9.2, check existence.
    pub const READ: Self = Self(1);
    /// Write data.
    pub const WRITE: Self = Self(2);
    /// Create children.
    pub const CREATE: Self = Self(4);
    /// Delete children.
    pub const DELETE: Self = Self(8);
    /// Write the ACL.
    pub const ADMIN: Self = Self(16);
    /// All permissions.
    pub const ALL: Self = Self(31);

    /// Returns the set with these bits.
    pub const fn from_bits(bits: i32) -> Self {
        Self(bits)
    }

    /// Returns the bits of the set.
    pub const fn bits(self) -> i32 {
        self.0
    }

    /// Whether the two sets have a permission in common.
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for Permissions {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// Formats the set as `cdrwa`, in the order that `zkCli` prints.
impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (permission, letter) in [
            (Self::CREATE, 'c'),
            (Self::DELETE, 'd'),
            (Self::READ, 'r'),
            (Self::WRITE, 'w'),
            (Self::ADMIN, 'a'),
        ] {
            if self.intersects(permission) {
                write!(f, "{letter}")?;
            }
        }
        Ok(())
    }
}

/// An identity in an authentication scheme.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// The scheme: `world`, `digest`, `ip`, …
    pub scheme: Text,
    /// The identity, in the form that the scheme defines.
    pub id: Text,
}

impl Id {
    /// Creates an identity.
    pub fn new(scheme: impl Into<Text>, id: impl Into<Text>) -> Self {
        Self { scheme: scheme.into(), id: id.into() }
    }

    /// Returns the identity `world:anyone`, which every client has.
    pub fn anyone() -> Self {
        Self::new("world", "anyone")
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.scheme, self.id)
    }
}

/// One entry of an access control list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The permissions that the entry grants.
    pub permissions: Permissions,
    /// The identity that it applies to.
    pub id: Id,
}

impl Acl {
    /// Permits everything to every client. Most znodes have this ACL.
    pub fn open() -> Self {
        Self { permissions: Permissions::ALL, id: Id::anyone() }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.id, self.permissions)
    }
}
