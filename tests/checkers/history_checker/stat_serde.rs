//! Serializes a `Stat` as a row of numbers, so that saved histories are small.

use proto::Stat;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The fields in the order of the client protocol.
type StatRow = (i64, i64, i64, i64, i32, i32, i32, i64, i32, i32, i64);

fn to_row(stat: &Stat) -> StatRow {
    (
        stat.czxid,
        stat.mzxid,
        stat.ctime,
        stat.mtime,
        stat.version,
        stat.cversion,
        stat.aversion,
        stat.ephemeral_owner,
        stat.data_length,
        stat.num_children,
        stat.pzxid,
    )
}

fn from_row(row: StatRow) -> Stat {
    Stat {
        czxid: row.0,
        mzxid: row.1,
        ctime: row.2,
        mtime: row.3,
        version: row.4,
        cversion: row.5,
        aversion: row.6,
        ephemeral_owner: row.7,
        data_length: row.8,
        num_children: row.9,
        pzxid: row.10,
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
