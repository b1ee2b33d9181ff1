//! Checks and describes ZooKeeper's state before a member takes it over.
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
    let has_old_ttl_znodes = old.is_on("emulate353TTLNodes");
    let of_state =
        mirror.review(Requirements { has_old_ttl_znodes, frame_bytes: new.clients.frame_bytes })?;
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
