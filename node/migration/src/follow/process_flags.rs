//! Reads the Java flags of the ZooKeeper server on this host, which no file of its own shows.

use std::fs;
use std::path::Path;

use node_config::{LocalHost, ZooKeeperConfig};

/// The file and the flags of the running server with this configuration. `None` if this user sees
/// no such process.
pub(super) fn find(server: &ZooKeeperConfig) -> Option<ZooKeeperConfig> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| read(&process.path(), server))
}

fn read(process: &Path, server: &ZooKeeperConfig) -> Option<ZooKeeperConfig> {
    let text = |name| fs::read(process.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let command = text("cmdline").ok()?;
    // Java replaces `@FILE` by the arguments in that file.
    let expand = |word: &str| match word.strip_prefix('@') {
        Some(file) => fs::read_to_string(process.join("cwd").join(file)).ok().map(|text| {
            let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
            lines.flat_map(str::split_whitespace).map(|it| it.replace('"', "")).collect()
        }),
        None => Some(vec![word.to_owned()]),
    };
    let expanded: Vec<Vec<String>> = command
        .contains("QuorumPeerMain")
        .then(|| command.split('\0').map(expand).collect::<Option<_>>())??;
    let words: Vec<&str> = expanded.iter().flatten().map(String::as_str).collect();
    // A script that waits for Java has the same class among its arguments, but not the flags.
    let main = words
        .iter()
        .position(|word| word.ends_with("QuorumPeerMain"))
        .filter(|_| words[0].ends_with("java"))?;
    let mut its = ZooKeeperConfig::load(&process.join("cwd").join(words.get(main + 1)?), &LocalHost).ok()?;
    let environment = text("environ").unwrap_or_default();
    let variables = environment.split('\0').filter_map(|word| word.split_once('='));
    its.set_process(
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        &words[..main],
    );
    (its.data_dir == server.data_dir).then_some(its)
}
