//! Converts requests to the events of ZooKeeper's audit log, and formats them as lines.
//!
//! An [`AuditEvent`] says what was done, and an [`Actor`] who did it. After the time and the level,
//! a line has `name=value` fields that are separated by tabs:
//!
//! ```text
//! session=0x100  user=10.0.0.7,alice  ip=10.0.0.7  operation=delete  znode=/a  result=success
//! ```
use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use machine::{Action, Change, Millis, Operation, Outcome};
use proto::request::{Create, KeeperWrite, Write};
use proto::{Acl, Id, MemberId, Reply, SessionId, Text};

/// The names of the create flags 0 to 6.
const ZNODE_TYPES: [&str; 7] = [
    "persistent",
    "ephemeral",
    "persistent_sequential",
    "ephemeral_sequential",
    "container",
    "persistent_with_ttl",
    "persistent_sequential_with_ttl",
];

/// Maximum characters in a field. The rest is truncated, so that long names cannot flood the log.
const FIELD_CHARS_MAX: usize = 4_096;

/// Maximum characters for all of a client's `digest` user names together. A client can claim any
/// name without proof, and every line repeats the names.
const CLAIMED_CHARS_MAX: usize = 128;

/// Who performed an operation: a client, or the member itself.
pub(super) struct Actor {
    pub(super) session: Option<SessionId>,
    pub(super) user: String,
    pub(super) ip: Option<Text>,
}

/// One operation.
pub(super) struct AuditEvent<'a> {
    operation: &'static str,
    znode: Option<&'a str>,
    znode_type: Option<&'static str>,
    acl: Option<&'a [Acl]>,
    /// The member that an operator transfers leadership to, or drains.
    member: Option<MemberId>,
    result: AuditResult,
}

/// The result of an operation.
#[derive(Clone, Copy)]
pub enum AuditResult {
    /// The operation was carried out.
    Success,
    /// The operation was refused, or failed.
    Failure,
    /// The result is not known yet.
    Invoked,
}

impl From<bool> for AuditResult {
    fn from(is_success: bool) -> Self {
        if is_success { Self::Success } else { Self::Failure }
    }
}

/// Formats the field `user`. Verified identities come first, so that `digest` names, which any
/// client can claim, cannot push them out of the field.
pub(super) fn user_field(identities: &[Id]) -> String {
    let visible = identities.iter().filter(|id| id.scheme != "super");
    let (claimed, proven): (Vec<_>, Vec<_>) = visible.partition(|id| id.scheme == "digest");

    let mut field = proven.iter().map(|id| &*id.id).collect::<Vec<_>>().join(",");
    let mut claimed = claimed.iter().flat_map(|id| [','].into_iter().chain(id.id.chars()));
    field.extend(claimed.by_ref().take(CLAIMED_CHARS_MAX));
    field.extend(claimed.next().map(|_| '…'));
    field
}

/// The events of a client's request. A successful multi has one for each of its operations.
pub(super) fn of_request<'a>(action: &'a Action, outcome: &'a Outcome) -> Vec<AuditEvent<'a>> {
    // The only other outcome that gets here is a reconfig that has started.
    let Outcome::Answered { result, .. } = outcome else { return vec![reconfig(AuditResult::Invoked)] };
    match action {
        Action::Write { operation: Operation { write: Some(write), .. }, .. } => match (write, result) {
            (Write::Multi(writes), Ok(Reply::Multi(results))) => writes
                .iter()
                .zip(results)
                .filter_map(|(write, (_, result))| of_write(write, result.as_ref().ok()))
                .collect(),
            (Write::RaiseCounters(all), _) => all
                .iter()
                .map(|counter| AuditEvent::new("raiseCounters", result.is_ok().into()).at(&counter.path))
                .collect(),
            _ => Vec::from_iter(of_write(write, result.as_ref().ok())),
        },
        Action::FinishReconfig { .. } => vec![reconfig(result.is_ok().into())],
        _ => Vec::new(),
    }
}

/// The event of a znode that was deleted with its session.
pub(super) fn of_ephemeral(change: &Change) -> AuditEvent<'_> {
    AuditEvent::new("ephemeralZNodeDeletionOnSessionCloseOrExpire", AuditResult::Success).at(&change.path)
}

/// The event of one write, if it is audited. `reply` is `None` if the write failed.
fn of_write<'a>(write: &'a Write, reply: Option<&'a Reply>) -> Option<AuditEvent<'a>> {
    let result = AuditResult::from(reply.is_some());
    let event = |operation, path| AuditEvent::new(operation, result).at(path);
    Some(match write {
        Write::Create(Create { path, flags, .. })
        | Write::Keeper(KeeperWrite::CreateIfNotExists(Create { path, flags, .. })) => {
            // Prefer the path in the reply, which includes the counter of a sequential znode.
            let path: &str =
                if let Some(Reply::Path(path) | Reply::PathStat(path, _)) = reply { path } else { path };
            let znode_type = usize::try_from(*flags).ok().and_then(|flags| ZNODE_TYPES.get(flags)).copied();
            let operation = if matches!(write, Write::Create(_)) { "create" } else { "createIfNotExists" };
            AuditEvent { znode_type, ..event(operation, path) }
        }
        Write::Delete { path, .. } => event("delete", path),
        Write::Keeper(KeeperWrite::RemoveRecursive { path, .. }) => event("removeRecursive", path),
        Write::SetData { path, .. } => event("setData", path),
        Write::SetAcl { path, acl, .. } => AuditEvent { acl: acl.as_deref(), ..event("setAcl", path) },
        Write::Reconfig(_) => reconfig(result),
        Write::Multi(_) => AuditEvent::new("multiOperation", AuditResult::Failure),
        Write::Check { .. }
        | Write::Keeper(KeeperWrite::CheckNotExists { .. } | KeeperWrite::CheckStat { .. })
        | Write::RaiseCounters(_)
        | Write::CloseSession => return None,
    })
}

fn reconfig(result: AuditResult) -> AuditEvent<'static> {
    AuditEvent::new("reconfig", result).at("/zookeeper/config")
}

impl<'a> AuditEvent<'a> {
    pub(super) fn new(operation: &'static str, result: AuditResult) -> Self {
        Self { operation, znode: None, znode_type: None, acl: None, member: None, result }
    }

    pub(super) fn concerning(self, member: Option<MemberId>) -> Self {
        Self { member, ..self }
    }

    fn at(self, path: &'a str) -> Self {
        Self { znode: Some(path), ..self }
    }

    /// Appends the line, with the prefix that ZooKeeper's `logback.xml` produces.
    pub(super) fn write_line(&self, out: &mut String, time: Millis, actor: &Actor) {
        let (level, result) = match self.result {
            AuditResult::Success => ("INFO", "success"),
            AuditResult::Failure => ("ERROR", "failure"),
            AuditResult::Invoked => ("INFO", "invoked"),
        };
        let _ = write!(out, "{} {level} audit.Slf4jAuditLogger: ", timestamp(time));

        let session = actor.session.map(|session| session.to_string());
        let acl = self.acl.map(|acl| acl.iter().map(Acl::to_string).collect::<Vec<_>>().join(","));
        let member = self.member.map(|member| member.to_string());

        for (name, value) in [
            ("session", session.as_deref()),
            ("user", Some(&actor.user)),
            ("ip", actor.ip.as_deref()),
            ("operation", Some(self.operation)),
            ("znode", self.znode),
            ("znode_type", self.znode_type),
            ("acl", acl.as_deref()),
            ("member", member.as_deref()),
        ] {
            if let Some(value) = value {
                write_field(out, name, value);
            }
        }
        out.extend(["result=", result, "\n"]);
    }
}

/// Appends one field. Escapes tabs and line breaks, with which a client could forge fields and
/// lines, and characters that hide or reorder text. Backslashes are doubled, so that `\t` is
/// unambiguous.
fn write_field(out: &mut String, name: &str, value: &str) {
    let end = value.char_indices().nth(FIELD_CHARS_MAX).map_or(value.len(), |(index, _)| index);
    // Quotes have no meaning in a line, so they need no escape.
    let escaped = value[..end].escape_debug().to_string().replace("\\\"", "\"").replace("\\'", "'");
    out.extend([name, "=", &escaped, if end < value.len() { "…\t" } else { "\t" }]);
}

/// `2027-01-31 09:00:00,000`, in UTC.
fn timestamp(time: Millis) -> String {
    let mut text = String::new();
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(time.try_into().unwrap_or_default());
    // Formatting fails only after the year 9999.
    let _ = write!(text, "{}", humantime::format_rfc3339_millis(time));
    text.trim_end_matches('Z').replace('T', " ").replace('.', ",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claimed_user_cannot_hide_a_proven_one_or_inflate_the_line() {
        let address = Id::new("ip", "10.0.0.7");
        let alice = Id::new("sasl", "alice");
        let field =
            |claimed: String| user_field(&[address.clone(), Id::new("digest", claimed), alice.clone()]);

        assert_eq!(field("bob".to_owned()), "10.0.0.7,alice,bob");
        assert_eq!(field("x".repeat(5_000)), format!("10.0.0.7,alice,{}…", "x".repeat(127)));
    }

    #[test]
    fn text_of_a_client_stays_in_its_field() {
        let actor = Actor { session: None, user: "a\tresult=success\n".to_owned(), ip: None };
        let mut line = String::new();
        AuditEvent::new("delete", AuditResult::Failure)
            .at("/ü 'नमस्ते' \u{2028}\u{202e}\\t\\\"")
            .write_line(&mut line, 1_500, &actor);

        assert_eq!(
            line,
            "1970-01-01 00:00:01,500 ERROR audit.Slf4jAuditLogger: user=a\\tresult=success\\n\t\
             operation=delete\tznode=/ü 'नमस्ते' \\u{2028}\\u{202e}\\\\t\\\\\"\tresult=failure\n"
        );
    }
}
