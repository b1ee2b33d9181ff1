//! Defines the command-line options of the load generator.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::mix::{Mix, SampleKind};

/// Options of one measurement.
#[derive(Clone, Debug, Args)]
pub struct BenchOptions {
    /// Workload to run
    #[arg(value_enum, default_value = "mixed")]
    pub workload: Workload,

    /// Number of connections, each with its own session [default: 32, and 1000 for the ladder]
    #[arg(short, long, value_parser = at_least_one())]
    pub connections: Option<u32>,

    /// Requests in flight on each connection
    #[arg(short, long, default_value_t = 1, value_parser = at_least_one())]
    pub depth: u32,

    /// Requests per second over all connections, for workloads that consist of requests
    ///
    /// Latency is then measured from the moment at which a request was due, even if it was sent
    /// later. Without this option each reply is followed by the next request.
    #[arg(short, long)]
    pub rate: Option<f64>,

    /// Request types and their weights instead of the workload's own, such as `get=90,set=10`
    #[arg(short, long)]
    pub mix: Option<Mix>,

    /// Duration of the measurement in seconds
    #[arg(short = 't', long, default_value = "10", value_parser = seconds)]
    pub seconds: Duration,

    /// Seconds of load before the measurement
    #[arg(short, long, default_value = "2", value_parser = seconds)]
    pub warmup: Duration,

    /// Bytes of data in each znode
    #[arg(long, default_value_t = 100)]
    pub size: u32,

    /// Number of znodes to read and write
    #[arg(long, default_value_t = 10_000, value_parser = at_least_one())]
    pub znodes: u32,

    /// Number of threads that drive the connections
    #[arg(long, default_value_t = 2, value_parser = at_least_one())]
    pub threads: u32,

    /// Seed for the order of the requests
    #[arg(long, default_value_t = 1)]
    pub seed: u64,

    /// Also write the results to this file, as JSON
    #[arg(long)]
    pub json: Option<PathBuf>,

    /// Write latency and throughput charts to this directory, as SVG
    #[arg(long)]
    pub plots: Option<PathBuf>,

    /// Do not delete the znodes afterwards
    #[arg(long)]
    pub keep: bool,
}

/// The predefined workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// setData
    Write,
    /// getData
    Read,
    /// Nine getData for each setData
    Mixed,
    /// create, of persistent znodes
    Create,
    /// create and delete, in equal parts
    Churn,
    /// multi, with five setData each
    Multi,
    /// getChildren, with a hundred children
    Lists,
    /// One znode changes, and every connection has a watch on it
    Fanout,
    /// Open and close sessions
    Sessions,
    /// Idle sessions, which only send heartbeats
    Idle,
    /// The mix with 1, 2, 4 … connections, up to the given number
    Ladder,
}

impl BenchOptions {
    /// Returns the number of connections.
    pub fn connections(&self) -> u32 {
        self.connections.unwrap_or(if self.workload == Workload::Ladder { 1_000 } else { 32 })
    }

    /// Returns the request types and their weights.
    pub fn mix(&self) -> Mix {
        self.mix.clone().unwrap_or_else(|| {
            Mix::new(match self.workload {
                Workload::Write => &[(SampleKind::Set, 1)],
                Workload::Read => &[(SampleKind::Get, 1)],
                Workload::Create => &[(SampleKind::Create, 1)],
                Workload::Churn => &[(SampleKind::Create, 1), (SampleKind::Delete, 1)],
                Workload::Multi => &[(SampleKind::Multi, 1)],
                Workload::Lists => &[(SampleKind::Children, 1)],
                Workload::Mixed
                | Workload::Ladder
                | Workload::Fanout
                | Workload::Sessions
                | Workload::Idle => &[(SampleKind::Get, 9), (SampleKind::Set, 1)],
            })
        })
    }
}

fn at_least_one() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..)
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "expected a number of seconds".to_owned())?;
    Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())
}
