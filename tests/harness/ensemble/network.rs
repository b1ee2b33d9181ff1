//! Partitions and delays the network between the members.

use std::time::Duration;

use super::{Ensemble, PeerPort};
use crate::relay::{Direction, Relay};

impl Ensemble {
    /// Isolates a member from the others. Its clients still reach it. The ensemble needs
    /// [`crate::EnsembleOptions::with_relays`].
    ///
    /// # Panics
    /// This and [`Self::reconnect`] panic if the members are not connected through relays.
    #[track_caller]
    pub fn isolate(&self, id: usize) {
        self.relays_of(id).for_each(Relay::block);
    }

    /// Closes a member's connections with the others and refuses new ones. Unlike
    /// [isolation](Self::isolate), data in flight is lost and both ends notice at once.
    ///
    /// # Panics
    /// If the members are not connected through relays.
    #[track_caller]
    pub fn disconnect(&self, id: usize) {
        self.relays_of(id).for_each(Relay::disconnect);
    }

    /// Closes a member's connections with the others. New ones open as usual.
    #[track_caller]
    pub fn reset_connections(&self, id: usize) {
        self.relays_of(id).for_each(Relay::reset);
    }

    /// Reconnects an isolated or disconnected member.
    #[track_caller]
    pub fn reconnect(&self, id: usize) {
        self.relays_of(id).for_each(Relay::restore);
    }

    /// Holds back the replies to a member's requests. The requests still reach the other members.
    ///
    /// # Panics
    /// If the members are not connected through relays.
    #[track_caller]
    pub fn hold_replies(&self, caller: usize) {
        for other in self.ids().filter(|other| *other != caller) {
            let relay = self.relay(caller, other).expect("the members are connected through relays");
            relay.block_direction(Direction::Backward);
        }
    }

    /// Delivers the replies of one member that were [held back](Self::hold_replies). All other
    /// traffic of an [isolated](Self::isolate) caller stays blocked.
    ///
    /// # Panics
    /// If the members are not connected through relays.
    #[track_caller]
    pub fn release_replies(&self, caller: usize, from: usize) {
        let relay = self.relay(caller, from).expect("the members are connected through relays");
        relay.unblock_direction(Direction::Backward);
    }

    /// Sets the round-trip time between two members.
    ///
    /// # Panics
    /// If the members are not connected through relays.
    #[track_caller]
    pub fn set_round_trip(&self, one: usize, other: usize, round_trip: Duration) {
        for (from, to) in [(one, other), (other, one)] {
            self.relay(from, to)
                .expect("the members are connected through relays")
                .set_round_trip(round_trip);
        }
    }

    /// Blocks traffic between two groups of members. Both groups still reach all other members.
    pub fn partition(&self, group: &[usize], other_group: &[usize]) {
        for member in group {
            for other in other_group {
                let relays = [self.relay(*member, *other), self.relay(*other, *member)];
                relays.into_iter().flatten().for_each(Relay::block);
            }
        }
    }

    /// Restores all connections between members.
    pub fn heal_network(&self) {
        self.relays.values().for_each(Relay::restore);
    }

    /// The relay through which one member dials another. The ensemble needs
    /// [`crate::EnsembleOptions::with_relays`].
    pub fn relay(&self, from: usize, to: usize) -> Option<&Relay> {
        self.relays.get(&(from, to, PeerPort::Peer))
    }

    #[track_caller]
    fn relays_of(&self, id: usize) -> impl Iterator<Item = &Relay> {
        assert!(!self.relays.is_empty(), "the members of this ensemble are not connected through relays");
        self.relays.iter().filter(move |((from, to, _), _)| *from == id || *to == id).map(|(_, relay)| relay)
    }
}
