//! Finds what would change for clients once a member has taken over ZooKeeper's state.
//!
//! A review compares ZooKeeper's side (`old`) with the member's configuration (`new`). Each
//! difference is a [`Finding`], which the operator sees before a switch or during an import.
//!
//! * [`review_state`] looks at the tree and the sessions, in the member's copy (the *mirror*).
//! * [`review_settings`] compares limits, features and authentication (`logins`, `sasl`).
//! * [`review_files`] compares the spelling of keys, and the key stores (`tls`).
//! * [`review_start`] tries the member's own files and ports (`start`).
//!
//! The end of the file has the other things that a live migration and an import share: two
//! conditions that stop either ([`special_quorum_key`], [`check_digest`]), and two facts about the
//! new ensemble ([`describe`], [`feature_level`]).
pub(super) mod finding;
mod logins;
mod sasl;
mod settings;
mod start;
mod tls;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use finding::{Finding, FindingKind, advise_setting};
use machine::{EntryFlags, FeatureLevel};
use node_config::{Config, LenientSetting, RolloutStage, ZooKeeperConfig};
use node_security::auth::TicketChecker;
use proto::MemberId;
use settings::{Settings, is_on, number};
pub(super) use start::review_start;
use zookeeper_data::convert::Requirements;
use zookeeper_data::{Mirror, Verification};

/// The highest value of `jute.maxbuffer` that a member honors.
const FRAME_BYTES_MAX: u128 = proto::limits::PEER_MESSAGE_BYTES_MAX as u128 / 2;

/// ZooKeeper's default for `jute.maxbuffer`.
const DEFAULT_FRAME_BYTES: u128 = 0xf_ffff;

/// Reviews the tree and the sessions.
///
/// # Errors
/// The state cannot be converted.
pub(super) fn review_state(mirror: &Mirror, old: &ZooKeeperConfig, new: &Config) -> Result<Vec<Finding>> {
    let notes = mirror.review(requirements(old, new))?.into_iter().map(|text| FindingKind::Note.with(text));

    let bytes = mirror.state_bytes_min();
    let memory = new.consensus.state_bytes_max.filter(|max| bytes > *max).map(|max| {
        FindingKind::Change.with(format!(
            "the znodes need {} MiB, and writes that add data fail above {} MiB: add memory, or raise \
             `corral.memoryMaxMiB`",
            bytes.div_ceil(1 << 20),
            max >> 20
        ))
    });

    // For each scheme: whether the member offers it, and the advice if ACLs need it.
    let logins = [
        (
            "sasl",
            new.auth.sasl.is_some(),
            "no client can log in by SASL: give Corral the JAAS file of ZooKeeper",
        ),
        (
            "x509",
            new.tls.is_some(),
            "no client can show a certificate: set `secureClientPort` and its stores",
        ),
    ];
    let missing =
        logins.into_iter().filter(|(scheme, is_offered, _)| !is_offered && mirror.uses_scheme(scheme));
    let logins = missing
        .map(|(scheme, _, text)| FindingKind::Change.with(format!("ACLs name `{scheme}`, but {text}")));

    let kerberos = new.auth.sasl.as_ref().and_then(|sasl| TicketChecker::find_service(sasl).err());
    let kerberos = kerberos
        .map(|error| FindingKind::Change.with(format!("no client can log in by Kerberos: {error:#}")));

    Ok(notes.chain(memory).chain(logins).chain(kerberos).collect())
}

/// Compares the settings of a ZooKeeper server with those of a member.
pub(super) fn review_settings(old: &BTreeMap<&str, &str>, new: &Config) -> Vec<Finding> {
    [
        review_limits(old, new),
        review_features(old, new),
        logins::review_logins(old, &new.auth),
        sasl::review_sasl(old, new),
        note_differences(old, new),
    ]
    .concat()
}

/// Finds other session timeouts than ZooKeeper's, and lower limits. The defaults are ZooKeeper's.
fn review_limits(old: &Settings, new: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();

    let tick = number(old, "tickTime").unwrap_or(3_000);
    for (key, default_ticks, own) in [
        ("minSessionTimeout", 2, new.session.timeout_min),
        ("maxSessionTimeout", 20, new.session.timeout_max),
    ] {
        let bound = number(old, key).unwrap_or(default_ticks * tick);
        if bound != own.as_millis() {
            findings.push(advise_setting(key, &bound, "returning clients may get other session timeouts"));
        }
    }

    // For both limits on connections, 0 means none.
    let per_address = number(old, "maxClientCnxns").unwrap_or(60);
    let own = new.clients.per_address as u128;
    if own != 0 && (per_address == 0 || per_address > own) {
        findings.push(advise_setting("maxClientCnxns", &per_address, "some clients may be turned away"));
    }
    let total = number(old, "maxCnxns").unwrap_or(0);
    if new.clients.total != 0 && (total == 0 || total > new.clients.total as u128) {
        findings.push(advise_setting("maxCnxns", &total, "some clients may be turned away"));
    }

    let bytes = number(old, "jute.maxbuffer").unwrap_or(DEFAULT_FRAME_BYTES);
    if bytes.min(FRAME_BYTES_MAX) > new.clients.frame_bytes as u128 {
        findings.push(advise_setting("jute.maxbuffer", &bytes, "large writes will fail"));
    }
    findings
}

/// Finds the features that only one of the two sides has turned on.
fn review_features(old: &Settings, new: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();

    let has = |flag| new.consensus.entry_flags.contains(flag);
    if has(EntryFlags::QUOTA_ENFORCED) && !is_on(old, "enforceQuota") {
        findings.push(advise_setting("enforceQuota", &false, "writes beyond a quota will fail"));
    }

    let mut words = old.get("4lw.commands.whitelist").copied().unwrap_or_default().split(',').map(str::trim);
    let lacks_word = words.any(|word| !word.is_empty() && !new.four_letter_words.allows(word));
    for (key, is_missing, consequence) in [
        ("4lw.commands.whitelist", lacks_word, "probes and monitors will get no answer"),
        ("skipACL", is_on(old, "skipACL") && !new.auth.skip_acl, "ACLs will be enforced"),
        (
            "secureClientPort",
            number(old, "secureClientPort").is_some() && new.tls.is_none(),
            "TLS clients need it",
        ),
        (
            "readonlymode.enabled",
            is_on(old, "readonlymode.enabled") && !new.read_only_mode,
            "read-only clients need it",
        ),
        (
            "clientPort",
            number(old, "clientPort").is_some() && new.client_listen.is_none(),
            "clients without TLS need it",
        ),
        (
            "client.portUnification",
            is_on(old, "client.portUnification") && !new.tls.as_ref().is_some_and(|tls| tls.unified),
            "TLS clients use the plain port",
        ),
        (
            "extendedTypesEnabled",
            is_on(old, "extendedTypesEnabled") && has(EntryFlags::EXTENDED_TYPES_DISABLED),
            "TTL znodes cannot be created",
        ),
    ] {
        if is_missing && let Some(value) = old.get(key) {
            findings.push(advise_setting(key, value, consequence));
        }
    }
    findings
}

/// Notes the differences that do not block a switch.
fn note_differences(old: &Settings, new: &Config) -> Vec<Finding> {
    let bytes = number(old, "jute.maxbuffer").unwrap_or(DEFAULT_FRAME_BYTES);
    let notes = [
        (bytes > FRAME_BYTES_MAX, "requests above 32 MiB will fail, whatever `jute.maxbuffer` allows"),
        (is_on(old, "localSessionsEnabled"), "local sessions are in no log, and will end"),
        (
            is_on(old, "snapshot.trust.empty"),
            "`snapshot.trust.empty` is ignored: a missing snapshot is an error",
        ),
        (
            new.consensus.servers.0.values().any(|line| line.observer),
            "unlike in ZooKeeper, the leader connects to each observer: let the voters reach its peer port",
        ),
        (
            new.zookeeper_passwords != RolloutStage::Send,
            "without `corral.zookeeperPasswords=send`, new sessions cannot return to ZooKeeper",
        ),
    ];
    notes.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| FindingKind::Note.with(text)).collect()
}

/// Compares the files of a ZooKeeper server with those of a member: misspelled settings that only
/// Corral would accept, and key stores.
pub(super) fn review_files(old: &ZooKeeperConfig, new: &Config) -> Vec<Finding> {
    let settings = old.effective();

    // A *lenient* setting is one that Corral honors, but that ZooKeeper ignores as it is written.
    // It matters unless ZooKeeper gets the same value in another way.
    let shared = old.ignored_lines_in(new);
    let lenient = new.lenient.iter().chain(&shared).filter(|setting| !setting.key.starts_with("corral."));
    let ignored =
        lenient.filter(|setting| settings.get(setting.key.as_str()) != Some(&setting.value.0.as_str()));
    let spellings = ignored.map(|LenientSetting { key, reason, .. }| {
        FindingKind::Change.with(format!(
            "`{key}` will take effect, although ZooKeeper ignores it ({reason}): remove it, or correct it \
             for both"
        ))
    });

    let own = &new.consensus;
    let address = own.servers.listed_address(own.member);
    let host = address.as_ref().and_then(|address| address.rsplit_once(':')).map_or("", |(host, _)| host);
    let passwords = new.auth.sasl.as_ref().filter(|sasl| !sasl.users.is_empty()).map(|_| {
        FindingKind::Note.with(
            "ZooKeeper uses the passwords that its JAAS file had at its start: a later edit takes effect \
             with the switch",
        )
    });
    let monitoring = old
        .java_monitoring()
        .iter()
        .map(|note| FindingKind::Note.with(format!("`{}`: {}", note.key, note.text)));

    spellings
        .chain(monitoring)
        .chain(passwords)
        .chain(new.tls.iter().flat_map(|tls| tls::review_tls(&settings, tls, host)))
        .collect()
}

/// The settings of both ensembles that decide whether a state can be taken over.
fn requirements(old: &ZooKeeperConfig, new: &Config) -> Requirements {
    Requirements { has_old_ttl_znodes: old.is_on("emulate353TTLNodes"), frame_bytes: new.clients.frame_bytes }
}

/// The key that makes ZooKeeper's quorum anything but a plain majority of the voters, if there is
/// one.
pub(super) fn special_quorum_key<'a>(
    entries: impl Iterator<Item = (&'a str, &'a str)>,
    voters: &BTreeSet<MemberId>,
) -> Option<String> {
    let entries: BTreeMap<_, _> = entries.collect();

    // Hierarchical groups, or an oracle.
    let second_group = entries.keys().filter(|key| key.starts_with("group.")).nth(1);
    if let Some(key) = second_group.or(entries.keys().find(|key| **key == "oraclePath")) {
        return Some((*key).to_owned());
    }

    // Unequal weights.
    let weight = |key: &str| entries.get(key).map_or("1", |weight| weight.trim());
    let keys: Vec<String> = voters.iter().map(|id| format!("weight.{id}")).collect();
    let are_equal = keys.windows(2).all(|pair| weight(&pair[0]) == weight(&pair[1]));
    keys.iter().find(|key| !are_equal && weight(key) != "1").cloned()
}

/// Fails if the tree is known to differ from ZooKeeper's.
pub(super) fn check_digest(mirror: &Mirror, is_ignored: bool) -> Result<()> {
    match mirror.verification() {
        Verification::DiffersSince(zxid) if !is_ignored && mirror.depends_on_charset() => bail!(
            "the tree differs from ZooKeeper's digest since {zxid}. Some names of znodes are not \
             ASCII, so the likely cause is that its servers use another charset than UTF-8, ASCII or \
             ISO 8859-1. Otherwise data is missing. --ignore-digest accepts both"
        ),
        Verification::DiffersSince(zxid) if !is_ignored => bail!(
            "the tree differs from ZooKeeper's digest since {zxid}: data is missing, or its servers \
             differ from each other. --ignore-digest accepts this"
        ),
        _ => Ok(()),
    }
}

/// Describes the state in one line.
pub(super) fn describe(mirror: &Mirror) -> String {
    let digest = match mirror.verification() {
        Verification::Unknown => "no digest to compare".to_owned(),
        Verification::EqualAt(zxid) => format!("digest equal at {zxid}"),
        Verification::DiffersSince(zxid) => format!("digest DIFFERS since {zxid}"),
    };
    let (znodes, sessions) = mirror.counts();
    format!("zxid {}, {znodes} znodes, {sessions} sessions, {digest}", mirror.last_zxid())
}

/// The feature level at which the new ensemble begins.
pub(super) fn feature_level(new: &Config) -> FeatureLevel {
    FeatureLevel::from_number(new.consensus.feature_levels.allowed).unwrap_or(FeatureLevel::NEWEST)
}

#[cfg(test)]
mod tests {
    use node_config::{LocalHost, load};

    use super::*;

    #[test]
    fn only_settings_that_clients_would_notice_are_to_be_changed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("zoo.cfg");
        let lines = "clientPort=2181\ntickTime=2000\ncorral.zookeeperPasswords=send";
        std::fs::write(&file, format!("dataDir={}\n{lines}", directory.path().display())).unwrap();
        let new = load(&file, &LocalHost).unwrap().config;

        for (lines, expected) in [
            ("", ""),
            ("minSessionTimeout=-1 maxSessionTimeout=40000 maxClientCnxns=10 jute.maxbuffer=1000", ""),
            ("tickTime=1000 minSessionTimeout=4000 maxSessionTimeout=40000", ""),
            ("tickTime=3000", "minSessionTimeout=6000 maxSessionTimeout=60000"),
            ("maxClientCnxns=0 jute.maxbuffer=4000000", "maxClientCnxns=0 jute.maxbuffer=4000000"),
            ("jute.maxbuffer=100000000", "jute.maxbuffer=100000000 jute.maxbuffer"),
            ("4lw.commands.whitelist=srvr,", ""),
            ("4lw.commands.whitelist=srvr,ruok", "4lw.commands.whitelist=srvr,ruok"),
            ("4lw.commands.whitelist=*", "4lw.commands.whitelist=*"),
            ("skipACL=true jute.maxbuffer=0x400000", "jute.maxbuffer=4194304"),
            ("enforce.auth.enabled=true enforce.auth.schemes=ip", "enforce.auth.schemes=ip"),
            (
                "DigestAuthenticationProvider.digestAlg=SHA-256",
                "DigestAuthenticationProvider.digestAlg=SHA-256",
            ),
            ("skipACL=yes secureClientPort=2281", "skipACL=yes secureClientPort=2281"),
        ] {
            let lines = ["tickTime=2000"].into_iter().chain(lines.split(' '));
            let old: BTreeMap<_, _> = lines.filter_map(|line| line.split_once('=')).collect();
            let findings = review_settings(&old, &new);
            let settings: Vec<_> =
                findings.iter().filter_map(|finding| finding.text.split('`').nth(1)).collect();
            assert_eq!(settings.join(" "), expected, "{old:?}");
        }
    }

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
            assert_eq!(
                special_quorum_key(entries, &[1, 2, 3].map(MemberId::new).into()).as_deref(),
                expected,
                "{lines}"
            );
        }
    }
}
