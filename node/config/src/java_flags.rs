//! Collects the `-Dname=value` flags that ZooKeeper's start scripts would pass to Java.
//!
//! Many ZooKeeper settings are Java system properties, set in environment variables or in scripts
//! such as `java.env`. Corral reads those scripts without running them, and refuses to start if a
//! setting that matters depends on something that only a shell could evaluate.
use std::collections::HashSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::error::{ConfigError, SettingLocation, read_error};
use super::host::HostEnvironment;
use super::properties::{JAVA_VARIABLES, Property, parse_java_flag, parse_java_flags};
use super::settings::{Note, NoteKind, Settings};
use super::shell_file::{self, Statement, UNKNOWN, Variables};
use super::{java_monitoring, keys};

/// Scripts beside `zoo.cfg`, in the order in which they are read. The first one is Debian's.
const SCRIPTS: [&str; 3] = ["environment", "zookeeper-env.sh", "java.env"];

/// The script that Debian's service reads after those in ZooKeeper's configuration directory.
const DEBIAN_SCRIPT: &str = "/etc/default/zookeeper";

/// Debian's configuration directory, and the link to it that Corral's package creates.
const DEBIAN_DIRECTORIES: [&str; 2] = ["/etc/zookeeper/conf", "/etc/corral/zookeeper"];

/// Variables with flags: Java's own, Debian's, Kafka's and ZooKeeper's. A later one takes
/// precedence.
const VARIABLES: [&str; 7] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "JAVA_OPTS",
    "KAFKA_OPTS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
    "_JAVA_OPTIONS",
];

/// The variable that ZooKeeper's script turns into `datadir.autocreate=false`.
pub(super) const AUTOCREATE_DISABLE: &str = "ZOO_DATADIR_AUTOCREATE_DISABLE";

/// All system properties, with notes about the scripts.
#[derive(Debug, Default)]
pub(super) struct JavaFlags {
    pub(super) properties: Vec<Property>,
    /// Warnings about flags and scripts that are not read.
    pub(super) notes: Vec<Note>,
    /// The notes about JMX and Java agents. `notes` contains them too.
    pub(super) monitoring: Vec<Note>,
    /// The environment as the scripts leave it.
    variables: Variables,
}

impl JavaFlags {
    /// Reads the environment, and the scripts beside `zoo_cfg` and in `ZOOCFGDIR`.
    ///
    /// # Errors
    /// A script is unreadable, or sets a key in a way that only a shell can evaluate.
    pub(super) fn read(zoo_cfg: &Path, host: &dyn HostEnvironment) -> Result<Self, ConfigError> {
        let directory =
            zoo_cfg.parent().filter(|directory| *directory != Path::new("")).unwrap_or(Path::new("."));
        let mut flags = Self::default();
        let mut variables = host.variables();
        let zoocfgdir =
            variables.entry("ZOOCFGDIR".to_owned()).or_insert_with(|| directory.display().to_string());

        // Apply the assignments of the scripts to the environment.
        for file in scripts(directory, Path::new(zoocfgdir)) {
            let script = match host.read(&file) {
                Ok(script) => script,
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => {
                    continue;
                }
                Err(error) => return Err(read_error(&file, &error)),
            };

            let at = |line| SettingLocation::Line(file.clone(), line);
            let statements = shell_file::apply(&script, &mut variables);
            for statement in statements.map_err(|(line, reason)| ConfigError::at(&at(line), reason))? {
                flags.check(&statement, &at(statement.line))?;
            }
        }

        if variables.get(AUTOCREATE_DISABLE).is_some_and(|value| !value.is_empty()) {
            flags.properties = parse_java_flags("-Dzookeeper.datadir.autocreate=false", AUTOCREATE_DISABLE);
        }

        // Collect the flags from the resulting variables.
        for (name, value) in VARIABLES.into_iter().filter_map(|name| Some((name, variables.get(name)?))) {
            flags.warn_of_unread_flags(name, value);
            flags.properties.extend(parse_java_flags(value, name));
        }

        flags.warn_of_unread_variables(&variables);
        flags.monitoring = java_monitoring::review(&variables, &[]);
        flags.notes.extend(flags.monitoring.clone());
        Ok(Self { variables, ..flags })
    }

    /// The flags of a running Java process.
    pub(super) fn of_process(variables: Variables, arguments: &[&str]) -> Self {
        // Java reads two of its own variables before the command line, and one after it.
        let [first, second, last] = JAVA_VARIABLES
            .map(|name| variables.get(name).map(|flags| parse_java_flags(flags, name)).unwrap_or_default());
        let given = arguments.iter().filter_map(|word| parse_java_flag(word, SettingLocation::Unspecified));
        let properties = [first, second, given.collect(), last].concat();

        let monitoring = java_monitoring::review(&variables, arguments);
        Self { properties, notes: monitoring.clone(), monitoring, variables }
    }

    /// Warns if the variable `name` has flags that come from a command or from a file.
    fn warn_of_unread_flags(&mut self, name: &str, value: &str) {
        if value.split_whitespace().any(|word| word.starts_with(UNKNOWN)) {
            self.notes.push(Note::new(NoteKind::Warning, name, "flags that a command computes are not read"));
        }

        let is_options_file = |word: &&str| word.starts_with('@') || word.starts_with("-XX:VMOptionsFile=");
        if let Some(file) = value.split_whitespace().find(is_options_file) {
            let text = format!("the flags in `{file}` are not read: move them here");
            self.notes.push(Note::new(NoteKind::Warning, name, text));
        }
    }

    /// Warns about flags in variables that Corral does not read, but that other start scripts may
    /// pass to Java, such as Kafka's `EXTRA_ARGS`.
    fn warn_of_unread_variables(&mut self, variables: &Variables) {
        let read: HashSet<&str> = self.properties.iter().map(|flag| flag.key.as_str()).collect();
        for (name, value) in variables.iter().filter(|(name, _)| !name.contains("CLIENT")) {
            let mut keys =
                value.split_whitespace().filter_map(|word| Some(word.strip_prefix("-D")?.split_once('=')?.0));
            if let Some(key) = keys.find(|key| !read.contains(key) && keys::has_effect(key)) {
                let text =
                    format!("`-D{key}` is not read from this variable: move it to JVMFLAGS if it is meant");
                self.notes.push(Note::new(NoteKind::Warning, name, text));
            }
        }
    }

    /// Returns a variable from the environment or the scripts. Warns and returns `None` if only a
    /// shell could compute its value.
    pub(super) fn variable(&self, name: &str, settings: &Settings) -> Option<&str> {
        let value = self.variables.get(name).filter(|value| !value.is_empty())?;
        if value.contains(UNKNOWN) {
            settings.warn(name, "ignored, because a command computes the value: assign it directly");
            return None;
        }
        Some(value)
    }

    /// The value of a system property, unless only a shell can compute it.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        let given = self.properties.iter().rfind(|flag| flag.key == name).map(|flag| flag.value.clone());
        let predefined = || match name {
            "/" | "file.separator" => Some("/".to_owned()),
            "user.dir" => Some(std::env::current_dir().ok()?.display().to_string()),
            "user.home" => self.variables.get("HOME").cloned(),
            "user.name" => self.variables.get("USER").cloned(),
            _ => None,
        };
        given.or_else(predefined).filter(|value| !value.contains(UNKNOWN))
    }

    /// Rejects a script statement that sets a supported key conditionally, or to an unknown value.
    fn check(&mut self, statement: &Statement, at: &SettingLocation) -> Result<(), ConfigError> {
        let Statement { words, text, is_applied, .. } = statement;
        if words.iter().any(|word| word == "source" || word == ".") {
            self.notes.push(Note::new(
                NoteKind::Warning,
                "source",
                format!("{at}other scripts are not read"),
            ));
        }

        // For a conditional statement, look at its own text, in which variables are not expanded.
        // `A="$A -Xmx1g"` repeats earlier flags, which do not depend on the condition.
        let flags = if *is_applied { &words.join(" ") } else { text };
        for (key, value) in
            flags.split_whitespace().filter_map(|flag| flag.split_once("-D")?.1.split_once('='))
        {
            let is_unknown = value.contains(UNKNOWN) || (value.is_empty() && text.contains('$'));
            if keys::has_effect(key) && (!is_applied || is_unknown) {
                let message = format!(
                    "`-D{key}` depends on a condition, a command or an unset variable, and Corral runs no \
                     scripts: assign it directly, or set it in zoo.cfg"
                );
                return Err(ConfigError::at(at, message));
            }
        }
        Ok(())
    }
}

/// The scripts for a `zoo.cfg` in `directory`, in the order in which they are read.
fn scripts(directory: &Path, zoocfgdir: &Path) -> Vec<PathBuf> {
    let other = Some(zoocfgdir).filter(|other| *other != directory && *other != Path::new(""));
    let in_directories =
        [directory].into_iter().chain(other).flat_map(|dir| SCRIPTS.map(|name| dir.join(name)));
    let is_debian = DEBIAN_DIRECTORIES.map(Path::new).contains(&directory);
    in_directories.chain(is_debian.then(|| DEBIAN_SCRIPT.into())).collect()
}
