//! Reads the Java flags of the ZooKeeper server on this host from `/proc`.
//!
//! Many of ZooKeeper's settings can be Java system properties, which its `zoo.cfg` does not show.

use std::fs;
use std::path::Path;

use node_config::{LocalHost, ZooKeeperConfig};

/// The effective configuration, including flags, of the running server with this `zoo.cfg`. Returns
/// `None` if this user can see no such process.
pub(super) fn find(server: &ZooKeeperConfig) -> Option<ZooKeeperConfig> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| read(&process.path(), server))
}

/// The configuration of the process with this directory in `/proc`, if it is ZooKeeper and has the
/// `dataDir` of `server`.
fn read(process: &Path, server: &ZooKeeperConfig) -> Option<ZooKeeperConfig> {
    let text = |name| fs::read(process.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let command = text("cmdline").ok()?;
    if !command.contains("QuorumPeerMain") {
        return None;
    }

    // Java replaces `@FILE` by the arguments in that file.
    let expand = |word: &str| match word.strip_prefix('@') {
        Some(file) => fs::read_to_string(process.join("cwd").join(file)).ok().map(|text| {
            let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
            lines.flat_map(str::split_whitespace).map(|argument| argument.replace('"', "")).collect()
        }),
        None => Some(vec![word.to_owned()]),
    };
    let expanded: Vec<Vec<String>> = command.split('\0').map(expand).collect::<Option<_>>()?;
    let words: Vec<&str> = expanded.iter().flatten().map(String::as_str).collect();

    // A wrapper script that waits for Java has the same class among its arguments, but not the
    // flags.
    let main = words.iter().position(|word| word.ends_with("QuorumPeerMain"))?;
    if !words[0].ends_with("java") {
        return None;
    }

    // The command line is `java FLAGS... QuorumPeerMain ZOO_CFG`.
    let mut config =
        ZooKeeperConfig::load(&process.join("cwd").join(words.get(main + 1)?), &LocalHost).ok()?;
    let environment = text("environ").unwrap_or_default();
    let variables = environment.split('\0').filter_map(|word| word.split_once('='));
    config.set_process(
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        &words[..main],
    );
    (config.data_dir == server.data_dir).then_some(config)
}
