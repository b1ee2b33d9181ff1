//! Implements `corral member`, which lists and changes the members of a running ensemble.
//!
//! It acts as a ZooKeeper client: it reads `/zookeeper/config` and sends `reconfig` requests.
use proto::MemberId;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use clap::{Args, Subcommand};
use node_remote::explain_error;
use proto::jute::reply;
use proto::server_line::ServerLine;
use proto::{Code, Op};
use serde_json::{Value, json};

use super::output::{print, print_error_of, print_failure};
use super::reason::Reason;
use super::servers::{ConnectString, check_not_empty};
use super::session::{LoginOptions, Servers, Session};
use super::{EXIT_FAILURE, EXIT_USAGE, small_runtime};

/// How long to wait for an answer. A reconfiguration waits until new members are in sync.
const ANSWER_WAIT: Duration = Duration::from_secs(60);

/// The version that matches every member list.
const ANY_VERSION: i64 = -1;

/// Options of `corral member`.
#[derive(Args, Debug)]
#[command(after_help = "\
A server line has the form that it has in zoo.cfg:
  server.N=HOST:PEER_PORT:ELECTION_PORT[:observer];CLIENT_PORT

Examples:
  corral member list --server zoo1:2181
  corral member add 'server.4=zoo4:2888:3888:observer;2181'
  corral member promote 4
  corral member replace 2 'server.5=zoo5:2888:3888;2181'

Changes need reconfigEnabled=true on all members, and WRITE permission on
/zookeeper/config. By default only the super user has it. Other users of this machine
can read --auth: prefer CORRAL_AUTH.")]
pub(super) struct MemberOptions {
    #[command(subcommand)]
    command: MemberCommand,

    /// Connect string [default: $CORRAL_SERVER, or this host's member]
    #[arg(short, long, value_name = "HOST:PORT,…", global = true)]
    server: Option<String>,

    #[command(flatten)]
    login: LoginOptions,

    /// Change only this version of the member list, as shown by `list`
    #[arg(long, global = true)]
    version: Option<String>,

    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum MemberCommand {
    /// Print the server line of each member, and the version of the list
    List,
    /// Add members
    Add {
        /// Server lines of the new members
        #[arg(required = true)]
        lines: Vec<String>,
    },
    /// Remove members
    Remove {
        /// Ids of the members
        #[arg(required = true)]
        ids: Vec<MemberId>,
    },
    /// Replace a member, which may be dead, by another one
    Replace {
        /// Id of the member to remove
        id: MemberId,
        /// Server line of the new member; it may have the same id
        line: String,
    },
    /// Turn an observer into a voter
    Promote {
        /// Id of the member
        id: MemberId,
    },
    /// Turn a voter into an observer
    Demote {
        /// Id of the member
        id: MemberId,
    },
}

/// A reconfiguration: server lines of joining members and ids of leaving ones, each separated by
/// commas.
#[derive(Debug, PartialEq, Eq)]
struct ReconfigRequest {
    joining: String,
    leaving: String,
}

/// Runs the command and prints the resulting member list.
pub(super) fn run(options: &MemberOptions) -> ExitCode {
    let version = match options.version.as_deref().map(|version| i64::from_str_radix(version, 16)) {
        None => ANY_VERSION,
        Some(Ok(version)) => version,
        Some(Err(_)) => {
            print_error_of(
                Reason::Usage,
                "--version must be the hexadecimal number after `version=` in the output of \
                 `corral member list`",
            );
            return ExitCode::from(EXIT_USAGE);
        }
    };

    let runtime = match small_runtime() {
        Ok(runtime) => runtime,
        Err(code) => return code,
    };

    let result = runtime.block_on(async {
        if !matches!(options.command, MemberCommand::List) {
            check_not_empty(options.server.as_deref())?;
        }
        // The member list is outside of any chroot.
        let servers = Servers::new(ConnectString::find(options.server.as_deref())?, &options.login);
        let mut session = servers.open_session().await?;
        let result = perform(&options.command, version, &mut session).await;
        session.close().await;
        result
    });

    match result {
        Ok(text) => {
            print(if options.json { members_json(&text).to_string() } else { text });
            ExitCode::SUCCESS
        }
        Err(error) => {
            print_failure(&error);
            ExitCode::from(EXIT_FAILURE)
        }
    }
}

/// Returns the member list after the command.
async fn perform(command: &MemberCommand, version: i64, session: &mut Session) -> Result<String> {
    session.connection.set_reply_timeout(ANSWER_WAIT);
    let members = request_member_list(session, &Op::get_data("/zookeeper/config", false)).await?;
    ensure!(!members.is_empty(), "the server is standalone and has no member list");

    let Some(ReconfigRequest { joining, leaving }) = reconfig_request(command, &members)? else {
        return Ok(members);
    };

    // A role change edits a line of the list that was just read. The version check keeps it from
    // undoing a concurrent change.
    let needs_version = version == ANY_VERSION && changes_role(command);
    let version = if needs_version { list_version(&members)? } else { version };
    request_member_list(session, &Op::reconfig(&joining, &leaving, version)).await
}

async fn request_member_list(session: &mut Session, request: &Op) -> Result<String> {
    let reply = session.try_call("the member list", request).await?;
    let (data, _stat) =
        reply::read_data(reply.map_err(|error| Reason::of_code(error).with(explain_reconfig_error(error)))?)?;
    Ok(String::from_utf8_lossy(&data.unwrap_or_default()).into_owned())
}

fn explain_reconfig_error(error: i32) -> String {
    let explanations = [
        (Code::ReconfigDisabled, "reconfiguration is disabled: set reconfigEnabled=true on all members"),
        (Code::ReconfigInProgress, "another reconfiguration is in progress"),
        (
            Code::NewConfigNoQuorum,
            "a majority of the new voters is not in sync: check that they run and that their peer ports can \
             be reached",
        ),
        (
            Code::NoAuth,
            "no WRITE permission on /zookeeper/config: log in as the super user, by --auth \
             digest:super:PASSWORD, by SASL, or by its certificate in CORRAL_KEY_STORE",
        ),
        (Code::BadVersion, "the member list has changed since this version"),
        (
            Code::BadArguments,
            "invalid member list: too few voters would remain, two members have the same address, or a \
             server line has no client address",
        ),
        (Code::Unimplemented, "the server is standalone and has no member list"),
    ];
    match explanations.into_iter().find(|(code, _)| code.to_wire() == error) {
        Some((code, text)) => format!("{code:?} ({error}): {text}"),
        None => explain_error(error),
    }
}

fn members_json(text: &str) -> Value {
    let members = text.lines().filter_map(|line| parse_line(line).ok()).map(|(id, line)| {
        let role = if line.observer { "observer" } else { "participant" };
        json!({"member": id, "role": role, "line": format_line((id, line))})
    });
    let version = text.lines().find_map(|line| line.strip_prefix("version="));
    json!({"members": Vec::from_iter(members), "version": version})
}

/// The reconfiguration request for a command; `None` for `list`. `members_text` is the current
/// member list.
fn reconfig_request(command: &MemberCommand, members_text: &str) -> Result<Option<ReconfigRequest>> {
    let ids = |ids: &[MemberId]| ids.iter().map(MemberId::to_string).collect::<Vec<_>>().join(",");
    Ok(Some(match command {
        MemberCommand::List => return Ok(None),
        MemberCommand::Add { lines } => {
            let lines: Vec<String> =
                lines.iter().map(|line| parse_line(line).map(format_line)).collect::<Result<_>>()?;
            ReconfigRequest { joining: lines.join(","), leaving: String::new() }
        }
        MemberCommand::Remove { ids: leaving_ids } => {
            leaving_ids.iter().try_for_each(|id| server_line(members_text, *id).map(drop))?;
            ReconfigRequest { joining: String::new(), leaving: ids(leaving_ids) }
        }
        MemberCommand::Replace { id, line } => {
            server_line(members_text, *id)?;
            ReconfigRequest { joining: format_line(parse_line(line)?), leaving: ids(&[*id]) }
        }
        MemberCommand::Promote { id } => {
            ReconfigRequest { joining: with_role(members_text, *id, false)?, leaving: String::new() }
        }
        MemberCommand::Demote { id } => {
            ReconfigRequest { joining: with_role(members_text, *id, true)?, leaving: String::new() }
        }
    }))
}

/// Whether the request contains a modified line of the current member list.
const fn changes_role(command: &MemberCommand) -> bool {
    matches!(command, MemberCommand::Promote { .. } | MemberCommand::Demote { .. })
}

/// The version in a member list.
fn list_version(text: &str) -> Result<i64> {
    let version = text.lines().find_map(|line| line.strip_prefix("version="));
    let version = version.ok_or_else(|| anyhow!("the member list has no version yet"))?;
    Ok(i64::from_str_radix(version, 16)?)
}

/// The server line of a current member.
fn server_line(text: &str, id: MemberId) -> Result<ServerLine> {
    let lines = text.lines().filter(|line| !line.starts_with("version="));
    let found = lines.filter_map(|line| parse_line(line).ok()).find(|(other, _)| *other == id);
    found.map(|(_, line)| line).ok_or_else(|| anyhow!("there is no member {id}"))
}

/// The server line of a current member as an observer if `observer` is set, and otherwise as a
/// voter.
fn with_role(text: &str, id: MemberId, observer: bool) -> Result<String> {
    let mut line = server_line(text, id)?;
    ensure!(
        line.client.is_some() || line.secure.is_some(),
        "the server line of member {id} has no client address: use `add` with a line that ends in \
         `;host:port`"
    );

    line.observer = observer;
    Ok(format_line((id, line)))
}

fn parse_line(line: &str) -> Result<(MemberId, ServerLine)> {
    let (name, description) =
        line.split_once('=').ok_or_else(|| anyhow!("`{line}` is not of the form server.N=…"))?;
    let id = name.strip_prefix("server.").and_then(|id| id.parse().ok());
    let id = id.ok_or_else(|| anyhow!("`{name}` is not of the form server.N"))?;
    let line = ServerLine::parse(description).map_err(|error| anyhow!("{name}: {error}"))?;
    Ok((id, line))
}

fn format_line((id, line): (MemberId, ServerLine)) -> String {
    format!("server.{id}={line}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: &str = "server.1=a:1:2:participant;0.0.0.0:3\nserver.2=b:1:2:observer\nversion=1f";

    #[track_caller]
    fn check(command: &MemberCommand, expected: &str) {
        let found = match reconfig_request(command, MEMBERS) {
            Ok(Some(ReconfigRequest { joining, leaving })) => format!("+{joining} -{leaving}"),
            Ok(None) => "nothing".to_owned(),
            Err(error) => error.to_string(),
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn commands_become_reconfig_requests() {
        let four = "server.4=d:1:2;3".to_owned();
        check(&MemberCommand::List, "nothing");
        check(&MemberCommand::Add { lines: vec![four.clone()] }, "+server.4=d:1:2:participant;0.0.0.0:3 -");
        check(&MemberCommand::Remove { ids: vec![MemberId::new(1), MemberId::new(2)] }, "+ -1,2");
        check(
            &MemberCommand::Replace { id: MemberId::new(1), line: four },
            "+server.4=d:1:2:participant;0.0.0.0:3 -1",
        );
        check(&MemberCommand::Demote { id: MemberId::new(1) }, "+server.1=a:1:2:observer;0.0.0.0:3 -");
        check(&MemberCommand::Promote { id: MemberId::new(3) }, "there is no member 3");
        check(
            &MemberCommand::Remove { ids: vec![MemberId::new(2), MemberId::new(3)] },
            "there is no member 3",
        );
        check(
            &MemberCommand::Replace { id: MemberId::new(3), line: "server.4=d:1:2;3".to_owned() },
            "there is no member 3",
        );
        check(
            &MemberCommand::Promote { id: MemberId::new(2) },
            "the server line of member 2 has no client address: use `add` with a line that ends in \
             `;host:port`",
        );
        check(&MemberCommand::Add { lines: vec!["zoo4".to_owned()] }, "`zoo4` is not of the form server.N=…");
        check(&MemberCommand::Add { lines: vec!["server.4=d".to_owned()] }, "server.4: `d` has no port");
    }
}
