//! Tracks the asynchronous work of a connection's requests: barriers, logins and questions.
//!
//! A read may wait at a barrier, a login for the check of its SASL token, and a question of `corral
//! explain` for the other members. The connection itself never waits, so it keeps these futures
//! here, and polls them in each *pass* of its loop.

use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::Connection;
use super::barriers::Barriers;
use crate::client::authenticate::{SaslOutcome, check_sasl_token};
use node_security::auth::SaslExchange;

/// The unfinished calls of one connection. Writes are not among them, because apply answers those.
#[derive(Default)]
pub(super) struct Calls<'a> {
    pub(super) barriers: Barriers,
    /// The check of a SASL token. It holds the client's exchange meanwhile.
    token_check: Option<BoxFuture<'a, (SaslExchange, SaslOutcome)>>,
    /// The answer to a question of `corral explain`.
    explanation: Option<BoxFuture<'static, Bytes>>,
    /// The number of passes spent so far on preparing a long list of children for the next read.
    pub(super) preparing_passes: usize,
}

impl Connection<'_> {
    /// Begins the check of a SASL token.
    pub(super) fn check_token(&mut self, token: Bytes) {
        let peer = self.client.address.clone();
        let exchange = std::mem::take(&mut self.client.sasl);
        self.calls.token_check = Some(Box::pin(check_sasl_token(self.context, peer, exchange, token)));
    }

    /// Begins to answer a question, with the permissions that the client has now.
    pub(super) fn explain(&mut self, question: String) {
        self.calls.explanation = Some(match self.context.explainer.get() {
            Some(explainer) => explainer.explain(question, self.client.as_identities()),
            None => Box::pin(std::future::ready(Bytes::new())),
        });
    }

    /// Hands the results of finished calls to the pipeline. Returns whether there were any.
    pub(super) fn poll_calls(&mut self, cx: &mut Context<'_>) -> bool {
        let mut has_result = false;
        if let Some(barrier) = self.calls.barriers.poll(cx) {
            self.pipeline.release_up_to(barrier);
            has_result = true;
        }
        if let Some((exchange, outcome)) = take_result(&mut self.calls.token_check, cx) {
            self.client.sasl = exchange;
            self.pipeline.token_checked(outcome);
            has_result = true;
        }
        if let Some(answer) = take_result(&mut self.calls.explanation, cx) {
            self.pipeline.question_answered(answer);
            has_result = true;
        }
        has_result
    }
}

fn take_result<T>(call: &mut Option<BoxFuture<'_, T>>, cx: &mut Context<'_>) -> Option<T> {
    let Poll::Ready(result) = call.as_mut()?.as_mut().poll(cx) else { return None };
    *call = None;
    Some(result)
}
