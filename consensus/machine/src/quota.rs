//! Parses and formats the znodes that define a quota (`proto/protocol.md`, "Quotas").
//!
//! A quota on `/a`, its *subject*, consists of two znodes with a text like `count=4,bytes=5`:
//!
//! * `/zookeeper/quota/a/zookeeper_limits` contains the limits, which a client writes;
//! * `/zookeeper/quota/a/zookeeper_stats` contains the usage, which the servers maintain.

use std::fmt::Write as _;

use proto::limits::QUOTA_TEXT_BYTES_MAX;

/// The root of all quota znodes. Below it, the path of a quota is repeated.
pub const QUOTAS: &str = "/zookeeper/quota";
const LIMITS: &str = "/zookeeper_limits";
const STATS: &str = "/zookeeper_stats";

const COUNT_HARD_LIMIT: &str = "countHardLimit";
const BYTE_HARD_LIMIT: &str = "byteHardLimit";

/// The path whose limits the znode at `path` contains, if any. The root cannot have a quota:
/// ZooKeeper claims to ignore one, but its servers crash on it. Reserved znodes cannot have one
/// either, because updating the usage would change it again.
pub(crate) fn limits_subject(path: &str) -> Option<&str> {
    subject(path, LIMITS)
}

/// The path whose usage the znode at `path` contains, if any.
pub(crate) fn stats_subject(path: &str) -> Option<&str> {
    subject(path, STATS)
}

/// The znode with the limits of a path.
pub(crate) fn limits_path(quota_path: &str) -> String {
    [QUOTAS, quota_path, LIMITS].concat()
}

/// The znode with the usage of a path.
pub(crate) fn stats_path(quota_path: &str) -> String {
    [QUOTAS, quota_path, STATS].concat()
}

/// Whether a path is never counted for a quota.
pub(crate) fn is_uncounted(path: &str) -> bool {
    path.strip_prefix("/zookeeper").is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether this data, written to `path`, would look like a quota and limit less than it says.
pub(crate) fn is_mistyped(path: &str, data: Option<&[u8]>) -> bool {
    let Some(rest) = path.strip_prefix(QUOTAS).filter(|rest| rest.starts_with('/')) else { return false };
    if !rest.ends_with(LIMITS) {
        return rest == STATS;
    }

    let is_known = |(name, _): &(String, i64)| [COUNT_HARD_LIMIT, BYTE_HARD_LIMIT].contains(&name.as_str());
    let is_readable = StatsTrack::parse(data).is_some_and(|track| track.others.iter().all(is_known));
    !is_readable || limits_subject(path).is_none()
}

fn subject<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    let quota_path = path.strip_prefix(QUOTAS)?.strip_suffix(name)?;
    (quota_path.starts_with('/') && !is_uncounted(quota_path)).then_some(quota_path)
}

/// The value of a missing number. As a limit, it means unlimited.
const MISSING: i64 = -1;

/// The numbers of a limits or usage znode, by name. ZooKeeper's class has the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StatsTrack {
    pub(crate) count: i64,
    pub(crate) bytes: i64,
    /// Numbers with other names, which ZooKeeper before 3.7 does not know.
    others: Vec<(String, i64)>,
}

impl StatsTrack {
    /// A usage.
    pub(crate) fn usage(count: i64, bytes: i64) -> Self {
        Self { count, bytes, others: Vec::new() }
    }

    /// Parses a usage znode; `None` if it is invalid or incomplete.
    pub(crate) fn parse_usage(data: Option<&[u8]>) -> Option<Self> {
        Self::parse(data).filter(Self::is_complete)
    }

    /// Whether both numbers of a usage are present.
    pub(crate) fn is_complete(&self) -> bool {
        self.count != MISSING && self.bytes != MISSING
    }

    /// Parses a limits or usage znode; `None` if it is invalid. ZooKeeper then answers writes
    /// below the quota with "marshalling error", or crashes. Here such a quota has no limits, and
    /// its usage is recounted.
    pub(crate) fn parse(data: Option<&[u8]>) -> Option<Self> {
        let mut track = Self { count: MISSING, bytes: MISSING, others: Vec::new() };
        let data = data.filter(|data| data.len() <= QUOTA_TEXT_BYTES_MAX)?;
        let text = std::str::from_utf8(data).ok()?;

        for pair in text.trim().split([',', ';']).filter(|pair| !pair.is_empty()) {
            let mut parts = pair.split('=');
            let name = parts.next()?;
            let number = parts.next()?;
            let number = if number.is_empty() { MISSING } else { number.parse().ok()? };
            match name {
                "count" => track.count = number,
                "bytes" => track.bytes = number,
                _ => match track.others.iter_mut().find(|(known, _)| known == name) {
                    Some((_, known)) => *known = number,
                    None => track.others.push((name.to_owned(), number)),
                },
            }
        }

        Some(track)
    }

    /// Formats the text of the znode. The extra `=` makes parsers of ZooKeeper before 3.7 ignore
    /// the rest.
    pub(crate) fn to_text(&self) -> String {
        let mut text = format!("count={},bytes={}", self.count, self.bytes);
        if !self.others.is_empty() {
            let mut others: Vec<_> = self.others.iter().collect();
            others.sort();
            text.push('=');
            for (name, number) in others {
                // Writing to a `String` cannot fail.
                let _ = write!(text, ";{name}={number}");
            }
        }
        text
    }

    fn other(&self, name: &str) -> Option<i64> {
        self.others.iter().find(|(known, _)| known == name).map(|(_, number)| *number)
    }
}

/// One limit of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaLimit {
    /// The largest allowed value.
    pub max: i64,
    /// Whether a larger value is rejected, if quotas are enforced, or only reported.
    pub hard: bool,
}

/// The limits of a quota. If there is a hard limit, the soft one is ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLimits {
    /// Limit for the number of znodes, including the one that has the quota.
    pub count: Option<QuotaLimit>,
    /// Limit for the bytes of their data.
    pub bytes: Option<QuotaLimit>,
}

impl QuotaLimits {
    /// Parses a limits znode. Invalid text means no limits.
    pub fn parse(data: Option<&[u8]>) -> Self {
        let Some(track) = StatsTrack::parse(data) else { return Self::default() };
        let limit = |hard: &str, soft: i64| {
            let hard = track.other(hard).filter(|max| *max > -1).map(|max| QuotaLimit { max, hard: true });
            hard.or_else(|| (soft > -1).then_some(QuotaLimit { max: soft, hard: false }))
        };
        Self { count: limit(COUNT_HARD_LIMIT, track.count), bytes: limit(BYTE_HARD_LIMIT, track.bytes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_znodes_mirror_the_path() {
        assert_eq!(limits_subject("/zookeeper/quota/a/b/zookeeper_limits"), Some("/a/b"));
        assert_eq!(stats_subject("/zookeeper/quota/a/b/zookeeper_stats"), Some("/a/b"));
        assert_eq!((limits_path("/a"), stats_path("/a")), {
            let at = |name| format!("/zookeeper/quota/a/zookeeper_{name}");
            (at("limits"), at("stats"))
        });
        for path in [
            "/zookeeper/quota/zookeeper_limits",
            "/zookeeper/quota/zookeeper/zookeeper_limits",
            "/zookeeper/quota/zookeeper/quota/zookeeper_limits",
            "/zookeeper/quotas/a/zookeeper_limits",
            "/zookeeper/quota/a/b",
            "/a/zookeeper_limits",
            "/",
        ] {
            assert_eq!(limits_subject(path), None, "{path}");
        }
    }

    #[track_caller]
    fn check(text: &str, written: Option<&str>) {
        let track = StatsTrack::parse(Some(text.as_bytes()));
        assert_eq!(track.map(|track| track.to_text()).as_deref(), written, "{text:?}");
    }

    #[test]
    fn text_has_zookeepers_format() {
        check("", Some("count=-1,bytes=-1"));
        check("count=4,bytes=5", Some("count=4,bytes=5"));
        check("bytes=5;;count=4", Some("count=4,bytes=5"));
        check("count=4,bytes=5=;countHardLimit=10;byteHardLimit=11", {
            Some("count=4,bytes=5=;byteHardLimit=11;countHardLimit=10")
        });
        check("count=,bytes==7", Some("count=-1,bytes=-1"));
        check("count=1,count=2,x=3,x=4\n", Some("count=2,bytes=-1=;x=4"));
        for text in ["count", "count=1,bytes", "count=x", "count=1,bytes=99999999999999999999", "count= 1"] {
            check(text, None);
        }
        assert_eq!(StatsTrack::parse(None), None);
        assert_eq!(StatsTrack::parse_usage(Some(b"count=5,x=3")), None);
        assert_eq!(StatsTrack::parse_usage(Some(b"bytes=6,count=5")), Some(StatsTrack::usage(5, 6)));
        assert_eq!(StatsTrack::parse(Some(b"\xff")), None);
        assert_eq!(StatsTrack::parse(Some(&[b'='; QUOTA_TEXT_BYTES_MAX + 1])), None);
    }

    #[test]
    fn hard_limit_overrides_soft_one() {
        let limits = |text: &str| {
            let QuotaLimits { count, bytes } = QuotaLimits::parse(Some(text.as_bytes()));
            (count.map(|limit| (limit.max, limit.hard)), bytes.map(|limit| (limit.max, limit.hard)))
        };
        assert_eq!(limits("count=4,bytes=-1"), (Some((4, false)), None));
        assert_eq!(limits("count=4,bytes=5=;countHardLimit=9"), (Some((9, true)), Some((5, false))));
        assert_eq!(limits("count=-1,bytes=-1=;byteHardLimit=0"), (None, Some((0, true))));
        assert_eq!(limits("nonsense=x"), (None, None));
    }
}
