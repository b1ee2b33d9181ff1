//! Searches for an order of the operations on one znode that explains all replies, without zxids.
//!
//! This is the algorithm of Wing and Gong with Lowe's cache of visited states. Calls are executed
//! in every order that real time allows. A state that the same calls reached before is not explored
//! again. An unanswered write may be executed or skipped, until its session connects again.
//!
//! A *call* is a request with the interval in which it can have taken effect. ZooKeeper's reads may
//! be stale, so a read counts only if a sync precedes it, and its interval begins with that sync.
//! In a history with linearizable reads, each read counts from when it was sent.
//!
//! The search is depth-first, and has three results: an order exists, none does, or it is undecided
//! because it reached one of its limits.

use std::collections::{BTreeMap, HashMap, HashSet};

use harness::codes::{BAD_VERSION, NO_CHILDREN_FOR_EPHEMERALS, NO_NODE, NODE_EXISTS};

use super::history::{
    Answer, History, Lifetime, Micros, Operation, OperationResult, Request, Session, SessionEnd,
};
use super::violations::{Verdict, ViolationKind};

/// The most search states for one znode. Beyond this, the result is undecided.
const STATES_MAX: usize = 200_000;

/// A call may be executed at most this many positions ahead of the oldest pending call.
const WINDOW: usize = 128;

/// The effect of a request on the znode, or what it returned. The result of an unanswered request
/// is `None`.
#[derive(Clone, Debug)]
pub struct Effect {
    request: Request,
    result: Option<OperationResult>,
}

/// A request, with the interval in which it can have taken effect.
#[derive(Clone, Debug)]
pub struct Call {
    /// When it was sent.
    pub invoked: Micros,
    /// Latest time at which it took effect, if it did.
    pub returned: Micros,
    /// Whether it is unanswered, and so may never have been executed.
    pub is_optional: bool,
    /// Its effects on the znode. A multi may have several.
    pub effects: Vec<Effect>,
}

/// The id of the znode's data and its version, or `None` if the znode does not exist.
type ZnodeState = Option<(u32, i32)>;

/// Searches the history of each znode that is created and deleted only by requests.
pub(super) fn check(history: &History, verdict: &mut Verdict) {
    for (path, calls) in calls_by_path(history) {
        verdict.counts.searched += 1;
        match is_linearizable(calls) {
            Some(true) => {}
            Some(false) => {
                verdict.report(
                    ViolationKind::NotLinearizable,
                    None,
                    format!("no order of the operations explains the replies about {path}"),
                );
            }
            None => verdict.counts.undecided += 1,
        }
    }
}

/// Groups the calls by znode. Excludes znodes that the server may delete, that ever had children,
/// that have sequential names, or whose parent was missing.
fn calls_by_path(history: &History) -> BTreeMap<String, Vec<Call>> {
    let mut calls: BTreeMap<String, Vec<Call>> = BTreeMap::new();
    let mut created = HashSet::new();
    let mut excluded = HashSet::new();

    for session in &history.sessions {
        for (position, op) in session.ops.iter().enumerate() {
            record_names(op, &mut created, &mut excluded);
            let Some(invoked) = earliest_effect(history, session, position) else { continue };

            let mut effects: BTreeMap<&str, Vec<Effect>> = BTreeMap::new();
            let result = op.reply.as_ref().map(|reply| &reply.result);
            if matches!(result, Some(Ok(Answer::MultiFailed(_)))) {
                continue;
            }

            for (part, request) in op.request.parts().iter().enumerate() {
                let result = result.map(|result| match result {
                    Ok(Answer::Multi(answers)) => Ok(answers.get(part).cloned().unwrap_or(Answer::Done)),
                    result => result.clone(),
                });
                // Lists of children are not checked here.
                let is_children_read = matches!(request, Request::Children(_));
                if !is_children_read && let Some(path) = request.path() {
                    effects.entry(path).or_default().push(Effect { request: request.clone(), result });
                }
            }

            let returned = op.reply.as_ref().map_or_else(|| latest_effect(session, op), |reply| reply.at);
            for (path, effects) in effects {
                let call = Call { invoked, returned, is_optional: op.reply.is_none(), effects };
                calls.entry(path.to_owned()).or_default().push(call);
            }
        }
    }

    calls.retain(|path, calls| calls.len() > 1 && created.contains(path) && !excluded.contains(path));
    calls
}

/// Adds the paths that an operation creates to `created`, and those that cannot be searched to
/// `excluded`.
fn record_names(op: &Operation, created: &mut HashSet<String>, excluded: &mut HashSet<String>) {
    for part in op.request.parts() {
        let Request::Create { path, lifetime, sequential, .. } = part else { continue };
        excluded.insert(super::history::parent(path).to_owned());
        let is_orphan = matches!(
            op.reply.as_ref().map(|reply| &reply.result),
            Some(Err(NO_NODE | NO_CHILDREN_FOR_EPHEMERALS))
        );
        if *sequential || *lifetime != Lifetime::Persistent || is_orphan {
            excluded.insert(path.clone());
        }
        created.insert(path.clone());
    }
}

/// Earliest time at which an operation took effect. `None` for a read without a preceding sync,
/// which may be stale.
fn earliest_effect(history: &History, session: &Session, position: usize) -> Option<Micros> {
    let op = &session.ops[position];
    if op.request.is_write() {
        return Some(op.invoked);
    }

    op.reply.as_ref().filter(|_| !matches!(op.request, Request::Sync(_)))?;
    if history.has_linearizable_reads {
        return Some(op.invoked);
    }

    // A read counts from the earliest answered sync among the four requests before it.
    let before = session.ops[..position].iter().rev().take(4);
    let syncs = before.take_while(|earlier| earlier.connection == op.connection);
    let sync = syncs
        .filter(|earlier| matches!(earlier.request, Request::Sync(_)) && earlier.reply.is_some())
        .last()?;
    Some(sync.invoked)
}

/// Latest time at which an unanswered write can take effect: when its session connected again or
/// had expired.
fn latest_effect(session: &Session, op: &Operation) -> Micros {
    // Connections are numbered from 1, so this is the index of the next one.
    let next = usize::try_from(op.connection).unwrap_or(usize::MAX);
    match (session.connections.get(next), session.end) {
        (Some((_, connected_at)), _) => *connected_at,
        (None, SessionEnd::Expired(expired_at)) => expired_at,
        (None, _) => Micros::MAX,
    }
}

/// Whether there is a valid order. `None` if the search exceeded its limit.
pub fn is_linearizable(mut calls: Vec<Call>) -> Option<bool> {
    calls.sort_by_key(|call| call.invoked);
    let mut search = Search { calls: &calls, data_ids: HashMap::new(), visited: HashSet::new() };
    search.run()
}

/// A search state. All calls before `base` are executed or skipped. Bit `n` of `executed` says
/// whether the call `base + n` is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct SearchState {
    base: usize,
    executed: u128,
    state: ZnodeState,
}

struct Search<'a> {
    calls: &'a [Call],
    /// Ids of the data values.
    data_ids: HashMap<&'a str, u32>,
    visited: HashSet<SearchState>,
}

impl<'a> Search<'a> {
    fn run(&mut self) -> Option<bool> {
        let mut states = vec![SearchState { base: 0, executed: 0, state: None }];
        let mut exceeded_window = false;
        while let Some(current) = states.pop() {
            if self.calls[current.base..].iter().all(|call| call.is_optional) {
                return Some(true);
            }
            if !self.visited.insert(current) {
                continue;
            }
            if self.visited.len() > STATES_MAX {
                return None;
            }

            // A call can be next if it was sent before any other pending call returned.
            let mut first_return = Micros::MAX;
            let mut next = Vec::new();
            for (offset, call) in self.calls[current.base..].iter().enumerate() {
                if call.invoked > first_return {
                    break;
                }
                if offset >= WINDOW {
                    exceeded_window = true;
                    break;
                }
                if current.executed & (1 << offset) == 0 {
                    if !call.is_optional {
                        first_return = first_return.min(call.returned);
                    }
                    next.push(offset);
                }
            }

            if let Some(read) = self.matching_read(current, &next) {
                next = vec![read];
            }
            for offset in next.into_iter().rev() {
                let call = &self.calls[current.base + offset];
                if call.invoked <= first_return
                    && let Some(state) = self.state_after(current.state, &call.effects)
                {
                    states.push(self.advance(SearchState {
                        executed: current.executed | (1 << offset),
                        state,
                        ..current
                    }));
                }
            }
        }

        if exceeded_window { None } else { Some(false) }
    }

    /// One of the `pending` calls that changes nothing, and can be next. Executing it first loses
    /// no order, and spares the search all orders of concurrent reads.
    fn matching_read(&mut self, current: SearchState, pending: &[usize]) -> Option<usize> {
        let calls = &self.calls[current.base..];
        // Unanswered writes count too, because one that had to come first would be skipped.
        let first_return = pending.iter().map(|offset| calls[*offset].returned).min()?;

        pending.iter().copied().find(|offset| {
            let call = &calls[*offset];
            call.invoked <= first_return
                && call
                    .effects
                    .iter()
                    .all(|effect| matches!(effect.request, Request::GetData(_) | Request::Exists(_)))
                && self.state_after(current.state, &call.effects).is_some()
        })
    }

    /// Moves `base` past the calls that are executed, or that are optional and too old to execute.
    fn advance(&self, mut current: SearchState) -> SearchState {
        while let Some(call) = self.calls.get(current.base) {
            // The latest call that is executed.
            let last = current.base + WINDOW - 1 - current.executed.leading_zeros().min(127) as usize;
            let is_too_late =
                call.is_optional && current.executed != 0 && call.returned < self.calls[last].invoked;

            if current.executed & 1 == 0 && !is_too_late {
                break;
            }

            current.base += 1;
            current.executed >>= 1;
        }
        current
    }

    /// State after all effects of a call. `None` if one of their results is impossible.
    fn state_after(&mut self, mut state: ZnodeState, effects: &'a [Effect]) -> Option<ZnodeState> {
        for effect in effects {
            state = match &effect.result {
                Some(result) => self.state_after_reply(state, &effect.request, result)?,
                None => self.state_after_unanswered(state, &effect.request),
            };
        }
        Some(state)
    }

    /// State after the request. `None` if the result is impossible in this state.
    fn state_after_reply(
        &mut self,
        state: ZnodeState,
        request: &'a Request,
        result: &OperationResult,
    ) -> Option<ZnodeState> {
        let fits = |expected: i32| state.is_some_and(|(_, version)| expected == -1 || expected == version);
        match (request, result) {
            (Request::Create { data, .. }, Ok(_)) => state.is_none().then(|| Some((self.data_id(data), 0))),
            (Request::Create { .. }, Err(NODE_EXISTS)) => state.is_some().then_some(state),
            (Request::SetData { data, version, .. }, Ok(Answer::Stat(stat))) => {
                let after = state?.1.wrapping_add(1);
                (fits(*version) && stat.version == after).then(|| Some((self.data_id(data), after)))
            }
            (Request::Delete { version, .. }, Ok(_)) => fits(*version).then_some(None),
            (Request::Check { version, .. }, Ok(_)) => fits(*version).then_some(state),
            (
                Request::SetData { version, .. }
                | Request::Delete { version, .. }
                | Request::Check { version, .. },
                Err(BAD_VERSION),
            ) => (state.is_some() && !fits(*version)).then_some(state),
            (Request::GetData(_), Ok(Answer::Data(data, stat))) => {
                let data_id = self.data_ids.get(data.as_str()).copied();
                (state.is_some() && state == data_id.map(|data_id| (data_id, stat.version))).then_some(state)
            }
            (Request::Exists(_), Ok(Answer::Stat(stat))) => {
                state.is_some_and(|(_, version)| version == stat.version).then_some(state)
            }
            (_, Err(NO_NODE)) => state.is_none().then_some(state),
            _ => None,
        }
    }

    /// State after an unanswered request, if it is executed. A request that would fail changes
    /// nothing.
    fn state_after_unanswered(&mut self, state: ZnodeState, request: &'a Request) -> ZnodeState {
        match (request, state) {
            (Request::Create { data, .. }, None) => Some((self.data_id(data), 0)),
            (Request::SetData { data, version, .. }, Some((_, current)))
                if *version == -1 || *version == current =>
            {
                Some((self.data_id(data), current.wrapping_add(1)))
            }
            (Request::Delete { version, .. }, Some((_, current)))
                if *version == -1 || *version == current =>
            {
                None
            }
            _ => state,
        }
    }

    fn data_id(&mut self, data: &'a str) -> u32 {
        let next = u32::try_from(self.data_ids.len()).unwrap_or(u32::MAX);
        *self.data_ids.entry(data).or_insert(next)
    }
}
