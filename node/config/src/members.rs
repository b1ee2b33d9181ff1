//! Reads the members of the ensemble from the lines `server.N=…`, and this member's id from `myid`.
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use proto::MemberId;
use proto::server_line::{ServerLine, with_brackets};

use super::dynamic;
use super::error::{ConfigError, SettingLocation};
use super::host::HostEnvironment;
use super::settings::Settings;

/// The `server.N` lines of this file or of the dynamic configuration file.
pub(super) fn servers(
    settings: &mut Settings,
    host: &dyn HostEnvironment,
) -> Result<BTreeMap<MemberId, ServerLine>, ConfigError> {
    if let Some(file) = settings.text("dynamicConfigFile").map(PathBuf::from) {
        if let Some((_, property)) = settings.with_prefix("server.").next() {
            let message =
                format!("`{}` is not allowed here: `dynamicConfigFile` contains the members", property.key);
            return Err(ConfigError::at(&property.location, message));
        }
        let location = settings.location("dynamicConfigFile").clone();
        settings.add_defaults(dynamic::read(&file, &location, host)?);
    }

    let mut servers = BTreeMap::new();
    let mut used_addresses: BTreeMap<String, MemberId> = BTreeMap::new();
    for (number, property) in settings.with_prefix("server.") {
        let refuse =
            |message: String| ConfigError::at(&property.location, format!("server.{number}: {message}"));
        let id = match number.parse::<i64>() {
            Ok(id @ 0..) => MemberId::new(id.cast_unsigned()),
            _ => return Err(refuse(format!("the member id must be a number from 0 to {}", i64::MAX))),
        };
        let line = ServerLine::parse(&property.value).map_err(refuse)?;

        for address in line.addresses() {
            for port in [address.peer_port, address.election_port] {
                let host_and_port = format!("{}:{port}", with_brackets(&address.host));
                if let Some(other) = used_addresses.insert(host_and_port.clone(), id) {
                    return Err(refuse(format!("{host_and_port} is already used by server.{other}")));
                }
            }
        }
        servers.insert(id, line);
    }

    check_plain_majority(settings, &servers)?;
    Ok(servers)
}

/// The id of this member, from `myid`.
pub(super) fn member(
    servers: &BTreeMap<MemberId, ServerLine>,
    standalone: bool,
    data_dir: &Path,
    host: &dyn HostEnvironment,
) -> Result<MemberId, ConfigError> {
    let file = data_dir.join("myid");
    let text = match host.read(&file) {
        Ok(text) => text,
        Err(_) if standalone => return Ok(servers.keys().next().copied().unwrap_or_default()),
        Err(error) => {
            let message = format!(
                "cannot read the file ({error}): it must contain the number of this member's server line"
            );
            return Err(ConfigError::at(&SettingLocation::File(file), message));
        }
    };

    // ZooKeeper reads only the first line.
    let text = text.trim_start().lines().next().unwrap_or_default().trim();
    let id = text.parse().map(MemberId::new).map_err(|_| {
        ConfigError::at(&SettingLocation::File(file.clone()), format!("`{text}` is not a member id"))
    })?;

    if !standalone && !servers.contains_key(&id) {
        let known: Vec<String> = servers.keys().map(|id| format!("server.{id}")).collect();
        let message = format!("the member id is {id}, but the configured members are {}", known.join(", "));
        return Err(ConfigError::at(&SettingLocation::File(file), message));
    }
    Ok(id)
}

/// Validates `peerType`. As in ZooKeeper, the role in the member's `own` server line takes
/// precedence.
pub(super) fn check_peer_type(settings: &Settings, own: &ServerLine) -> Result<(), ConfigError> {
    let (role, consequence) =
        if own.observer { ("observer", "has no vote") } else { ("participant", "votes") };
    match settings.text("peerType").map(str::to_ascii_lowercase).as_deref() {
        None => {}
        Some(wanted) if wanted == role => {}
        Some(wanted @ ("participant" | "observer")) => {
            let text = format!(
                "`{wanted}` has no effect: by its server line this member {consequence}. To change that, \
                 give the line the role `:{wanted}` in the files of all members"
            );
            settings.warn("peerType", &text);
        }
        Some(_) => return Err(settings.invalid("peerType", "must be `participant` or `observer`")),
    }
    Ok(())
}

/// Accepts groups and weights only if they describe a plain majority of the voters.
fn check_plain_majority(
    settings: &Settings,
    servers: &BTreeMap<MemberId, ServerLine>,
) -> Result<(), ConfigError> {
    let voters: BTreeSet<u64> =
        servers.iter().filter(|(_, line)| !line.observer).map(|(id, _)| id.get()).collect();
    let is_observer = |id: &u64| servers.get(&MemberId::new(*id)).is_some_and(|line| line.observer);
    for (number, (name, group)) in settings.with_prefix("group.").enumerate() {
        let members = group.value.split(':').filter_map(|id| id.trim().parse().ok());
        let is_first_group = number == 0;
        let grouped_voters: BTreeSet<u64> = members.filter(|id| !is_observer(id)).collect();
        if !is_first_group || grouped_voters != voters {
            let requirement =
                "must name all voters, in the only group: hierarchical quorums are not supported";
            return Err(settings.invalid(&format!("group.{name}"), requirement));
        }
    }

    let keys: Vec<String> = voters.iter().map(|id| format!("weight.{id}")).collect();
    let weights: BTreeSet<&str> = keys.iter().map(|key| settings.text(key).unwrap_or("1")).collect();
    let unusual = keys.iter().find(|key| settings.text(key).is_some_and(|weight| weight != "1"));
    let is_plain = weights.len() <= 1 && !weights.contains("0");
    if !is_plain && let Some(key) = unusual {
        return Err(settings.invalid(key, "must be equal for all voters, and not 0: each has one vote"));
    }
    Ok(())
}
