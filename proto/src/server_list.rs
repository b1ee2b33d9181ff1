//! Holds the `server.N` lines of one configuration file, or of the published member list.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::MemberId;
use crate::server_line::ServerLine;

/// Server lines by member id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerList(pub BTreeMap<MemberId, ServerLine>);

impl ServerList {
    /// Parses lines of the form `server.1=…`, and skips all others.
    pub fn parse(lines: &[impl AsRef<str>]) -> Self {
        Self(lines.iter().filter_map(|line| parse_member_line(line.as_ref())).collect())
    }

    /// The lines, ordered by member id.
    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(id, line)| format!("server.{id}={line}")).collect()
    }

    /// Whether a member has a line.
    pub fn contains(&self, id: MemberId) -> bool {
        self.0.contains_key(&id)
    }

    /// The members with a vote.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.0.iter().filter(|(_, line)| !line.observer).map(|(id, _)| *id).collect()
    }

    /// Like [`Self::voters`], but a standalone server has no lines, and is its `own` only voter.
    pub fn voters_or(&self, own: MemberId) -> BTreeSet<MemberId> {
        if self.0.is_empty() { [own].into() } else { self.voters() }
    }

    /// Whether a member is listed without a vote.
    pub fn is_observer(&self, id: MemberId) -> bool {
        self.0.get(&id).is_some_and(|line| line.observer)
    }

    /// The `host:port` in a member's line, even if it is a wildcard.
    pub fn listed_address(&self, id: MemberId) -> Option<String> {
        Some(self.0.get(&id)?.address().host_and_port())
    }

    /// The `host:port` at which others reach a member. `None` for a wildcard.
    pub fn address(&self, id: MemberId) -> Option<String> {
        self.listed_address(id).filter(|_| !self.0[&id].address().is_wildcard())
    }

    /// This list with the addresses of `file` for the `edited` members. The roles stay.
    pub fn with_edits(self, file: &Self, edited: &BTreeSet<MemberId>) -> Self {
        let merge = |(id, line): (MemberId, ServerLine)| {
            let mut merged = if edited.contains(&id) { file.0.get(&id)? } else { &line }.clone();
            merged.observer = line.observer;
            Some((id, merged))
        };
        Self(self.0.into_iter().filter_map(merge).collect())
    }

    /// Whether both lists have the same ids and roles. Addresses do not count, because members may
    /// know each other by different names.
    pub fn has_same_members(&self, other: &Self) -> bool {
        self.0.keys().eq(other.0.keys()) && self.voters() == other.voters()
    }
}

impl fmt::Display for ServerList {
    /// Writes ids and roles: `1,2,3,4:observer`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = |line: &ServerLine| if line.observer { ":observer" } else { "" };
        let members: Vec<String> = self.0.iter().map(|(id, line)| format!("{id}{}", role(line))).collect();
        f.write_str(&members.join(","))
    }
}

/// Parses a `server.1=…` line. `None` for any other text.
pub fn parse_member_line(text: &str) -> Option<(MemberId, ServerLine)> {
    let (id, description) = text.strip_prefix("server.")?.split_once('=')?;
    Some((id.parse().ok()?, ServerLine::parse(description).ok()?))
}
