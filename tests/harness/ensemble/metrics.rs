//! Reads metrics of the members.

use std::fmt::Debug;
use std::ops::RangeBounds;

use super::Ensemble;
use crate::{process, wait};

/// Answer of a member that does not serve clients.
const NOT_SERVING: &str = "not currently serving requests";

impl Ensemble {
    /// Value of a metric in the member's `mntr` answer. Waits while the member has no leader.
    ///
    /// # Panics
    /// If the member does not answer, or the metric is missing.
    #[track_caller]
    pub fn metric(&self, id: usize, name: &str) -> i64 {
        wait::until(&format!("member {id} served"), || self.metric_if_serving(id, name))
    }

    /// Waits until a metric has the value `expected`. A member may count an event after its client
    /// has seen it, so a test cannot read such a metric only once.
    ///
    /// # Panics
    /// If the metric does not reach this value in time.
    #[track_caller]
    pub fn wait_for_metric(&self, id: usize, name: &str, expected: i64) {
        self.wait_for_metric_in(id, name, expected..=expected);
    }

    /// Like [`Self::wait_for_metric`], for a range of values.
    #[track_caller]
    pub fn wait_for_metric_in(&self, id: usize, name: &str, expected: impl RangeBounds<i64> + Debug) {
        let mut last = None;
        let found = wait::within(wait::TIMEOUT, || {
            last = self.metric_if_serving(id, name);
            last.filter(|value| expected.contains(value))
        });
        assert!(found.is_some(), "{name} of member {id} is {last:?}, and not in {expected:?}");
    }

    /// Like [`Self::metric`], but returns `None` if the member does not serve clients.
    ///
    /// # Panics
    /// If the member does not answer, or it serves clients and the metric is missing.
    #[track_caller]
    pub fn metric_if_serving(&self, id: usize, name: &str) -> Option<i64> {
        let text = self.mntr(id);
        (!text.contains(NOT_SERVING)).then(|| parse_metric(&text, name))
    }

    /// Waits until every member has finished voter recovery. A member goes through it whenever it
    /// starts with an empty disk, even in a new ensemble.
    ///
    /// Call this before killing a member. One that is killed during its recovery must assume that
    /// it has lost a vote, so after its restart it votes only once all other members are reachable.
    ///
    /// # Panics
    /// If a member does not finish in time.
    #[track_caller]
    pub fn wait_until_recovered(&self) {
        if self.server.is_apache() {
            return;
        }

        for id in self.ids() {
            wait::until(&format!("member {id} finished recovering with an empty disk"), || {
                let answer = self.four_letter(id, "mntr").ok()?;
                (!answer.contains(NOT_SERVING) && !answer.contains("zk_corral_log_new\t1\n")).then_some(())
            });
        }
    }

    /// A number that the kernel reports about a member's process, such as `Threads` in `status`.
    ///
    /// # Panics
    /// If the process has ended.
    #[track_caller]
    pub fn process_figure(&self, id: usize, file: &str, key: &str) -> u64 {
        let figure = self.pid(id).and_then(|pid| process::figure(pid, file, key));
        figure.unwrap_or_else(|| panic!("member {id} has ended"))
    }

    /// The resident memory of a member.
    #[track_caller]
    pub fn memory_mib(&self, id: usize) -> u64 {
        self.process_figure(id, "status", "VmRSS") >> 10
    }

    /// The largest resident memory that a member has had since its start.
    #[track_caller]
    pub fn peak_memory_mib(&self, id: usize) -> u64 {
        self.process_figure(id, "status", "VmHWM") >> 10
    }

    #[track_caller]
    fn mntr(&self, id: usize) -> String {
        self.four_letter(id, "mntr").unwrap_or_else(|error| panic!("send mntr to member {id}: {error:#}"))
    }
}

/// Value of a metric in an `mntr` answer.
///
/// # Panics
/// If the metric is missing.
#[track_caller]
pub fn parse_metric(mntr: &str, name: &str) -> i64 {
    let mut lines = mntr.lines().filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'));
    let value = lines.find(|(metric, _)| *metric == name).and_then(|(_, number)| number.parse().ok());
    value.unwrap_or_else(|| panic!("no metric {name} in {mntr}"))
}
