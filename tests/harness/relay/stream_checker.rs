//! Splits the bytes of a relayed connection into packets, and checks those and their TLS records.
//!
//! The connection is between a client *library* and a *member*. Each packet of the member goes to a
//! [`WireChecker`]. With TLS, no record may hold bytes of two packets.

use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use proto::OpCode;
use proto::jute::frame;

use crate::lock;
use crate::wire::{WireChecker, WireViolation};

/// No packet is longer. The first four bytes of any text read as a greater length.
const PACKET_BYTES_MAX: usize = 128 << 20;

/// Enough for a connect request and the header of the next request.
const OPENING_BYTES: usize = 128;

/// What a relay has seen on all of its connections.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Packets of the member that were checked.
    pub packets: usize,
    /// Connections on which the library began with a SASL login.
    pub sasl_logins: usize,
    /// The first violation of each connection.
    pub violations: Vec<String>,
}

/// Follows both directions of one connection, up to its first violation.
#[derive(Debug)]
pub(super) struct StreamChecker {
    /// Names the connection in a violation.
    name: String,
    /// Whether each call of `received` has the content of one TLS record.
    has_records: bool,
    wire: WireChecker,
    /// The first bytes of the library.
    opening: Vec<u8>,
    partial_packet: BytesMut,
    packets: usize,
    /// Whether checking has ended, after a violation or at the answer to a four-letter word.
    is_finished: bool,
    findings: Arc<Mutex<Findings>>,
}

impl StreamChecker {
    pub(super) fn new(name: String, has_records: bool, findings: Arc<Mutex<Findings>>) -> Self {
        Self {
            name,
            has_records,
            wire: WireChecker::default(),
            opening: Vec::new(),
            partial_packet: BytesMut::new(),
            packets: 0,
            is_finished: false,
            findings,
        }
    }

    /// Records bytes of the library, before the member can receive them.
    pub(super) fn sent(&mut self, bytes: &[u8]) {
        if self.is_finished {
            return;
        }
        self.wire.sent(bytes);

        let was_known = self.first_opcode().is_some();
        self.opening.extend(bytes.iter().take(OPENING_BYTES - self.opening.len()));
        if !was_known && self.first_opcode().and_then(OpCode::from_wire) == Some(OpCode::Sasl) {
            lock(&self.findings).sasl_logins += 1;
        }
    }

    /// Checks bytes of the member.
    pub(super) fn received(&mut self, bytes: &[u8]) {
        if self.is_finished {
            return;
        }
        let Err(violation) = self.check_packets(bytes) else { return };

        let violation = format!("{}, packet {}: {violation}", self.name, self.packets);
        // The library may hang because of it, and then the test never drops the relay.
        eprintln!("violation of the rules of the wire: {violation}");
        lock(&self.findings).violations.push(violation);
        self.is_finished = true;
    }

    fn check_packets(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.partial_packet.extend_from_slice(bytes);
        loop {
            let packet = match frame::take(&mut self.partial_packet, PACKET_BYTES_MAX) {
                Ok(Some(packet)) => packet,
                Ok(None) => return Ok(()),
                Err(_) if self.is_four_letter_word() => {
                    self.is_finished = true;
                    return Ok(());
                }
                Err(_) => return Err(WireViolation::MalformedPacket.to_string()),
            };

            self.packets += 1;
            lock(&self.findings).packets += 1;
            self.wire.received(&packet).map_err(|violation| violation.to_string())?;

            let excess = self.partial_packet.len();
            if self.has_records && excess > 0 {
                return Err(format!("its TLS record also holds {excess} bytes of later packets"));
            }
        }
    }

    fn is_four_letter_word(&self) -> bool {
        self.opening.first().is_some_and(u8::is_ascii_alphabetic)
    }

    /// The type of the request that follows the connect request.
    fn first_opcode(&self) -> Option<i32> {
        let after_connect = self.opening.get(4 + frame::next_length(&self.opening)?..)?;
        let after_length_and_xid = after_connect.get(8..)?;
        Some(i32::from_be_bytes(*after_length_and_xid.first_chunk()?))
    }
}
