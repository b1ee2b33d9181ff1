//! Generates single random requests, valid and invalid.

use fastrand::Rng;
use harness::op::flags::{
    CONTAINER, EPHEMERAL, EPHEMERAL_SEQUENTIAL, PERSISTENT, SEQUENTIAL, TTL, TTL_SEQUENTIAL,
};

use super::{Area, SequenceOptions, multi, quota, watches};
use crate::differential::encode::RequestBuilder;
use crate::differential::opcode;
use crate::differential::step::Request;
use crate::differential::values::{
    acl, chance, common_path, credentials, data, path, pick, sequential_prefix, version,
};

/// Generates a request of any kind that the sequence allows.
pub(super) fn request(rng: &mut Rng, options: &SequenceOptions) -> Request {
    if !options.quota_paths.is_empty() && chance(rng, 25) {
        return quota::request(rng, &options.quota_paths);
    }

    // The width of a range is the weight of its operation. Draw again if that one is not enabled.
    loop {
        let request = match rng.u32(..1000) {
            0..210 => create(rng, options),
            210..310 => delete(rng),
            310..400 => set_data(rng),
            400..440 => exists(rng, options),
            440..500 => read(rng, options, opcode::GET_DATA),
            500..550 => read(rng, options, opcode::GET_CHILDREN),
            550..590 => read(rng, options, opcode::GET_CHILDREN2),
            590..620 => RequestBuilder::default().string(path(rng).as_deref()).request(opcode::GET_ACL),
            620..660 if options.has(Area::Acl) => set_acl(rng, options),
            660..760 if options.has(Area::Multi) => multi::multi(rng, options),
            760..790 if options.has(Area::Multi) => multi::multi_read(rng),
            790..890 if options.has(Area::Watches) => watches::request(rng),
            905..915 => prefix(rng, opcode::GET_EPHEMERALS),
            915..930 => RequestBuilder::default()
                .string(path(rng).as_deref())
                .request(opcode::GET_ALL_CHILDREN_NUMBER),
            930..940 if options.has(Area::Acl) => RequestBuilder::default().request(opcode::WHO_AM_I),
            940..955 if options.has(Area::Acl) && options.unusual_acl_percent > 0 => auth(rng),
            955..965 => RequestBuilder::default().string(path(rng).as_deref()).request(opcode::SYNC),
            965..975 => RequestBuilder::default().request(opcode::PING),
            975..977 if options.has(Area::Sessions) => {
                RequestBuilder::default().request(opcode::CLOSE_SESSION)
            }
            977..982 if options.has(Area::Reconfig) => reconfig(rng),
            982..984 if options.has(Area::Sasl) => {
                RequestBuilder::default().buffer(Some(&data(rng).unwrap_or_default())).request(opcode::SASL)
            }
            984..987 if options.has(Area::Unknown) => unknown(rng),
            987..1000 => {
                RequestBuilder::default().string(Some(&common_path(rng))).int(-1).request(opcode::DELETE)
            }
            _ => continue,
        };
        return request;
    }
}

/// Generates a create that is likely to succeed.
pub(super) fn simple_create(rng: &mut Rng, path: &str) -> Request {
    RequestBuilder::default()
        .string(Some(path))
        .buffer(data(rng).as_deref())
        .acl(acl(rng, 0).as_deref())
        .int(PERSISTENT)
        .request(*pick(rng, &[&opcode::CREATE, &opcode::CREATE2]))
}

/// Generates one of the four create operations.
pub(super) fn create(rng: &mut Rng, options: &SequenceOptions) -> Request {
    let has_kinds = options.has(Area::Kinds);
    let op = match rng.u32(..20) {
        14 | 15 if has_kinds => opcode::CREATE_CONTAINER,
        16 | 17 if has_kinds => opcode::CREATE_TTL,
        0..9 => opcode::CREATE,
        _ => opcode::CREATE2,
    };

    let flags = match rng.u32(..100) {
        0..45 => PERSISTENT,
        45..60 => EPHEMERAL,
        60..75 => SEQUENTIAL,
        75..88 => EPHEMERAL_SEQUENTIAL,
        88..91 => CONTAINER,
        91..95 if has_kinds => TTL,
        95..98 if has_kinds => TTL_SEQUENTIAL,
        _ => *pick(rng, &[&-1, &7, &8, &100, &i32::MIN, &i32::MAX]),
    };
    let flags = match op {
        // Most creates of TTL znodes and containers have the matching flags.
        opcode::CREATE_TTL if chance(rng, 80) => rng.i32(TTL..=TTL_SEQUENTIAL),
        opcode::CREATE_CONTAINER if chance(rng, 80) => CONTAINER,
        _ => flags,
    };

    let is_sequential = matches!(flags, SEQUENTIAL | EPHEMERAL_SEQUENTIAL | TTL_SEQUENTIAL);
    let path = if is_sequential { Some(sequential_prefix(rng)) } else { path(rng) };
    let builder = RequestBuilder::default()
        .string(path.as_deref())
        .buffer(data(rng).as_deref())
        .acl(acl(rng, options.unusual_acl_percent).as_deref())
        .int(flags);
    match op {
        opcode::CREATE_TTL => {
            // ZooKeeper accepts a negative TTL with the other flags, and then blocks forever.
            let ttl = ttl(rng);
            builder.long(if matches!(flags, TTL | TTL_SEQUENTIAL) { ttl } else { ttl.max(0) }).request(op)
        }
        _ => builder.request(op),
    }
}

/// Generates TTLs: long ones, because the time of deletion is not compared, and invalid ones.
fn ttl(rng: &mut Rng) -> i64 {
    match rng.u32(..10) {
        0..7 => rng.i64(1_000_000_000..2_000_000_000),
        7 => (1 << 40) - 1,
        _ => *pick(rng, &[&0, &-1, &(1 << 40), &i64::MAX, &i64::MIN]),
    }
}

pub(super) fn delete(rng: &mut Rng) -> Request {
    RequestBuilder::default().string(path(rng).as_deref()).int(version(rng)).request(opcode::DELETE)
}

pub(super) fn set_data(rng: &mut Rng) -> Request {
    RequestBuilder::default()
        .string(path(rng).as_deref())
        .buffer(data(rng).as_deref())
        .int(version(rng))
        .request(opcode::SET_DATA)
}

fn set_acl(rng: &mut Rng, options: &SequenceOptions) -> Request {
    RequestBuilder::default()
        .string(path(rng).as_deref())
        .acl(acl(rng, options.unusual_acl_percent).as_deref())
        .int(version(rng))
        .request(opcode::SET_ACL)
}

fn exists(rng: &mut Rng, options: &SequenceOptions) -> Request {
    read(rng, options, opcode::EXISTS)
}

fn read(rng: &mut Rng, options: &SequenceOptions, op: i32) -> Request {
    let path = path(rng);
    // ZooKeeper also accepts watches on an empty path.
    let watch = options.has(Area::Watches) && path.as_deref() != Some("") && chance(rng, 50);
    RequestBuilder::default().string(path.as_deref()).byte(u8::from(watch)).request(op)
}

/// Generates a request whose only field is a path prefix.
fn prefix(rng: &mut Rng, op: i32) -> Request {
    let prefix = match rng.u32(..10) {
        0 => None,
        1 => Some(" ".to_owned()),
        2 => Some(String::new()),
        3 => Some("/".to_owned()),
        4 => Some("a".to_owned()),
        _ => path(rng),
    };
    RequestBuilder::default().string(prefix.as_deref()).request(op)
}

fn auth(rng: &mut Rng) -> Request {
    let (scheme, auth) = credentials(rng);
    let kind = *pick(rng, &[&0, &0, &0, &1, &-1]);
    RequestBuilder::default()
        .int(kind)
        .string(scheme.as_deref())
        .buffer(auth.as_deref())
        .request(opcode::AUTH)
}

fn reconfig(rng: &mut Rng) -> Request {
    let line = "server.2=127.0.0.1:2888:3888:participant;2181";
    let mut text = || {
        let texts = [None, None, Some(""), Some("2"), Some("x"), Some(line)];
        texts[rng.usize(..texts.len())]
    };

    let joining = text();
    let leaving = text();
    let members = text();
    let config = *pick(rng, &[&-1, &0, &5]);
    RequestBuilder::default()
        .string(joining)
        .string(leaving)
        .string(members)
        .long(config)
        .request(opcode::RECONFIG)
}

/// Generates operations that clients may not send: unknown ones, and those for servers only.
/// deleteContainer names a znode that does not exist, because ZooKeeper would delete it.
fn unknown(rng: &mut Rng) -> Request {
    match rng.u32(..10) {
        0 => RequestBuilder::default().string(Some("/never")).request(opcode::DELETE_CONTAINER),
        1 => RequestBuilder::default().int(30_000).request(opcode::CREATE_SESSION),
        2..4 => RequestBuilder::default().string(Some(&common_path(rng))).int(-1).request(opcode::CHECK),
        _ => RequestBuilder::default().string(Some("/a")).byte(0).request(*pick(
            rng,
            &[&0, &-1, &10, &23, &71, &99, &108, &500, &507, &-2, &-12, &i32::MAX, &i32::MIN],
        )),
    }
}
