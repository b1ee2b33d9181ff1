//! Puts a load on etcd through its gRPC API.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use harness::wait;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::load::{LoadOptions, THREADS};
use crate::resource_usage::{Process, UsageLog, largest_memory, total_cpu_s};
use crate::results::Measured;
use crate::scenarios::Figure;

/// Requests in flight while the keys are created.
const PREPARING_IN_FLIGHT: u32 = 128;

/// The requests of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mix {
    get_percent: u8,
    /// Whether each `Put` has a new key.
    creates: bool,
}

impl Mix {
    /// Returns the counterpart of a workload of `corral bench`, if there is one.
    pub(crate) fn of(workload: &str) -> Option<Self> {
        let get_percent = match workload {
            "write" | "create" => 0,
            "mixed" => 90,
            "read" => 100,
            _ => return None,
        };
        Some(Self { get_percent, creates: workload == "create" })
    }
}

// The fields of etcd's messages that the loads need, with their numbers in its `rpc.proto`.

#[derive(Message)]
struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Message)]
struct RangeRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

/// A connection. Clones share it.
#[derive(Clone)]
struct Client(Grpc<Channel>);

impl Client {
    async fn connect(url: &str) -> Result<Self> {
        Ok(Self(Grpc::new(Endpoint::from_shared(url.to_owned())?.connect().await?)))
    }

    async fn call<R: Message + Default + 'static>(
        &mut self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<R> {
        self.0.ready().await?;
        let path = PathAndQuery::from_static(method);
        Ok(self.0.unary(tonic::Request::new(request), path, ProstCodec::default()).await?.into_inner())
    }

    async fn put(&mut self, key: String) -> Result<()> {
        self.call("/etcdserverpb.KV/Put", PutRequest { key, value: vec![b'x'; 100] }).await
    }

    async fn get(&mut self, key: String, serializable: bool) -> Result<()> {
        let range: RangeResponse =
            self.call("/etcdserverpb.KV/Range", RangeRequest { key, serializable }).await?;
        ensure!(range.count == 1, "a key is missing");
        Ok(())
    }
}

/// Runs a load to completion. `members` has the client URL and the process of each member.
pub(super) fn run(mix: Mix, load: LoadOptions, mut members: Vec<(String, Process)>) -> Result<Measured> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(THREADS as usize).enable_all().build()?.block_on(async {
        for (url, process) in &mut members {
            process.leads = wait_for_role(url).await?;
        }
        // The leader is last, as in the addresses of the other servers.
        members.sort_by_key(|(_, process)| process.leads);
        create_keys(&members[0].0, load.znodes).await?;

        let mut clients = Vec::new();
        for (url, _) in members.iter().cycle().take(load.connections as usize) {
            let mut client = Client::connect(url).await?;
            // A linearizable read waits until this member has all keys.
            client.get(key(0), false).await?;
            clients.extend(std::iter::repeat_n(client, load.depth as usize));
        }

        let start = Instant::now() + load.warmup;
        let senders: JoinSet<_> =
            clients.into_iter().map(|client| send_requests(client, mix, load, start)).collect();
        let generator = Process { id: 0, leads: false, pid: std::process::id() };
        let processes: Vec<Process> =
            members.iter().map(|(_, process)| *process).chain([generator]).collect();

        sleep_until(start).await;
        let mut usage = UsageLog::start(&processes)?;
        sleep_until(start + load.seconds).await;
        usage.sample()?;

        let latencies = senders.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
        summarize(latencies, &usage, load.seconds)
    })
}

/// Waits until the member knows a leader, and returns whether it is the leader itself.
async fn wait_for_role(url: &str) -> Result<bool> {
    let role = async {
        loop {
            if let Ok(mut client) = Client::connect(url).await
                && let Ok(status) =
                    client.call::<StatusResponse>("/etcdserverpb.Maintenance/Status", ()).await
                && status.leader != 0
            {
                return status.header.is_some_and(|header| header.member_id == status.leader);
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(wait::TIMEOUT, role).await.context("etcd has elected no leader")
}

async fn create_keys(url: &str, keys: u32) -> Result<()> {
    let client = Client::connect(url).await?;
    let mut senders = JoinSet::new();
    for first in 0..PREPARING_IN_FLIGHT {
        let mut client = client.clone();
        senders.spawn(async move {
            for number in (first..keys).step_by(PREPARING_IN_FLIGHT as usize) {
                client.put(key(number.into())).await?;
            }
            anyhow::Ok(())
        });
    }
    senders.join_all().await.into_iter().collect()
}

/// Sends one request after the other. Returns the latencies of those that complete during the
/// measurement.
async fn send_requests(
    mut client: Client,
    mix: Mix,
    load: LoadOptions,
    start: Instant,
) -> Result<Vec<Duration>> {
    let end = start + load.seconds;
    let mut latencies = Vec::new();
    // Ascending keys, like those that a connection of `corral bench` creates.
    let mut created = u64::from(fastrand::u32(1..)) << 32;

    loop {
        let sent_at = Instant::now();
        let existing = fastrand::u32(..load.znodes).into();
        if fastrand::u8(..100) < mix.get_percent {
            client.get(key(existing), true).await?;
        } else {
            created += 1;
            client.put(key(if mix.creates { created } else { existing })).await?;
        }

        let now = Instant::now();
        if now >= end {
            return Ok(latencies);
        }
        if now >= start {
            latencies.push(now - sent_at);
        }
    }
}

/// A key as long as a path of `corral bench`.
fn key(number: u64) -> String {
    format!("/corral-bench/keys/{number:020}")
}

/// The last process in `usage` is the load generator.
fn summarize(mut latencies: Vec<Duration>, usage: &UsageLog, seconds: Duration) -> Result<Measured> {
    ensure!(!latencies.is_empty(), "etcd answered no request");
    latencies.sort_unstable();
    let percentile_us = |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e6;

    let mut members = usage.total();
    let seconds = seconds.as_secs_f64();
    let answers = latencies.len() as f64;
    let load_cpu = members.pop().map_or(0.0, |generator| generator.cpu_s());

    let figures = BTreeMap::from([
        (Figure::Rate, answers / seconds),
        (Figure::P50Us, percentile_us(50)),
        (Figure::P99Us, percentile_us(99)),
        (Figure::Cpus, total_cpu_s(&members) / seconds),
        (Figure::CpuPerMillion, total_cpu_s(&members) / answers * 1e6),
        (Figure::LoadCpus, load_cpu / seconds),
        (Figure::Resident, largest_memory(&members)),
    ]);
    Ok(Measured { figures, members, ..Measured::default() })
}
