//! Looks up the variables of a container, and reports those that nothing has read.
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

    /// The value of a variable, which then counts as read.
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
        // A line break would begin another key.
        Some(format!("{key}={}", self.get(name)?.replace(['\n', '\r'], " ")))
    }

    /// The names with this prefix, and each without it.
    pub(super) fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.values.keys().filter_map(move |name| Some((name.as_str(), name.strip_prefix(prefix)?)))
    }

    /// Whether a variable that was looked up is set.
    pub(super) fn has_effect(&self) -> bool {
        self.read.borrow().iter().any(|name| name != AUTOCREATE_DISABLE && self.values.contains_key(name))
    }

    /// A variable without effect that names other servers, as `ZOOKEEPER_SERVER_2` of some images.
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
    /// A variable names a file with the value of one that has an effect.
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

/// Whether Kubernetes has set this variable for a service. One with the name `zookeeper-client`
/// gives `ZOOKEEPER_CLIENT_PORT=tcp://…`.
fn is_service_link(name: &str, value: &str) -> bool {
    value.starts_with("tcp://")
        || name.contains("_SERVICE_")
        || name.contains("_PORT_") && name.contains("_TCP_")
}
