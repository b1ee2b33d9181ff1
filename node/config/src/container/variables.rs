//! Looks up a container's environment variables, and reports those that were never used.
//!
//! Every lookup is recorded. A variable that is meant for ZooKeeper but was never looked up has
//! had no effect, and the operator is told so.
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::java_flags::AUTOCREATE_DISABLE;
use crate::{ConfigError, HostEnvironment, Note, NoteKind};

/// Prefixes of the variables that are meant for ZooKeeper.
const PREFIXES: [&str; 3] = ["ZOO_", "ZOOKEEPER_", "ZK_"];

/// The variables that have a value.
pub(super) struct ContainerVariables {
    values: BTreeMap<String, String>,
    /// The names that were looked up, whether they are set or not.
    read: RefCell<BTreeSet<String>>,
}

impl ContainerVariables {
    pub(super) fn of(host: &dyn HostEnvironment) -> Self {
        let mut values = host.variables();
        values.retain(|name, value| !value.trim().is_empty() && !is_service_link(name, value));
        Self { values, read: RefCell::new([AUTOCREATE_DISABLE.to_owned()].into()) }
    }

    /// Returns the value of a variable, and records the lookup.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.read.borrow_mut().insert(name.to_owned());
        self.values.get(name).map(|value| value.trim())
    }

    /// The value of the first of these variables that is set.
    pub(super) fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    /// The line that sets `key` to the value of a variable.
    pub(super) fn line(&self, key: &str, name: &str) -> Option<String> {
        // A line break would start a new key.
        Some(format!("{key}={}", self.get(name)?.replace(['\n', '\r'], " ")))
    }

    /// Returns each name that has this prefix, as the pair `(name, name without the prefix)`.
    pub(super) fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.values.keys().filter_map(move |name| Some((name.as_str(), name.strip_prefix(prefix)?)))
    }

    /// Whether a variable that was looked up is set.
    pub(super) fn has_effect(&self) -> bool {
        self.read.borrow().iter().any(|name| name != AUTOCREATE_DISABLE && self.values.contains_key(name))
    }

    /// Finds an unused variable that names other servers, such as `ZOOKEEPER_SERVER_2` in some
    /// images.
    pub(super) fn unread_servers(&self) -> Option<&str> {
        let names_servers = |name: &str| {
            let number = name.rsplit_once("_SERVER_").map(|(_, number)| number.parse::<u64>());
            name.ends_with("_SERVERS") || number.is_some_and(|number| number.is_ok())
        };

        let mut names = PREFIXES.iter().flat_map(|prefix| self.with_prefix(prefix)).map(|(name, _)| name);
        names.find(|name| names_servers(name) && !self.read.borrow().contains(*name))
    }

    /// A note for each variable without effect.
    ///
    /// # Errors
    /// `NAME_FILE` is set for a supported variable `NAME`. Reading values from files is
    /// unsupported.
    pub(super) fn unread(&self) -> Result<Vec<Note>, ConfigError> {
        let read = self.read.borrow();
        let names = PREFIXES.iter().flat_map(|prefix| self.with_prefix(prefix)).map(|(name, _)| name);
        let note = |name: &str| match name.strip_suffix("_FILE").filter(|plain| read.contains(*plain)) {
            Some(plain) => Err(ConfigError::general(format!("{name} is not supported: set {plain} itself"))),
            None => Ok(Note::new(NoteKind::Ignored, name, "this variable is not used")),
        };

        names.filter(|name| !read.contains(*name)).map(note).collect()
    }
}

/// Whether Kubernetes injected this variable as a service link. For example, a service named
/// `zookeeper-client` yields `ZOOKEEPER_CLIENT_PORT=tcp://…`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_port_link = name.contains("_PORT_") && name.contains("_TCP_");
    value.starts_with("tcp://") || name.contains("_SERVICE_") || is_port_link
}
