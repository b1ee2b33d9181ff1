//! Parses the transactions of an ensemble, as `corral inspect` prints them from a member's log.
//!
//! The log is read after a [round](super::round): one run of clients that send random requests
//! while faults are injected. The checker compares it with the replies that they have recorded, so
//! only the kinds of requests that those clients send are parsed in detail.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// Its zxid.
    pub zxid: i64,
    /// The session that caused it, or 0.
    pub session: i64,
    /// Its action.
    #[serde(rename = "act")]
    pub action: Action,
}

/// The action of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A session was opened.
    Open,
    /// A write request, executed or failed.
    Write(WriteRequest),
    /// A session ended: its client closed it, or it expired.
    End {
        /// `true` if the client closed the session, and `false` if it expired. Saved histories
        /// contain this name.
        is_asked: bool,
    },
    /// The server deleted the empty container with this path.
    Reap(String),
    /// An action that the checker's clients do not cause.
    Other,
}

/// A write request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteRequest {
    /// Create: requested path, data and flags.
    Create(String, String, i32),
    /// SetData: path, data and expected version.
    SetData(String, String, i32),
    /// Delete: path and expected version.
    Delete(String, i32),
    /// Check: path and expected version.
    Check(String, i32),
    /// Multi: executes all parts or none.
    Multi(Vec<WriteRequest>),
    /// A request that the checker's clients do not send.
    Other,
}

/// The create flags of a container znode.
pub(super) const CONTAINER: i32 = 4;

impl Transaction {
    /// Parses a line of `corral inspect transactions --json`. `None` if it is invalid.
    pub fn parse(line: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(line).ok()?;
        let zxid = i64::try_from(parse_number(&value["zxid"])?).ok()?;
        let session = parse_number(&value["session"]).unwrap_or_default().cast_signed();

        let action = match value["act"].as_str()? {
            "open" => Action::Open,
            "write" => Action::Write(parse_write_request(&value["request"])),
            "close" => Action::End { is_asked: true },
            "expire" => Action::End { is_asked: false },
            "reap" => Action::Reap(value["request"]["path"].as_str()?.to_owned()),
            _ => Action::Other,
        };

        Some(Self { zxid, session, action })
    }
}

/// Parses a hexadecimal number that begins with `0x`.
fn parse_number(value: &Value) -> Option<u64> {
    u64::from_str_radix(value.as_str()?.strip_prefix("0x")?, 16).ok()
}

fn parse_write_request(request: &Value) -> WriteRequest {
    let text_field = |key: &str| request[key].as_str().unwrap_or_default().to_owned();
    let number_field =
        |key: &str| request[key].as_i64().and_then(|value| i32::try_from(value).ok()).unwrap_or_default();

    match request["op"].as_str() {
        Some("create") => {
            let is_container = request["container"].as_bool() == Some(true);
            WriteRequest::Create(
                text_field("path"),
                text_field("data"),
                if is_container { CONTAINER } else { number_field("flags") },
            )
        }
        Some("set") => WriteRequest::SetData(text_field("path"), text_field("data"), number_field("version")),
        Some("delete") => WriteRequest::Delete(text_field("path"), number_field("version")),
        Some("check") => WriteRequest::Check(text_field("path"), number_field("version")),
        Some("multi") => WriteRequest::Multi(
            request["parts"].as_array().into_iter().flatten().map(parse_write_request).collect(),
        ),
        _ => WriteRequest::Other,
    }
}
