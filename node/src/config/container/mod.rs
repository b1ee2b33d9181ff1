//! Converts the environment variables of ZooKeeper's container image to a `zoo.cfg`.
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{ConfigError, HostEnvironment, LoadedConfig, java_flags, load_text, read_error};

/// Looks up an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Reads the configuration of a container: `zoo.cfg` in `ZOO_CONF_DIR`, or without that file the
/// environment. The generated text is not written to `ZOO_CONF_DIR`, because the next start would
/// prefer it over the environment.
///
/// # Errors
/// Names the file and line of an invalid or unreadable setting.
pub fn load(environment: Environment<'_>, host: &dyn HostEnvironment) -> Result<LoadedConfig, ConfigError> {
    let file = Path::new(&variable(environment, "ZOO_CONF_DIR", "/conf")).join("zoo.cfg");
    match host.read(&file) {
        Ok(text) => load_text(&text, &file, java_flags(environment), host),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let text = zoo_cfg(environment);
            load_text(&text, Path::new("zoo.cfg from the environment"), java_flags(environment), host)
        }
        // An existing file is intended. Falling back to the environment could start a standalone
        // server where a member of an ensemble was configured.
        Err(error) => Err(read_error(&file, &error)),
    }
}

/// The path of `myid` in a container, and its content if the file does not exist yet.
pub fn myid(environment: Environment<'_>) -> (PathBuf, String) {
    let folder = PathBuf::from(variable(environment, "ZOO_DATA_DIR", "/data"));
    (folder.join("myid"), format!("{}\n", variable(environment, "ZOO_MY_ID", "1").trim()))
}

/// The `zoo.cfg` that corresponds to the environment.
pub fn zoo_cfg(environment: Environment<'_>) -> String {
    let mut text = String::new();
    for (key, name, default) in [
        ("dataDir", "ZOO_DATA_DIR", "/data"),
        ("dataLogDir", "ZOO_DATA_LOG_DIR", "/datalog"),
        ("tickTime", "ZOO_TICK_TIME", "2000"),
        ("initLimit", "ZOO_INIT_LIMIT", "5"),
        ("syncLimit", "ZOO_SYNC_LIMIT", "2"),
        ("autopurge.snapRetainCount", "ZOO_AUTOPURGE_SNAPRETAINCOUNT", "3"),
        ("autopurge.purgeInterval", "ZOO_AUTOPURGE_PURGEINTERVAL", "0"),
        ("maxClientCnxns", "ZOO_MAX_CLIENT_CNXNS", "60"),
        ("standaloneEnabled", "ZOO_STANDALONE_ENABLED", "true"),
        ("admin.enableServer", "ZOO_ADMINSERVER_ENABLED", "true"),
    ] {
        line(&mut text, &format!("{key}={}", variable(environment, name, default)));
    }
    let servers = variable(environment, "ZOO_SERVERS", "server.1=localhost:2888:3888;2181");
    let extra = variable(environment, "ZOO_CFG_EXTRA", "");
    for server in servers.split_whitespace() {
        line(&mut text, server);
    }
    if let Some(words) = environment("ZOO_4LW_COMMANDS_WHITELIST").filter(|words| !words.is_empty()) {
        line(&mut text, &format!("4lw.commands.whitelist={words}"));
    }
    for entry in extra.split_whitespace() {
        line(&mut text, entry);
    }
    // Server lines for images before 3.5 contain no client port. The port of those images is 2181.
    if !servers.contains(';') && !extra.split_whitespace().any(|entry| entry.starts_with("clientPort=")) {
        line(&mut text, "clientPort=2181");
    }
    text
}

fn variable(environment: Environment<'_>, name: &str, default: &str) -> String {
    environment(name).filter(|value| !value.trim().is_empty()).unwrap_or_else(|| default.to_owned())
}

fn line(text: &mut String, line: &str) {
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(variables: &[(&str, &str)]) -> String {
        zoo_cfg(&|name| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn standalone_without_variables() {
        insta::assert_snapshot!(check(&[]));
    }

    #[test]
    fn zookeeper_compose_file_configures_an_ensemble() {
        insta::assert_snapshot!(check(&[
            ("ZOO_MY_ID", "2"),
            (
                "ZOO_SERVERS",
                "server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181"
            ),
            ("ZOO_TICK_TIME", "1000"),
            ("ZOO_STANDALONE_ENABLED", "false"),
            ("ZOO_4LW_COMMANDS_WHITELIST", "srvr, ruok"),
            ("ZOO_CFG_EXTRA", "maxSessionTimeout=60000 skipACL=yes"),
            ("ZOO_MAX_CLIENT_CNXNS", ""),
        ]));
    }

    #[test]
    fn unreadable_file_is_an_error() {
        struct UnreadableHost;
        impl HostEnvironment for UnreadableHost {
            fn read(&self, _: &Path) -> std::io::Result<String> {
                Err(ErrorKind::PermissionDenied.into())
            }
            fn variable(&self, _: &str) -> Option<String> {
                None
            }
            fn is_local_address(&self, _: &str) -> bool {
                true
            }
        }
        let error = load(&|_| None, &UnreadableHost).unwrap_err().to_string();
        assert!(error.starts_with("/conf/zoo.cfg: cannot read the file"), "{error}");
    }

    #[test]
    fn server_lines_without_client_port_get_the_default_port() {
        let text = check(&[("ZOO_SERVERS", "server.1=zoo1:2888:3888 server.2=zoo2:2888:3888")]);
        assert!(text.ends_with("\nclientPort=2181\n"), "{text}");
    }

    #[test]
    fn only_known_java_flags_are_used() {
        let environment = |name: &str| match name {
            "JVMFLAGS" => Some("-Xmx1g -Dcom.sun.management.jmxremote -Dzookeeper.skipACL=yes".to_owned()),
            "SERVER_JVMFLAGS" => Some("-Djute.maxbuffer=2000000".to_owned()),
            _ => None,
        };
        let keys: Vec<String> = java_flags(&environment).into_iter().map(|flag| flag.key).collect();
        assert_eq!(keys, ["jute.maxbuffer", "zookeeper.skipACL"]);
    }
}
