//! Answers the requests that need no log, from the local replica.
//!
//! A read, its watch and its reply share one read lock on the replica, so no event is lost between
//! them. The reply goes into the *mailbox*, the connection's queue of replies. After a reconnect,
//! the *catch-up* first puts the events there that the client has missed.
use std::ops::ControlFlow;
use std::sync::Arc;

use machine::{Machine, WatchKind};
use node_config::AuthConfig;
use proto::request::{List, Read, WatcherType};
use proto::{Code, Reply, Stat, Xid, Zxid};

use super::authenticate::{add_credentials, continue_sasl, is_failed_login};
use super::catch_up::{catch_up_after_login, catch_up_before_reply, restore_watches};
use super::client_state::ClientState;
use super::pipeline::{LocalRequest, RequestInfo};
use crate::events::ReaderUpdate;
use crate::overload::budget::PinnedValues;
use crate::session::mailbox::{CloseReason, Delivery, Interleaved};
use crate::watch::{requested_watch, watch_of};
use node_security::auth;
use node_telemetry::stats::{self, ConnectionTraffic};

/// What [`answer`] needs to know of the member and the connection.
#[derive(Clone, Copy)]
pub(super) struct AnswerSettings<'a> {
    pub(super) auth: &'a AuthConfig,
    pub(super) pinned_values: &'a Arc<PinnedValues>,
    /// From this size on, a reply refers to its value instead of copying it.
    pub(super) pinned_bytes_min: usize,
    /// The error of a request that exceeds a limit.
    pub(super) limit_error: Code,
}

/// Answers a request. The events that belong before the reply are queued first. Returns `Break`
/// with the reason if the connection closes after the reply.
///
/// The caller holds the read lock on the replica. Before it unlocks, it calls
/// [`ClientState::register_watches`] and puts `out` into the mailbox. So the client receives an
/// event for every change that the reply does not show, and receives it after the reply.
pub(super) fn answer(
    machine: &Machine,
    client: &mut ClientState,
    traffic: &mut ConnectionTraffic,
    settings: AnswerSettings<'_>,
    info: RequestInfo<stats::RequestInfo>,
    request: LocalRequest,
    out: &mut Vec<Delivery>,
) -> ControlFlow<CloseReason> {
    let config = settings.auth;
    let is_login = matches!(request, LocalRequest::Auth(_) | LocalRequest::Sasl(_));
    let is_watch_list = matches!(request, LocalRequest::SetWatches(_));
    let needs_history = client.catch_up.is_due() || is_watch_list;
    if needs_history && !machine.has_history() {
        return ControlFlow::Break(CloseReason::NoHistory);
    }

    // Credentials decide which missed events the client may see, so they are answered first. A list
    // of watches has its own catch-up.
    if !is_login && !is_watch_list {
        catch_up_before_reply(machine, client, out);
    }

    // As in ZooKeeper, every ping gets the reserved xid, whatever the client sent.
    let xid = if matches!(request, LocalRequest::Ping) { Xid::PING } else { info.xid };
    let mut zxid = if is_login { Zxid::ZERO } else { machine.last_zxid() };

    // An arm that returns `Break` closes the connection without a reply. An arm that sets `outcome`
    // closes it after the reply.
    let mut outcome = ControlFlow::Continue(());
    let mut pin = None;
    let result = match request {
        LocalRequest::Read(read) => match (query(machine, client, traffic, &read), read) {
            // ZooKeeper sends a reply of any size, and Java's client then drops the connection.
            // Pulsar splits its batch only after that.
            (Err(Code::MarshallingError), Read::MultiRead(_)) => {
                return ControlFlow::Break(CloseReason::ReplyTooLarge);
            }
            (Err(Code::BadArguments), Read::KeeperMultiRead(_) | Read::List(_)) => {
                client.report_large_read();
                Err(Code::BadArguments)
            }
            (Ok(reply), Read::GetData { path, .. }) if reply.data_bytes() >= settings.pinned_bytes_min => {
                pin = Some(settings.pinned_values.pin(&path, reply.data_bytes()));
                Ok(reply)
            }
            (result, _) => result,
        },
        LocalRequest::Fact(data) => Ok(fact(&data)),
        LocalRequest::Synced(path) => Ok(Reply::SyncPath(path)),
        // The reply to a ping carries a zxid, and the client may later ask for the events that it
        // missed after this zxid. So the reply must not overtake the event of an older transaction,
        // and is ordered like a read.
        LocalRequest::Ping => Ok(Reply::Empty),
        LocalRequest::Auth(auth) => add_credentials(client, config, &auth)?,
        LocalRequest::Sasl(checked) => Ok(continue_sasl(client, config, *checked)),
        LocalRequest::SetWatches(watches) => {
            let zxid = restore_watches(machine, client, info.arrived.op, &watches, out);
            out.push(Delivery::ListReply { xid, zxid });
            return outcome;
        }
        LocalRequest::AddWatch { path, recursive }
            if !client.watcher.may_add_persistent(&path, persistent_kind(recursive)) =>
        {
            client.persistent_watch_refused();
            Err(settings.limit_error)
        }
        LocalRequest::AddWatch { path, recursive } => {
            client.add_watch(&path, persistent_kind(recursive));
            Ok(Reply::NoError)
        }
        LocalRequest::FindWatches { path, kind, remove } => {
            find_watches(machine, client, &path, kind, remove)
        }
        LocalRequest::WhoAmI => {
            Ok(Reply::Identities(auth::who_am_i(&client.address, config, &client.identities)))
        }
        LocalRequest::Close => {
            outcome = ControlFlow::Break(CloseReason::ClosedByClient);
            Ok(Reply::Empty)
        }
        LocalRequest::Rejected(code @ Code::SessionClosedRequireSaslAuth) => {
            zxid = Zxid::ZERO;
            outcome = ControlFlow::Break(CloseReason::AuthRequired);
            Err(code)
        }
        LocalRequest::Rejected(code) => Err(code),
        LocalRequest::BeyondLimit(reply) => reply,
        LocalRequest::Forbidden(code) => {
            outcome = ControlFlow::Break(CloseReason::Forbidden);
            Err(code)
        }
    };

    if is_failed_login(&result) {
        outcome = ControlFlow::Break(CloseReason::AuthFailed);
    }

    out.push(Delivery::Reply { xid, zxid, result, pin });
    if is_login {
        let identities = ReaderUpdate::Identities(Arc::from(&*client.identities));
        out.push(Delivery::ReaderUpdates(machine.last_zxid(), vec![identities]));
        traffic.set_users(&client.identities);
        if let Err(reason) = catch_up_after_login(machine, client, out) {
            return ControlFlow::Break(reason);
        }
    }
    outcome
}

/// Returns what apply needs to answer a request between two writes.
pub(super) fn interleaved(
    client: &mut ClientState,
    config: &AuthConfig,
    request: &LocalRequest,
) -> Option<Interleaved> {
    use Interleaved::Known;
    Some(match request.clone() {
        LocalRequest::Read(read) => {
            if let Some((path, kind)) = requested_watch(&read) {
                client.catch_up.unlisted.renew(path, kind);
            }
            Interleaved::Read(read)
        }
        LocalRequest::AddWatch { path, recursive }
            if client.watcher.may_add_persistent(&path, persistent_kind(recursive)) =>
        {
            client.catch_up.unlisted.renew(&path, persistent_kind(recursive));
            Interleaved::AddWatch(path, persistent_kind(recursive))
        }
        LocalRequest::FindWatches { path, kind, remove } => Interleaved::FindWatches { path, kind, remove },
        LocalRequest::Fact(data) => Known(Ok(fact(&data))),
        LocalRequest::Synced(path) => Known(Ok(Reply::SyncPath(path))),
        LocalRequest::Ping => Known(Ok(Reply::Empty)),
        LocalRequest::WhoAmI => {
            Known(Ok(Reply::Identities(auth::who_am_i(&client.address, config, &client.identities))))
        }
        LocalRequest::Rejected(code) => Known(Err(code)),
        LocalRequest::BeyondLimit(reply) => Known(reply),
        _ => return None,
    })
}

/// Answers `checkWatches`, or `removeWatches` if `remove` is set.
fn find_watches(
    machine: &Machine,
    client: &mut ClientState,
    path: &str,
    watcher_type: WatcherType,
    remove: bool,
) -> Result<Reply, Code> {
    // Watches of the requests before this one must be in the table for the lookup.
    client.register_watches(machine);
    let found = client.watcher.find(path, watcher_type, remove);
    if found.is_empty() {
        return Err(Code::NoWatcher);
    }

    let has_persistent =
        found.iter().any(|kind| matches!(kind, WatchKind::Persistent | WatchKind::Recursive));
    if remove && has_persistent {
        client.catch_up.persistent_watch_removed();
    }
    Ok(Reply::Empty)
}

/// The reply to a `getData` of the server's facts, which are in no znode.
fn fact(data: &[u8]) -> Reply {
    let stat = Stat { data_length: i32::try_from(data.len()).unwrap_or_default(), ..Stat::default() };
    Reply::Data(Some(data.into()), stat)
}

const fn persistent_kind(recursive: bool) -> WatchKind {
    if recursive { WatchKind::Recursive } else { WatchKind::Persistent }
}

/// Reads the replica, counts the read in the statistics, and notes its watch.
fn query(
    machine: &Machine,
    client: &mut ClientState,
    traffic: &mut ConnectionTraffic,
    read: &Read,
) -> Result<Reply, Code> {
    let result = machine.read(read, client.session, client.as_identities());
    count_read(read, &result, traffic);
    if let Some((path, kind)) = watch_of(read, &result, client.session, &client.recorder) {
        client.add_watch(path, kind);
    }
    result
}

/// Counts the data and child names that a read returned, by top-level znode, as ZooKeeper does.
pub(super) fn count_read(read: &Read, result: &Result<Reply, Code>, traffic: &mut ConnectionTraffic) {
    let Ok(reply) = result else { return };
    let path = match read {
        Read::Exists { path, .. }
        | Read::GetData { path, .. }
        | Read::GetChildren { path, .. }
        | Read::GetChildren2 { path, .. }
        | Read::List(List { path, .. }) => path,
        Read::GetAcl { .. } | Read::GetEphemerals { .. } | Read::GetAllChildrenNumber { .. } => return,
        Read::MultiRead(reads) | Read::KeeperMultiRead(reads) => {
            let (Reply::Multi(results) | Reply::KeeperMultiRead(results)) = reply else { return };
            for (read, (_, result)) in reads.iter().zip(results) {
                count_read(read, result, traffic);
            }
            return;
        }
    };

    let bytes = match reply {
        Reply::Children(names) | Reply::ChildrenStat(names, _) => names.text_bytes(),
        Reply::Listing(listing) => listing.names.text_bytes() + reply.data_bytes(),
        _ => reply.data_bytes(),
    };
    traffic.znode_read(path, bytes);
}
