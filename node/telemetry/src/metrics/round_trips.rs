//! Reports the round-trip times to the other members as a metric.
use std::collections::BTreeMap;
use std::time::Duration;

use proto::MemberId;

use super::{Sample, Value};

/// The shortest recent round trip to each member, in microseconds.
pub fn round_trips(round_trips: &BTreeMap<MemberId, Duration>) -> Sample {
    let micros = |time: &Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    Sample {
        name: "corral_round_trip_microseconds",
        help: "Shortest recent round trip to another member",
        value: Value::KeyedLevel(
            round_trips.iter().map(|(member, time)| (member.to_string(), micros(time))).collect(),
        ),
    }
}
