//! Reports quotas in metrics and logs exceeded ones.

use std::collections::BTreeMap;

use machine::{OverQuota, Quota, QuotaLimit};
use proto::limits::{NAMESPACE_BYTES_MAX, QUOTA_METRICS_MAX};
use runtime::log_limiter::LogLimiter;

use crate::metrics::{Sample, Value};

/// The most characters of a path that are logged.
const LOGGED_PATH_CHARS_MAX: usize = 1_024;

/// Logs exceeded quotas, at most once a minute for each limit.
#[derive(Debug, Default)]
pub struct QuotaLog(LogLimiter<OverQuota>);

impl QuotaLog {
    /// Logs that a limit was exceeded or a write rejected, unless that was logged recently.
    pub fn exceeded(&self, over_quota: &OverQuota) {
        if !self.0.allows(over_quota) {
            return;
        }

        let OverQuota { path, resource, limit } = over_quota;
        let max = limit.max;
        // The path comes from a client, so escape and truncate it.
        let path = path.escape_debug().take(LOGGED_PATH_CHARS_MAX).collect::<String>();
        if limit.hard {
            tracing::warn!(quota = %path, what = resource, most = max, "quota exceeded, write rejected");
        } else {
            tracing::warn!(quota = %path, what = resource, most = max, "soft quota exceeded, write accepted");
        }
    }
}

/// Samples of the quota limits and usage under ZooKeeper's metric names, summed over the quotas
/// below each top-level znode. A missing limit or count is -1.
pub fn samples(quotas: impl Iterator<Item = Quota>) -> Vec<Sample> {
    let mut namespaces: BTreeMap<String, [i64; 4]> = BTreeMap::new();
    let max_of = |limit: Option<QuotaLimit>| limit.map_or(-1, |limit| limit.max);
    for quota in quotas.take(QUOTA_METRICS_MAX).filter(|quota| quota.namespace().len() <= NAMESPACE_BYTES_MAX)
    {
        let limits = quota.limits;
        let sums = namespaces.entry(quota.namespace().to_owned()).or_default();
        for (sum, value) in
            sums.iter_mut().zip([max_of(limits.count), max_of(limits.bytes), quota.count, quota.bytes])
        {
            *sum = sum.saturating_add(value);
        }
    }

    [
        ("quota_count_limit_per_namespace", "Znodes allowed by quotas below each top-level znode"),
        ("quota_bytes_limit_per_namespace", "Data bytes allowed by quotas below each top-level znode"),
        ("quota_count_usage_per_namespace", "Znodes counted by quotas below each top-level znode"),
        ("quota_bytes_usage_per_namespace", "Data bytes counted by quotas below each top-level znode"),
    ]
    .into_iter()
    .enumerate()
    .map(|(index, (name, help))| {
        let levels = namespaces.iter().map(|(namespace, sums)| (namespace.clone(), sums[index])).collect();
        Sample { name, help, value: Value::KeyedLevel(levels) }
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use machine::QuotaLimits;

    use super::*;

    #[test]
    fn quotas_below_one_top_level_znode_are_summed() {
        let quota = |path: &str, count: Option<i64>, used: i64| {
            let count = count.map(|max| QuotaLimit { max, hard: true });
            Quota { path: path.to_owned(), limits: QuotaLimits { count, bytes: None }, count: used, bytes: 7 }
        };
        let quotas = [quota("/b", None, 1), quota("/a/x", Some(5), 2), quota("/a/y", Some(6), 3)];

        let values: Vec<_> = samples(quotas.into_iter()).into_iter().map(|sample| sample.value).collect();
        let levels = |a, b| Value::KeyedLevel(vec![("a".to_owned(), a), ("b".to_owned(), b)]);
        assert_eq!(values, [levels(11, -1), levels(-2, -1), levels(5, 1), levels(14, 7)]);
    }
}
