//! Reads the complete log of the reference observer, the member that suffers no faults.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::ensemble::accepts_sessions;
use harness::wait::TIMEOUT;
use harness::{Ensemble, corral_binary};

use super::log_transaction::Transaction;

/// All transactions of `observer` up to at least zxid `until`. The ensemble must serve clients.
///
/// # Errors
/// If the log is incomplete, or the observer does not receive the transactions in time.
pub(super) fn transactions(ensemble: &Ensemble, observer: usize, until: i64) -> Result<Vec<Transaction>> {
    let end = Instant::now() + TIMEOUT;
    loop {
        let found = read_log(ensemble, observer)?;
        if found.last().is_some_and(|last| last.zxid >= until) {
            return Ok(found);
        }
        if Instant::now() > end {
            bail!(
                "the reference observer has transactions up to {:x?}, expected {until:#x}",
                found.last().map(|last| last.zxid)
            );
        }

        // A member stores the commit index only together with the next entry. Opening a session
        // creates one.
        ensemble.addresses().into_iter().any(accepts_sessions);
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn read_log(ensemble: &Ensemble, observer: usize) -> Result<Vec<Transaction>> {
    let mut inspect = Command::new(corral_binary()?);
    inspect.args(["inspect", "transactions", "--json"]).arg(ensemble.directory(observer).join("data"));
    let output = inspect.output().context("run corral inspect for the reference observer")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim_end());

    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| Transaction::parse(line).with_context(|| line.to_owned())).collect()
}
