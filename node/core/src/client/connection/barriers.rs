//! Holds reads back until this member's replica is fresh enough for them.
//!
//! A request gets its barrier on arrival, so it never waits for a write that came later:
//!
//! | request | waits for |
//! |---|---|
//! | `sync`, and each read with `corral.linearizableReads` | a read index |
//! | any other read | the announced writes, if one of them touches what it reads |
//!
//! Replies have the order of the requests. So the connection passes its barriers in order too, and
//! the pipeline knows them only by their numbers.

use std::collections::VecDeque;
use std::task::Context;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use proto::{Request, SessionId};
use runtime::read_barrier::ReadBarrier;

use crate::context::ServerContext;

/// The barriers of one connection, numbered from 1.
#[derive(Default)]
pub(super) struct Barriers {
    /// The number of those that have opened.
    passed: u64,
    /// The others, oldest first.
    closed: VecDeque<ReadBarrier>,
    /// Waits for the oldest of them.
    wait: Option<BoxFuture<'static, ()>>,
}

impl Barriers {
    /// Returns the number of the barrier at which this request must wait, if there is one.
    ///
    /// `read_index` is the barrier for a read index that was requested after the arrival of the
    /// request, if the caller has one. Otherwise it is set when it is needed.
    pub(super) fn add_for(
        &mut self,
        context: &ServerContext,
        session: SessionId,
        request: &Request,
        read_index: &mut Option<u64>,
    ) -> Option<u64> {
        let consensus = &context.consensus;
        match request {
            Request::Read(read) if !context.config.linearizable_reads => {
                consensus.barrier_for(read, session).map(|barrier| self.add(barrier))
            }
            Request::Read(_) | Request::Sync(_) => {
                Some(*read_index.get_or_insert_with(|| self.add(consensus.read_index_barrier())))
            }
            _ => None,
        }
    }

    fn add(&mut self, barrier: ReadBarrier) -> u64 {
        if self.closed.back() != Some(&barrier) {
            self.closed.push_back(barrier);
        }
        self.passed + self.closed.len() as u64
    }

    /// Whether no request waits.
    pub(super) fn is_empty(&self) -> bool {
        self.closed.is_empty()
    }

    /// Passes the barriers that have opened. Returns the number of the last one, if there were any.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Option<u64> {
        let before = self.passed;
        while let Some(oldest) = self.closed.front()
            && self.wait.get_or_insert_with(|| oldest.clone().wait().boxed()).poll_unpin(cx).is_ready()
        {
            self.wait = None;
            self.closed.pop_front();
            self.passed += 1;
        }
        (self.passed > before).then_some(self.passed)
    }
}
