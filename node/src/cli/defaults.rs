//! Provides the defaults for servers, TLS and login, from the environment or from the user's file.
//!
//! The file has one `NAME=value` per line, with the same names as the environment variables. Quotes
//! and comments follow the rules of a shell. Nothing is expanded, so a password may contain a `$`.
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{env, fmt};

use anyhow::{Context as _, Result, anyhow};
use node_config::{HostEnvironment as _, LocalHost};

/// The variable that overrides the location of the file.
const FILE_VARIABLE: &str = "CORRAL_CLIENT_CONFIG";

/// The variables that the file may set.
const NAMES: [&str; 7] = [
    "CORRAL_SERVER",
    "CORRAL_AUTH",
    "CORRAL_TLS",
    "CORRAL_TRUST_STORE",
    "CORRAL_TRUST_STORE_PASSWORD",
    "CORRAL_KEY_STORE",
    "CORRAL_KEY_STORE_PASSWORD",
];

/// Values by the name of their variable.
type Values = BTreeMap<&'static str, String>;

static FROM_FILE: OnceLock<Values> = OnceLock::new();

/// What is wrong with a line. Errors never quote a value, which may be a password.
#[derive(Debug, PartialEq, Eq)]
enum LineError {
    NoAssignment,
    UnknownName(String),
    OpenQuote,
    NotBoolean,
}

/// The value of a variable. The environment overrides the file, even with an empty value.
pub(super) fn get(name: &str) -> Option<String> {
    env::var(name).ok().or_else(|| in_file(name))
}

/// The value of a variable in the file.
pub(super) fn in_file(name: &str) -> Option<String> {
    FROM_FILE.get()?.get(name).cloned()
}

/// Reads the file. Until then, [`get`] sees only the environment.
///
/// # Errors
/// If the file is unreadable or invalid. Ignoring it could send a command to the wrong ensemble.
pub(super) fn load() -> Result<()> {
    let named = path_variable(FILE_VARIABLE);
    let is_optional = named.is_none();
    let Some(file) = named.or_else(users_file) else { return Ok(()) };

    // After a change of user, `$HOME` may still name a directory that this user cannot enter.
    if is_optional && file.symlink_metadata().is_err() {
        return Ok(());
    }
    let text = match LocalHost.read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(anyhow!("{} does not exist: correct {FILE_VARIABLE}", file.display()));
        }
        read => read.with_context(|| format!("cannot read {}", file.display()))?,
    };

    let mut values = parse(&text).map_err(|(line, error)| anyhow!("{}:{line}: {error}", file.display()))?;
    for (_, value) in values.iter_mut().filter(|(name, value)| name.ends_with("_STORE") && !value.is_empty())
    {
        *value = resolve(value, &file).display().to_string();
    }

    FROM_FILE.get_or_init(|| values);
    Ok(())
}

fn path_variable(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn users_file() -> Option<PathBuf> {
    let directory = path_variable("XDG_CONFIG_HOME").or_else(|| Some(path_variable("HOME")?.join(".config")));
    Some(directory?.join("corral/client.env"))
}

/// Resolves the path of a key store or trust store, which may be relative to `file` or to the home
/// directory.
fn resolve(store: &str, file: &Path) -> PathBuf {
    let below_home = ["~/", "$HOME/", "${HOME}/"].iter().find_map(|home| store.strip_prefix(home));
    match below_home.zip(path_variable("HOME")) {
        Some((rest, home)) => home.join(rest),
        None => file.parent().unwrap_or(file).join(store),
    }
}

/// Returns the values, or the number of the first invalid line with its error.
fn parse(text: &str) -> Result<Values, (usize, LineError)> {
    let text = text.replace("\r\n", "\n");
    let lines = (1..).zip(text.split(['\n', '\r']));
    lines.filter_map(|(number, line)| parse_line(line).map_err(|error| (number, error)).transpose()).collect()
}

/// Returns the assignment on a line, if it has one.
fn parse_line(line: &str) -> Result<Option<(&'static str, String)>, LineError> {
    let words = shlex::split(line).ok_or(LineError::OpenQuote)?;
    let assignment = match words.as_slice() {
        [] => return Ok(None),
        [assignment] => assignment,
        [export, assignment] if export == "export" => assignment,
        _ => return Err(LineError::NoAssignment),
    };

    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let (name, value) =
        assignment.split_once('=').filter(|(name, _)| is_name(name)).ok_or(LineError::NoAssignment)?;
    let name =
        NAMES.iter().find(|known| **known == name).ok_or_else(|| LineError::UnknownName(name.into()))?;

    if *name == "CORRAL_TLS" && !["true", "false"].contains(&value.to_lowercase().as_str()) {
        return Err(LineError::NotBoolean);
    }
    Ok(Some((name, value.to_owned())))
}

impl fmt::Display for LineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAssignment => {
                write!(f, "expected one `NAME=value`, with quotes around a value that has spaces")
            }
            Self::UnknownName(name) => write!(f, "unknown name `{name}`; use {}", NAMES.join(", ")),
            Self::NotBoolean => write!(f, "CORRAL_TLS must be `true` or `false`"),
            Self::OpenQuote => write!(f, "the closing quote is missing"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_read_as_people_write_it() {
        let expected =
            Values::from([("CORRAL_AUTH", "digest:a:p$w#=".into()), ("CORRAL_TLS", "true".into())]);
        for text in [
            "CORRAL_AUTH=digest:a:p$w#=\nCORRAL_TLS=true",
            "# Production\r\n\r\nexport CORRAL_AUTH='digest:a:p$w#='\r\n  CORRAL_TLS=true \r\n",
            "CORRAL_TLS=false\rCORRAL_AUTH=\"digest:a:p$w#=\" # admin\rCORRAL_TLS=true # since May\r",
            "CORRAL_AUTH=digest:a:p$w#=\t# production\nCORRAL_TLS=true",
            "export CORRAL_AUTH=digest:a:'p$w#='\nCORRAL_TLS=true",
            "CORRAL_AUTH='digest:a:p$'w#=\nCORRAL_TLS=true",
        ] {
            assert_eq!(parse(text).as_ref(), Ok(&expected), "{text:?}");
        }
    }

    #[test]
    fn invalid_line_is_named_without_its_value() {
        for (text, error) in [
            ("\nCORRAL_SERVERS=zoo1", LineError::UnknownName("CORRAL_SERVERS".into())),
            ("\nCORRAL_AUTH: digest:a:secret=", LineError::NoAssignment),
            ("\nexport CORRAL_SERVER=zoo1 CORRAL_TLS=true", LineError::NoAssignment),
            ("\nCORRAL_AUTH=digest:a:two words", LineError::NoAssignment),
            ("\nCORRAL_AUTH='digest:a:secret", LineError::OpenQuote),
            ("\nCORRAL_TLS=flase", LineError::NotBoolean),
        ] {
            assert_eq!(parse(text), Err((2, error)), "{text:?}");
        }
    }
}
