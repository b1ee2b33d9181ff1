//! Counts requests, replies and intended differences, to show what a run has covered.

use std::collections::BTreeMap;
use std::fmt;

use super::intended::INTENDED;
use super::normalized::{Message, MessageKind};
use super::step::Request;
use super::{opcode, schema};

/// Counts of one or more sequences.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// Replies, by operation and error code.
    pub replies: BTreeMap<i32, BTreeMap<i32, u64>>,
    /// Error codes in the results of multis.
    pub multi_codes: BTreeMap<i32, u64>,
    /// Requests without a reply, because the connection ended.
    pub unanswered: u64,
    /// Replies to barrier requests, which follow a step to make sure that its events have arrived.
    pub barriers: u64,
    /// Watch events, by type.
    pub events: BTreeMap<String, u64>,
    /// Connect responses.
    pub connects: u64,
    /// Connections closed by the server.
    pub disconnects: u64,
    /// Intended differences, by their index in [`INTENDED`].
    pub intended: BTreeMap<usize, u64>,
    /// Number of sequences.
    pub seeds: u64,
}

impl Coverage {
    /// Counts requests and the messages that both servers sent.
    pub(super) fn count(&mut self, requests: &[Request], messages: &[Message]) {
        let mut answered = 0;
        for message in messages {
            match message.kind {
                MessageKind::Reply(index) => {
                    answered += 1;
                    let op = requests.get(index).map_or(0, |request| request.op);
                    // ZooKeeper's reply to createSession has no valid header.
                    let err = if op == opcode::CREATE_SESSION {
                        0
                    } else {
                        message.field("err").parse().unwrap_or(i32::MIN)
                    };
                    *self.replies.entry(op).or_default().entry(err).or_default() += 1;
                    let inner = message.fields.iter().filter(|(name, _)| name.ends_with(".err"));
                    for code in inner.filter_map(|(_, code)| code.parse().ok()) {
                        *self.multi_codes.entry(code).or_default() += 1;
                    }
                }
                MessageKind::Barrier => self.barriers += 1,
                MessageKind::Event => *self.events.entry(message.field("type").to_owned()).or_default() += 1,
                MessageKind::ConnectResponse => self.connects += 1,
                MessageKind::Disconnected => self.disconnects += 1,
                MessageKind::NoAnswer => {}
            }
        }

        self.unanswered += (requests.len() - answered.min(requests.len())) as u64;
    }

    /// Returns the number of requests.
    pub fn requests(&self) -> u64 {
        self.replies.values().flat_map(BTreeMap::values).sum::<u64>() + self.unanswered
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (op, codes) in &other.replies {
            for (code, count) in codes {
                *self.replies.entry(*op).or_default().entry(*code).or_default() += count;
            }
        }
        for (code, count) in &other.multi_codes {
            *self.multi_codes.entry(*code).or_default() += count;
        }
        for (kind, count) in &other.events {
            *self.events.entry(kind.clone()).or_default() += count;
        }
        for (number, count) in &other.intended {
            *self.intended.entry(*number).or_default() += count;
        }

        self.unanswered += other.unanswered;
        self.barriers += other.barriers;
        self.connects += other.connects;
        self.disconnects += other.disconnects;
        self.seeds += other.seeds;
    }

    /// Returns the names of intended differences that did not occur.
    pub fn unseen(&self) -> Vec<&'static str> {
        let unused = INTENDED.iter().enumerate().filter(|(number, _)| !self.intended.contains_key(number));
        unused.map(|(_, intended)| intended.name).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} requests in {} sequences", self.requests(), self.seeds)?;
        for (op, codes) in &self.replies {
            let total: u64 = codes.values().sum();
            write!(f, "  {:<22}{total:>9} ", schema::operation_name(*op))?;
            // Success first, then the error codes in descending order.
            codes.iter().rev().try_for_each(|(code, count)| write!(f, " {code}: {count}"))?;
            writeln!(f)?;
        }

        write!(f, "  inside multis:")?;
        self.multi_codes.iter().rev().try_for_each(|(code, count)| write!(f, " {code}: {count}"))?;
        writeln!(
            f,
            "\n  without a reply: {}; connections closed by the server: {}",
            self.unanswered, self.disconnects
        )?;
        write!(f, "events:")?;
        self.events.iter().try_for_each(|(kind, count)| write!(f, " type {kind}: {count}"))?;
        writeln!(f, "\nconnects: {}; barriers: {}", self.connects, self.barriers)?;

        writeln!(f, "intended differences:")?;
        for (number, intended) in INTENDED.iter().enumerate() {
            let count = self.intended.get(&number).copied().unwrap_or_default();
            writeln!(
                f,
                "  {count:>9} {} (proto/protocol.md, {}): {}",
                intended.name, intended.section, intended.reason
            )?;
        }
        Ok(())
    }
}
