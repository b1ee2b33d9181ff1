//! Serializes a `Stat` as a row of numbers, so that saved histories are small.

use proto::Stat;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The fields in the order of the client protocol.
type StatRow = (i64, i64, i64, i64, i32, i32, i32, i64, i32, i32, i64);

fn to_row(stat: &Stat) -> StatRow {
    let (own, of_children) =
        ((stat.czxid, stat.mzxid, stat.ctime, stat.mtime), (stat.num_children, stat.pzxid));
    let versions = (stat.version, stat.cversion, stat.aversion);
    (
        own.0,
        own.1,
        own.2,
        own.3,
        versions.0,
        versions.1,
        versions.2,
        stat.ephemeral_owner,
        stat.data_length,
        of_children.0,
        of_children.1,
    )
}

fn from_row(row: StatRow) -> Stat {
    let (
        czxid,
        mzxid,
        ctime,
        mtime,
        version,
        cversion,
        aversion,
        ephemeral_owner,
        data_length,
        num_children,
        pzxid,
    ) = row;
    Stat {
        czxid,
        mzxid,
        ctime,
        mtime,
        version,
        cversion,
        aversion,
        ephemeral_owner,
        data_length,
        num_children,
        pzxid,
    }
}

pub(super) fn serialize<S: Serializer>(stat: &Stat, serializer: S) -> Result<S::Ok, S::Error> {
    to_row(stat).serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Stat, D::Error> {
    StatRow::deserialize(deserializer).map(from_row)
}

/// For an optional `Stat`.
pub(super) mod optional {
    use proto::Stat;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{StatRow, from_row, to_row};

    pub(in super::super) fn serialize<S: Serializer>(
        stat: &Option<Stat>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        stat.as_ref().map(to_row).serialize(serializer)
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Stat>, D::Error> {
        Ok(Option::<StatRow>::deserialize(deserializer)?.map(from_row))
    }
}
