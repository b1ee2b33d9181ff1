//! Parses ACLs in zkCli's syntax: `scheme:id:permissions`, separated by commas.
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use proto::{Acl, Id, Permissions};

use crate::cli::reason::Reason;
use crate::cli::session::Servers;

/// Explains the form of an ACL.
pub(super) const ACL_HELP: &str = "\
An ACL has entries SCHEME:ID:PERMISSIONS, separated by commas. The permissions are
c(reate children), d(elete children), r(ead), w(rite) and a(dminister the ACL).

  world:anyone:r           every client
  auth::cdrwa              the identities of this command's login
  digest:alice:HASH:cdrwa  a password; `corral acl digest USER:PASSWORD` prints it
  x509:CN=kafka:cdrwa      a certificate
  ip:10.0.0.0/8:r          addresses";

/// The lengths of the hashes that the `digest` scheme can use.
const HASH_BYTES: [usize; 4] = [20, 32, 48, 64];

/// An ACL from the command line. The server validates its schemes and ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AclText(pub(super) Vec<Acl>);

impl AclText {
    /// Returns the entries, unless the ACL is surely a mistake: it grants nothing, or uses `auth`
    /// without a login.
    pub(super) fn checked(&self, servers: &Servers) -> anyhow::Result<&[Acl]> {
        let grants = self.0.iter().any(|entry| entry.permissions.intersects(Permissions::ALL));
        anyhow::ensure!(
            grants,
            Reason::Refused.with("the ACL grants no permission to anybody: is a variable empty?")
        );
        if self.0.iter().any(|entry| entry.id.scheme == "auth") {
            servers.require_login("the scheme `auth`")?;
        }
        Ok(&self.0)
    }
}

impl FromStr for AclText {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut acl = Vec::new();
        let mut start = 0;
        for end in text.match_indices(',').map(|(at, _)| at).chain([text.len()]) {
            let entry = text[start..end].trim();
            match parse_entry(entry) {
                Ok(entry) => acl.push(entry),
                // The subject of a certificate may contain commas, so extend the entry to the next
                // one.
                Err(_) if entry.starts_with("x509:") && end < text.len() => continue,
                Err(error) => return Err(error),
            }
            start = end + 1;
        }
        Ok(Self(acl))
    }
}

fn parse_entry(text: &str) -> Result<Acl, &'static str> {
    const FORM: &str = "each entry must be SCHEME:ID:PERMISSIONS, such as `world:anyone:cdrwa`";
    let (scheme, rest) = text.split_once(':').ok_or(FORM)?;
    let (id, letters) = rest.rsplit_once(':').ok_or(FORM)?;
    let permissions = letters.chars().try_fold(Permissions::from_bits(0), |all, letter| {
        Ok(all
            | match letter {
                'c' => Permissions::CREATE,
                'd' => Permissions::DELETE,
                'r' => Permissions::READ,
                'w' => Permissions::WRITE,
                'a' => Permissions::ADMIN,
                _ => return Err(FORM),
            })
    })?;

    // Servers accept a password in place of its hash, but then nobody can log in.
    let hash = id.split_once(':').and_then(|(_, hash)| BASE64_STANDARD.decode(hash).ok());
    if scheme == "digest" && !hash.is_some_and(|hash| HASH_BYTES.contains(&hash.len())) {
        return Err("`digest` needs the hash of the password: `corral acl digest USER:PASSWORD` prints it");
    }
    Ok(Acl { permissions, id: Id::new(scheme, id) })
}

/// The entry as servers show it to a client that may not change the ACL.
pub(in crate::cli) fn masked(entry: &Acl) -> Acl {
    match (&*entry.id.scheme, entry.id.id.split_once(':')) {
        ("digest", Some((user, _))) => Acl { id: Id::new("digest", format!("{user}:x")), ..*entry },
        _ => entry.clone(),
    }
}

/// Whether the server has masked a password hash in this ACL.
pub(super) fn is_masked(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| entry.id.scheme == "digest" && entry.id.id.ends_with(":x"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRIES: [&str; 7] = [
        "world:anyone:cdrwa",
        "world:anyone:",
        "auth::r",
        "ip:::1:cd",
        "digest:super:D/InIHSb7yEEbrWz8b9l71RjZJU=:a",
        "x509:CN=a,OU=b:c d,O=ü:rw",
        "sasl:zk/host@REALM:r",
    ];

    #[test]
    fn entries_are_read_as_they_are_printed() {
        for (one, other) in ENTRIES.into_iter().flat_map(|one| ENTRIES.map(|other| (one, other))) {
            let AclText(acl) = format!("{one}, {other}").parse().unwrap();
            assert_eq!(Vec::from_iter(acl.iter().map(Acl::to_string)), [one, other]);
        }
    }

    #[test]
    fn mistakes_are_rejected() {
        for text in [
            "",
            "world:anyone",
            "world:anyone:rx",
            "world:anyone:r,",
            "x509:CN=a,O=b",
            "digest:bob:password:r",
        ] {
            assert!(text.parse::<AclText>().is_err(), "{text}");
        }
    }
}
