//! Holds a reply or an event of a server in a form that can be compared with the other server's.

use std::fmt;

/// Kinds of messages, and what else can happen to a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// Connect response.
    ConnectResponse,
    /// Reply to the request with this index in the burst.
    Reply(usize),
    /// Reply to the barrier request, which follows a step: all events before it have arrived.
    Barrier,
    /// Watch event.
    Event,
    /// The server closed the connection.
    Disconnected,
    /// The server neither answered nor closed the connection.
    NoAnswer,
}

/// A message of a server, or the end of its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Its kind.
    pub kind: MessageKind,
    /// Names and normalized values of its fields, in order.
    pub fields: Vec<(String, String)>,
}

impl Message {
    /// Returns a message without fields.
    pub fn without_fields(kind: MessageKind) -> Self {
        Self { kind, fields: Vec::new() }
    }

    /// Returns a field, or an empty string if there is none of this name.
    pub fn field(&self, name: &str) -> &str {
        self.fields.iter().find(|(field, _)| field == name).map_or("", |(_, value)| value)
    }

    /// Whether this is a reply with this error code. 0 is success.
    pub fn is_reply_with_code(&self, err: i32) -> bool {
        matches!(self.kind, MessageKind::Reply(_)) && self.field("err") == err.to_string()
    }

    /// Whether this is an event of this type: 1 created, 2 deleted, 3 data changed, 4 children
    /// changed.
    pub fn is_event(&self, kind: i32) -> bool {
        self.kind == MessageKind::Event && self.field("type") == kind.to_string()
    }

    /// Returns the first difference from the other message: the name of a field, or both kinds.
    pub fn first_difference(&self, other: &Self) -> Option<String> {
        if self.kind != other.kind {
            return Some(format!("{:?} or {:?}", self.kind, other.kind));
        }
        let longer = self.fields.len().max(other.fields.len());
        (0..longer).find(|&at| self.fields.get(at) != other.fields.get(at)).map(|at| {
            let field = self.fields.get(at).or_else(|| other.fields.get(at));
            field.map_or_else(String::new, |(name, _)| name.clone())
        })
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            MessageKind::Reply(index) => write!(f, "reply {index}")?,
            kind => write!(f, "{kind:?}")?,
        }
        self.fields.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

/// Parses a relative zxid, such as `+5`. Returns `None` for any other text.
pub(super) fn relative_zxid(text: &str) -> Option<i64> {
    text.strip_prefix('+')?.parse().ok()
}
