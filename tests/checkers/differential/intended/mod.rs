//! Lists the intended differences between Corral and ZooKeeper, and removes them from the messages.
//!
//! For each of them, the protocol document describes a defect of ZooKeeper that Corral avoids.
//!
//! Each difference has a function that recognizes it in an [`Exchange`], edits the messages so that
//! they are equal, and returns the [`Repair`] that brings the servers' states together again. It
//! returns `None` if the difference is not there. In these functions, `theirs` is from ZooKeeper
//! (`messages[0]`), and `ours` from Corral (`messages[1]`). A *relative* zxid, such as `+5`, counts
//! the transactions since the start of the sequence.

mod reconnect;

use harness::codes::{
    BAD_VERSION, INVALID_ACL, MALFORMED, NO_CHILDREN_FOR_EPHEMERALS, QUOTA_EXCEEDED, UNIMPLEMENTED,
};
use harness::op::flags::{EPHEMERAL, EPHEMERAL_SEQUENTIAL};
use proto::jute::read::Reader;
use proto::request::Write;
use proto::{OpCode, Text};

pub(super) use self::reconnect::silently_consumed_watches;
use super::exchange::Exchange;
use super::normalized::{Message, MessageKind};
use super::schema::FieldValue;
use super::step::{ReconnectMode, Request, is_client_operation};
use super::{opcode, schema};

/// The action that makes the states of both servers equal again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Nothing: the states are equal.
    Nothing,
    /// Disconnect the client from both servers.
    Disconnect,
    /// Remove the client's one-shot data watch on this path on both servers.
    RemoveWatch(String),
    /// Ignore this relative zxid, which only Corral has assigned.
    IgnoreZxid(i64),
    /// The states cannot be made equal. The sequence ends.
    EndSequence,
}

/// An intended difference.
#[derive(Debug)]
pub struct IntendedDifference {
    /// Name in reports.
    pub name: &'static str,
    /// Section of the protocol document.
    pub section: &'static str,
    /// Reason why Corral differs.
    pub reason: &'static str,
    /// Removes the difference from the messages if it is there.
    remove: fn(&mut Exchange) -> Option<Repair>,
}

/// All intended differences.
pub const INTENDED: &[IntendedDifference] = &[
    // This one must precede those that copy a ZooKeeper message, because it changes zxids.
    IntendedDifference {
        name: "zxid of a malformed request",
        section: "4.5",
        reason: "the rejection is in the log like any other; \
                 ZooKeeper 3.9 assigns a zxid to some of them only",
        remove: zxid_of_malformed_request,
    },
    IntendedDifference {
        name: "zxid of another ensemble",
        section: "2",
        reason: "a client whose zxid the ensemble never had learns that its session has expired",
        remove: foreign_zxid,
    },
    IntendedDifference {
        name: "unknown operation",
        section: "4.5",
        reason: "the reply has the last zxid like any other, and no later request is answered",
        remove: unknown_operation,
    },
    IntendedDifference {
        name: "operation for servers only",
        section: "4.5",
        reason: "createSession and deleteContainer are rejected as unknown, \
                 because clients may not send them",
        remove: server_only_operation,
    },
    IntendedDifference {
        name: "record after an error",
        section: "4.1",
        reason: "an error reply has no record; ZooKeeper appends a useless one if a multiRead fails",
        remove: record_after_error,
    },
    IntendedDifference {
        name: "text beyond U+FFFF",
        section: "1",
        reason: "valid UTF-8 is returned unchanged; ZooKeeper returns two invalid sequences",
        remove: text_beyond_bmp,
    },
    IntendedDifference {
        name: "null in an ACL",
        section: "10.3",
        reason: "an ACL entry without scheme or id is invalid, whichever of them is missing",
        remove: null_in_acl,
    },
    IntendedDifference {
        name: "order of expanded auth entries",
        section: "10.3",
        reason: "identities are in the order of authentication; ZooKeeper's order is unspecified",
        remove: auth_entry_order,
    },
    IntendedDifference {
        name: "write that reduces the usage",
        section: "15",
        reason: "a write that adds nothing is accepted, so that the usage can return below the quota",
        remove: write_that_reduces_usage,
    },
    IntendedDifference {
        name: "quota inside a multi",
        section: "15",
        reason: "each operation sees the usage after those before it; \
                 ZooKeeper uses the usage before the multi",
        remove: quota_inside_multi,
    },
    IntendedDifference {
        name: "container with ephemeral flags",
        section: "9.1",
        reason: "createContainer always creates a container; \
                 ZooKeeper trusts the flags until it has applied it",
        remove: container_with_ephemeral_flags,
    },
    IntendedDifference {
        name: "one deletion for two changes",
        section: "14.3 L3 and L4",
        reason: "the deletion came first for the data watch and the child watch, and one event ends both",
        remove: reconnect::one_deletion_for_two_changes,
    },
    IntendedDifference {
        name: "first event of a one-shot watch",
        section: "14.3 L3 and L4",
        reason: "a one-shot watch receives the event that came first",
        remove: reconnect::first_one_shot_event,
    },
    IntendedDifference {
        name: "missed events of persistent watches",
        section: "14.3 L2",
        reason: "a client that reconnects receives all events that it missed",
        remove: reconnect::missed_persistent_events,
    },
    IntendedDifference {
        name: "znode created and deleted",
        section: "14.3 L1",
        reason: "an exists watch fires even if the znode has been deleted again",
        remove: reconnect::created_and_deleted,
    },
    IntendedDifference {
        name: "repeated deletion event",
        section: "14.2",
        reason: "a client with two watches on a path receives one event for its deletion",
        remove: reconnect::repeated_deletion,
    },
    IntendedDifference {
        name: "missed event that the ACL hides",
        section: "13.5",
        reason: "a missed event is withheld like a live one; ZooKeeper sends it whatever the ACL",
        remove: reconnect::hidden_by_acl,
    },
    IntendedDifference {
        name: "zxid after a withheld event",
        section: "14.4",
        reason: "the reply to a list has no newer zxid, because a later login may still reveal the event",
        remove: reconnect::zxid_after_withheld_event,
    },
    IntendedDifference {
        name: "zxid and order of missed events",
        section: "14.4",
        reason: "a missed event has the zxid of its transaction, and events are sent in this order",
        remove: reconnect::zxids_and_order,
    },
];

/// Removes all intended differences from the messages. Returns those that were found, each as its
/// index in [`INTENDED`] with its repair.
pub(super) fn remove_intended(exchange: &mut Exchange) -> Vec<(usize, Repair)> {
    let mut found = Vec::new();
    for (number, intended) in INTENDED.iter().enumerate() {
        // The same difference can occur several times.
        while exchange.messages[0] != exchange.messages[1]
            && let Some(repair) = (intended.remove)(exchange)
        {
            found.push((number, repair));
        }
    }
    found
}

/// Returns the requests that the servers answered differently, with both replies.
fn different_replies(
    exchange: &mut Exchange,
) -> impl Iterator<Item = (&Request, &mut Message, &mut Message)> {
    let [theirs, ours] = &mut exchange.messages;
    let requests = &exchange.requests;
    // There may be events between the replies.
    let is_reply = |message: &&mut Message| matches!(message.kind, MessageKind::Reply(_));
    theirs.iter_mut().filter(is_reply).zip(ours.iter_mut().filter(is_reply)).filter_map(|(theirs, ours)| {
        let MessageKind::Reply(index) = theirs.kind else { return None };
        (theirs.kind == ours.kind && theirs != ours).then_some((requests.get(index)?, theirs, ours))
    })
}

/// Finds a container that was created with the flags of an ephemeral znode, followed by a create
/// below it. Until the container is applied, ZooKeeper checks that create against the flags.
fn container_with_ephemeral_flags(exchange: &mut Exchange) -> Option<Repair> {
    let containers: Vec<Text> = exchange.requests.iter().filter_map(ephemeral_container).collect();
    let found = different_replies(exchange).any(|(request, theirs, ours)| {
        let parent = created_path(request).and_then(|path| Some(path.rsplit_once('/')?.0.to_owned()));
        theirs.is_reply_with_code(NO_CHILDREN_FOR_EPHEMERALS)
            && !ours.is_reply_with_code(NO_CHILDREN_FOR_EPHEMERALS)
            && parent.is_some_and(|parent| containers.iter().any(|path| **path == *parent))
    });

    found.then(|| {
        let [theirs, ours] = &mut exchange.messages;
        ours.clone_from(theirs);
        Repair::EndSequence
    })
}

/// Returns the path of a create of any kind.
fn created_path(request: &Request) -> Option<Text> {
    let is_create = matches!(
        request.op,
        opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL
    );
    if is_create { Reader::new(request.body.clone()).text().ok() } else { None }
}

/// Returns the path of a container that is created with the flags of an ephemeral znode.
fn ephemeral_container(request: &Request) -> Option<Text> {
    let create = proto::jute::request::read_write(OpCode::CreateContainer, request.body.clone());
    match create {
        Ok(Write::Create(create))
            if request.op == opcode::CREATE_CONTAINER
                && matches!(create.flags, EPHEMERAL | EPHEMERAL_SEQUENTIAL) =>
        {
            Some(create.path)
        }
        _ => None,
    }
}

/// Both servers reject a malformed write, but only Corral assigns it a zxid.
fn zxid_of_malformed_request(exchange: &mut Exchange) -> Option<Repair> {
    let extra_zxid = different_replies(exchange).find_map(|(request, theirs, ours)| {
        let is_write = matches!(
            request.op,
            opcode::CREATE
                | opcode::DELETE
                | opcode::SET_DATA
                | opcode::SET_ACL
                | opcode::MULTI
                | opcode::CREATE2
                | opcode::RECONFIG
                | opcode::CREATE_CONTAINER
                | opcode::CREATE_TTL
        );
        let zxid = |message: &Message| message.field("zxid").strip_prefix('+')?.parse::<i64>().ok();
        let is_next = zxid(ours) == zxid(theirs).map(|zxid| zxid + 1);
        let is_match =
            is_write && is_next && theirs.is_reply_with_code(MALFORMED) && ours.is_reply_with_code(MALFORMED);
        is_match.then(|| zxid(ours)).flatten()
    })?;

    ignore_zxid(&mut exchange.messages[1], extra_zxid);
    Some(Repair::IgnoreZxid(extra_zxid))
}

/// Renumbers the relative zxids in messages after one of them is ignored.
pub(super) fn ignore_zxid(messages: &mut [Message], ignored: i64) {
    for (name, value) in messages.iter_mut().flat_map(|message| &mut message.fields) {
        if name.ends_with("zxid")
            && let Some(zxid) = value.strip_prefix('+').and_then(|zxid| zxid.parse::<i64>().ok())
            && zxid >= ignored
        {
            *value = format!("+{}", zxid - 1);
        }
    }
}

/// The entries are the same. ZooKeeper returns them in the order of a hash table.
fn auth_entry_order(exchange: &mut Exchange) -> Option<Repair> {
    let sorted = |message: &Message| {
        let list = message.field("acl");
        let inner = list.strip_prefix('[').and_then(|list| list.strip_suffix(']'));
        let mut entries: Vec<String> = inner.unwrap_or(list).split(", ").map(str::to_owned).collect();
        entries.sort();
        entries
    };

    different_replies(exchange).find_map(|(request, theirs, ours)| {
        let is_match = request.op == opcode::GET_ACL
            && theirs.field("acl") != ours.field("acl")
            && sorted(theirs) == sorted(ours);
        is_match.then(|| {
            let their_list = theirs.field("acl").to_owned();
            let our_field = ours.fields.iter_mut().find(|(name, _)| name == "acl");
            our_field.into_iter().for_each(|(_, list)| list.clone_from(&their_list));
            Repair::Nothing
        })
    })
}

/// ZooKeeper rejects every size change that leaves the usage above the limit.
fn write_that_reduces_usage(exchange: &mut Exchange) -> Option<Repair> {
    let found = different_replies(exchange).any(|(request, theirs, ours)| {
        request.op == opcode::SET_DATA
            && theirs.is_reply_with_code(QUOTA_EXCEEDED)
            && (ours.is_reply_with_code(0) || ours.is_reply_with_code(BAD_VERSION))
    });
    found.then(|| end_sequence(exchange))
}

/// The servers disagree about which operation exceeds a quota.
fn quota_inside_multi(exchange: &mut Exchange) -> Option<Repair> {
    let exceeded = QUOTA_EXCEEDED.to_string();
    let is_exceeded = |message: &Message| {
        message.fields.iter().any(|(name, value)| name.ends_with(".err") && *value == exceeded)
    };

    let found = different_replies(exchange).any(|(request, theirs, ours)| {
        request.op == opcode::MULTI && (is_exceeded(theirs) || is_exceeded(ours))
    });
    found.then(|| end_sequence(exchange))
}

/// Makes the messages equal by copying ZooKeeper's, when the states cannot be made equal.
fn end_sequence(exchange: &mut Exchange) -> Repair {
    exchange.messages[1] = exchange.messages[0].clone();
    Repair::EndSequence
}

/// sync returns its path unchanged, whatever it is.
fn text_beyond_bmp(exchange: &mut Exchange) -> Option<Repair> {
    different_replies(exchange).find_map(|(request, theirs, ours)| {
        let path = Reader::new(request.body.clone()).text().ok()?;
        let is_match = request.op == opcode::SYNC
            && path.chars().any(|c| u32::from(c) > 0xffff)
            && ours.field("path") == format!("{path:?}");
        is_match.then(|| {
            ours.clone_from(theirs);
            Repair::Nothing
        })
    })
}

/// A null id causes an exception in ZooKeeper, which it reports as an error. In a multi, the
/// preceding operations are not executed, but they remain visible for a while and may affect later
/// requests.
fn null_in_acl(exchange: &mut Exchange) -> Option<Repair> {
    let invalid_acl = INVALID_ACL.to_string();
    let (failed, is_refused) = different_replies(exchange).find_map(|(request, theirs, ours)| {
        let fields = schema::read_request(request.op, request.body.clone()).ok()?;
        let has_null = |value: &FieldValue| {
            matches!(value, FieldValue::Text(text) if text.contains(":null may") || text.contains("null:"))
        };

        let has_null_entry = fields.iter().any(|(name, value)| name.ends_with("acl") && has_null(value));
        let has_invalid_acl_in_multi = request.op == opcode::MULTI
            && ours.fields.iter().any(|(name, code)| name.ends_with(".err") && *code == invalid_acl);
        let is_refused = ours.is_reply_with_code(INVALID_ACL) || has_invalid_acl_in_multi;
        if !has_null_entry || !theirs.is_reply_with_code(MALFORMED) {
            return None;
        }

        ours.clone_from(theirs);
        Some((theirs.kind.clone(), is_refused))
    })?;

    let MessageKind::Reply(failed) = failed else { return None };
    let is_later = |theirs: &Message| matches!(theirs.kind, MessageKind::Reply(index) if index > failed);
    if exchange.requests[failed].op == opcode::MULTI
        && different_replies(exchange).any(|(_, theirs, _)| is_later(theirs))
    {
        return Some(end_sequence(exchange));
    }

    // If there are other identities, Corral ignores an `auth` entry without an id, as ZooKeeper
    // does with a single one.
    Some(if is_refused { Repair::Nothing } else { end_sequence(exchange) })
}

/// Both servers reject the request and close the connection. ZooKeeper replies with the zxid -1.
fn unknown_operation(exchange: &mut Exchange) -> Option<Repair> {
    let [request] = &exchange.requests[..] else { return None };
    if is_client_operation(request.op)
        || matches!(request.op, opcode::CREATE_SESSION | opcode::DELETE_CONTAINER)
    {
        return None;
    }

    let [theirs, ours] = &mut exchange.messages;
    let ([reply, end], [our_reply, our_end]) = (&theirs[..], &ours[..]) else { return None };
    let is_match = reply.is_reply_with_code(UNIMPLEMENTED)
        && reply.field("zxid") == "-1"
        // The reply to a ping may arrive before the connection closes.
        && matches!(end.kind, MessageKind::Disconnected | MessageKind::Barrier)
        && our_reply.is_reply_with_code(UNIMPLEMENTED)
        && our_end.kind == MessageKind::Disconnected;

    is_match.then(|| {
        ours.clone_from(theirs);
        Repair::Disconnect
    })
}

/// Neither server attaches the session. ZooKeeper closes the connection without a response.
fn foreign_zxid(exchange: &mut Exchange) -> Option<Repair> {
    let [theirs, ours] = &mut exchange.messages;
    let ([end], [response]) = (&theirs[..], &ours[..]) else { return None };
    let is_match = exchange.connect == Some(ReconnectMode::FutureZxid)
        && end.kind == MessageKind::Disconnected
        && (response.field("timeout"), response.field("session")) == ("0", "none");

    is_match.then(|| {
        ours.clone_from(theirs);
        Repair::Nothing
    })
}

/// ZooKeeper appends the results up to the error of a multiRead.
fn record_after_error(exchange: &mut Exchange) -> Option<Repair> {
    let [theirs, ours] = &mut exchange.messages;
    let mut found = None;
    for (their_reply, our_reply) in theirs.iter_mut().zip(ours) {
        let MessageKind::Reply(index) = their_reply.kind else { continue };
        let is_match = exchange.requests.get(index).is_some_and(|request| request.op == opcode::MULTI_READ)
            && their_reply.is_reply_with_code(MALFORMED)
            && our_reply.is_reply_with_code(MALFORMED)
            && !their_reply.field("body").is_empty()
            && our_reply.field("body").is_empty();

        if is_match {
            their_reply.fields.retain(|(name, _)| name != "body");
            found = Some(Repair::Nothing);
        }
    }
    found
}

/// ZooKeeper executes the request, while Corral rejects it and closes the connection.
fn server_only_operation(exchange: &mut Exchange) -> Option<Repair> {
    let [request] = &exchange.requests[..] else { return None };
    let [theirs, ours] = &mut exchange.messages;
    let is_server_only = matches!(request.op, opcode::CREATE_SESSION | opcode::DELETE_CONTAINER);
    let is_rejected = matches!(&ours[..], [reply, end]
        if reply.is_reply_with_code(UNIMPLEMENTED) && end.kind == MessageKind::Disconnected);

    (is_server_only && is_rejected).then(|| {
        ours.clone_from(theirs);
        Repair::Disconnect
    })
}
