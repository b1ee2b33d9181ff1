//! Describes the client that receives missed events, and decides which of them it may see.
//!
//! The events come from a *replay*, a cursor that yields them in bounded *steps* (see the parent
//! module). An event is *withheld* if the ACL of its znode does not let the client read it.

use std::sync::Arc;

use proto::{Acl, ArcSlice, EventKind, Id, Permissions, SessionId, Text, ZnodePath};

use crate::acl::PermissionCheck;
use crate::command::Identities;
use crate::event_id::EventId;

/// The client that has missed events.
#[derive(Clone, Debug, PartialEq)]
pub struct Recipient {
    /// Its session.
    pub session: SessionId,
    /// Its IP address.
    pub address: Text,
    /// Its authenticated identities.
    pub identities: Arc<[Id]>,
    /// Its identities before a login. If set, it receives only the events that were withheld from
    /// those identities.
    pub identities_before: Option<Arc<[Id]>>,
}

/// One event of a replay.
#[derive(Clone, Copy, Debug)]
pub struct MissedEvent<'a> {
    /// `None` if the event was inferred.
    pub id: Option<EventId>,
    /// What has happened.
    pub kind: EventKind,
    /// The znode.
    pub path: &'a str,
    /// Whether the event must not be sent, because the client may not read the znode.
    pub is_withheld: bool,
}

/// An event that has been found, and waits for its place in the replay.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct FoundEvent {
    /// `None` if the event was inferred.
    pub(super) id: Option<EventId>,
    pub(super) kind: EventKind,
    pub(super) path: ZnodePath,
    /// `None` if everybody may see the event. That includes a deletion that is inferred for the
    /// watched path itself: its ACL is gone, and `exists` would reveal it to any client.
    pub(super) acl: Option<ArcSlice<Acl>>,
}

/// Receives the events of one step and enforces its budget. All work is charged in bytes of output.
pub(super) struct Output<'a> {
    /// Checks ACLs against the client's present identities.
    permission: PermissionCheck<'a>,
    /// Checks them against [`Recipient::identities_before`], if that is set.
    permission_before: Option<PermissionCheck<'a>>,
    /// The caller's callback for each event.
    send: &'a mut dyn FnMut(MissedEvent<'_>),
    /// What is left of the step's budget.
    bytes_left: usize,
}

impl<'a> Output<'a> {
    pub(super) fn new(
        recipient: &'a Recipient,
        bytes: usize,
        send: &'a mut dyn FnMut(MissedEvent<'_>),
    ) -> Self {
        let check =
            |authenticated| PermissionCheck::new(Identities { address: &recipient.address, authenticated });
        let permission_before = recipient.identities_before.as_deref().map(check);
        Self { permission: check(&recipient.identities), permission_before, send, bytes_left: bytes }
    }

    pub(super) const fn has_room(&self) -> bool {
        self.bytes_left > 0
    }

    pub(super) const fn spend(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
    }

    pub(super) fn send(
        &mut self,
        id: Option<EventId>,
        kind: EventKind,
        path: &str,
        acl: Option<&ArcSlice<Acl>>,
    ) {
        self.spend(proto::jute::reply::EVENT_BYTES + path.len());

        let may_read =
            |check: &PermissionCheck<'_>| acl.is_none_or(|acl| check.permits(acl, Permissions::READ));
        let was_sent_before_login = self.permission_before.as_ref().is_some_and(may_read);
        if !was_sent_before_login {
            (self.send)(MissedEvent { id, kind, path, is_withheld: !may_read(&self.permission) });
        }
    }
}
