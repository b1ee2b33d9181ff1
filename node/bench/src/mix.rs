//! Defines request types and weighted mixes of them.

use std::fmt;
use std::str::FromStr;

use rand::Rng;
use rand::RngExt as _;

/// A type of request, or of another measured event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SampleKind {
    /// `getData`
    Get,
    /// `setData`
    Set,
    /// `create` of a new znode
    Create,
    /// `delete` of a znode that the same client has created
    Delete,
    /// `exists`
    Exists,
    /// `getData` with a watch
    Watch,
    /// `getChildren` with a hundred children
    Children,
    /// `multi` with five `setData`
    Multi,
    /// `sync`
    Sync,
    /// TCP connection, connect request and response
    Open,
    /// `closeSession`
    Close,
    /// Watch event, measured from the request that caused it
    WatchEvent,
    /// Last watch event of a change
    LastWatchEvent,
}

impl SampleKind {
    /// The number of types.
    pub const COUNT: usize = 13;

    /// All types, in the order of their values.
    pub const ALL: [Self; Self::COUNT] = [
        Self::Get,
        Self::Set,
        Self::Create,
        Self::Delete,
        Self::Exists,
        Self::Watch,
        Self::Children,
        Self::Multi,
        Self::Sync,
        Self::Open,
        Self::Close,
        Self::WatchEvent,
        Self::LastWatchEvent,
    ];

    /// Returns the name on the command line and in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Create => "create",
            Self::Delete => "delete",
            Self::Exists => "exists",
            Self::Watch => "watch",
            Self::Children => "children",
            Self::Multi => "multi",
            Self::Sync => "sync",
            Self::Open => "open",
            Self::Close => "close",
            Self::WatchEvent => "told",
            Self::LastWatchEvent => "last told",
        }
    }

    /// Whether the type can be part of a mix.
    const fn can_be_in_mix(self) -> bool {
        !matches!(self, Self::Open | Self::Close | Self::WatchEvent | Self::LastWatchEvent)
    }
}

/// Request types with their weights. No weight is zero.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mix {
    parts: Vec<(SampleKind, u32)>,
    sum: u32,
}

impl Mix {
    /// Creates a mix with these weights.
    pub fn new(parts: &[(SampleKind, u32)]) -> Self {
        Self { parts: parts.to_vec(), sum: parts.iter().map(|(_, weight)| weight).sum() }
    }

    /// Chooses the type of the next request.
    pub fn draw(&self, rng: &mut impl Rng) -> SampleKind {
        let mut offset = rng.random_range(0..self.sum);
        for (kind, weight) in &self.parts {
            match offset.checked_sub(*weight) {
                Some(rest) => offset = rest,
                None => return *kind,
            }
        }
        self.parts[0].0
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> =
            self.parts.iter().map(|(kind, weight)| format!("{}={weight}", kind.name())).collect();
        f.write_str(&parts.join(","))
    }
}

/// Why a text is not a valid mix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MixError {
    /// A part is not `kind=weight`.
    #[error("`{0}` is not of the form `kind=weight`, with a weight from 1 to 1000000")]
    InvalidPart(String),
    /// Unknown request type.
    #[error(
        "unknown request type `{0}`; use get, set, create, delete, exists, watch, children, multi or sync"
    )]
    UnknownKind(String),
}

impl FromStr for Mix {
    type Err = MixError;

    fn from_str(text: &str) -> Result<Self, MixError> {
        let part = |part: &str| {
            let invalid = || MixError::InvalidPart(part.to_owned());
            let (name, weight) = part.split_once('=').ok_or_else(invalid)?;
            let weight = weight.parse().ok().filter(|weight| (1..=1_000_000).contains(weight));
            let kind = SampleKind::ALL.into_iter().find(|kind| kind.can_be_in_mix() && kind.name() == name);
            Ok((kind.ok_or_else(|| MixError::UnknownKind(name.to_owned()))?, weight.ok_or_else(invalid)?))
        };

        text.split(',').map(part).collect::<Result<Vec<_>, _>>().map(|parts| Self::new(&parts))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    #[test]
    fn mix_is_parsed_from_its_own_format() {
        let mix: Mix = "get=90,set=10".parse().expect("a mix");
        assert_eq!(mix, Mix::new(&[(SampleKind::Get, 90), (SampleKind::Set, 10)]));
        assert_eq!(mix.to_string(), "get=90,set=10");
        assert_eq!("get".parse::<Mix>(), Err(MixError::InvalidPart("get".into())));
        assert_eq!("get=0".parse::<Mix>(), Err(MixError::InvalidPart("get=0".into())));
        assert_eq!("told=1".parse::<Mix>(), Err(MixError::UnknownKind("told".into())));
    }

    #[test]
    fn request_frequency_follows_the_weights() {
        let mix = Mix::new(&[(SampleKind::Get, 3), (SampleKind::Set, 1)]);
        let mut rng = SmallRng::seed_from_u64(1);
        let gets = (0..10_000).filter(|_| mix.draw(&mut rng) == SampleKind::Get).count();
        assert!((7_300..7_700).contains(&gets), "{gets}");
    }
}
