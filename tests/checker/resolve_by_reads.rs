//! Determines the outcome of unanswered writes from the data that clients read. Each write has
//! unique data.

use std::collections::{HashMap, HashSet};

use super::history::{Answer, History, OperationId, OperationResult, Request};
use super::resolve_by_log::LogOutcomes;
use super::violations::{Verdict, ViolationKind};

/// Facts that follow from the reads.
#[derive(Debug, Default)]
pub(super) struct ReadEvidence {
    /// Unanswered writes that were executed, with their zxid.
    pub(super) executed: Vec<(OperationId, i64)>,
    /// Initial data of znodes, by path and czxid. It identifies the creator of a sequential znode,
    /// whose name does not.
    initial_data: HashMap<(String, i64), String>,
    /// Data and the znode in which it was read.
    read_in: HashMap<String, String>,
    /// Data and znode, with the version at which it was read.
    read_versions: HashMap<(String, String), i32>,
}

impl ReadEvidence {
    /// Replaces the outcomes by those in the log, which is complete. Reports differences.
    pub(super) fn replace_by_log(
        &mut self,
        history: &History,
        log_outcomes: &LogOutcomes,
        verdict: &mut Verdict,
    ) {
        let logged: HashMap<OperationId, i64> = log_outcomes.unanswered_writes.iter().copied().collect();
        for (id, seen) in &self.executed {
            let logged = logged.get(id);
            if logged != Some(seen) {
                let kind =
                    if logged.is_some() { ViolationKind::DuplicateWrite } else { ViolationKind::Unexplained };
                let logged_at = logged.map_or_else(|| "not at all".to_owned(), |zxid| format!("{zxid:#x}"));
                let text =
                    format!("read at zxid {seen:#x}, but in the log {logged_at}: {}", history.describe(*id));
                verdict.report(kind, Some(*id), text);
            }
        }
        self.executed.clone_from(&log_outcomes.unanswered_writes);
    }

    /// Whether the result of a write agrees with all reads: its data was read in the same znode,
    /// with the same version, and a sequential znode has the data that was read there.
    pub(super) fn agrees_with(&self, request: &Request, outcome: &OperationResult, zxid: i64) -> bool {
        match (request, outcome) {
            (Request::Create { data, sequential: true, .. }, Ok(Answer::Created(path, _))) => {
                self.read_in.get(data).is_none_or(|seen| seen == path)
                    && self.initial_data.get(&(path.clone(), zxid)).is_none_or(|initial| initial == data)
            }
            (Request::SetData { path, data, .. }, Ok(Answer::Stat(stat))) => {
                let seen = self.read_versions.get(&(data.clone(), path.clone()));
                seen.is_none_or(|version| *version == stat.version)
            }
            (Request::Multi(parts), Ok(Answer::Multi(answers))) => {
                let mut parts = parts.iter().zip(answers);
                parts.all(|(part, answer)| self.agrees_with(part, &Ok(answer.clone()), zxid))
            }
            _ => true,
        }
    }
}

/// A read that returned certain data.
struct DataRead<'a> {
    path: &'a str,
    zxid: i64,
    operation: OperationId,
}

/// Collects the results of all getData requests. Reports data that no client wrote, and writes that
/// were executed twice.
pub(super) fn collect(history: &History, verdict: &mut Verdict) -> ReadEvidence {
    let mut writers: HashMap<&str, OperationId> = HashMap::new();
    for (id, op) in history.ops() {
        for data in op.request.parts().iter().filter_map(Request::data) {
            writers.insert(data, id);
        }
    }
    let mut evidence = ReadEvidence::default();
    let mut seen: HashMap<&str, DataRead<'_>> = HashMap::new();
    let mut reported: HashSet<&str> = HashSet::new();
    for (id, op) in history.ops() {
        let Some(Ok(Answer::Data(data, stat))) = op.reply.as_ref().map(|reply| &reply.result) else {
            continue;
        };
        let Some(path) = op.request.path() else { continue };
        let Some(writer) = writers.get(data.as_str()).copied() else {
            verdict.report(
                ViolationKind::Unexplained,
                Some(id),
                format!("no client wrote this data: {}", history.describe(id)),
            );
            continue;
        };
        if stat.version == 0 {
            evidence.initial_data.insert((path.to_owned(), stat.czxid), data.clone());
        }
        evidence.read_versions.entry((data.clone(), path.to_owned())).or_insert(stat.version);
        let parts = history.op(writer).request.parts().len();
        let read = DataRead { path, zxid: stat.mzxid, operation: id };
        let first = seen.entry(data).or_insert(DataRead { ..read });
        let acknowledged = history.op(writer).zxid();
        let is_duplicate = first.zxid != read.zxid
            || (parts == 1 && first.path != path)
            || acknowledged.is_some_and(|zxid| zxid != read.zxid);
        if is_duplicate && reported.insert(data) {
            let text = format!(
                "{} is visible at {:#x} and at {:#x}, in {} and in {}",
                history.describe(writer),
                first.zxid,
                read.zxid,
                history.describe(id),
                history.describe(first.operation)
            );
            verdict.report(ViolationKind::DuplicateWrite, Some(id), text);
        }
    }
    let mut executed: HashMap<OperationId, i64> = HashMap::new();
    for (data, read) in seen {
        if let Some(writer) = writers.get(data)
            && history.op(*writer).reply.is_none()
        {
            executed.insert(*writer, read.zxid);
        }
        evidence.read_in.insert(data.to_owned(), read.path.to_owned());
    }
    evidence.executed = executed.into_iter().collect();
    evidence.executed.sort_unstable_by_key(|(id, zxid)| (*zxid, *id));
    evidence
}
