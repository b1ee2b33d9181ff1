//! Names the previous release, which is the oldest one that a member accepts as a peer.
//!
//! The release checklist in `docs/internals/building.md` moves it forward, and `tests/suite/tidy`
//! fails if that was forgotten.

/// A published version of Corral.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// Its version number.
    pub version: &'static str,
    /// The time of its commit, in the form that development versions have.
    pub commit_time: u64,
    /// The newest feature level that it supports. The rules up to this level never change.
    pub feature_level: u32,
}

/// The newest release before this build.
pub const PREVIOUS_RELEASE: Release =
    Release { version: "0.1.0", commit_time: 20270109233203, feature_level: 4 };

impl Release {
    /// Whether this release is newer than a build with `version`, such as `0.1.0` or
    /// `0.1.0-dev.20270130120000.g1a2b3c4d`. A build that reports no version is older than any.
    pub fn is_newer_than(&self, version: &str) -> bool {
        let (number, suffix) = version.split_once("-dev.").unwrap_or((version, ""));

        // The time is 0 if the commit is unknown, and the number alone must decide then.
        let time = suffix.split('.').next().and_then(|time| time.parse().ok()).filter(|time| *time != 0);
        (parse_number(number), time.unwrap_or(u64::MAX)) < (parse_number(self.version), self.commit_time)
    }
}

fn parse_number(number: &str) -> Vec<u32> {
    number.split('.').map_while(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_number_and_then_by_commit_time() {
        let release = Release { version: "0.9.1", commit_time: 20270601120000, feature_level: 0 };
        for (version, is_older) in [
            ("", true),
            ("0.1.0", true),
            ("0.9.0", true),
            ("0.9.0-dev.0.unknown", true),
            ("0.9.0-dev.20280101000000.g1a2b3c4d", true),
            ("0.9.1-dev.20270601115959.g1a2b3c4d.dirty", true),
            ("0.9.1-dev.20270601120000.g1a2b3c4d", false),
            ("0.9.1-dev.0.unknown", false),
            ("0.9.1", false),
            ("0.10.0", false),
            ("1.0.0-dev.20270101000000.g1a2b3c4d", false),
        ] {
            assert_eq!(release.is_newer_than(version), is_older, "{version}");
        }
    }
}
