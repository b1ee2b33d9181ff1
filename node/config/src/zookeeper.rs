//! Reads the settings that a migration needs from a ZooKeeper server's `zoo.cfg`.
//!
//! Other keys are not validated: the file may use features that Corral rejects.
//!
//! There are two views of the settings. [`ZooKeeperConfig::effective`] has only those that
//! ZooKeeper itself reads, for comparing its behavior with a member's. [`ZooKeeperConfig::text`]
//! and the other accessors accept each key as a line or a Java flag, with or without the prefix
//! `zookeeper.`. They tell a member how to reach the server and read its files.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::MemberId;

use super::config::Config;
use super::error::read_error;
use super::java_flags::JavaFlags;
use super::properties::{self, Property};
use super::security::tls;
use super::settings::{Note, Settings};
use super::spelling::{LenientSetting, is_bare_flag, why_flag_is_ignored, why_line_is_ignored};
use super::{ClientAuth, ConfigError, HostEnvironment, Secret, ServerLine, TlsConfig, jaas, keys};

/// The configuration of a ZooKeeper server.
#[derive(Debug)]
pub struct ZooKeeperConfig {
    /// The directory with snapshots and `myid`.
    pub data_dir: PathBuf,
    /// The directory with logs.
    pub log_dir: PathBuf,
    /// The server lines by id; empty for a standalone server.
    pub servers: BTreeMap<MemberId, ServerLine>,
    /// All settings, including spellings that ZooKeeper ignores, because an operator may add what
    /// Corral needs to a copy of the file.
    properties: BTreeMap<String, Property>,
    /// The lines of the file and of its dynamic file, as written.
    lines: Vec<Property>,
    flags: JavaFlags,
}

/// How clients log in to a ZooKeeper server. A server offers only one mechanism.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientLogin {
    /// DIGEST-MD5, with these users. A `${…}` in a password is not replaced.
    Passwords(BTreeMap<String, Secret>),
    /// GSSAPI, with this principal. A `${…}` in it is not replaced.
    Kerberos(String),
    /// The JAAS file cannot be read here.
    Unreadable,
}

impl ZooKeeperConfig {
    /// Reads the file, its dynamic file and the Java flags.
    ///
    /// # Errors
    /// Names the file and line of an invalid or unreadable setting.
    pub fn load(file: &Path, host: &dyn HostEnvironment) -> Result<Self, ConfigError> {
        let text = host.read(file).map_err(|error| read_error(file, &error))?;
        Self::parse(&text, file, JavaFlags::read(file, host)?, host)
    }

    pub(crate) fn parse(
        text: &str,
        file: &Path,
        flags: JavaFlags,
        host: &dyn HostEnvironment,
    ) -> Result<Self, ConfigError> {
        let read = |file: &Path| {
            properties::parse(&host.read(file).map_err(|error| read_error(file, &error))?, file)
        };
        let mut lines = properties::parse(text, file)?;
        if let Some(dynamic) = lines.iter().rfind(|line| line.key == "dynamicConfigFile") {
            // If the configuration was copied from another host, the dynamic file lies next to the
            // copy.
            let named = Path::new(&dynamic.value);
            lines.extend(read(named).or_else(|error| {
                read(&file.with_file_name(named.file_name().unwrap_or_default())).or(Err(error))
            })?);
        }

        // Lines come last, so they take precedence over flags.
        let all = flags
            .properties
            .iter()
            .cloned()
            .chain(lines.clone())
            .filter(|property| !property.value.is_empty());
        let properties: BTreeMap<_, _> =
            all.map(|property| (keys::unprefixed(&property.key).to_owned(), property)).collect();

        let mut servers = BTreeMap::new();
        for (key, Property { value, location, .. }) in &properties {
            if let Some(Ok(id)) = key.strip_prefix("server.").map(str::parse) {
                servers.insert(
                    id,
                    ServerLine::parse(value).map_err(|reason| ConfigError::at(location, reason))?,
                );
            }
        }

        let dir = |key| properties.get(key).map(|property: &Property| PathBuf::from(&property.value));
        let data_dir = dir("dataDir")
            .ok_or_else(|| ConfigError::general(format!("{} has no `dataDir`", file.display())))?;
        Ok(Self {
            log_dir: dir("dataLogDir").unwrap_or_else(|| data_dir.clone()),
            data_dir,
            servers,
            properties,
            lines,
            flags,
        })
    }

    /// Replaces the flags from the scripts with those of the server's running process.
    pub fn set_process(&mut self, variables: BTreeMap<String, String>, arguments: &[&str]) {
        self.flags = JavaFlags::of_process(variables, arguments);
    }

    /// Warnings about the server's settings for JMX and Java agents.
    pub fn java_monitoring(&self) -> &[Note] {
        &self.flags.monitoring
    }

    /// The settings that ZooKeeper reads, without prefix.
    pub fn effective(&self) -> BTreeMap<&str, &str> {
        let flags = self.flags.properties.iter().filter(|flag| why_flag_is_ignored(&flag.key).is_none());
        let lines = self.lines.iter().filter(|line| why_line_is_ignored(&line.key).is_none());
        let all =
            flags.chain(lines).map(|property| (keys::unprefixed(&property.key), property.value.as_str()));
        let mut settings: BTreeMap<_, _> = all.collect();
        settings.retain(|_, value| !value.is_empty());
        settings
    }

    /// The lines that are both in this file and in that of the member `new`, but that only the
    /// member honors, because ZooKeeper reads these keys only from flags.
    pub fn ignored_lines_in(&self, new: &Config) -> Vec<LenientSetting> {
        let own = properties::parse(&new.text, Path::new("")).unwrap_or_default();
        let is_shared =
            |line: &&Property| own.iter().any(|other| (&other.key, &other.value) == (&line.key, &line.value));

        let ignored = self.lines.iter().filter(|line| is_bare_flag(&line.key) && keys::has_effect(&line.key));
        let setting = |Property { key, value, location }: &Property| {
            let reason = format!("{location}{}", why_line_is_ignored(key)?);
            Some(LenientSetting { key: key.clone(), value: Secret(value.clone()), reason })
        };
        ignored.filter(is_shared).filter_map(setting).collect()
    }

    /// The value of a key.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.properties.get(key).map(|property| property.value.as_str())
    }

    /// All keys with their values.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.properties.iter().map(|(key, property)| (key.as_str(), property.value.as_str()))
    }

    /// Whether a boolean is `true`.
    pub fn is_on(&self, key: &str) -> bool {
        self.text(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The client port of servers whose line has none.
    pub fn client_port(&self) -> Option<u16> {
        self.text("clientPort").or(self.text("secureClientPort"))?.parse().ok()
    }

    /// All ports that the file mentions, for any server.
    pub fn ports(&self) -> Vec<u16> {
        let values = self.entries().filter(|(key, _)| key.starts_with("server.") || key.ends_with("Port"));
        values
            .flat_map(|(_, value)| value.split([':', ';', '|']))
            .flat_map(|part| part.trim().parse())
            .collect()
    }

    /// How long a follower waits for a silent leader: `syncLimit` ticks.
    pub fn silence_max(&self) -> Duration {
        let number = |key| self.text(key)?.parse::<u32>().ok();
        Duration::from_millis(number("tickTime").unwrap_or(3_000).into()) * number("syncLimit").unwrap_or(5)
    }

    /// The key and trust stores for connections to the leader; `None` without `sslQuorum`.
    ///
    /// # Errors
    /// A store is not configured.
    pub fn quorum_tls(&self, host: &dyn HostEnvironment) -> Result<Option<TlsConfig>, ConfigError> {
        let stores = self.properties.values().filter(|property| property.key.contains("Store."));
        let settings = Settings::from_properties(stores.cloned())?;
        self.is_on("sslQuorum")
            .then(|| tls::validate(&settings, host, "ssl.quorum", ClientAuth::Need))
            .transpose()
    }

    /// Returns the login mechanism of a JAAS section, or `None` if there is no such section. `flag`
    /// is the value of `java.security.auth.login.config`.
    pub fn client_login(flag: &str, section: &str, host: &dyn HostEnvironment) -> Option<ClientLogin> {
        let file = jaas::path(flag);
        let Some(sections) = host.read(&file).ok().and_then(|text| jaas::parse(&text, &file).ok()) else {
            return Some(ClientLogin::Unreadable);
        };

        let modules = sections.get(section)?;
        let options = modules.iter().flat_map(|module| &module.options);
        let users = options.filter_map(|(name, value)| {
            Some((name.strip_prefix("user_")?.to_owned(), Secret(value.clone())))
        });

        let kerberos = modules.iter().find(|module| module.is_kerberos());
        let principal = kerberos.and_then(|module| module.option("principal"));
        Some(principal.map_or(ClientLogin::Passwords(users.collect()), |principal| {
            ClientLogin::Kerberos(principal.to_owned())
        }))
    }

    /// User and password for the leader; `None` if it requires no SASL.
    ///
    /// # Errors
    /// The JAAS file is unreadable, or has no such user.
    pub fn quorum_login(&self, host: &dyn HostEnvironment) -> Result<Option<(String, Secret)>, ConfigError> {
        if !self.is_on("quorum.auth.serverRequireSasl") {
            return Ok(None);
        }

        let key = "java.security.auth.login.config";
        let file = self.text(key).map(jaas::path).ok_or_else(|| {
            ConfigError::general(format!(
                "ZooKeeper requires SASL: name its JAAS file with JVMFLAGS=-D{key}=FILE"
            ))
        })?;

        let section = self.text("quorum.auth.learner.saslLoginContext").unwrap_or("QuorumLearner");
        let sections = jaas::parse(&host.read(&file).map_err(|error| read_error(&file, &error))?, &file)?;
        let modules = sections.get(section).map_or(&[][..], Vec::as_slice);
        if modules.iter().any(jaas::LoginModule::is_kerberos) {
            return Err(ConfigError::general(
                "ZooKeeper's servers require Kerberos of each other, which Corral supports only for \
                 clients. Set `quorum.auth.serverRequireSasl=false` on all of them and restart one \
                 after the other, or stop them and use `corral import`",
            ));
        }

        let option = |name| jaas::expand(modules.iter().find_map(|module| module.option(name))?, &self.flags);
        option("username").zip(option("password").map(Secret)).map(Some).ok_or_else(|| {
            ConfigError::general(format!(
                "section `{section}` in {} needs `username` and `password`",
                file.display()
            ))
        })
    }
}
