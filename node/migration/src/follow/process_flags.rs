//! Reads the Java flags of the ZooKeeper server on this host, which no file of its own shows.
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use node_config::{LocalHost, ZooKeeperConfig};

/// The variables from which Java itself takes flags.
const VARIABLES: [&str; 3] = ["JAVA_TOOL_OPTIONS=", "JDK_JAVA_OPTIONS=", "_JAVA_OPTIONS="];

/// The flags of the server with this configuration, without the prefix `zookeeper.`. `None` if this
/// user sees no such process.
pub(super) fn find(server: &ZooKeeperConfig) -> Option<BTreeMap<String, String>> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| read(&process.path(), server))
}

fn read(process: &Path, server: &ZooKeeperConfig) -> Option<BTreeMap<String, String>> {
    let text = |name| fs::read(process.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let command = text("cmdline").ok()?;
    let zoo_cfg = command.split('\0').skip_while(|word| !word.ends_with("QuorumPeerMain")).nth(1)?;
    let its = ZooKeeperConfig::load(&process.join("cwd").join(zoo_cfg), &LocalHost).ok()?;
    (its.data_dir == server.data_dir).then(|| flags_in(&text("environ").unwrap_or_default(), &command))
}

/// Both texts have words that end with a zero byte.
fn flags_in(environment: &str, command: &str) -> BTreeMap<String, String> {
    let options =
        environment.split('\0').filter_map(|word| VARIABLES.iter().find_map(|it| word.strip_prefix(it)));
    let words = options.flat_map(str::split_whitespace).chain(command.split('\0'));
    let flags = words.filter_map(|word| word.strip_prefix("-D")?.split_once('='));
    flags
        .map(|(key, value)| (key.strip_prefix("zookeeper.").unwrap_or(key).to_owned(), value.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_come_from_the_variables_of_java_and_from_the_command() {
        let environment = "OTHER=-Dx=1\0JAVA_TOOL_OPTIONS=-Xmx1g -Da=1 -Db=1\0";
        let flags = flags_in(environment, "java\0-Db=2 3\0-Dzookeeper.skipACL=yes\0");
        let flags: Vec<String> = flags.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(flags, ["a=1", "b=2 3", "skipACL=yes"]);
    }
}
