//! Audits and runs the AdminServer's maintenance commands.
//!
//! The work itself is done by [`crate::maintenance`].
use std::sync::Arc;

use axum::http::HeaderMap;
use node_explain::{Parameters, Rejection, session_id};
use node_security::audit::{AdminCommand, AuditResult};
use proto::MemberId;
use serde_json::{Value, json};

use super::credentials::{Caller, authorize};
use crate::admin::AdminState;
use crate::maintenance::{DRAIN_RATE_DEFAULT, DRAIN_RATE_MAX, drain, leader, session};

/// A maintenance command of the AdminServer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    MoveLeader,
    Drain,
    UndoDrain,
    /// The only read-only task.
    DrainProgress,
    EndSession,
}

/// Performs a task with the parameters in `query`, and returns the body of the answer.
///
/// # Errors
/// Status 400 for an invalid parameter, 401 or 403 if the caller is not an administrator, and 409
/// if the task fails.
pub(super) async fn perform(
    context: Arc<AdminState>,
    task: Task,
    query: &str,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<Value, Rejection> {
    let parameters = Parameters::parse(query);

    // `DrainProgress` is the only task without an admin command. It changes nothing, so it skips
    // the check for an administrator and the audit log.
    let Some(admin_command) = admin_command_of(task, &parameters)? else {
        let progress = drain::progress(&context, member(&parameters)?).await;
        return progress.map(|progress| json!(progress)).map_err(|error| failed(&error));
    };

    let rate =
        parameters.number("rate", 1..=DRAIN_RATE_MAX.into())?.map_or(DRAIN_RATE_DEFAULT, |rate| rate as u32);
    let identities = authorize(&context, headers, caller)?.identities;
    let address = caller.address.to_string().into();
    let operator = describe_operator(&context, headers, caller);

    // Run in a separate task, so that the result is audited even if the caller disconnects.
    let recorded = tokio::spawn(async move {
        let record = |result: AuditResult| {
            context
                .audit
                .iter()
                .for_each(|audit| audit.admin_command(admin_command, result, &address, &identities));
        };

        record(AuditResult::Invoked);
        let result = carry_out(&context, admin_command, rate, &operator).await;
        record(result.is_ok().into());

        match &result {
            Ok(_) => {
                tracing::warn!(command = admin_command.to_string(), operator, "admin command completed");
            }
            Err(error) => tracing::warn!(
                command = admin_command.to_string(),
                operator,
                reason = format!("{error:#}"),
                "admin command failed"
            ),
        }
        result
    });
    recorded.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| failed(&error))
}

/// Audits a refused request for this task. The record has only the caller's address, because no
/// other identity was proven.
pub(super) fn audit_refusal(context: &AdminState, task: Task, query: &str, caller: &Caller) {
    if let Some(audit) = &context.audit
        && let Ok(Some(admin_command)) = admin_command_of(task, &Parameters::parse(query))
    {
        audit.admin_command(admin_command, AuditResult::Failure, &caller.address.to_string().into(), &[]);
    }
}

/// The admin command for a task, or `None` for the read-only task.
fn admin_command_of(task: Task, parameters: &Parameters) -> Result<Option<AdminCommand>, Rejection> {
    Ok(match task {
        Task::MoveLeader => Some(AdminCommand::MoveLeader(member(parameters)?)),
        Task::Drain => Some(AdminCommand::Drain(member(parameters)?)),
        Task::UndoDrain => Some(AdminCommand::UndoDrain(member(parameters)?)),
        Task::EndSession => Some(AdminCommand::EndSession(session_id(parameters.required("session")?)?)),
        Task::DrainProgress => None,
    })
}

async fn carry_out(
    context: &Arc<AdminState>,
    admin_command: AdminCommand,
    rate: u32,
    operator: &str,
) -> anyhow::Result<Value> {
    Ok(match admin_command {
        AdminCommand::MoveLeader(member) => {
            let previous = leader::move_to(context, member, operator).await?;
            json!({ "leader_id": member, "previous_leader_id": previous })
        }
        AdminCommand::Drain(member) => json!(drain::begin(context, member, rate, operator).await?),
        AdminCommand::UndoDrain(member) => json!(drain::undo(context, member, operator).await?),
        AdminCommand::EndSession(id) => {
            session::end(context, id, operator).await?;
            json!({ "session": id.to_string() })
        }
    })
}

fn member(parameters: &Parameters) -> Result<MemberId, Rejection> {
    let number = parameters.required("member")?.parse();
    number.map(MemberId::new).map_err(|_| Rejection::invalid("`member` must be the number of a member."))
}

/// Describes the caller as the subject of a sentence, such as `The operator digest:alice at
/// 10.0.0.7`.
pub(super) fn describe_operator(context: &AdminState, headers: &HeaderMap, caller: &Caller) -> String {
    let user = authorize(context, headers, caller).ok().and_then(|administrator| administrator.user);
    format!("The operator{} at {}", user.map(|user| format!(" {user}")).unwrap_or_default(), caller.address)
}

fn failed(error: &anyhow::Error) -> Rejection {
    Rejection::new(409, format!("{error:#}"))
}
