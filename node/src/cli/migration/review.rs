//! Checks and describes ZooKeeper's state before a member takes it over.
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use machine::FeatureLevel;
use node::config::{Config, RolloutStage, ZooKeeperConfig};
use zookeeper_data::convert::Requirements;
use zookeeper_data::{Mirror, Verification};

use crate::cli::output::print;

/// Prints what will differ for clients.
///
/// # Errors
/// The state cannot be converted.
pub(super) fn review(mirror: &Mirror, old: &ZooKeeperConfig, new: &Config) -> Result<()> {
    let of_state = mirror.review(requirements(old, new))?;
    let of_settings = [
        (old.is_on("localSessionsEnabled"), "local sessions are in no log, and will end"),
        (
            old.is_on("snapshot.trust.empty"),
            "`snapshot.trust.empty` is ignored: a missing snapshot is an error",
        ),
        (
            old.text("tickTime").is_some_and(|tick| tick.parse() != Ok(new.session.tick.as_millis())),
            "`tickTime` differs: returning clients may get other session timeouts",
        ),
        (
            new.zookeeper_passwords != RolloutStage::Send,
            "without `corral.zookeeperPasswords=send`, new sessions cannot return to ZooKeeper",
        ),
    ];
    let of_settings = of_settings.into_iter().filter_map(|(applies, text)| applies.then_some(text));
    for warning in of_state.iter().map(String::as_str).chain(of_settings) {
        print(format_args!("warning     {warning}"));
    }
    Ok(())
}

/// The settings of both ensembles that decide whether a state can be taken over.
pub(super) fn requirements(old: &ZooKeeperConfig, new: &Config) -> Requirements {
    Requirements { has_old_ttl_znodes: old.is_on("emulate353TTLNodes"), frame_bytes: new.clients.frame_bytes }
}

/// The key that lets other servers than a majority of the voters commit, if there is one.
pub(super) fn special_quorum_key<'a>(
    entries: impl Iterator<Item = (&'a str, &'a str)>,
    voters: &BTreeSet<u64>,
) -> Option<String> {
    let entries: BTreeMap<_, _> = entries.collect();
    let second_group = entries.keys().filter(|key| key.starts_with("group.")).nth(1);
    if let Some(key) = second_group.or(entries.keys().find(|key| **key == "oraclePath")) {
        return Some((*key).to_owned());
    }
    let weight = |key: &str| entries.get(key).map_or("1", |weight| weight.trim());
    let keys: Vec<String> = voters.iter().map(|id| format!("weight.{id}")).collect();
    let are_equal = keys.windows(2).all(|pair| weight(&pair[0]) == weight(&pair[1]));
    keys.iter().find(|key| !are_equal && weight(key) != "1").cloned()
}

/// Fails if the tree is known to differ from ZooKeeper's.
pub(super) fn check_digest(mirror: &Mirror, is_ignored: bool) -> Result<()> {
    match mirror.verification() {
        Verification::DiffersSince(zxid) if !is_ignored => bail!(
            "the tree differs from ZooKeeper's digest since {zxid}: data is missing, or its servers \
             differ from each other. --ignore-digest accepts this"
        ),
        _ => Ok(()),
    }
}

/// One line about the state.
pub(super) fn describe(mirror: &Mirror) -> String {
    let digest = match mirror.verification() {
        Verification::Unknown => "no digest to compare".to_owned(),
        Verification::EqualAt(zxid) => format!("digest equal at {zxid}"),
        Verification::DiffersSince(zxid) => format!("digest DIFFERS since {zxid}"),
    };
    let (znodes, sessions) = mirror.counts();
    format!("zxid {}, {znodes} znodes, {sessions} sessions, {digest}", mirror.last_zxid())
}

/// The level at which the new ensemble begins.
pub(super) fn feature_level(new: &Config) -> FeatureLevel {
    FeatureLevel::from_number(new.consensus.feature_levels.allowed).unwrap_or(FeatureLevel::NEWEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_group_of_equal_weights_is_a_majority() {
        for (lines, expected) in [
            ("tickTime=2000", None),
            ("group.1=1:2:3 weight.1=1", None),
            ("group.1=1:2:3 weight.1=2 weight.2=2 weight.3=2 weight.4=0", None),
            ("group.1=1:2:3 weight.1=3", Some("weight.1")),
            ("group.1=1:2 group.2=3", Some("group.2")),
            ("oraclePath=/oracle", Some("oraclePath")),
        ] {
            let entries = lines.split(' ').filter_map(|line| line.split_once('='));
            assert_eq!(special_quorum_key(entries, &[1, 2, 3].into()).as_deref(), expected, "{lines}");
        }
    }
}
