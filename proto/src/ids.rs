//! Defines a newtype for each kind of id and counter, so that they cannot be mixed up.

use std::fmt;
use std::num::{NonZeroU64, ParseIntError};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Transaction id. A plain counter, equal on all members, without ZooKeeper's epoch in its upper
/// half: it never decreases and never rolls over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Zxid(u64);

impl Zxid {
    /// The id before the first transaction.
    pub const ZERO: Self = Self(0);

    /// Creates an id from its number.
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// Reads an id sent by a client. Clients use signed numbers; negative ones mean [`Self::ZERO`].
    pub fn from_wire(value: i64) -> Self {
        Self(u64::try_from(value).unwrap_or(0))
    }

    /// Returns the number that clients read.
    pub fn to_wire(self) -> i64 {
        i64::try_from(self.0).unwrap_or(i64::MAX)
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the upper 32 bits, which a migration or a restore increases.
    pub const fn epoch(self) -> u64 {
        self.0 >> 32
    }

    /// Returns the id of the next transaction.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// Session id: positive unless it was imported from ZooKeeper.
///
/// | kind of session | top 8 bits | low 56 bits |
/// |---|---|---|
/// | replicated | the member, 1 to 127 | `(time << 14) + zxid` at its opening |
/// | read-only | 0 | 24 bits for the period of read-only mode, and 32 for a counter |
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(i64);

impl SessionId {
    /// No session: sent by a client that needs a new one, and by a server that rejects a session.
    pub const NONE: Self = Self(0);

    /// Creates the id of a session that a client of `member` opened in the transaction `zxid`.
    ///
    /// The zxid makes it unique within one ensemble's log. The top byte is the member, from 1 to
    /// 127, which keeps the id positive and shows an operator where the session began.
    pub fn opened(member: MemberId, zxid: Zxid) -> Self {
        Self::opened_at(member, zxid, 0)
    }

    /// Like [`Self::opened`], but adds the log's time in milliseconds, which does not go back after
    /// a start with an empty or restored disk. Time and zxid both grow, so their sum does too. The
    /// time fits until the year 2109.
    pub fn opened_at(member: MemberId, zxid: Zxid, time: i64) -> Self {
        let top = (member.get().max(1) - 1) % 127 + 1;
        let number = (time.cast_unsigned() << 14).wrapping_add(zxid.get());
        Self(((top << 56) | (number & 0x00ff_ffff_ffff_ffff)).cast_signed())
    }

    /// A number that grows with the opening of sessions: the id without its member.
    pub const fn opening_order(self) -> u64 {
        self.0.cast_unsigned() & 0x00ff_ffff_ffff_ffff
    }

    /// Whether the session was opened after the transaction with this zxid and time. It is
    /// meaningless for a session from ZooKeeper.
    pub fn is_opened_after(self, zxid: Zxid, time: i64) -> bool {
        // Only an id with a time reaches this bit. The others have just their zxid.
        let has_time = self.opening_order() >= 1 << 52;
        self.opening_order()
            > Self::opened_at(MemberId::new(1), zxid, if has_time { time } else { 0 }).opening_order()
    }

    /// Creates the id of a read-only session, which only one member knows.
    ///
    /// The top byte is 0, which no other session of Corral has. `time` distinguishes the periods
    /// in which members are in read-only mode; 24 bits of it are used.
    pub const fn read_only(time: u32, number: u32) -> Self {
        Self((((time & 0x00ff_ffff) as i64) << 32) | number as i64)
    }

    /// Whether this is a [read-only](Self::read_only) session.
    pub const fn is_read_only(self) -> bool {
        self.0 != Self::NONE.0 && self.0 >> 56 == 0
    }

    /// Reads an id sent by a client.
    pub const fn from_wire(value: i64) -> Self {
        Self(value)
    }

    /// Returns the number that clients read, also as `ephemeralOwner`.
    pub const fn to_wire(self) -> i64 {
        self.0
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name($inner);

        impl $name {
            /// Creates a value from its number.
            pub const fn new(value: $inner) -> Self {
                Self(value)
            }

            /// Returns the number.
            pub const fn get(self) -> $inner {
                self.0
            }

            /// Returns the next value.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.wrapping_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

counter! {
    /// Counts how often a session was attached to a connection: 1 when it is opened. Whatever
    /// carries an older number comes from a connection that the client has left.
    Attachment(u64)
}
counter! {
    /// Sequence number of a write within one attachment, starting at 1.
    Seq(u64)
}
counter! {
    /// Number of a request, chosen by the client and returned in the reply.
    Xid(i32)
}
impl Xid {
    /// The xid of watch events.
    pub const NOTIFICATION: Self = Self(-1);
    /// The xid of pings.
    pub const PING: Self = Self(-2);
    /// The xid of `auth` requests.
    pub const AUTH: Self = Self(-4);
}

/// Id of a member: the `N` of `server.N`, and of `myid`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId(u64);

impl MemberId {
    /// Creates an id from its number.
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<u64> for MemberId {
    fn from(value: u64) -> Self {
        Self(value)
    }
}

impl FromStr for MemberId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The bare number, because messages print lists of members: `[1, 3]`.
impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Id of an ensemble: random or derived from its first data, and equal on all its members. Members
/// with different ids reject each other, whatever their member ids and addresses are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(NonZeroU64);

impl ClusterId {
    /// Creates an id from its number. Zero means that there is none.
    pub const fn new(value: u64) -> Option<Self> {
        match NonZeroU64::new(value) {
            Some(value) => Some(Self(value)),
            None => None,
        }
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The version that a client expects a znode to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version(i32);

impl Version {
    /// Matches every version.
    pub const ANY: Self = Self(-1);

    /// Creates an expected version from its number.
    pub const fn new(value: i32) -> Self {
        Self(value)
    }

    /// Returns the number.
    pub const fn get(self) -> i32 {
        self.0
    }

    /// Whether a znode with the version `actual` matches. Only -1 means any version. Other negative
    /// numbers are real versions, because versions wrap around at 2^31.
    pub fn matches(self, actual: i32) -> bool {
        self == Self::ANY || self.0 == actual
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zxid_is_formatted_in_hexadecimal() {
        assert_eq!(Zxid::new(0x2a).to_string(), "0x2a");
        assert_eq!(Zxid::from_wire(-1), Zxid::ZERO);
    }

    #[test]
    fn session_ids_are_positive_for_every_member() {
        for member in [0, 1, 127, 128, 254, 255, 1_000_000] {
            let id = SessionId::opened(MemberId::new(member), Zxid::new(7)).to_wire();
            assert!(id > 0, "member {member} gave {id:#x}");
            assert!(!SessionId::from_wire(id).is_read_only(), "member {member} gave {id:#x}");
        }
        assert_eq!(SessionId::opened(MemberId::new(3), Zxid::new(7)).to_string(), "0x300000000000007");
    }

    #[test]
    fn cluster_id_is_formatted_with_leading_zeros() {
        assert_eq!(ClusterId::new(0x2a).map(|id| id.to_string()).as_deref(), Some("000000000000002a"));
        assert_eq!(ClusterId::new(0), None);
    }

    #[test]
    fn read_only_sessions_have_a_distinct_id_range() {
        for (time, number) in [(0, 1), (1, 0), (u32::MAX, u32::MAX)] {
            let id = SessionId::read_only(time, number);
            assert!(id.is_read_only() && id.to_wire() > 0, "{id}");
        }
        for id in [0, 1 << 56, i64::MAX, i64::MIN, -1] {
            assert!(!SessionId::from_wire(id).is_read_only(), "{id:#x}");
        }
    }

    #[test]
    fn only_minus_one_matches_any_version() {
        assert!(Version::ANY.matches(5));
        assert!(Version::new(-7).matches(-7));
        assert!(!Version::new(-2).matches(0));
    }
}
