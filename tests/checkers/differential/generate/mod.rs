//! Generates sequences of test steps from a seed.
//!
//! Each sequence first draws its [`SequenceOptions`], creates a few znodes, and ends by closing all
//! sessions. Most steps in between are *bursts*: requests that one client sends all at once.

mod bursts;
mod malformed;
mod multi;
mod quota;
mod requests;
mod watches;

use clap::ValueEnum;
use fastrand::Rng;

use super::encode::RequestBuilder;
use super::opcode;
use super::step::{ReconnectMode, Request, Step};
use super::values::{chance, pick};

/// Features that the generated sequences exercise. Reads, creates, deletes and writes are always
/// included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Area {
    /// ACLs and credentials.
    Acl,
    /// Watches of all kinds.
    Watches,
    /// Clients that reconnect and send their watches.
    SetWatches,
    /// multi and multiRead.
    Multi,
    /// Container znodes and TTL znodes.
    Kinds,
    /// Quotas.
    Quota,
    /// Malformed requests and frames.
    Malformed,
    /// Sessions that end, reconnect, or are claimed with wrong credentials.
    Sessions,
    /// reconfig.
    Reconfig,
    /// SASL.
    Sasl,
    /// Operations that clients may not send.
    Unknown,
    /// Long bursts in which reads and their watches stand between writes to the same znodes.
    Bursts,
}

impl Area {
    /// All areas.
    pub fn all() -> &'static [Self] {
        Self::value_variants()
    }
}

/// Random choices that hold for a whole sequence.
#[derive(Debug)]
struct SequenceOptions {
    areas: Vec<Area>,
    clients: usize,
    /// Maximum number of requests that are sent at once.
    burst_max: usize,
    /// Percentage of ACLs that are not simply open to all.
    unusual_acl_percent: u32,
    /// Percentage of requests that are malformed.
    malformed_percent: u32,
    /// Paths that have a quota.
    quota_paths: Vec<&'static str>,
}

impl SequenceOptions {
    fn has(&self, area: Area) -> bool {
        self.areas.contains(&area)
    }
}

/// Generates a sequence with about this many requests.
pub fn steps(seed: u64, requests: usize, areas: &[Area]) -> Vec<Step> {
    let mut rng = Rng::with_seed(seed);
    let options = choose_options(&mut rng, areas);
    let mut steps = initial_steps(&mut rng, &options);

    let mut left = requests;
    while left > 0 {
        let step = step(&mut rng, &options, left);
        left -= match &step {
            Step::Requests { requests, .. } => requests.len(),
            _ => 1,
        };
        steps.push(step);
    }

    // Close all sessions.
    steps.extend(
        (0..options.clients)
            .map(|client| single_request(client, RequestBuilder::default().request(opcode::CLOSE_SESSION))),
    );
    steps
}

fn choose_options(rng: &mut Rng, areas: &[Area]) -> SequenceOptions {
    let has = |area| areas.contains(&area);
    let mut quota_paths = Vec::new();
    if has(Area::Quota) && chance(rng, 30) {
        quota_paths.extend((0..rng.usize(1..3)).map(|_| quota::quota_path(rng)));
    }

    SequenceOptions {
        areas: areas.to_vec(),
        clients: rng.usize(2..=4),
        // ZooKeeper checks quotas against its applied state and ignores writes in flight.
        burst_max: if quota_paths.is_empty() { *pick(rng, &[&1, &4, &8, &8, &12]) } else { 1 },
        unusual_acl_percent: if has(Area::Acl) { *pick(rng, &[&0, &15, &50]) } else { 0 },
        malformed_percent: if has(Area::Malformed) { *pick(rng, &[&0, &2, &6]) } else { 0 },
        quota_paths,
    }
}

/// Creates some znodes first, so that not every reply is a "no node" error.
fn initial_steps(rng: &mut Rng, options: &SequenceOptions) -> Vec<Step> {
    let mut steps = Vec::new();
    for path in ["/a", "/b", "/a/a", "/a/b", "/a/a/a"] {
        if chance(rng, 75) {
            steps.push(single_request(0, requests::simple_create(rng, path)));
        }
    }
    for path in &options.quota_paths {
        steps.extend(quota::create_quota(rng, path).into_iter().map(|request| single_request(0, request)));
    }
    steps
}

fn single_request(client: usize, request: Request) -> Step {
    Step::Requests { client, requests: vec![request] }
}

/// Generates the next step, with at most `left` requests.
fn step(rng: &mut Rng, options: &SequenceOptions, left: usize) -> Step {
    let client = rng.usize(..options.clients);

    if options.has(Area::Sessions) && chance(rng, 4) {
        return match rng.u32(..10) {
            0..6 => Step::Disconnect(client),
            6..8 => Step::Reconnect(
                client,
                *pick(
                    rng,
                    &[
                        &ReconnectMode::Correct,
                        &ReconnectMode::OldFormat,
                        &ReconnectMode::WrongPassword,
                        &ReconnectMode::UnknownSession,
                        &ReconnectMode::FutureZxid,
                    ],
                ),
            ),
            8 => Step::OpenAndClose(*pick(
                rng,
                &[&0, &-1, &1, &20_000, &25_000, &39_999, &60_000, &60_001, &i32::MAX, &i32::MIN],
            )),
            _ => single_request(client, RequestBuilder::default().request(opcode::CLOSE_SESSION)),
        };
    }

    if options.has(Area::Acl) && rng.u32(..200) == 0 {
        let request = requests::request(rng, options);
        // createSession and deleteContainer have side effects that the test must undo before the
        // next request.
        if !matches!(request.op, opcode::CREATE_SESSION | opcode::DELETE_CONTAINER) {
            return Step::Unauthenticated(request);
        }
    }

    if options.has(Area::Malformed) && options.malformed_percent > 0 && rng.u32(..400) == 0 {
        return Step::InvalidBytes { client, bytes: malformed::invalid_frame(rng) };
    }

    if options.has(Area::SetWatches) && chance(rng, 2) {
        return Step::SetWatches { client, request: watches::set_watches_with_any_paths(rng) };
    }

    if options.has(Area::Bursts) && options.burst_max > 1 && chance(rng, 4) {
        return Step::Requests { client, requests: bursts::requests(rng, options, left) };
    }

    random_burst(rng, options, client, left)
}

/// Generates a burst of at most `left` requests of any kind.
fn random_burst(rng: &mut Rng, options: &SequenceOptions, client: usize, left: usize) -> Step {
    let mut requests = Vec::new();
    for _ in 0..rng.usize(1..=options.burst_max.min(left)) {
        let mut request = requests::request(rng, options);
        // Leave negative TTLs and malformed quota limits alone: as long as they exist, ZooKeeper
        // rejects all writes below them.
        let must_stay_valid = request.op == opcode::CREATE_TTL || quota::sets_limits(&request);
        if chance(rng, options.malformed_percent) && !request.must_be_alone() && !must_stay_valid {
            request = malformed::corrupt(rng, &request);
        }

        if request.must_be_alone() {
            // It can only be a step of its own. If the burst has begun, end it instead.
            if requests.is_empty() {
                return single_request(client, request);
            }
            break;
        }

        // Sometimes use an extreme xid, or one that is reserved for another kind of request.
        if chance(rng, 3) && request.op != opcode::PING {
            request.xid = Some(*pick(rng, &[&0, &i32::MAX, &i32::MIN, &-100, &-8, &-4, &-2]));
        }

        // ZooKeeper checks requests that follow a setACL against the old ACL, unless the new one
        // has been applied in the meantime.
        let is_last = request.op == opcode::SET_ACL;
        requests.push(request);
        if is_last {
            break;
        }
    }
    Step::Requests { client, requests }
}
