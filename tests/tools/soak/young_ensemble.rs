//! Runs a freshly started ensemble, as the baseline for the cost of a write in the soak test.

use std::time::Duration;

use harness::{Ensemble, EnsembleOptions};

use crate::trends::cpu_time;
use crate::workload::{Client, Workload};

/// Three new members with the same tree as the old ones. They run on the real clock.
pub(crate) struct YoungEnsemble {
    ensemble: Ensemble,
    workload: Workload,
}

impl YoungEnsemble {
    pub(crate) fn start() -> Self {
        let options = EnsembleOptions { tick_ms: 2_000, ..EnsembleOptions::members(3) }.on_disk();
        let ensemble = Ensemble::start(&options);

        let mut workload = Workload::default();
        Client::open(&ensemble.addresses()).run(&workload.create());
        Self { ensemble, workload }
    }

    /// The CPU time that the members spend on this many writes at their leader.
    pub(crate) fn measure(&mut self, writes: usize) -> Duration {
        let ops = self.workload.churn(writes);
        let mut client = Client::open(&[self.ensemble.address(self.ensemble.wait_for_leader())]);
        cpu_time(&self.ensemble, || client.run(&ops))
    }
}
