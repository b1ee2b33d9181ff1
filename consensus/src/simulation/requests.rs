//! Encodes the requests of simulated clients in ZooKeeper's wire format, and reads znodes for them.

use std::collections::BTreeSet;

use machine::{Identities, Machine};
use proto::request::Read;
use proto::{OpCode, Reply, SessionId, Text};

/// The expected version that matches any version of a znode.
const ANY_VERSION: i32 = -1;

fn read_znode(machine: &Machine, read: &Read) -> Result<Reply, String> {
    let address = Text::from("10.0.0.1");
    let identities = Identities { address: &address, authenticated: &[] };
    machine
        .read(read, SessionId::from_wire(0), identities)
        .map_err(|code| format!("{read:?} failed with {code:?}"))
}

/// Reads the number in a znode, and the znode's version.
pub(super) fn read_number(machine: &Machine, path: &str) -> Result<(u64, i32), String> {
    let read = Read::GetData { path: Text::from(path), watch: false };
    let Reply::Data(Some(data), stat) = read_znode(machine, &read)? else {
        return Err(format!("{path} is empty"));
    };
    let number = std::str::from_utf8(&data).ok().and_then(|data| data.parse().ok());
    Ok((number.ok_or_else(|| format!("{path} holds {data:?}"))?, stat.version))
}

pub(super) fn read_children(machine: &Machine, path: &str) -> Result<BTreeSet<String>, String> {
    let read = Read::GetChildren { path: Text::from(path), watch: false };
    let Reply::Children(children) = read_znode(machine, &read)? else {
        return Err(format!("{path} returned no list of children"));
    };
    Ok(children.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/'))).collect())
}

/// Encodes one operation of a multi, with its header.
pub(super) fn multi_operation(op: OpCode, body: &[u8]) -> Vec<u8> {
    let mut out = op.to_wire().to_be_bytes().to_vec();
    // The rest of the header: not done, and the error -1.
    out.push(0);
    out.extend((-1_i32).to_be_bytes());
    out.extend(body);
    out
}

fn write_buffer(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend(i32::try_from(bytes.len()).expect("the buffer is short").to_be_bytes());
    out.extend(bytes);
}

/// Encodes a `create` request with the open ACL: all permissions for `world:anyone`.
pub(super) fn create(path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    let mut body = Vec::new();
    write_buffer(&mut body, path.as_bytes());
    write_buffer(&mut body, data);
    // One ACL entry, with all five permission bits.
    body.extend(1_i32.to_be_bytes());
    body.extend(31_i32.to_be_bytes());
    write_buffer(&mut body, b"world");
    write_buffer(&mut body, b"anyone");
    body.extend(flags.to_be_bytes());
    body
}

/// Encodes a `setData` request.
pub(super) fn set(path: &str, data: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    write_buffer(&mut body, path.as_bytes());
    write_buffer(&mut body, data);
    body.extend(ANY_VERSION.to_be_bytes());
    body
}

/// Encodes a `delete` request.
pub(super) fn delete(path: &str) -> Vec<u8> {
    let mut body = Vec::new();
    write_buffer(&mut body, path.as_bytes());
    body.extend(ANY_VERSION.to_be_bytes());
    body
}

/// Encodes a `reconfig` request with a new member list.
pub(super) fn reconfig(members: &str) -> Vec<u8> {
    let mut body = Vec::new();
    // No joining and no leaving members: a string of length -1 is null.
    let null = (-1_i32).to_be_bytes();
    body.extend(null);
    body.extend(null);
    write_buffer(&mut body, members.as_bytes());
    // Any version of the configuration.
    body.extend((-1_i64).to_be_bytes());
    body
}

/// The server line of a member.
pub(super) fn server_line(member: u64, observer: bool) -> String {
    server_line_at(member, member, observer)
}

/// Like `server_line`, for a member whose machine number differs from its id.
pub(super) fn server_line_at(member: u64, machine: u64, observer: bool) -> String {
    let role = if observer { "observer" } else { "participant" };
    format!("server.{member}=member{machine}:1:2:{role};0.0.0.0:2181")
}
