//! Defines what a member must remember about its migration across restarts.
//!
//! The record holds the member's promises to the operator, which keep ZooKeeper and Corral from
//! serving at the same time:
//!
//! * In a switch, members *take over*: they make their copies of ZooKeeper's tree the data of a new
//!   ensemble. [`Consent`] says whether this member will join the takeover of another one.
//! * In a rollback to ZooKeeper, the member *retires*: it stops serving, and writes its state as a
//!   ZooKeeper snapshot, its [`Export`]. It is then *released*: it promises not to serve again.
//!
//! The methods only change the record in memory, so the model test can use them too.
use std::collections::BTreeMap;
use std::path::PathBuf;

use proto::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};
use zookeeper_data::convert::epoch_of;

use super::report::Request;

/// The content of `dataDir/migration/record`. The names of its fields are permanent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MigrationRecord {
    /// ZooKeeper's `zoo.cfg`.
    pub(super) from: PathBuf,
    /// ZooKeeper's servers by id.
    pub(super) old_servers: BTreeMap<MemberId, OldServer>,
    /// The newest epoch in which this member has followed ZooKeeper. A takeover ends its epoch, so
    /// a takeover from an earlier epoch lacks the writes that ZooKeeper accepted after a restart.
    pub(super) epoch: u64,
    pub(super) consent: Consent,
    /// Where log and state come from; `None` after an import, and without data.
    pub(super) origin: Option<Origin>,
    /// Whether the member has stopped serving for a rollback.
    pub(super) is_retired: bool,
    /// Whether the retired member has promised not to serve again on its own. ZooKeeper gets an
    /// export only after a majority has promised that, so it may safely be started from then on.
    pub(super) is_released: bool,
    /// Whether log and state are to be moved aside at the next start.
    pub(super) discards_data: bool,
    /// After a rollback, the export that ZooKeeper has received. It is kept until the member
    /// follows or has data again.
    pub(super) returned: Option<Export>,
}

/// A server of ZooKeeper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OldServer {
    /// The host in its server line.
    pub(super) host: String,
    /// Addresses of its client port.
    pub(super) addresses: Vec<String>,
    pub(super) is_voter: bool,
}

/// What the operator has last told this member about the switch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Consent {
    /// Nothing. The member joins only an ensemble that already has a majority.
    #[default]
    Unasked,
    /// The member joins any takeover that is not outdated, even if it could not take over itself.
    Given,
    /// The member has promised to join no takeover until it has followed ZooKeeper again. Once a
    /// majority has promised that, ZooKeeper may be started, whatever the other members have.
    Withdrawn,
}

/// The takeover that has given a member its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    /// The cluster id of the new ensemble.
    pub(super) cluster: u64,
    /// ZooKeeper's last zxid; `None` if the data comes from another member.
    pub(super) zxid: Option<u64>,
    /// The time, in RFC 3339.
    pub(super) at: String,
}

/// Describes the state of a retired member, exported as a ZooKeeper snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// The cluster id of the member's ensemble, if its record has an [`Origin`].
    pub(super) cluster: Option<u64>,
    /// Term and index of the last log entry. Among a majority, the export with the highest position
    /// has all commits.
    pub(super) position: (u64, u64),
    /// The last zxid in the snapshot.
    pub(super) zxid: u64,
    /// CRC-32 of the snapshot, which passes through the operator's commands.
    pub(super) checksum: u32,
    /// What the operator must know before ZooKeeper serves from this state.
    pub(super) warnings: Vec<String>,
}

impl Export {
    /// The epoch of the last zxid.
    pub(super) fn epoch(&self) -> u64 {
        self.zxid >> 32
    }

    pub(super) fn has_ttl_znodes(&self) -> bool {
        self.warnings.iter().any(|warning| warning == zookeeper_data::export::TTL_WARNING)
    }

    /// Whether both exports describe the same state. Their bytes may differ.
    pub(super) fn has_same_state(&self, other: &Self) -> bool {
        (self.cluster, self.position) == (other.cluster, other.position)
    }
}

impl MigrationRecord {
    /// Records a handshake with the leader of `epoch`. That leader is running, so no member has
    /// taken over in this epoch yet.
    pub(super) fn record_handshake(&mut self, epoch: u64) {
        if epoch != self.epoch || self.consent == Consent::Withdrawn {
            self.consent = Consent::Unasked;
        }
        self.epoch = epoch;
        self.origin = None;
        self.returned = None;
    }

    /// Records that the operator wants this member to join a takeover. An earlier promise not to
    /// join takes precedence.
    pub(super) fn give_consent(&mut self) {
        if self.consent == Consent::Unasked {
            self.consent = Consent::Given;
        }
    }

    /// Records that the operator has cancelled the switch. A following member makes no promise,
    /// because that would keep it from joining a later takeover in this epoch.
    pub(super) fn cancel(&mut self, is_following: bool) {
        self.consent = if is_following { Consent::Unasked } else { Consent::Withdrawn };
    }

    /// Records that the member is about to get its data.
    pub(super) fn set_origin(&mut self, origin: Origin) {
        self.origin = Some(origin);
        self.returned = None;
        self.is_retired = false;
        self.is_released = false;
    }

    /// Applies an operator's request to the record of a retired member.
    pub(super) fn handle_while_retired(&mut self, request: &Request, zookeeper_serves: bool) {
        match request {
            Request::Release => self.is_released = true,
            // The member keeps its promise. Only `Resume` overrides it.
            Request::Cancel if self.is_released => {}
            Request::Cancel | Request::Resume if !zookeeper_serves => {
                self.is_retired = false;
                self.is_released = false;
            }
            Request::Discard(returned) => self.discard(returned.clone()),
            _ => {}
        }
    }

    /// Records that the member gives up its data, either because ZooKeeper has received the export
    /// `returned`, or because the data comes from an abandoned attempt.
    pub(super) fn discard(&mut self, returned: Option<Export>) {
        self.consent = if returned.is_some() { Consent::Withdrawn } else { Consent::Unasked };

        // ZooKeeper's next epoch will be later than that of the takeover.
        let taken_over = self.origin.take().and_then(|origin| ClusterId::new(origin.cluster));
        self.epoch = taken_over.map_or(self.epoch, |cluster| self.epoch.max(epoch_of(cluster) + 1));

        self.discards_data = true;
        self.returned = returned;
        self.is_retired = false;
        self.is_released = false;
    }

    /// The ensemble that this member should join while ZooKeeper does not serve. `others` has the
    /// cluster ids of the other voters that have data, and `voters` is the total number of voters.
    pub(super) fn ensemble_to_join(
        &self,
        others: &BTreeMap<MemberId, ClusterId>,
        voters: usize,
    ) -> Option<ClusterId> {
        // An ensemble with a majority serves with or without this member.
        let has_majority = |id: &ClusterId| 2 * others.values().filter(|other| *other == id).count() > voters;
        // Without a majority, it takes the operator's consent, and a takeover that is not outdated.
        let is_wanted = |id: &ClusterId| self.consent == Consent::Given && epoch_of(*id) >= self.epoch;
        let ids = others.values().copied();
        ids.clone().find(has_majority).or_else(|| ids.filter(is_wanted).max())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_joins_a_majority_or_a_wanted_takeover_that_is_not_outdated() {
        for (consent, epochs, expected) in [
            (Consent::Given, &[][..], None),
            (Consent::Given, &[5], Some(5)),
            (Consent::Given, &[4], None),
            (Consent::Given, &[5, 6], Some(6)),
            (Consent::Unasked, &[5], None),
            (Consent::Withdrawn, &[5], None),
            (Consent::Withdrawn, &[4, 4], Some(4)),
        ] {
            let record = MigrationRecord { epoch: 5, consent, ..MigrationRecord::default() };
            let ids = epochs.iter().map(|epoch: &u64| ClusterId::new(epoch << 32).unwrap());
            let others = (2..).map(MemberId::new).zip(ids).collect();
            assert_eq!(record.ensemble_to_join(&others, 3).map(epoch_of), expected, "{consent:?} {epochs:?}");
        }
    }

    #[test]
    fn record_of_the_first_format_is_read() {
        let text = r#"{"from":"/etc/zoo.cfg","epoch":3,"consent":"Given",
            "old_servers":{"1":{"host":"zoo1","addresses":["zoo1:2181"],"is_voter":true}},
            "origin":{"cluster":7,"zxid":9,"at":"2026-01-01T00:00:00Z"},"is_retired":true,"discards_data":true,
            "is_released":true,"returned":{"cluster":7,"position":[2,5],"zxid":11,"checksum":1,"warnings":[]}}"#;
        let record: MigrationRecord = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_value(record).unwrap(), text.parse::<serde_json::Value>().unwrap());
    }
}
