//! Finds the servers that a command should talk to.
//!
//! All commands look in the same places, in this order: the `--server` option, `CORRAL_SERVER` in
//! the [`defaults`], the member that is configured on this host, and the members of `corral
//! ensemble`.
use anyhow::{Result, ensure};

use super::address::{with_admin_port, with_client_port};
use super::defaults;
use super::output::print_error;
use super::own_address::{OwnAddress, check_own_file, is_installed, own_address};
use super::reason::Reason;

/// The client ports of `corral ensemble`.
pub(super) const LOCAL_CLIENT_PORTS: [&str; 3] = ["127.0.0.1:2181", "127.0.0.1:2182", "127.0.0.1:2183"];

/// The client ports of a connect string.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ConnectString {
    /// Each as `host:port`.
    pub(super) addresses: Vec<String>,
    /// Empty, or a path without a trailing slash.
    pub(super) chroot: String,
    /// Whether this host's member accepts only TLS, or `$CORRAL_TLS` asks for it.
    pub(super) needs_tls: bool,
    /// Whether the chroot had a trailing slash, as `/$name` does if the variable is empty.
    pub(super) chroot_ends_in_slash: bool,
}

impl ConnectString {
    /// The servers for the value of `--server`.
    pub(super) fn find(option: Option<&str>) -> Result<Self> {
        if let Some(text) = named(option) {
            return Ok(Self { needs_tls: is_tls_default(), ..Self::parse(&text) });
        }

        check_own_file()?;
        Ok(match own_address() {
            // Without an installed member, the default port stands for all of `corral ensemble`.
            OwnAddress::Plain(own) if !is_installed() && own == LOCAL_CLIENT_PORTS[0] => {
                Self::parse(&LOCAL_CLIENT_PORTS.join(","))
            }
            OwnAddress::Plain(own) => Self::parse(&own),
            OwnAddress::Secure(own) => Self { needs_tls: true, ..Self::parse(&own) },
        })
    }

    /// Reads `host:port,host:port/chroot`.
    pub(super) fn parse(text: &str) -> Self {
        let (hosts, chroot) = text.split_at(text.find('/').unwrap_or(text.len()));
        Self {
            addresses: entries(hosts).map(with_client_port).collect(),
            chroot: chroot.trim().trim_end_matches('/').to_owned(),
            needs_tls: false,
            chroot_ends_in_slash: chroot.trim().ends_with('/'),
        }
    }
}

/// The advice in the error of [`no_answer`].
pub(super) const NAME_OTHERS: &str = " Choose other servers with --server.";

/// The error for a command that failed on all these servers.
pub(super) fn no_answer(failures: Vec<(&str, anyhow::Error)>) -> anyhow::Error {
    let lines =
        Vec::from_iter(failures.into_iter().map(|(server, error)| format!("\n  {server}: {error:#}")));
    let text = format!("no server could handle the request.{NAME_OTHERS}{}", lines.concat());
    Reason::Unreachable.with(text).into()
}

/// The chroot at the end of the connect string; empty if there is none.
pub(super) fn chroot(option: Option<&str>) -> String {
    let named = named(option).filter(|text| !text.contains("://"));
    named.map(|text| ConnectString::parse(&text).chroot).unwrap_or_default()
}

/// The address for a command that concerns a single member. `CORRAL_SERVER` is ignored, because it
/// is set for other commands and must not redirect a health check. The user is told so.
pub(super) fn one_member(given: Option<String>) -> Result<OwnAddress> {
    if given.is_none() {
        check_own_file()?;
    }

    let is_variable_ignored = given.is_none() && named(None).is_some();
    let found = given.map_or_else(own_address, OwnAddress::Plain);
    if is_variable_ignored {
        let (OwnAddress::Plain(address) | OwnAddress::Secure(address)) = &found;
        print_error(format_args!(
            "using {address}: this command checks a single member, and ignores CORRAL_SERVER"
        ));
    }
    Ok(found)
}

/// Whether `$CORRAL_TLS` implies `--tls` for the client ports that the user has named.
pub(super) fn is_tls_default() -> bool {
    // Treat unknown values as true, so that a typo cannot send a password in plain text.
    defaults::get("CORRAL_TLS").is_some_and(|value| {
        !matches!(value.trim().to_lowercase().as_str(), "" | "false" | "0" | "no" | "off")
    })
}

/// The servers that the user has named. An empty string counts as none, because scripts pass it for
/// an unset variable.
pub(super) fn named(option: Option<&str>) -> Option<String> {
    let texts = [option.map(str::to_owned), defaults::get("CORRAL_SERVER")];
    texts.into_iter().flatten().find(|text| !text.trim().is_empty())
}

/// The servers that a command uses for this value of `--server`, each with its port.
pub(super) fn addresses_of(option: Option<&str>) -> Vec<String> {
    match named(option) {
        Some(list) if list.contains("://") => entries(&list).map(with_admin_port).collect(),
        _ => ConnectString::find(option).map(|found| found.addresses).unwrap_or_default(),
    }
}

/// Rejects an empty `--server`. A command that changes something must not fall back to a different
/// ensemble than its script intended.
pub(super) fn check_not_empty(option: Option<&str>) -> Result<()> {
    let is_empty = option.is_some_and(|text| entries(text).next().is_none());
    ensure!(!is_empty, Reason::Refused.with("--server names no server: is a variable empty?"));
    Ok(())
}

/// The entries of a comma-separated list.
pub(super) fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_strings_are_read_as_people_write_them() {
        for (text, addresses, chroot) in [
            ("a", &["a:2181"][..], ""),
            ("a:1, b:2,", &["a:1", "b:2"], ""),
            ("a,[::1]:2/app/", &["a:2181", "[::1]:2"], "/app"),
            ("a/", &["a:2181"], ""),
        ] {
            let found = ConnectString::parse(text);
            assert!(found.addresses == addresses && found.chroot == chroot, "{text}: {found:?}");
        }
    }
}
