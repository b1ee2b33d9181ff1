//! Generates quotas, and requests that read, change or exceed them.
//!
//! The quota of `/a` consists of two znodes below `/zookeeper/quota/a`: `zookeeper_limits` has the
//! limits, and `zookeeper_stats` the usage. In the requests, the version -1 matches any, and the
//! byte after the path of a read is its watch flag.

use fastrand::Rng;
use harness::op::flags::PERSISTENT;

use crate::differential::encode::RequestBuilder;
use crate::differential::opcode;
use crate::differential::step::Request;
use crate::differential::values::{chance, pick};

const QUOTA_PATHS: [&str; 4] = ["/a", "/a/a", "/b", "/ab"];

fn generate_limits(rng: &mut Rng) -> String {
    let number = |rng: &mut Rng| *pick(rng, &[&-1, &0, &1, &2, &3, &4, &6, &8, &20, &100]);
    match rng.u32(..20) {
        0..6 => format!("count={},bytes={}", number(rng), number(rng)),
        6..17 => format!(
            "count={},bytes={}=;byteHardLimit={};countHardLimit={}",
            number(rng),
            number(rng),
            number(rng),
            number(rng)
        ),
        17 => format!("count={},bytes={}=;countHardLimit={}", number(rng), number(rng), number(rng)),
        18 => format!("bytes={}", number(rng)),
        // If a value is missing, ZooKeeper rejects all writes below the quota with -5.
        _ => (*pick(rng, &["count=1;;bytes=2,,", ";", "count=1=2"])).to_owned(),
    }
}

fn create(path: &str, data: &str) -> Request {
    let all_permissions = 31;
    let open = [(all_permissions, Some("world".to_owned()), Some("anyone".to_owned()))];
    RequestBuilder::default()
        .string(Some(path))
        .buffer(Some(data.as_bytes()))
        .acl(Some(&open))
        .int(PERSISTENT)
        .request(opcode::CREATE)
}

/// Returns the requests with which zkCli sets a quota.
pub(super) fn create_quota(rng: &mut Rng, path: &str) -> Vec<Request> {
    let mut requests = Vec::new();
    let mut directory = "/zookeeper/quota".to_owned();
    for part in path.split('/').skip(1) {
        directory.push('/');
        directory.push_str(part);
        requests.push(create(&directory, ""));
    }

    requests.push(create(&format!("{directory}/zookeeper_limits"), &generate_limits(rng)));
    requests.push(create(&format!("{directory}/zookeeper_stats"), "count=0,bytes=0"));
    requests
}

/// Chooses a path that gets a quota.
pub(super) fn quota_path(rng: &mut Rng) -> &'static str {
    QUOTA_PATHS[rng.usize(..QUOTA_PATHS.len())]
}

/// Generates a request that concerns a quota. ZooKeeper tracks usage only where both the limits and
/// the statistics znodes exist, and it continues from the values that it finds there. So limits are
/// never deleted here, and statistics are only created with zeros.
pub(super) fn request(rng: &mut Rng, quota_paths: &[&'static str]) -> Request {
    let path = pick(rng, quota_paths);
    let directory = format!("/zookeeper/quota{path}");
    let limits_node = format!("{directory}/zookeeper_limits");
    let stats = format!("{directory}/zookeeper_stats");

    match rng.u32(..20) {
        0..6 => RequestBuilder::default()
            .string(Some(&stats))
            .byte(u8::from(chance(rng, 30)))
            .request(opcode::GET_DATA),
        6..8 => RequestBuilder::default()
            .string(Some(&limits_node))
            .byte(u8::from(chance(rng, 30)))
            .request(opcode::GET_DATA),
        8..11 => {
            let text = generate_limits(rng);
            RequestBuilder::default()
                .string(Some(&limits_node))
                .buffer(Some(text.as_bytes()))
                .int(-1)
                .request(opcode::SET_DATA)
        }
        11..13 => create(&stats, "count=0,bytes=0"),
        13 => create(&limits_node, &generate_limits(rng)),
        14..16 => RequestBuilder::default().string(Some(&stats)).int(-1).request(opcode::DELETE),
        16 => RequestBuilder::default().string(Some(&directory)).byte(0).request(opcode::GET_CHILDREN2),
        // Limits directly below /zookeeper/quota belong to no path. Creating them would block
        // ZooKeeper forever, so only delete them.
        17 => RequestBuilder::default()
            .string(Some("/zookeeper/quota/zookeeper_limits"))
            .int(-1)
            .request(opcode::DELETE),
        // Writes within the limits and beyond them.
        _ => RequestBuilder::default()
            .string(Some(path))
            .buffer(Some(&[b'q'; 9]))
            .int(-1)
            .request(opcode::SET_DATA),
    }
}

/// Whether a request may write the limits of a quota.
pub(super) fn sets_limits(request: &Request) -> bool {
    const NAME: &[u8] = b"/zookeeper_limits";
    request.body.windows(NAME.len()).any(|part| part == NAME)
}
