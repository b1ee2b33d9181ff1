//! Holds what both servers sent to one client in one step, and describes the first difference.

use std::fmt;

use super::normalized::{Message, MessageKind};
use super::restricted_paths::Restriction;
use super::schema;
use super::step::{ReconnectMode, Request};

/// Messages of both servers to one client in one step.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// Number of the client.
    pub client: usize,
    /// The kind of its connect request, if the messages are the response to one.
    pub connect: Option<ReconnectMode>,
    /// Its requests. Empty if it only received events.
    pub requests: Vec<Request>,
    /// Replies and events of ZooKeeper, then those of Corral.
    pub messages: [Vec<Message>; 2],
    /// Paths whose ACL may have hidden an event in this sequence. Filled in just before the
    /// comparison.
    pub restricted_paths: Vec<Restriction>,
    /// The zxid with which the client had connected to Corral when it sent the requests.
    pub zxid_at_connect: String,
}

impl Exchange {
    /// Returns an exchange on an established connection.
    pub(super) const fn new(client: usize, requests: Vec<Request>, messages: [Vec<Message>; 2]) -> Self {
        Self {
            client,
            connect: None,
            requests,
            messages,
            restricted_paths: Vec::new(),
            zxid_at_connect: String::new(),
        }
    }

    /// Summarizes the first difference: the operation, and the field or the missing message.
    pub(super) fn summary(&self) -> String {
        let [theirs, ours] = &self.messages;
        let at = theirs.iter().zip(ours).position(|(one, other)| one != other);
        let at = at.unwrap_or(theirs.len().min(ours.len()));

        let index = [theirs, ours].into_iter().find_map(|messages| match messages.get(at)?.kind {
            MessageKind::Reply(index) => Some(index),
            _ => None,
        });
        let op = match index.and_then(|index| self.requests.get(index)) {
            Some(request) => schema::operation_name(request.op),
            None => "no request".into(),
        };

        let difference = match (theirs.get(at), ours.get(at)) {
            (Some(one), Some(other)) => {
                let field = one.first_difference(other).unwrap_or_default();
                match field.strip_suffix("err") {
                    // The two error codes distinguish one bug from another.
                    Some(_) => format!("{field} is {} and {}", one.field(&field), other.field(&field)),
                    None => field,
                }
            }
            (Some(message), None) | (None, Some(message)) => format!("{:?} is missing", message.kind),
            (None, None) => "no answer".into(),
        };

        format!("{op}: {difference}")
    }
}

impl fmt::Display for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [theirs, ours] = &self.messages;
        if theirs == ours {
            return theirs
                .iter()
                .try_for_each(|message| writeln!(f, "    client {}, both: {message}", self.client));
        }

        for (server, messages) in [("ZooKeeper", theirs), ("Corral   ", ours)] {
            for message in messages {
                writeln!(f, "    client {}, {server}: {message}", self.client)?;
            }
        }
        Ok(())
    }
}
