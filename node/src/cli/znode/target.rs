//! Parses the paths and servers that a command operates on.
//!
//! A script that runs `corral rm -r /tenants/$name` with an empty `$name` must not delete all
//! tenants. So commands that change znodes reject a trailing slash on the path or the chroot, and
//! accept `/` only with a confirmation. Read-only commands accept all of these, because shells add
//! the slash.
use anyhow::{Result, ensure};
use clap::Args;
use proto::ZnodePath;

use crate::cli::reason::Reason;
use crate::cli::servers::{ConnectString, check_not_empty};
use crate::cli::session::{LoginOptions, Servers};

const NO_PATH: &str = "must be a path such as `/app/config`";

/// Why a path is rejected for a change.
pub(super) const ENDS_IN_SLASH: &str = "must not end in `/`: is a variable empty?";

/// How to reach a server.
#[derive(Debug, Args)]
pub(crate) struct ClientOptions {
    /// Connect string, which may end in a chroot [default: $CORRAL_SERVER, or this host's member]
    #[arg(short, long, value_name = "HOST:PORT,…")]
    server: Option<String>,

    #[command(flatten)]
    pub(super) login: LoginOptions,

    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl ClientOptions {
    /// The servers for a command that reads.
    pub(super) fn servers(&self) -> Result<Servers> {
        Ok(Servers::new(ConnectString::find(self.server.as_deref())?, &self.login))
    }

    /// The servers for a command that changes znodes.
    pub(super) fn servers_to_change(&self) -> Result<Servers> {
        servers_to_change(self.server.as_deref(), &self.login)
    }
}

/// The servers of a connect string. Rejects a chroot with a trailing slash, which suggests an empty
/// variable.
pub(super) fn servers_to_change(server: Option<&str>, login: &LoginOptions) -> Result<Servers> {
    check_not_empty(server)?;
    let found = ConnectString::find(server)?;
    ensure!(!found.chroot_ends_in_slash, Reason::Refused.with(format_args!("the chroot {ENDS_IN_SLASH}")));
    Ok(Servers::new(found, login))
}

/// A znode to read, and its servers.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Path of the znode
    #[arg(value_parser = parse_path)]
    pub(super) path: String,

    #[command(flatten)]
    pub(super) options: ClientOptions,
}

/// A znode to change, and its servers.
#[derive(Debug, Args)]
pub(crate) struct ChangeTarget {
    /// Path of the znode
    #[arg(value_parser = parse_exact_path)]
    pub(super) path: String,

    #[command(flatten)]
    root: RootOption,

    #[command(flatten)]
    pub(super) options: ClientOptions,
}

impl ChangeTarget {
    /// The servers, if the znode may be changed.
    pub(super) fn servers(&self) -> Result<Servers> {
        self.root.check(&self.path)?;
        self.options.servers_to_change()
    }
}

/// The confirmation for a change of `/`, which is what remains of `/$name`.
#[derive(Debug, Args)]
pub(super) struct RootOption {
    /// Confirm that the path `/` is meant
    #[arg(long)]
    root: bool,
}

impl RootOption {
    /// Fails for `/` without the confirmation.
    pub(super) fn check(&self, path: &str) -> Result<()> {
        ensure!(
            path != "/" || self.root,
            Reason::Refused.with("nothing was changed: to change `/`, add --root")
        );
        Ok(())
    }
}

/// Accepts a trailing slash, and keeps it.
pub(super) fn parse_prefix(text: &str) -> Result<String, &'static str> {
    let completed = if text.ends_with('/') { format!("{text}0") } else { text.to_owned() };
    ZnodePath::parse(&completed).map(|_| text.to_owned()).or(Err(NO_PATH))
}

/// Accepts a trailing slash, and removes it.
pub(super) fn parse_path(text: &str) -> Result<String, &'static str> {
    parse_prefix(text)?;
    Ok(text.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(text).to_owned())
}

/// Rejects a trailing slash.
pub(super) fn parse_exact_path(text: &str) -> Result<String, &'static str> {
    Some(parse_path(text)?).filter(|path| path == text).ok_or(ENDS_IN_SLASH)
}

/// The path at `suffix` below `root`. The root itself has the suffix `/` or none.
pub(super) fn join(root: &str, suffix: &str) -> String {
    match (root, suffix) {
        ("" | "/", "") => "/".to_owned(),
        ("" | "/", _) => suffix.to_owned(),
        (_, "/") => root.to_owned(),
        _ => [root, suffix].concat(),
    }
}

/// The part of `path` below `root`: either empty, or starting with a slash. `None` if `path` is
/// outside that subtree.
pub(super) fn suffix<'a>(root: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.trim_end_matches('/').strip_prefix(root.trim_end_matches('/'))?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// A path as a client with this chroot sees it.
pub(super) fn without_chroot<'a>(chroot: &str, path: &'a str) -> &'a str {
    match suffix(chroot, path) {
        Some("") => "/",
        rest => rest.unwrap_or(path),
    }
}

/// Whether the servers keep their own data at this path.
pub(super) fn is_reserved(path: &str) -> bool {
    suffix("/zookeeper", path).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suffix_and_join_are_inverse_within_a_subtree() {
        for (root, path, expected) in [
            ("/", "/", Some("")),
            ("", "/", Some("")),
            ("/", "/a", Some("/a")),
            ("/a", "/a", Some("")),
            ("/a", "/a/b/c", Some("/b/c")),
            ("/a", "/ab", None),
            ("/a", "/", None),
        ] {
            assert_eq!(suffix(root, path), expected, "{root} {path}");
            assert!(expected.is_none_or(|rest| join(root, rest) == path), "{root} {path}");
        }
    }
}
