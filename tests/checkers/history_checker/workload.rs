//! Generates random client requests from a seed.
//!
//! The requests use only a few znodes, so that clients conflict. Each [round](super::round) has a
//! root of its own, with these below it:
//!
//! | path | znodes |
//! |---|---|
//! | `n/N` | persistent |
//! | `e/N` | ephemeral |
//! | `k/N`, `k/N/M` | containers, and their children |
//! | `d/q-…` | sequential |
//! | `p0`, `p1` | a pair that multis always write together |

use fastrand::Rng;

use super::history::{Answer, Lifetime, Reply, Request};

/// Number of znodes of each kind.
const ZNODES: usize = 5;

/// Number of sequential znodes that a client keeps before it deletes the oldest.
const SEQUENTIAL_ZNODES_MAX: usize = 6;

/// Generates the requests of one session.
#[derive(Debug)]
pub struct Workload {
    root: String,
    /// Prefix of the session's data, unique in the round.
    data_prefix: String,
    data_count: u64,
    /// Versions from earlier replies, which may be outdated.
    versions: Vec<(String, i32)>,
    /// Sequential znodes that the session created.
    own_sequential_znodes: Vec<String>,
}

/// Requests that create the permanent znodes of a round.
pub fn create_permanent_znodes(root: &str) -> Vec<Request> {
    let mut paths = vec![root.to_owned()];
    paths.extend(["n", "d", "e", "k"].map(|name| format!("{root}/{name}")));
    paths.extend(["p0", "p1"].map(|name| format!("{root}/{name}")));

    let create = |path: String| Request::Create {
        data: format!("first of {path}"),
        path,
        lifetime: Lifetime::Persistent,
        sequential: false,
        with_stat: false,
    };
    paths.into_iter().map(create).collect()
}

impl Workload {
    /// `number` must be unique in the round.
    pub fn new(root: &str, number: u64) -> Self {
        Self {
            root: root.to_owned(),
            data_prefix: format!("s{number}"),
            data_count: 0,
            versions: Vec::new(),
            own_sequential_znodes: Vec::new(),
        }
    }

    /// Generates up to four requests to send at once.
    pub fn next_requests(&mut self, rng: &mut Rng) -> Vec<Request> {
        if rng.u8(..8) == 0 {
            let path = self.random_znode(rng);
            return vec![Request::Sync(path.clone()), Request::GetData(path)];
        }

        let burst = if rng.bool() { 1 } else { rng.usize(1..=4) };
        (0..burst).map(|_| self.next_request(rng)).collect()
    }

    /// Learns versions and names from the replies.
    pub fn learn_from_replies(&mut self, requests: &[Request], replies: &[Option<Reply>]) {
        for (request, reply) in requests.iter().zip(replies) {
            let Some(Ok(answer)) = reply.as_ref().map(|reply| &reply.result) else { continue };
            match (request, answer) {
                (Request::Create { sequential: true, .. }, Answer::Created(path, _)) => {
                    self.own_sequential_znodes.push(path.clone());
                }
                // Ended sessions leave sequential znodes behind. Delete the oldest ones.
                (Request::Children(path), Answer::Children(names, _)) if path.ends_with("/d") => {
                    let oldest = names.iter().take(names.len().saturating_sub(SEQUENTIAL_ZNODES_MAX * 8));
                    self.own_sequential_znodes.extend(oldest.take(3).map(|name| format!("{path}/{name}")));
                }
                (_, Answer::Data(_, stat) | Answer::Stat(stat)) => {
                    // The two znodes `p0` and `p1` are written only by multis.
                    if let Some(path) = request.path().filter(|path| path.matches('/').count() > 2) {
                        self.versions.push((path.to_owned(), stat.version));
                    }
                }
                _ => {}
            }
        }

        let surplus = self.versions.len().saturating_sub(8);
        self.versions.drain(..surplus);
    }

    fn next_request(&mut self, rng: &mut Rng) -> Request {
        if self.own_sequential_znodes.len() > SEQUENTIAL_ZNODES_MAX {
            return Request::Delete { path: self.own_sequential_znodes.remove(0), version: -1 };
        }

        match rng.u32(..100) {
            0..22 => self.random_set_data(rng),
            22..34 => self.random_create(rng),
            34..42 => Request::Delete { path: self.random_temporary_znode(rng), version: -1 },
            42..50 => self.random_sequential_create(rng),
            50..62 => self.random_multi(rng),
            62..78 => Request::GetData(self.random_znode(rng)),
            78..88 => Request::Exists(self.random_znode(rng)),
            _ => {
                let name = *rng.choice(&["n", "d", "e", "k", "k/0", "k/1"]).unwrap_or(&"n");
                Request::Children(format!("{}/{name}", self.root))
            }
        }
    }

    fn next_data(&mut self, rng: &mut Rng) -> String {
        self.data_count += 1;
        format!("{}-{}{}", self.data_prefix, self.data_count, ".".repeat(rng.usize(..20)))
    }

    fn random_set_data(&mut self, rng: &mut Rng) -> Request {
        let data = self.next_data(rng);
        match self.versions.pop() {
            Some((path, version)) if rng.u8(..3) == 0 => Request::SetData { path, data, version },
            _ => Request::SetData { path: self.random_temporary_znode(rng), data, version: -1 },
        }
    }

    fn random_create(&mut self, rng: &mut Rng) -> Request {
        let path = self.random_temporary_znode(rng);
        let data = self.next_data(rng);
        let lifetime = match path.rsplit_once('/') {
            Some((parent, _)) if parent.ends_with("/e") => Lifetime::Ephemeral,
            Some((parent, _)) if parent.ends_with("/k") => Lifetime::Container,
            _ => Lifetime::Persistent,
        };
        Request::Create { path, data, lifetime, sequential: false, with_stat: rng.bool() }
    }

    fn random_sequential_create(&mut self, rng: &mut Rng) -> Request {
        let path = format!("{}/d/q-", self.root);
        let lifetime = if rng.u8(..4) == 0 { Lifetime::Ephemeral } else { Lifetime::Persistent };
        Request::Create { path, data: self.next_data(rng), lifetime, sequential: true, with_stat: rng.bool() }
    }

    fn random_multi(&mut self, rng: &mut Rng) -> Request {
        let data = self.next_data(rng);
        let set = |path: String, data: &String| Request::SetData { path, data: data.clone(), version: -1 };

        let mut parts = match rng.u8(..3) {
            0 => vec![self.random_create(rng), set(self.random_temporary_znode(rng), &data)],
            // Two znodes that are always written together: a client that sees one write must see
            // the other.
            _ => ["p0", "p1"].map(|name| set(format!("{}/{name}", self.root), &data)).to_vec(),
        };

        if let Some((path, version)) = self.versions.pop()
            && rng.u8(..3) == 0
        {
            parts.insert(0, Request::Check { path, version });
        }
        Request::Multi(parts)
    }

    /// A znode that may exist.
    fn random_znode(&mut self, rng: &mut Rng) -> String {
        match rng.u8(..8) {
            0..3 => format!("{}/p{}", self.root, rng.usize(..2)),
            _ => self.random_temporary_znode(rng),
        }
    }

    /// A znode that is created and deleted repeatedly.
    fn random_temporary_znode(&mut self, rng: &mut Rng) -> String {
        let root = &self.root;
        let number = rng.usize(..ZNODES);
        match rng.u8(..8) {
            0..4 => format!("{root}/n/{number}"),
            4..6 => format!("{root}/e/{number}"),
            6 => format!("{root}/k/{}", number % 2),
            _ => format!("{root}/k/{}/{number}", number % 2),
        }
    }
}
