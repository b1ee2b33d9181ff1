//! Decodes requests and replies into named fields (`proto/protocol.md`, "Records").

use bytes::Bytes;
use proto::jute::read::{Malformed, Reader};

use super::opcode;

/// Type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the protocol's own")]
pub enum FieldType {
    Int,
    Long,
    /// A transaction number.
    Zxid,
    Bool,
    String,
    Buffer,
    /// Strings in a significant order.
    Strings,
    /// Strings in an unspecified order.
    UnorderedStrings,
    Acl,
    Stat,
    /// Pairs of scheme and user, in an unspecified order.
    Identities,
}

/// Value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldValue {
    /// A number or a boolean.
    Number(i64),
    /// A transaction number.
    Zxid(i64),
    /// A time in milliseconds, and the zxid of the transaction that it belongs to.
    Time(i64, i64),
    /// A session id.
    Session(i64),
    /// Any other value, as text.
    Text(String),
}

/// The names and values of a decoded record.
pub type Fields = Vec<(String, FieldValue)>;

type FieldTable = &'static [(&'static str, FieldType)];

const PATH_WATCH: FieldTable = &[("path", FieldType::String), ("watch", FieldType::Bool)];
const CREATE: FieldTable = &[
    ("path", FieldType::String),
    ("data", FieldType::Buffer),
    ("acl", FieldType::Acl),
    ("flags", FieldType::Int),
];
const PATH_VERSION: FieldTable = &[("path", FieldType::String), ("version", FieldType::Int)];
const PATH_TYPE: FieldTable = &[("path", FieldType::String), ("type", FieldType::Int)];
const PATH: FieldTable = &[("path", FieldType::String)];
const PATH_STAT: FieldTable = &[("path", FieldType::String), ("", FieldType::Stat)];
const STAT: FieldTable = &[("", FieldType::Stat)];
const DATA_STAT: FieldTable = &[("data", FieldType::Buffer), ("", FieldType::Stat)];
const TOKEN: FieldTable = &[("token", FieldType::Buffer)];

/// Returns the fields of a request. `None` if the operation is unknown or a list of operations.
pub fn request_fields(op: i32) -> Option<FieldTable> {
    Some(match op {
        opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER => CREATE,
        opcode::DELETE | opcode::CHECK => PATH_VERSION,
        opcode::EXISTS | opcode::GET_DATA | opcode::GET_CHILDREN | opcode::GET_CHILDREN2 => PATH_WATCH,
        opcode::SET_DATA => {
            &[("path", FieldType::String), ("data", FieldType::Buffer), ("version", FieldType::Int)]
        }
        opcode::GET_ACL
        | opcode::SYNC
        | opcode::DELETE_CONTAINER
        | opcode::GET_EPHEMERALS
        | opcode::GET_ALL_CHILDREN_NUMBER => PATH,
        opcode::SET_ACL => {
            &[("path", FieldType::String), ("acl", FieldType::Acl), ("version", FieldType::Int)]
        }
        opcode::PING | opcode::WHO_AM_I | opcode::CLOSE_SESSION => &[],
        opcode::RECONFIG => &[
            ("joining", FieldType::String),
            ("leaving", FieldType::String),
            ("members", FieldType::String),
            ("config", FieldType::Long),
        ],
        opcode::CHECK_WATCHES | opcode::REMOVE_WATCHES => PATH_TYPE,
        opcode::CREATE_TTL => &[
            ("path", FieldType::String),
            ("data", FieldType::Buffer),
            ("acl", FieldType::Acl),
            ("flags", FieldType::Int),
            ("ttl", FieldType::Long),
        ],
        opcode::AUTH => {
            &[("type", FieldType::Int), ("scheme", FieldType::String), ("auth", FieldType::Buffer)]
        }
        opcode::SET_WATCHES => &[
            ("since", FieldType::Zxid),
            ("data", FieldType::Strings),
            ("exist", FieldType::Strings),
            ("child", FieldType::Strings),
        ],
        opcode::SASL => TOKEN,
        opcode::SET_WATCHES2 => &[
            ("since", FieldType::Zxid),
            ("data", FieldType::Strings),
            ("exist", FieldType::Strings),
            ("child", FieldType::Strings),
            ("persistent", FieldType::Strings),
            ("recursive", FieldType::Strings),
        ],
        opcode::ADD_WATCH => &[("path", FieldType::String), ("mode", FieldType::Int)],
        _ => return None,
    })
}

/// Returns the fields of a successful reply.
pub fn reply_fields(op: i32) -> Option<FieldTable> {
    Some(match op {
        opcode::CREATE | opcode::SYNC => PATH,
        opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => PATH_STAT,
        opcode::EXISTS | opcode::SET_DATA | opcode::SET_ACL => STAT,
        opcode::GET_DATA | opcode::RECONFIG => DATA_STAT,
        opcode::GET_ACL => &[("acl", FieldType::Acl), ("", FieldType::Stat)],
        opcode::GET_CHILDREN | opcode::GET_EPHEMERALS => &[("names", FieldType::UnorderedStrings)],
        opcode::GET_CHILDREN2 => &[("names", FieldType::UnorderedStrings), ("", FieldType::Stat)],
        opcode::SASL => TOKEN,
        opcode::GET_ALL_CHILDREN_NUMBER => &[("count", FieldType::Int)],
        opcode::ADD_WATCH => &[("err", FieldType::Int)],
        opcode::WHO_AM_I => &[("identities", FieldType::Identities)],
        opcode::DELETE
        | opcode::PING
        | opcode::CHECK
        | opcode::CHECK_WATCHES
        | opcode::REMOVE_WATCHES
        | opcode::AUTH
        | opcode::SET_WATCHES
        | opcode::SET_WATCHES2
        | opcode::CLOSE_SESSION => &[],
        _ => return None,
    })
}

/// Returns the name of an operation.
pub fn operation_name(op: i32) -> String {
    let known = match op {
        1 => "create",
        2 => "delete",
        3 => "exists",
        4 => "getData",
        5 => "setData",
        6 => "getACL",
        7 => "setACL",
        8 => "getChildren",
        9 => "sync",
        11 => "ping",
        12 => "getChildren2",
        13 => "check",
        14 => "multi",
        15 => "create2",
        16 => "reconfig",
        17 => "checkWatches",
        18 => "removeWatches",
        19 => "createContainer",
        20 => "deleteContainer",
        21 => "createTTL",
        22 => "multiRead",
        100 => "auth",
        101 => "setWatches",
        102 => "sasl",
        103 => "getEphemerals",
        104 => "getAllChildrenNumber",
        105 => "setWatches2",
        106 => "addWatch",
        107 => "whoAmI",
        -10 => "createSession",
        -11 => "closeSession",
        _ => return format!("op {op}"),
    };
    known.to_owned()
}

/// Decodes the record of a request. Bytes after it become the field `rest`.
///
/// # Errors
/// [`Malformed`] if the bytes are not such a record.
pub fn read_request(op: i32, body: Bytes) -> Result<Fields, Malformed> {
    let mut reader = Reader::new(body);
    let mut fields = if matches!(op, opcode::MULTI | opcode::MULTI_READ) {
        read_operations(&mut reader, |op, _, reader| {
            read_fields(request_fields(op).ok_or(Malformed)?, reader)
        })?
    } else {
        read_fields(request_fields(op).ok_or(Malformed)?, &mut reader)?
    };

    push_remaining(&mut fields, reader);
    Ok(fields)
}

/// Decodes the record of a reply. Bytes after it become the field `rest`.
///
/// # Errors
/// [`Malformed`] if the bytes are not such a record.
pub fn read_reply(op: i32, body: Bytes) -> Result<Fields, Malformed> {
    let mut reader = Reader::new(body);
    let mut fields = if matches!(op, opcode::MULTI | opcode::MULTI_READ) {
        read_operations(&mut reader, |op, _, reader| match op {
            // The result of a failed operation has the opcode -1.
            -1 => read_fields(&[("code", FieldType::Int)], reader),
            op => read_fields(reply_fields(op).ok_or(Malformed)?, reader),
        })?
    } else {
        read_fields(reply_fields(op).ok_or(Malformed)?, &mut reader)?
    };

    push_remaining(&mut fields, reader);
    Ok(fields)
}

fn push_remaining(fields: &mut Fields, reader: Reader) {
    let rest = reader.rest();
    if !rest.is_empty() {
        fields.push(("rest".into(), FieldValue::Text(format_bytes(&rest))));
    }
}

/// Decodes the operations of a multi, or their results, up to the end marker. The field names begin
/// with the number of the operation.
fn read_operations(
    reader: &mut Reader,
    mut part: impl FnMut(i32, i32, &mut Reader) -> Result<Fields, Malformed>,
) -> Result<Fields, Malformed> {
    let mut fields = Fields::new();
    for number in 0.. {
        let op = reader.int()?;
        let done = reader.boolean()?;
        let err = reader.int()?;

        let head = if done { "end".into() } else { format!("{number}") };
        fields.push((head, FieldValue::Text(if op == -1 { "error".into() } else { operation_name(op) })));
        if err != -1 {
            fields.push((format!("{number}.err"), FieldValue::Number(err.into())));
        }
        if done {
            break;
        }

        let inner = part(op, err, reader)?;
        fields.extend(inner.into_iter().map(|(name, value)| (format!("{number}.{name}"), value)));
    }
    Ok(fields)
}

/// Decodes the fields of a table.
///
/// # Errors
/// [`Malformed`] if the bytes do not contain these fields.
pub fn read_fields(table: FieldTable, r: &mut Reader) -> Result<Fields, Malformed> {
    let mut fields = Fields::new();
    for (name, kind) in table {
        let value = match kind {
            FieldType::Int => FieldValue::Number(r.int()?.into()),
            FieldType::Long => FieldValue::Number(r.long()?),
            FieldType::Zxid => FieldValue::Zxid(r.long()?),
            FieldType::Bool => FieldValue::Number(r.boolean()?.into()),
            FieldType::String => {
                FieldValue::Text(r.nullable_text()?.map_or("null".into(), |text| format!("{text:?}")))
            }
            FieldType::Buffer => {
                FieldValue::Text(r.buffer()?.map_or("null".into(), |bytes| format_bytes(&bytes)))
            }
            FieldType::Strings | FieldType::UnorderedStrings => {
                let mut texts = r.vector(|r| Ok(format_nullable(r.nullable_text()?.as_deref())))?;
                if let (FieldType::UnorderedStrings, Some(texts)) = (kind, &mut texts) {
                    texts.sort();
                }
                FieldValue::Text(format_list(texts))
            }
            FieldType::Acl => {
                let entries = r.vector(|r| {
                    let perms = r.int()?;
                    let scheme = r.nullable_text()?;
                    let id = r.nullable_text()?;
                    Ok(format!(
                        "{}:{} may {perms}",
                        format_nullable(scheme.as_deref()),
                        format_nullable(id.as_deref())
                    ))
                })?;
                FieldValue::Text(format_list(entries))
            }
            FieldType::Identities => {
                let mut identities = r.vector(|r| {
                    let scheme = r.nullable_text()?;
                    let user = r.nullable_text()?;
                    Ok(format!("{}:{}", format_nullable(scheme.as_deref()), format_nullable(user.as_deref())))
                })?;
                identities.iter_mut().for_each(|identities| identities.sort());
                FieldValue::Text(format_list(identities))
            }
            FieldType::Stat => {
                read_stat(r, &mut fields)?;
                continue;
            }
        };
        fields.push(((*name).to_owned(), value));
    }
    Ok(fields)
}

fn read_stat(r: &mut Reader, fields: &mut Fields) -> Result<(), Malformed> {
    let created = r.long()?;
    let modified = r.long()?;
    let ctime = r.long()?;
    let mtime = r.long()?;

    let plain = |value: i32| FieldValue::Number(value.into());
    let stat = [
        ("czxid", FieldValue::Zxid(created)),
        ("mzxid", FieldValue::Zxid(modified)),
        ("ctime", FieldValue::Time(ctime, created)),
        ("mtime", FieldValue::Time(mtime, modified)),
        ("version", plain(r.int()?)),
        ("cversion", plain(r.int()?)),
        ("aversion", plain(r.int()?)),
        ("owner", FieldValue::Session(r.long()?)),
        ("length", plain(r.int()?)),
        ("children", plain(r.int()?)),
        ("pzxid", FieldValue::Zxid(r.long()?)),
    ];
    fields.extend(stat.map(|(name, value)| (name.to_owned(), value)));
    Ok(())
}

fn format_nullable(text: Option<&str>) -> String {
    text.map_or_else(|| "null".into(), |text| format!("{text:?}"))
}

fn format_list(items: Option<Vec<String>>) -> String {
    items.map_or_else(|| "null".into(), |items| format!("[{}]", items.join(", ")))
}

/// Formats bytes for a report. Long values are truncated.
pub fn format_bytes(bytes: &[u8]) -> String {
    const BYTES_MAX: usize = 160;
    let (shown, more) = bytes.split_at(bytes.len().min(BYTES_MAX));
    let mut text = format!("\"{}\"", shown.escape_ascii());
    if !more.is_empty() {
        // A checksum of the remaining bytes suffices to compare them.
        let sum = more.iter().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(*byte)));
        text.push_str(&format!(" and {} more, {sum:08x}", more.len()));
    }
    text
}
