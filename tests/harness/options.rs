//! Defines the options of a test ensemble: its size, its timers, and the faults that it allows.

use std::path::PathBuf;
use std::time::Duration;

use rustix::fs::statvfs;

use crate::{ServerKind, scratch_directory};

/// A file system in memory.
const MEMORY: &str = "/dev/shm";

/// With less free space in [`MEMORY`], the members use the disk. Containers often have 64 MiB.
const FREE_MEMORY_MIN: u64 = 4 << 30;

/// The `tickTime` that allows sessions of one second, and that of a usual deployment.
const QUICK_TICK_MS: u64 = 500;
pub(crate) const SLOW_TICK_MS: u64 = 2_000;

/// Whether members have [slow timers](EnsembleOptions::has_slow_timers) by default.
pub(crate) fn has_slow_timers() -> bool {
    std::env::var_os("CORRAL_SLOW_TIMERS").is_some()
}

/// Options of an [`Ensemble`](crate::Ensemble).
#[derive(Clone, Debug)]
pub struct EnsembleOptions {
    /// Number of members. One member is a standalone server.
    pub members: usize,
    /// How many of the last members are observers.
    pub observers: usize,
    /// `tickTime` in milliseconds.
    pub tick_ms: u64,
    /// Whether the members send heartbeats half as often as usual. Otherwise most of a test's CPU
    /// time goes to idle members, so `make test` enables this, along with a long tick. The runs
    /// with `CORRAL_FULL_SIZE` do not.
    pub has_slow_timers: bool,
    /// Additional lines for the `zoo.cfg` of every member.
    pub config_lines: Vec<String>,
    /// The server to run.
    pub server: ServerKind,
    /// Whether the members connect through relays, so that a test can partition them.
    pub uses_relays: bool,
    /// Java system properties, each as `-Dname=value`. A JVM gets them as arguments, Corral in
    /// `SERVER_JVMFLAGS`.
    pub jvm_flags: Vec<String>,
    /// Whether the members' files are on a disk. By default they are in memory, because a killed
    /// process loses nothing that it has written, fsynced or not.
    pub on_disk: bool,
    /// Whether there is an additional observer that keeps the complete log. No fault is injected
    /// into it, and [`ids`](crate::Ensemble::ids) does not contain it.
    pub has_reference_observer: bool,
    /// Whether [disk faults](crate::Ensemble::set_disk_fault) can be injected.
    pub has_disk_faults: bool,
    /// Delay that is added to each fsync from the first start on.
    pub sync_delay: Duration,
    /// Whether each member has an [`AdminServer`](crate::Ensemble::admin_address).
    pub has_admin_server: bool,
    /// Whether each member has a [port for ClickHouse](crate::Ensemble::keeper_address).
    pub has_keeper_port: bool,
    /// Whether each member has a [port for TLS](crate::Ensemble::secure_address).
    pub has_secure_port: bool,
    /// Whether the members' wall clocks can be [shifted](crate::Ensemble::shift_clock).
    pub has_clock_shifts: bool,
}

impl EnsembleOptions {
    /// Default options for this number of members of the server under test.
    pub fn members(members: usize) -> Self {
        Self {
            members,
            observers: 0,
            tick_ms: if has_slow_timers() { SLOW_TICK_MS } else { QUICK_TICK_MS },
            has_slow_timers: has_slow_timers(),
            config_lines: Vec::new(),
            server: ServerKind::under_test(),
            uses_relays: false,
            jvm_flags: Vec::new(),
            on_disk: false,
            has_reference_observer: false,
            has_disk_faults: false,
            sync_delay: Duration::ZERO,
            has_admin_server: false,
            has_keeper_port: false,
            has_secure_port: false,
            has_clock_shifts: false,
        }
    }

    /// Like [`Self::members`], for a test that ZooKeeper cannot pass. It runs Corral, whichever
    /// server is under test.
    pub fn corral(members: usize) -> Self {
        Self { server: ServerKind::Corral, ..Self::members(members) }
    }

    /// Keeps the default heartbeats and a short tick even in `make test`. For tests that need
    /// sessions of less than 4 s, or that wait for `syncLimit`.
    #[must_use]
    pub fn with_quick_timers(self) -> Self {
        Self { tick_ms: QUICK_TICK_MS, has_slow_timers: false, ..self }
    }

    /// Adds a [reference observer](Self::has_reference_observer).
    #[must_use]
    pub fn with_reference_observer(mut self) -> Self {
        self.has_reference_observer = true;
        self
    }

    /// Connects the members through relays, so that they can be
    /// [isolated](crate::Ensemble::isolate).
    #[must_use]
    pub fn with_relays(mut self) -> Self {
        self.uses_relays = true;
        self
    }

    /// Keeps the members' files [on a disk](Self::on_disk).
    #[must_use]
    pub fn on_disk(mut self) -> Self {
        self.on_disk = true;
        self
    }

    /// Enables [disk fault injection](crate::Ensemble::set_disk_fault).
    #[must_use]
    pub fn with_disk_faults(mut self) -> Self {
        self.has_disk_faults = true;
        self
    }

    /// Delays each fsync.
    #[must_use]
    pub fn with_sync_delay(mut self, delay: Duration) -> Self {
        self.sync_delay = delay;
        self.has_disk_faults |= !delay.is_zero();
        self
    }

    /// Gives each member an `AdminServer`.
    #[must_use]
    pub fn with_admin(mut self) -> Self {
        self.has_admin_server = true;
        self
    }

    /// Enables [clock shifts](crate::Ensemble::shift_clock).
    #[must_use]
    pub fn with_clock_shifts(mut self) -> Self {
        self.has_clock_shifts = true;
        self
    }

    /// Makes the election timeouts longer than any pause of a busy machine. For tests in which a
    /// healthy leader must not be replaced.
    #[must_use]
    pub fn with_slow_elections(self) -> Self {
        self.with_config_line("corral.electionTimeoutMinMs=2000")
            .with_config_line("corral.electionTimeoutMaxMs=4000")
    }

    /// Adds a JVM flag, as in `SERVER_JVMFLAGS`.
    #[must_use]
    pub fn with_jvm_flag(mut self, flag: &str) -> Self {
        self.jvm_flags.push(flag.to_owned());
        self
    }

    /// Adds a line to `zoo.cfg`.
    #[must_use]
    pub fn with_config_line(mut self, line: &str) -> Self {
        self.config_lines.push(line.to_owned());
        self
    }

    /// Parent directory for the members' files.
    pub(crate) fn parent_directory(&self) -> PathBuf {
        let has_space = statvfs(MEMORY).is_ok_and(|stats| stats.f_bavail * stats.f_frsize >= FREE_MEMORY_MIN);
        if has_space && !self.on_disk { MEMORY.into() } else { scratch_directory() }
    }
}
