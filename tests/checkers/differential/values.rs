//! Provides the values of generated requests.
//!
//! There are few of each kind, so that requests often concern the same znodes.

use fastrand::Rng;

/// An ACL entry: permissions, scheme and id. Scheme and id can be null.
pub(super) type AclEntry = (i32, Option<String>, Option<String>);

/// Credentials of the super user, and their digest for the configuration of both servers.
pub(super) const SUPER_USER: &str = "super:secret";
pub(super) const SUPER_USER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// Credentials of all clients if the servers require authentication.
pub(super) const DEFAULT_USER: &str = "bob:b";

/// Users of the scheme `digest`: their credentials, and their ids in ACLs.
const USERS: [(&str, &str); 3] = [
    ("ann:a", "ann:i9V/d2HTT0sehGWzvQcFNipywIQ="),
    ("bob:b", "bob:LcrmCNs/wfVD+i5a5yaz89GyjIM="),
    ("eve", "eve:M2ZwAPIjzotojdTeKZYsgbua+2M="),
];

/// Paths that are created and deleted.
pub(super) const PATHS: [&str; 12] =
    ["/a", "/b", "/c", "/a/a", "/a/b", "/b/a", "/b/b", "/a/a/a", "/a/a/b", "/a/b/a", "/ab", "/a/a/a/a"];

/// Paths that always exist.
const RESERVED: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];

/// Paths that are invalid, or invalid for some operations, each for a different reason.
const INVALID: [&str; 25] = [
    "",
    "a",
    "a/b",
    "//",
    "/a/",
    "/a//b",
    "/.",
    "/..",
    "/a/.",
    "/a/..",
    "/a/../b",
    "/./a",
    "/a/...",
    "/a\u{0}",
    "/a/\u{1}b",
    "/a/\u{1f}",
    "/a/\u{7f}",
    "/a/\u{9f}x",
    "/a/\u{e000}",
    "/a/\u{f8ff}",
    "/a/\u{fff0}",
    "/a/\u{ffff}",
    "/a/\u{1f600}",
    "/zookeeper/",
    "/a b",
];

/// Valid paths with unusual characters.
const UNUSUAL: [&str; 6] = ["/a/\u{e4}\u{20ac}", "/a/.x", "/a/..x", "/a/x.", "/a/\u{a0}", "/a/b c"];

/// Chooses one of the values.
pub(super) fn pick<'a, T: ?Sized>(rng: &mut Rng, values: &[&'a T]) -> &'a T {
    values[rng.usize(..values.len())]
}

/// Returns true with this probability in percent.
pub(super) fn chance(rng: &mut Rng, percent: u32) -> bool {
    rng.u32(..100) < percent
}

/// Chooses a path that is likely to exist or to be valid for a create.
pub(super) fn common_path(rng: &mut Rng) -> String {
    // The first ones are parents of the others.
    let within = if chance(rng, 60) { 6 } else { PATHS.len() };
    PATHS[rng.usize(..within)].to_owned()
}

/// Chooses any path, or sometimes null.
pub(super) fn path(rng: &mut Rng) -> Option<String> {
    Some(match rng.u32(..100) {
        0..78 => common_path(rng),
        78..86 => sequential_path(rng),
        86..92 => pick(rng, &RESERVED).to_owned(),
        92..94 => pick(rng, &UNUSUAL).to_owned(),
        94..99 => pick(rng, &INVALID).to_owned(),
        _ => return None,
    })
}

/// Returns the path of a sequential znode that may exist.
fn sequential_path(rng: &mut Rng) -> String {
    let prefix = pick(rng, &["/a/s", "/b/s", "/a/", "/s"]);
    format!("{prefix}{:010}", rng.u32(..6))
}

/// Chooses the path prefix of a sequential znode.
pub(super) fn sequential_prefix(rng: &mut Rng) -> String {
    match rng.u32(..10) {
        0..6 => pick(rng, &["/a/s", "/b/s", "/a/", "/s", "/a/a/s", "/"]).to_owned(),
        6..9 => common_path(rng),
        _ => pick(rng, &INVALID).to_owned(),
    }
}

/// Chooses an expected version, which is sometimes the current one.
pub(super) fn version(rng: &mut Rng) -> i32 {
    match rng.u32(..20) {
        0..11 => -1,
        11..14 => 0,
        14..16 => 1,
        16..18 => rng.i32(2..5),
        18 => rng.i32(-3..-1),
        _ => pick(rng, &[&i32::MAX, &i32::MIN, &100]).to_owned(),
    }
}

/// Generates data: null, empty, short, or sometimes longer.
pub(super) fn data(rng: &mut Rng) -> Option<Vec<u8>> {
    Some(match rng.u32(..20) {
        0 => return None,
        1..3 => Vec::new(),
        3..19 => (0..rng.usize(1..12)).map(|_| rng.u8(b'a'..=b'f')).collect(),
        _ => vec![b'x'; rng.usize(200..2000)],
    })
}

/// Chooses a set of the five permission bits, or an invalid one. 31 is all, and 1 is read.
fn permissions(rng: &mut Rng) -> i32 {
    match rng.u32(..12) {
        0..5 => 31,
        5..7 => 1,
        7..10 => rng.i32(0..32),
        10 => 31 & !(1 << rng.i32(0..5)),
        _ => pick(rng, &[&-1, &32, &0x400, &i32::MIN]).to_owned(),
    }
}

fn acl_entry(rng: &mut Rng) -> AclEntry {
    let perms = permissions(rng);
    let (scheme, id) = match rng.u32(..100) {
        0..35 => ("world", "anyone"),
        35..55 => ("digest", USERS[rng.usize(..USERS.len())].1),
        55..65 => ("auth", pick(rng, &["", "", "ann", "whoever:x"])),
        65..80 => (
            "ip",
            pick(
                rng,
                &[
                    "127.0.0.1",
                    "127.0.0.0/8",
                    "10.0.0.1",
                    "0.0.0.0/0",
                    "127.0.0.1/32",
                    "126.0.0.0/7",
                    "::1",
                    "::/0",
                    "127.0.0.1/33",
                    "127.0.0.1/-1",
                    "127.0.0.1/",
                    "127.0.0.1/x",
                    "127.0.0",
                    "127.0.0.256",
                    "localhost",
                    "",
                    "1.2.3.4.5",
                    "fe80::1/64",
                    "::ffff:127.0.0.1",
                ],
            ),
        ),
        80..86 => ("digest", pick(rng, &["", "ann", "ann:", ":", "ann:x:y", "ann:x:", ":x", "ann:x", "::"])),
        86..89 => ("world", pick(rng, &["", "bob", "Anyone", "anyone "])),
        89..91 => ("x509", pick(rng, &["CN=ann", "ann", ""])),
        91..93 => ("sasl", pick(rng, &["ann", "ann@REALM", "", "a/b/c@d"])),
        93..95 => ("super", pick(rng, &["", "super"])),
        95..98 => (pick(rng, &["", "none", "Digest", "wor ld"]), "anyone"),
        98 => return (perms, None, Some("anyone".into())),
        _ => return (perms, Some(pick(rng, &["world", "digest", "ip", "auth"]).to_owned()), None),
    };
    (perms, Some(scheme.into()), Some(id.into()))
}

/// Generates an ACL. Most are open to all, so that later requests in the sequence can succeed.
/// `unusual_percent` is the percentage of others.
pub(super) fn acl(rng: &mut Rng, unusual_percent: u32) -> Option<Vec<AclEntry>> {
    let open = (31, Some("world".to_owned()), Some("anyone".to_owned()));
    if !chance(rng, unusual_percent) {
        return Some(vec![open]);
    }

    let count = match rng.u32(..20) {
        0 => return None,
        1 => 0,
        2..12 => 1,
        12..17 => 2,
        _ => 3,
    };

    let mut entries: Vec<AclEntry> = (0..count).map(|_| acl_entry(rng)).collect();
    if count > 1 && chance(rng, 30) {
        entries.push(entries[0].clone());
    }
    if chance(rng, 20) {
        entries.push(open);
    }
    Some(entries)
}

/// Chooses a scheme and credentials.
pub(super) fn credentials(rng: &mut Rng) -> (Option<String>, Option<Vec<u8>>) {
    let (scheme, auth) = match rng.u32(..100) {
        0..60 => ("digest", USERS[rng.usize(..USERS.len())].0),
        60..72 => ("digest", SUPER_USER),
        72..80 => ("digest", pick(rng, &["", ":", "a:b:c", "super:wrong", "ann:wrong"])),
        80..88 => ("ip", pick(rng, &["", "127.0.0.1", "10.0.0.1"])),
        88..96 => (pick(rng, &["world", "super", "sasl", "none", "auth", "x509", ""]), "anyone"),
        96 => return (None, Some(b"ann:a".to_vec())),
        97 => return (Some("digest".into()), None),
        _ => return (Some("digest".into()), Some(vec![0xff, b':', 0xc3, 0x28])),
    };
    (Some(scheme.into()), Some(auth.into()))
}
