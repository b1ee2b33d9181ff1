//! Performs the console's writes: changing znodes and ending sessions.
//!
//! A change goes through a real session, so ACLs, quotas and the audit log apply to it. A form
//! names the `czxid` of the znode that it showed, which the same transaction checks. The version
//! alone would also match a znode that was deleted and created again.
use std::sync::Arc;

use axum::extract::Request;
use axum::http::Method;
use node_core::client::connect_in_memory;
use node_explain::answer::{Answer, Block, Conclusion, Link, Tone};
use node_explain::{Parameters, Rejection, Viewer, routes, session_id};
use node_remote::{RemoteConnection, explain_error};
use proto::jute::reply::read_multi_failure;
use proto::request::{CreateMode, Lifetime};
use proto::{Code, Op, SessionId};

use super::Console;
use crate::admin::credentials::Caller;
use crate::admin::maintenance::describe_operator;
use crate::maintenance::session::request_end;

/// Performs a request that is not a `GET`.
pub(super) async fn perform(
    console: &Console,
    route: &str,
    parameters: &Parameters,
    request: Request,
    caller: &Caller,
    viewer: &Viewer,
) -> Result<Answer, Rejection> {
    if !viewer.is_writer {
        return Err(Rejection::new(403, "The console is read-only. `corral.console=write` allows changes."));
    }

    let method = request.method().clone();
    let operator = describe_operator(&console.context, request.headers(), caller);
    let (text, link) = match (route, route.strip_prefix("sessions/")) {
        ("znode", _) => change_znode(console, parameters, request, caller, viewer).await?,
        (_, Some(id)) if method == Method::DELETE => {
            let id = session_id(id)?;
            if let Some(audit) = &console.context.audit {
                audit.operator_ends(id, &caller.address.to_string().into(), &viewer.identities);
            }
            end_session(console, id, operator).await?
        }
        _ => return Err(Rejection::new(405, "This route has no such method.")),
    };

    let conclusion = Some(Conclusion::new("done", Tone::Good, text));
    let blocks = vec![Block::Links(vec![("Continue".to_owned(), link)])];
    Ok(routes::finish(&console.context, viewer, Answer { conclusion, blocks, ..Answer::new("Done", &[]) }))
}

/// Creates (`POST`), changes (`PUT`) or deletes (`DELETE`) a znode. Returns the message for the
/// operator, and the page to continue on.
async fn change_znode(
    console: &Console,
    parameters: &Parameters,
    request: Request,
    caller: &Caller,
    viewer: &Viewer,
) -> Result<(String, Link), Rejection> {
    let path = parameters.path_or_child()?;
    let parent = path.parent().unwrap_or("/");
    let method = request.method().clone();
    let czxid = parameters.zxid("czxid")?;
    let aversion = parameters.number("aversion", i32::MIN.into()..=i32::MAX.into())?.unwrap_or(-1) as i32;
    let consensus = &console.context.consensus;
    let version = || {
        let version = parameters.number("version", i32::MIN.into()..=i32::MAX.into())?;
        version.map(|version| version as i32).ok_or_else(|| Rejection::invalid("`version` is missing."))
    };

    // Leave room for the path and the ACL, which the request carries too.
    let bytes_max = console.context.config.clients.frame_bytes.saturating_sub(path.len() + 64);
    let data = axum::body::to_bytes(request.into_body(), bytes_max).await;
    let data = data.map_err(|_| Rejection::new(413, "The data is larger than `jute.maxbuffer` allows."))?;

    let (write, done, checked, next_page) = match method {
        Method::POST => (None, "created", parent, path.as_str()),
        Method::PUT => (Some(Op::set_data(&path, &data, version()?)), "saved", path.as_str(), path.as_str()),
        Method::DELETE => (Some(Op::delete_version(&path, version()?)), "deleted", path.as_str(), parent),
        _ => return Err(Rejection::new(405, "This route has no such method.")),
    };

    let stream = connect_in_memory(Arc::clone(&console.context), caller.address, viewer.identities.clone());
    let session = RemoteConnection::open(stream, None).await.ok().flatten();
    let mut session = session
        .ok_or_else(|| Rejection::new(503, "This member does not serve clients, so nothing was changed."))?;

    // The session has just gone through the log, so this member knows the parent's present ACL.
    let acl = consensus.read(|machine| machine.acl_at(parent).map(<[_]>::to_vec));
    let mode = CreateMode { lifetime: Lifetime::Persistent, sequential: false };
    let Some(write) = write.or_else(|| Some(Op::create_znode(&path, Some(&data), &acl?, mode))) else {
        let _ = session.call(&Op::close_session()).await;
        return Err(Rejection::new(409, format!("{path} was not created, because {parent} does not exist.")));
    };
    let check = czxid.map(|czxid| Op::check_creation(checked, czxid.to_wire(), aversion));
    let result = match session.call(&check.map_or(write.clone(), |check| Op::multi(&[check, write]))).await {
        Ok(Ok(body)) if czxid.is_some() => {
            read_multi_failure(body).map(|failed| failed.map(|(_, code)| code)).map_err(Into::into)
        }
        reply => reply.map(Result::err),
    };
    // If this fails, the session expires.
    let _ = session.call(&Op::close_session()).await;

    let conflict = format!("another client has changed or replaced {checked}. Look at it, and try again");
    let refusal = |status, cause| Rejection::new(status, format!("{path} was not {done}, because {cause}."));
    match result {
        Ok(None) => Ok((format!("{path} was {done}."), Link::to("znode").with("path", next_page))),
        Ok(Some(code)) if code == Code::BadVersion.to_wire() => Err(refusal(409, conflict)),
        Ok(Some(code)) if code == Code::NoAuth.to_wire() => Err(refusal(403, explain_error(code))),
        Ok(Some(code)) => Err(refusal(409, explain_error(code))),
        Err(error) => Err(Rejection::new(503, format!("It is unknown whether {path} was {done}: {error}."))),
    }
}

async fn end_session(
    console: &Console,
    id: SessionId,
    operator: String,
) -> Result<(String, Link), Rejection> {
    tracing::warn!(session = %id, operator, "ending a session at an operator's request");
    match request_end(&console.context, id, operator).await {
        Ok(true) => Ok((format!("The leader is ending session {id}."), Link::to(format!("sessions/{id}")))),
        Ok(false) => {
            Err(Rejection::new(409, format!("Session {id} has ended already, or the leader has changed.")))
        }
        Err(error) => Err(Rejection::new(503, format!("The session may still be alive: {error:#}."))),
    }
}
