//! Builds the configuration of a container from its environment variables.
//!
//! Corral's image can replace ZooKeeper's official image, Bitnami's or Confluent's, so it reads the
//! variables and the mounts of all three:
//!
//! 1. A mounted `zoo.cfg` takes precedence over the variables.
//! 2. Otherwise `official`, `bitnami` and `confluent` turn the variables into the lines of a
//!    `zoo.cfg`. For example, `ZOO_TICK_TIME=1000` becomes `tickTime=1000`. The mounted volumes
//!    decide where the data goes.
//! 3. `variables` and `leftovers` report the variables and mounts that have had no effect.
//!
//! Outside a container, [`installed_file`] finds the `zoo.cfg` of a package instead.

mod bitnami;
mod confluent;
mod leftovers;
mod official;
#[cfg(test)]
mod tests;
mod variables;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use variables::ContainerVariables;

use super::java_flags::JavaFlags;
use super::{ConfigError, HostEnvironment, LoadedConfig, Note, NoteKind, ZooKeeperConfig, load_text};
use crate::error::read_error;

/// Where other images read a mounted `zoo.cfg`.
const OTHER_FILES: [&str; 2] = ["/opt/bitnami/zookeeper/conf/zoo.cfg", "/opt/zookeeper-3.4.13/conf/zoo.cfg"];

/// The file name that messages use for the configuration generated from the variables.
const GENERATED_FILE: &str = "zoo.cfg from the environment";

/// The warning for a start with neither a file nor a variable.
const NO_CONFIGURATION: &str = "no configuration found: running a standalone server on all interfaces, \
                                with its data in the default `dataDir`. To change that, use `corral \
                                serve ZOO_CFG`";

/// The link to ZooKeeper's configuration, which Corral's package creates if it finds one.
pub const ZOOKEEPER_LINK: &str = "/etc/corral/zookeeper";

/// Where packages install their `zoo.cfg`.
const INSTALLED_FILES: [&str; 3] =
    ["/etc/corral/zookeeper/zoo.cfg", "/etc/corral/zoo.cfg", "/etc/zookeeper/conf/zoo.cfg"];

/// `dataDir` and `dataLogDir` of the images of Bitnami, Confluent and wurstmeister.
const OTHER_DIRS: [[&str; 2]; 3] = [
    ["/bitnami/zookeeper/data"; 2],
    ["/var/lib/zookeeper/data", "/var/lib/zookeeper/log"],
    ["/opt/zookeeper-3.4.13/data"; 2],
];

/// Reads a container's configuration from a mounted `zoo.cfg`, or else from the environment. The
/// generated text is not written to a file, because the next start would prefer that file to the
/// variables.
///
/// # Errors
/// Names the variable, or the file and line, of an invalid or unreadable setting.
pub fn load(host: &dyn HostEnvironment) -> Result<LoadedConfig, ConfigError> {
    let variables = ContainerVariables::of(host);
    bitnami::check_protection(&variables)?;
    if let Some((file, text)) = mounted_file(&variables, host)? {
        return load_text(&text, &file, JavaFlags::read(&file, host)?, host);
    }

    let text = zoo_cfg(&variables, host)?;
    let flags = JavaFlags::read(&own_file(&variables), host)?;
    let mut loaded = load_text(&text, Path::new(GENERATED_FILE), flags, host)?;
    if loaded.config.standalone
        && let Some(name) = variables.unread_servers()
    {
        return Err(ConfigError::general(format!(
            "{name} is not supported, and this member would run as a standalone server: name the \
             members in ZOO_SERVERS"
        )));
    }

    if !variables.has_effect() {
        loaded.notes.push(Note::new(NoteKind::Warning, "zoo.cfg", NO_CONFIGURATION));
    }
    loaded.notes.extend(variables.unread()?);
    loaded.notes.extend(leftovers::review(&variables, &loaded.config, host)?);
    loaded.config.file = None;
    Ok(loaded)
}

/// Reads the configuration as the ZooKeeper server that this container replaces would have read it.
///
/// # Errors
/// As [`load`], but it needs no `myid`.
pub fn load_as_zookeeper(host: &dyn HostEnvironment) -> Result<ZooKeeperConfig, ConfigError> {
    let variables = ContainerVariables::of(host);
    if let Some((file, _)) = mounted_file(&variables, host)? {
        return ZooKeeperConfig::load(&file, host);
    }

    let flags = JavaFlags::read(&own_file(&variables), host)?;
    ZooKeeperConfig::parse(&zoo_cfg(&variables, host)?, Path::new(GENERATED_FILE), flags, host)
}

/// Checks the `zoo.cfg` that `ZOOCFGDIR` or `ZOOCFG` names.
///
/// # Errors
/// That file cannot be read.
pub fn check_named_file(host: &dyn HostEnvironment) -> Result<(), ConfigError> {
    let variables = ContainerVariables::of(host);
    if names_file(&variables) { mounted_file(&variables, host).map(drop) } else { Ok(()) }
}

/// Returns the path and text of the mounted `zoo.cfg`, if any. It overrides the variables.
fn mounted_file(
    variables: &ContainerVariables,
    host: &dyn HostEnvironment,
) -> Result<Option<(PathBuf, String)>, ConfigError> {
    let is_optional = !names_file(variables);
    for file in [own_file(variables)].into_iter().chain(OTHER_FILES.map(PathBuf::from)) {
        match host.read(&file) {
            Ok(text) => return Ok(Some((file, text))),
            Err(error) if error.kind() == ErrorKind::NotFound && is_optional => {}
            // The operator meant this file to be used. Falling back to the environment could start
            // a standalone server in place of an ensemble member.
            Err(error) => return Err(read_error(&file, &error)),
        }
    }
    Ok(None)
}

/// The `zoo.cfg` that the variables name, or else `/conf/zoo.cfg`.
fn own_file(variables: &ContainerVariables) -> PathBuf {
    own_directory(variables).join(variables.get("ZOOCFG").unwrap_or("zoo.cfg"))
}

fn own_directory(variables: &ContainerVariables) -> &Path {
    Path::new(variables.first(&["ZOOCFGDIR", "ZOO_CONF_DIR"]).unwrap_or("/conf"))
}

/// Whether the variables name a file other than the one that the official image would generate.
fn names_file(variables: &ContainerVariables) -> bool {
    let generated_in = ["/conf", variables.get("ZOO_CONF_DIR").unwrap_or("/conf")].map(Path::new);
    variables.get("ZOOCFG").is_some() || !generated_in.contains(&own_directory(variables))
}

/// Returns the `zoo.cfg` that a package installed. Returns `None` if a variable or a mounted file
/// indicates a container configuration. A `myid` in the container's data directory indicates that
/// too, unless Corral's package is installed, because its file may name the same directory.
pub fn installed_file(host: &dyn HostEnvironment) -> Option<&'static Path> {
    let exists = |file: &&Path| !host.read(file).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let variables = ContainerVariables::of(host);

    // Called for their side effect: these lookups record which variables are in use.
    zoo_cfg(&variables, host).ok()?;
    variables.first(&["ZOOCFGDIR", "ZOO_CONF_DIR", "ZOOCFG"]);
    let mut files = OTHER_FILES.map(Path::new).into_iter().chain([Path::new("/conf/zoo.cfg")]);
    if variables.has_effect() || files.any(|file| exists(&file)) {
        return None;
    }

    // Prefer the link even if ZooKeeper's file is gone, because the next candidate is only a
    // sample.
    let is_linked =
        |file: &&Path| file.starts_with(ZOOKEEPER_LINK) && host.has_directory(Path::new(ZOOKEEPER_LINK));
    let found = INSTALLED_FILES.map(Path::new).into_iter().find(|file| exists(file) || is_linked(file))?;
    let is_from_own_package = found.starts_with("/etc/corral");
    (is_from_own_package || !exists(&myid(host).0.as_path())).then_some(found)
}

/// Returns the path of `myid` in a container, and the content to write if the file is missing.
pub fn myid(host: &dyn HostEnvironment) -> (PathBuf, String) {
    let variables = ContainerVariables::of(host);
    let [data_dir, _] = directories(&variables, host);
    (Path::new(&data_dir).join("myid"), format!("{}\n", member_id(&variables).unwrap_or("1")))
}

fn member_id(variables: &ContainerVariables) -> Option<&str> {
    variables.first(&["ZOO_MY_ID", "ZOO_SERVER_ID", "ZOOKEEPER_SERVER_ID"])
}

/// Generates a `zoo.cfg` from the environment. If a key is repeated, its last line wins.
fn zoo_cfg(variables: &ContainerVariables, host: &dyn HostEnvironment) -> Result<String, ConfigError> {
    let [data_dir, log_dir] = directories(variables, host);
    let mut lines = vec![format!("dataDir={data_dir}"), format!("dataLogDir={log_dir}")];
    lines.extend(official::lines(variables));

    // The id takes effect through `myid`. Look it up here so that it is not reported as unused.
    member_id(variables);

    // Deployments of the official image often also set variables of other images, which it ignores.
    if let Some(servers) = official::servers(variables)? {
        lines.extend(servers);
    } else {
        lines.extend(bitnami::lines(variables)?);
        leftovers::check_server_variable(variables)?;
        lines.extend(confluent::lines(variables));
    }
    lines.extend(official::extra_lines(variables));

    // Add the client port and the server line, if the variables have set none.
    let is_server = |line: &String| line.starts_with("server.");
    let has_port = |line: &String| line.starts_with("clientPort=") || (is_server(line) && line.contains(';'));
    let is_secure = lines.iter().any(|line| line.starts_with("secureClientPort="));
    let has_servers = lines.iter().any(is_server);
    // The official image opens 2181 with its default server line, even if a secure port is set.
    let is_secure_only =
        is_secure && (has_servers || variables.get("ZOOKEEPER_SECURE_CLIENT_PORT").is_some());
    let needs_port = !is_secure_only && !lines.iter().any(has_port);

    let port = needs_port.then(|| variables.get("ZOO_PORT").unwrap_or("2181").replace(['\n', '\r'], " "));
    match (has_servers, port) {
        (false, Some(port)) => lines.push(format!("server.1=localhost:2888:3888;{port}")),
        (false, None) => lines.push("server.1=localhost:2888:3888".to_owned()),
        (true, Some(port)) => lines.push(format!("clientPort={port}")),
        (true, None) => {}
    }
    Ok(lines.join("\n") + "\n")
}

/// Chooses `dataDir` and `dataLogDir`. The mounted volumes decide, rather than the image to which
/// the variables belong, because data outside a volume is lost with the container.
fn directories(variables: &ContainerVariables, host: &dyn HostEnvironment) -> [String; 2] {
    // The fifth field of each line is the mount point.
    let mounts = host.read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    let points = mounts.lines().filter_map(|mount| mount.split(' ').nth(4));
    // A mount such as `/var` is not meant for the data, and may be temporary.
    let volumes = Vec::from_iter(points.filter(|point| point.contains("zookeeper") || *point == "/bitnami"));
    let is_on_volume = |dir: &str| volumes.iter().any(|volume| Path::new(dir).starts_with(volume));

    let configured = variables.get("ZOO_DATA_DIR");
    let exists = |dir: &str| host.has_directory(Path::new(dir));
    // Data stays where an earlier start has put it, so another image's directories are eligible
    // only while the official ones, `/data` and `/datalog`, are unused. `ZOO_DATA_DIR` must also
    // agree.
    let is_eligible = |data: &str| match configured {
        Some(configured) => Path::new(configured) == Path::new(data) && !exists("/datalog/log"),
        None => !exists("/data/state") && !exists("/data/version-2"),
    };

    // Skip a volume of an unknown image if it has ZooKeeper's files: only the operator knows where
    // their transaction logs are.
    let unknown_dirs = volumes
        .iter()
        .filter(|volume| configured.is_none() && volume.ends_with("/data"))
        .filter(|volume| !exists(&format!("{volume}/version-2")))
        .map(|volume| [*volume; 2]);
    let mut candidates = OTHER_DIRS.into_iter().chain(unknown_dirs);

    // Take the first candidate that is on a volume, or else the directories of the official image.
    let [data_dir, log_dir] = match candidates.find(|[data, _]| is_eligible(data) && is_on_volume(data)) {
        Some([data, log]) => [data, if is_on_volume(log) { log } else { data }],
        None => [configured.unwrap_or("/data"), "/datalog"],
    };
    [data_dir, variables.get("ZOO_DATA_LOG_DIR").unwrap_or(log_dir)].map(str::to_owned)
}
