//! Speaks the observer's side of ZooKeeper's peer protocol, without serving clients.
//!
//! During a migration, a Corral member joins the ZooKeeper ensemble as an observer, and so receives
//! a snapshot and then each committed transaction. ZooKeeper calls a follower or an observer a
//! *learner*. A connection goes like this:
//!
//! ```text
//! observer                                  leader
//! OBSERVER_INFO (its id)            ->
//!                                   <-      LEADER_INFO (the epoch)
//! ACK_EPOCH (its last zxid)         ->
//!                                   <-      SNAP (a snapshot), DIFF (none is needed) or TRUNC
//!                                   <-      PROPOSAL and COMMIT for each missing transaction
//! ACK                               <->     NEW_LEADER (the server lines)
//! ACK                               <->     UP_TO_DATE
//!                                   <-      INFORM for each further transaction
//! ```
//!
//! A packet has a type, a zxid, a buffer and a list of identities. It has no length prefix.
use std::collections::VecDeque;
use std::io::Read;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use proto::Zxid;
use proto::jute::write::Writer as _;

use crate::input::Input;
use crate::snapshot::read_state;
use crate::{Mirror, Txn};

// The types of packets.
const PROPOSAL: i32 = 2;
const ACK: i32 = 3;
const COMMIT: i32 = 4;
const PING: i32 = 5;
const REVALIDATE: i32 = 6;
const INFORM: i32 = 8;
const NEW_LEADER: i32 = 10;
const UP_TO_DATE: i32 = 12;
const DIFF: i32 = 13;
const TRUNC: i32 = 14;
const SNAP: i32 = 15;
const OBSERVER_INFO: i32 = 16;
const LEADER_INFO: i32 = 17;
const ACK_EPOCH: i32 = 18;
const INFORM_AND_ACTIVATE: i32 = 19;

const PROTOCOL_VERSION: i32 = 0x1_0000;

/// The text that ZooKeeper sends after the state.
const STATE_SIGNATURE: &str = "BenWasHere";

/// A message from the leader.
#[derive(Debug)]
pub enum LeaderMessage {
    /// The leader's epoch. This comes first.
    Epoch(u64),
    /// A snapshot. It is *fuzzy*, that is, contains parts of the transactions that follow, so it
    /// replaces the observer's state only at `UpToDate`.
    Snapshot(Box<Mirror>),
    /// The observer has transactions that the leader has not applied.
    Ahead,
    /// The next committed transaction.
    Committed(Txn),
    /// The leader's server lines; empty before ZooKeeper 3.5. The state may still be fuzzy, because
    /// 3.4 sends this before the transactions that it has committed during the snapshot.
    ServerLines(String),
    /// The handshake is complete: the state is consistent, and barriers may be sent.
    UpToDate,
    /// The answer to the oldest open [`barrier`].
    Barrier,
}

/// A packet that the leader answers at once, after all transactions that it has committed.
///
/// The packet asks to revalidate session 0, which never exists. A `sync` would wait for outstanding
/// proposals, and so would get no answer once the followers have stopped.
pub fn barrier() -> Bytes {
    // The session id has 8 bytes, and its timeout 4.
    packet(REVALIDATE, Zxid::ZERO, Some(&[0; 12]))
}

/// One connection to a leader. It handles pings and the handshake internally.
pub struct Learner<R, S> {
    input: Input<R>,
    /// Sends a packet to the leader.
    send: S,
    /// The last zxid that the observer had before this connection.
    last_zxid: Zxid,
    /// The first zxid of the leader's epoch.
    epoch_start: Zxid,
    /// The transactions that were proposed and are not committed yet.
    proposals: VecDeque<Txn>,
}

impl<R: Read, S: FnMut(Bytes)> Learner<R, S> {
    /// Begins the handshake as the server `id`. With zxid 0 it receives a snapshot.
    pub fn start(source: R, mut send: S, id: u64, last_zxid: Zxid) -> Self {
        let info = [&id.to_be_bytes()[..], &PROTOCOL_VERSION.to_be_bytes(), &[0; 8]].concat();
        // Always report epoch 0, because a new leader picks an epoch above all that are reported to
        // it.
        send(packet(OBSERVER_INFO, Zxid::ZERO, Some(&info)));
        Self {
            input: Input::new(source),
            send,
            last_zxid,
            epoch_start: Zxid::ZERO,
            proposals: VecDeque::new(),
        }
    }

    /// Waits for the next message.
    ///
    /// # Errors
    /// Errors of the source, and violations of the protocol.
    pub fn receive(&mut self) -> Result<LeaderMessage> {
        loop {
            let kind = self.input.int()?;
            let zxid = self.input.zxid()?;
            let data = self.input.buffer()?.unwrap_or_default();
            self.input.vector(Input::id)?;

            match kind {
                // Reply with an empty list of sessions to keep alive. Null would make the leader
                // disconnect.
                PING => (self.send)(packet(PING, zxid, Some(&[]))),
                PROPOSAL => self.proposals.push_back(Txn::decode(&data)?),
                // An ensemble without any transaction sends no snapshot.
                DIFF if self.last_zxid == Zxid::ZERO => {
                    return Ok(LeaderMessage::Snapshot(Mirror::initial().into()));
                }
                DIFF => {}
                _ => return self.message(kind, zxid, &data),
            }
        }
    }

    /// Converts a packet to a message, and acknowledges it if it is part of the handshake.
    fn message(&mut self, kind: i32, zxid: Zxid, data: &[u8]) -> Result<LeaderMessage> {
        if matches!(kind, NEW_LEADER | UP_TO_DATE) {
            (self.send)(packet(ACK, self.epoch_start, None));
        }

        Ok(match kind {
            LEADER_INFO => {
                self.epoch_start = zxid;
                // With the current epoch -1, the leader does not compare its log with this
                // observer's.
                (self.send)(packet(ACK_EPOCH, self.last_zxid, Some(&(-1_i32).to_be_bytes())));
                LeaderMessage::Epoch(zxid.epoch())
            }
            SNAP => {
                let mirror = read_state(&mut self.input, zxid)?;
                ensure!(self.input.text()? == STATE_SIGNATURE, "the snapshot lacks its signature");
                LeaderMessage::Snapshot(Box::new(mirror))
            }
            COMMIT => {
                // Skip older proposals, which have arrived again as INFORM.
                let proposed = std::iter::from_fn(|| self.proposals.pop_front()).find(|txn| txn.zxid == zxid);
                LeaderMessage::Committed(proposed.with_context(|| format!("{zxid} was not proposed"))?)
            }
            INFORM => LeaderMessage::Committed(Txn::decode(data)?),
            // The transaction follows the 8-byte id of the next leader.
            INFORM_AND_ACTIVATE => LeaderMessage::Committed(Txn::decode(data.get(8..).unwrap_or_default())?),
            TRUNC => LeaderMessage::Ahead,
            NEW_LEADER => LeaderMessage::ServerLines(String::from_utf8_lossy(data).into_owned()),
            UP_TO_DATE => LeaderMessage::UpToDate,
            REVALIDATE => LeaderMessage::Barrier,
            _ => bail!("the packet type {kind} is unknown"),
        })
    }
}

fn packet(kind: i32, zxid: Zxid, data: Option<&[u8]>) -> Bytes {
    let mut out = BytesMut::new();
    out.int(kind);
    out.long(zxid.to_wire());
    out.buffer(data);
    // No identities.
    out.int(-1);
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_since_zxid_0_begins_with_the_initial_tree() {
        let sent = packet(DIFF, Zxid::ZERO, None);
        let message = Learner::start(&sent[..], drop, 1_001, Zxid::ZERO).receive().unwrap();
        assert!(matches!(message, LeaderMessage::Snapshot(mirror) if mirror.counts() == (3, 0)));
    }
}
