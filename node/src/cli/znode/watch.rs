//! Implements `corral watch`, which prints the events of a persistent watch across server failures.
use std::io::{Write as _, stdout};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use node_remote::text::{visible, visible_json};
use proto::{Code, Op, Zxid};
use serde_json::json;

use super::client::{Client, RETRY_PAUSE, stop_signal};
use super::target::{Target, join, without_chroot};
use crate::cli::output::{self, print_note};
use crate::cli::session::{Servers, Session};

/// The session timeout to request. It is long, so that the session survives while the command is
/// suspended. Servers grant at most their `maxSessionTimeout`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Options of `corral watch`.
#[derive(Debug, Args)]
pub(crate) struct WatchOptions {
    #[command(flatten)]
    target: Target,
    /// Watch the whole subtree
    #[arg(short, long)]
    recursive: bool,
    /// End after this many events
    #[arg(long)]
    count: Option<u64>,
}

/// Prints events until a signal arrives or standard output is closed.
pub(super) async fn run(options: &WatchOptions) -> Result<()> {
    let mut servers = options.target.options.servers()?;
    servers.session_timeout = SESSION_TIMEOUT;
    let Client { servers, mut session, .. } = Client::open(servers).await?;

    let result = tokio::select! {
        result = watch(&servers, &mut session, options) => result,
        result = stop_signal() => result,
        () = output::closed() => Ok(()),
    };
    session.close().await;
    result
}

/// Prints events until `count` are printed, or the session expires.
async fn watch(servers: &Servers, session: &mut Session, options: &WatchOptions) -> Result<()> {
    let WatchOptions { ref target, recursive: is_recursive, count } = *options;
    let path = &join(&servers.chroot, &target.path);
    session.call(path, &Op::add_watch(path, is_recursive.into())).await?;
    // Give the server time to replicate the watch before a script relies on it.
    session.call(path, &Op::sync(path)).await?;

    // Check this before announcing the watch: a request fails if its server dies, whereas the watch
    // survives.
    let is_withheld =
        session.try_call(path, &Op::get_data(path, false)).await? == Err(Code::NoAuth.to_wire());
    let id = session.connection.resume_request().session;
    print_note(format_args!("session {id} watches {} on {}", visible(path), servers.address(session)));
    if is_withheld {
        print_note(
            "the ACL does not let this session read the znode, so its events are withheld: use --auth",
        );
    }

    let mut repeats = RepeatFilter { zxid: Zxid::ZERO, printed: 0, to_skip: 0 };
    let mut left = count.unwrap_or(u64::MAX);

    while left > 0 {
        let (zxid, kind, event_path) = match session.connection.next_event().await {
            Ok(event) => event,
            Err(error) => {
                print_note(format_args!("{}: {error:#}", servers.address(session)));
                reconnect(servers, session, path, is_recursive).await?;
                print_note(format_args!("session {id} continues on {}", servers.address(session)));
                repeats.reconnected();
                continue;
            }
        };

        if !repeats.admit(zxid) {
            continue;
        }
        left -= 1;

        let zxid = (zxid != Zxid::ZERO).then(|| zxid.to_string());
        let event_path = without_chroot(&servers.chroot, &event_path);
        let line = if target.options.json {
            visible_json(&json!({"zxid": zxid, "kind": kind.to_string(), "path": event_path}).to_string())
        } else {
            format!("{}  {kind}  {}", zxid.as_deref().unwrap_or("-"), visible(event_path))
        };
        if !output::record(writeln!(stdout(), "{line}")) {
            break;
        }
    }
    Ok(())
}

/// Drops repeated events. After a reconnect, Corral resends the events of the last transaction, so
/// as many of them are skipped as were printed before.
struct RepeatFilter {
    /// The zxid of the last printed event. It is zero if the server sent none.
    zxid: Zxid,
    /// The number of printed events with that zxid.
    printed: u64,
    /// The number of those events that may still arrive again.
    to_skip: u64,
}

impl RepeatFilter {
    fn reconnected(&mut self) {
        self.to_skip = self.printed;
    }

    /// Records an event, and returns whether it is new.
    fn admit(&mut self, zxid: Zxid) -> bool {
        if zxid == self.zxid && zxid != Zxid::ZERO && self.to_skip > 0 {
            self.to_skip -= 1;
            return false;
        }

        self.printed = if zxid == self.zxid { self.printed + 1 } else { 1 };
        self.zxid = zxid;
        self.to_skip = 0;
        true
    }
}

/// Resumes the session on any server. Retries until one answers, because only a server knows
/// whether the session has expired.
async fn reconnect(servers: &Servers, session: &mut Session, path: &str, is_recursive: bool) -> Result<()> {
    let resume = session.connection.resume_request();
    let (persistent, recursive): (&[&str], &[&str]) =
        if is_recursive { (&[], &[path]) } else { (&[path], &[]) };
    // The three empty lists are for one-shot watches.
    let list = Op::set_watches2(resume.last_zxid.to_wire(), [&[], &[], &[], persistent, recursive]);

    loop {
        if let Ok(resumed) = servers.connect(session.server + 1, Some(&resume)).await {
            *session = resumed.context("the session has expired, so events may be missing")?;
            if session.call(path, &list).await.is_ok() {
                return Ok(());
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
