//! Measures the round trip of each short call on a connection, and records each failed call.

use std::error::Error;
use std::time::Duration;

use futures_util::future::BoxFuture;
use proto::MemberId;
use tokio::time::Instant;
use tonic::codegen::StdError;
use tonic::{Code, Status};

use crate::peer::failed_calls::FailedCalls;
use crate::peer::transport::{PeerChannel, PeerConnection, Request, Response};
use crate::timeouts::AdaptiveTimeouts;

/// Calls that a member answers at once, without waiting for a disk or for other members.
const PROMPT_CALLS: [&str; 5] = ["/Heartbeat", "/PreVote", "/Recall", "/Standing", "/Touch"];

/// The shortest timeout of a prompt call.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// A connection that measures the round trip of each prompt call.
#[derive(Debug)]
pub(super) struct MeasuredConnection {
    pub(super) connection: PeerChannel,
    pub(super) member: MemberId,
    pub(super) timeouts: AdaptiveTimeouts,
    pub(super) failed_calls: FailedCalls,
}

impl PeerConnection for MeasuredConnection {
    fn send(&self, request: Request) -> BoxFuture<'static, Result<Response, StdError>> {
        let is_prompt = PROMPT_CALLS.iter().any(|call| request.uri().path().ends_with(call));
        let sending = self.connection.0.send(request);
        if !is_prompt {
            return sending;
        }

        let member = self.member;
        let timeouts = self.timeouts.clone();
        let mut call = UnansweredCall {
            member,
            failed_calls: self.failed_calls.clone(),
            started_at: Instant::now(),
            has_ended: false,
        };

        Box::pin(async move {
            let answer = sending.await;
            call.has_ended = true;
            match &answer {
                Ok(response) => {
                    timeouts.record_reply(member, call.started_at.elapsed());
                    let status = Status::from_header_map(response.headers());
                    let rejection = status.filter(|status| status.code() != Code::Ok);
                    let reason = rejection.map(|status| status.message().to_owned());
                    call.failed_calls.record_answer(member, reason);
                }
                Err(error) => call.failed_calls.record_silence(member, with_causes(&**error)),
            }
            answer
        })
    }
}

/// A call in flight. The caller drops it when it has waited for too long.
struct UnansweredCall {
    member: MemberId,
    failed_calls: FailedCalls,
    started_at: Instant,
    has_ended: bool,
}

impl Drop for UnansweredCall {
    fn drop(&mut self) {
        let waited = self.started_at.elapsed();
        // A shorter call was cancelled for another reason, such as the end of a term.
        if !self.has_ended && waited >= TIMEOUT_MIN {
            self.failed_calls
                .record_silence(self.member, format!("no answer within {} ms", waited.as_millis()));
        }
    }
}

fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        // Some errors repeat their cause in their own text.
        let cause_text = error.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        cause = error.source();
    }
    text
}
