//! Reads metrics of the members.

use super::Ensemble;
use crate::{process, stalls, wait};

/// Answer of a member that does not serve clients.
const NOT_SERVING: &str = "not currently serving requests";

impl Ensemble {
    /// Value of a metric in the member's `mntr` answer. Waits for the election after a stall.
    ///
    /// # Panics
    /// If the member does not answer, or the metric is missing.
    #[track_caller]
    pub fn metric(&self, id: usize, name: &str) -> i64 {
        let answer = wait::until("the machine ran without a stall", || {
            Some(self.mntr(id)).filter(|answer| !(answer.contains(NOT_SERVING) && stalls::is_recent()))
        });
        parse_metric(&answer, name)
    }

    /// Waits until a metric has the value `expected`. A member may count an event after its client
    /// has seen it, so a test cannot read such a metric only once.
    ///
    /// # Panics
    /// If the metric does not get this value in time.
    #[track_caller]
    pub fn wait_for_metric(&self, id: usize, name: &str, expected: i64) {
        let value =
            wait::within(wait::TIMEOUT, || self.metric_if_serving(id, name).filter(|&now| now == expected));
        assert_eq!(value.unwrap_or_else(|| self.metric(id, name)), expected, "{name} of member {id}");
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

    /// Waits until every member has finished recovering with an empty disk, which all new members
    /// do first. A member that is killed earlier may have lost a vote. After its restart it takes
    /// part in elections only when all other members are reachable.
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
                self.four_letter(id, "mntr").ok().filter(|answer| answer.contains("zk_corral_log_new\t0\n"))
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
