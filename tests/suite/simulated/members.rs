//! Runs the client-facing server on each simulated member, and connects clients to it in memory.
//!
//! The simulation calls `prepare` when a member's process starts, `join` when its consensus runs,
//! `stop` for a graceful shutdown, and `remove` when the process is gone. Clients use `dial`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consensus::simulation::MemberHandle;
use consensus::{ApplyListener, Consensus};
use harness::connection::AsyncConnection;
use node_config::HostEnvironment;
use node_core::simulated::{SimulatedServer, SimulatedServerBuilder};
use proto::MemberId;
use tokio::io::DuplexStream;
use tokio::time::{Instant, sleep};

use crate::cpu::{Cpu, CpuCosts, MeteredStream};

/// Buffer size of a stream in each direction.
const STREAM_BYTES: usize = 16 << 10;

/// At least as many members as any simulation has.
const MEMBERS_MAX: u64 = 9;

/// A connection to a simulated member.
pub(crate) type ClientConnection = AsyncConnection<DuplexStream>;

/// The sizes of a member's stores and buffers.
#[derive(Clone, Copy)]
pub(crate) enum Stores {
    Usual,
    /// So small that they overflow within a simulation.
    Tiny,
    /// The same, and the members know that a stream and its client buffer at most this many bytes.
    TinyWithBuffersOf(u64),
    /// Buffer pools of this many bytes.
    PoolsOf(usize),
}

/// All running members.
pub(crate) struct Members {
    stores: Stores,
    costs: CpuCosts,
    has_linearizable_reads: bool,
    members: Mutex<BTreeMap<u64, Member>>,
    snapshot_closes: Arc<AtomicUsize>,
}

/// State of a member process.
enum Member {
    /// The process with this boot number has started, but consensus is not running yet.
    Prepared(u64, Box<SimulatedServerBuilder>),
    /// Consensus is running, and clients can connect. Each connection holds the `Cpu`.
    Open(MemberHandle, SimulatedServer, Arc<Cpu>),
}

impl Members {
    pub(crate) fn new(stores: Stores, costs: CpuCosts) -> Self {
        Self {
            stores,
            costs,
            has_linearizable_reads: false,
            members: Mutex::default(),
            snapshot_closes: Arc::default(),
        }
    }

    /// Sets `corral.linearizableReads`.
    pub(crate) fn with_linearizable_reads(self, has_linearizable_reads: bool) -> Self {
        Self { has_linearizable_reads, ..self }
    }

    /// How many connections were closed because a snapshot hid the outcome of a write.
    pub(crate) fn snapshot_closes(&self) -> usize {
        self.snapshot_closes.load(Ordering::Relaxed)
    }

    /// Creates a member process. Returns its apply listener.
    pub(crate) fn prepare(&self, member: MemberId, boot: u64) -> Arc<dyn ApplyListener> {
        let mut loaded = node_config::load(Path::new("zoo.cfg"), &SimulatedHost(member)).unwrap();
        loaded.config.consensus.boot = boot;
        loaded.config.linearizable_reads = self.has_linearizable_reads;
        let builder = match self.stores {
            Stores::Usual => SimulatedServerBuilder::new(loaded.config),
            Stores::Tiny => SimulatedServerBuilder::with_tiny_stores(loaded.config, u64::MAX),
            Stores::TinyWithBuffersOf(bytes) => {
                SimulatedServerBuilder::with_tiny_stores(loaded.config, bytes)
            }
            Stores::PoolsOf(bytes) => SimulatedServerBuilder::with_pool_bytes(loaded.config, bytes),
        };

        let listener = builder.apply_listener();
        self.members.lock().unwrap().insert(member.get(), Member::Prepared(boot, Box::new(builder)));
        listener
    }

    /// Connects the process to its running consensus.
    pub(crate) fn join(&self, handle: MemberHandle, consensus: Consensus) {
        let mut members = self.members.lock().unwrap();
        let member = handle.member().get();
        match members.remove(&member) {
            Some(Member::Prepared(boot, builder)) if boot == handle.boot() => {
                let (server, background_tasks) = builder.build(consensus);
                drop(handle.spawn(background_tasks));
                members.insert(member, Member::Open(handle, server, Cpu::new(self.costs)));
            }
            Some(other) => drop(members.insert(member, other)),
            None => {}
        }
    }

    /// Removes a member that has crashed or stopped.
    pub(crate) fn remove(&self, member: MemberId) {
        self.members.lock().unwrap().remove(&member.get());
    }

    /// Stops accepting clients. Returns when all connections are closed.
    pub(crate) async fn stop(self: Arc<Self>, member: MemberId) {
        let (server, cpu) = match self.members.lock().unwrap().get(&member.get()) {
            Some(Member::Open(_, server, cpu)) => (server.clone(), cpu.clone()),
            _ => return,
        };

        server.shut_down();
        let until = Instant::now() + SimulatedServer::SHUTDOWN_WAIT;
        // Each connection holds a reference. One more belongs to the member state, and one to this
        // function.
        while Arc::strong_count(&cpu) > 2 {
            if Instant::now() > until {
                server.disconnect_all();
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Opens a stream to a member, if it is running.
    pub(crate) fn dial(&self, member: u64) -> Option<DuplexStream> {
        self.dial_with_buffer(member, STREAM_BYTES)
    }

    /// Like `dial`, with a buffer of this size in each direction.
    pub(crate) fn dial_with_buffer(&self, member: u64, bytes: usize) -> Option<DuplexStream> {
        let members = self.members.lock().unwrap();
        let Some(Member::Open(handle, server, cpu)) = members.get(&member) else { return None };

        let (client_end, server_end) = tokio::io::duplex(bytes);
        let serving = server.clone().serve(MeteredStream::new(server_end, cpu.clone()));
        let snapshot_closes = self.snapshot_closes.clone();
        drop(handle.spawn(async move {
            let reason = serving.await;
            assert_ne!(reason, "internal error: replies to writes are out of order");
            snapshot_closes.fetch_add(reason.contains("snapshot").into(), Ordering::Relaxed);
        }));
        Some(client_end)
    }
}

/// Host environment of a member, with nothing but its configuration files.
struct SimulatedHost(MemberId);

impl HostEnvironment for SimulatedHost {
    fn read(&self, file: &Path) -> io::Result<String> {
        if file.ends_with("myid") {
            return Ok(self.0.get().to_string());
        }
        let mut text =
            "tickTime=500\ninitLimit=20\nsyncLimit=10\ndataDir=/simulated\nclientPort=2181\n".to_owned();
        text += "maxSessionTimeout=120000\n";
        text += "admin.enableServer=false\n";
        for member in 1..=MEMBERS_MAX {
            text += &format!("server.{member}=member{member}:2888:3888\n");
        }
        Ok(text)
    }

    fn is_local_address(&self, _: &str) -> bool {
        true
    }
}
