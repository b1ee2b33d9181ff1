//! Chooses the random behaviour of one client of a mixed workload.
//!
//! In the [workload](super), one client writes a *burst* of changes that overloads a member. The
//! others differ in how fast they read, what they watch, and what happens to them meanwhile.

use std::time::Duration;

use fastrand::Rng;

use super::WorkloadSettings;

/// How a client uses its socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// It reads at once.
    Fast,
    /// It reads `bytes` in each `interval`. A slow client reads little and often, and a distant
    /// client gets one window in each round trip.
    Limited { bytes: usize, interval: Duration },
    /// It reads nothing until it has written its whole request, as kazoo does.
    OneThread,
}

/// What happens to a client during the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// Nothing happens. If it loses its connection, it tries the next member.
    Lives,
    /// It pauses for a quarter of its timeout.
    Pauses,
    /// It drops its connection, and reconnects.
    Moves,
    /// It hangs forever, and its connection stays open.
    Dies,
    /// A second connection resumes its session and closes it.
    IsOusted,
    /// Like `Lives`, but it knows only one member, and always reconnects to that one.
    Stays,
}

/// The behaviour of one client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Profile {
    pub(super) first_member: usize,
    pub(super) pace: Pace,
    pub(super) fate: Fate,
    /// How long after the start of the load its [`Fate`] occurs.
    pub(super) fate_after: Duration,
    /// Whether it has a recursive watch for the burst.
    pub(super) listens: bool,
    /// The number of its one-shot watches.
    pub(super) watches: usize,
    /// The large values that it reads in each batch.
    pub(super) reads: usize,
    /// The large values that it writes afterwards.
    pub(super) writes: usize,
}

impl Profile {
    /// The client that writes the burst.
    pub(super) fn writer(settings: &WorkloadSettings) -> Self {
        Self {
            first_member: (settings.overloaded_member + 1) % settings.members,
            pace: Pace::Fast,
            fate: Fate::Lives,
            fate_after: Duration::ZERO,
            listens: false,
            watches: 0,
            reads: 0,
            writes: 0,
        }
    }

    pub(super) fn draw(random: &mut Rng, number: usize, settings: &WorkloadSettings) -> Self {
        let slow = random.usize(settings.slow_bytes_per_second.clone());
        let pace = match random.u8(..8) {
            0 | 1 => Pace::Limited { bytes: slow / 20, interval: Duration::from_millis(50) },
            2 => Pace::Limited { bytes: slow / 2, interval: Duration::from_millis(random.u64(80..300)) },
            3 => Pace::OneThread,
            _ => Pace::Fast,
        };
        let fates = [Fate::Pauses, Fate::Moves, Fate::Dies, Fate::IsOusted, Fate::Stays, Fate::Stays];
        let is_heavy = number < settings.heavy_clients;

        Self {
            first_member: if random.u8(..5) == 0 {
                random.usize(..settings.members)
            } else {
                settings.overloaded_member
            },
            pace,
            fate: fates.get(random.usize(..16)).copied().unwrap_or(Fate::Lives),
            fate_after: settings.timeout.mul_f32(random.f32() / 2.0),
            listens: random.u8(..5) > 0,
            watches: if is_heavy && random.u8(..4) == 0 { settings.watches } else { 0 },
            reads: if is_heavy { random.usize(..4) } else { 0 },
            writes: if is_heavy && (pace == Pace::OneThread || random.bool()) {
                random.usize(1..4)
            } else {
                0
            },
        }
    }

    /// Whether nothing waits in its buffers, so that it receives data when its member sends it.
    pub(super) fn is_prompt(&self) -> bool {
        self.pace == Pace::Fast && self.fate != Fate::Pauses
    }

    /// Whether its session must survive. Old data in its buffers can hide a failed member from a
    /// client for longer than its timeout.
    pub(super) fn keeps_session(&self, has_faults: bool) -> bool {
        match self.fate {
            Fate::Dies | Fate::IsOusted => false,
            Fate::Stays => !has_faults,
            Fate::Lives | Fate::Pauses | Fate::Moves => !has_faults || self.is_prompt(),
        }
    }

    /// Whether its connection must survive. A member that lacks memory may close a client that does
    /// not read.
    pub(super) fn keeps_connection(&self, has_faults: bool) -> bool {
        let may_block = self.pace == Pace::OneThread && self.writes > 0;
        !has_faults && !may_block && matches!(self.fate, Fate::Lives | Fate::Moves | Fate::Stays)
    }
}
