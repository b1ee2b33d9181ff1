//! Fuzzes the decoders of log entries and configuration files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use node_config::HostEnvironment;

use crate::bounds::assert_memory_limit;

/// Decodes a log entry. Every member decodes it, so an invalid one must give an error and nothing
/// else.
///
/// # Panics
/// This function and the next one panic if the decoder breaks its promise.
pub fn entries(data: &[u8]) {
    let entry = Bytes::copy_from_slice(data);
    assert_memory_limit(data.len(), || drop(storage::entry::count_transactions(&entry)));
}

/// Loads a configuration. The input is a `zoo.cfg`, the flags for Java, the file named by
/// `dynamicConfigFile` and a `java.env`, separated by NUL. Every input must give a configuration or
/// an error message.
pub fn config(data: &[u8]) {
    let mut parts = data.split(|byte| *byte == 0).map(|part| String::from_utf8_lossy(part).into_owned());
    let mut next = || parts.next().unwrap_or_default();
    let files = Files { zoo_cfg: next(), flags: next(), members: next(), script: next() };

    if let Err(error) = node_config::load(Path::new("zoo.cfg"), &files) {
        assert!(!error.to_string().is_empty());
    }
    if let Err(error) = node_config::container::load(&files) {
        assert!(!error.to_string().is_empty());
    }
}

struct Files {
    zoo_cfg: String,
    flags: String,
    members: String,
    script: String,
}

impl HostEnvironment for Files {
    fn read(&self, file: &Path) -> io::Result<String> {
        match file.file_name().and_then(|name| name.to_str()) {
            Some("zoo.cfg") if !self.zoo_cfg.is_empty() => Ok(self.zoo_cfg.clone()),
            Some("myid") => Ok("1\n".to_owned()),
            Some("java.env") => Ok(self.script.clone()),
            Some("zoo.cfg" | "environment" | "zookeeper-env.sh") | None => {
                Err(io::ErrorKind::NotFound.into())
            }
            Some(_) => Ok(self.members.clone()),
        }
    }

    fn variables(&self) -> BTreeMap<String, String> {
        [("JVMFLAGS".to_owned(), self.flags.clone()), ("ZOO_SERVERS".to_owned(), self.members.clone())].into()
    }

    fn is_local_address(&self, host: &str) -> bool {
        host.starts_with('1')
    }
}
