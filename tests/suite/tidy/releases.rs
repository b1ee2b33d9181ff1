//! Checks that the code has moved on after a release, as the checklist demands.

use proto::release::PREVIOUS_RELEASE;

use super::source::read;

/// An outdated constant would admit older peers, and let `make bless` rewrite released rules.
#[test]
fn changelog_begins_with_this_version_and_the_previous_release() {
    let changelog = read("CHANGELOG.md");
    let versions = changelog.lines().filter_map(|line| line.strip_prefix("## ")?.split(' ').next());
    assert_eq!(Vec::from_iter(versions.take(2)), [env!("CARGO_PKG_VERSION"), PREVIOUS_RELEASE.version]);
}
