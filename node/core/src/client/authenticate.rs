//! Answers the requests by which a connected client proves its identities: `auth` and `sasl`.
//!
//! [`node_security::auth`] checks the credentials. This file applies the result to the connection.
use std::ops::ControlFlow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kerberos::protocol::Refusal;
use node_config::AuthConfig;
use proto::request::Auth;
use proto::{Code, Reply, Text};
use runtime::random::secret;

use super::client_state::ClientState;
use crate::context::ServerContext;
use crate::session::mailbox::CloseReason;
use node_security::auth::{self, AuthError, ExpectedEnsemble, SaslAnswer, SaslExchange};

/// Random bytes in a SASL nonce.
const NONCE_BYTES: usize = 24;

/// Limit for the Kerberos library's message in a log line. It quotes names from the client's token.
const DETAIL_BYTES_MAX: usize = 512;

/// Gives the client the identities that the credentials of an `auth` request prove. Returns the
/// result for its reply, or `Break` if the connection closes without one.
pub(super) fn add_credentials(
    client: &mut ClientState,
    config: &AuthConfig,
    request: &Auth,
) -> ControlFlow<CloseReason, Result<Reply, Code>> {
    let result = auth::authenticate(request, config, &mut client.identities);
    if let Some(expected) = auth::expects_ensemble(request, config) {
        let counts = &client.metrics.counts;
        let counter = match expected {
            ExpectedEnsemble::Any => &counts.ensemble_auth_skip,
            ExpectedEnsemble::This => &counts.ensemble_auth_success,
            ExpectedEnsemble::Another => &counts.ensemble_auth_fail,
        };
        counter.inc();
    }
    client.publish_identities(config);

    ControlFlow::Continue(match result {
        Ok(()) => Ok(Reply::Empty),
        // An error would end the session in every library. ZooKeeper accepts a wrong password too,
        // and the client notices at its next request that needs the identity.
        Err(AuthError::BeyondLimit) => {
            client.report_ignored_credentials();
            Ok(Reply::Empty)
        }
        Err(AuthError::Rejected) => Err(Code::AuthFailed),
        Err(AuthError::OtherEnsemble) => return ControlFlow::Break(CloseReason::WrongEnsemble),
    })
}

/// Whether this is the reply to a failed login, after which the connection closes.
pub(super) const fn is_failed_login(result: &Result<Reply, Code>) -> bool {
    matches!(result, Err(Code::AuthFailed) | Ok(Reply::SaslFailed(_)))
}

/// The result of a SASL token; `None` if this member offers no SASL.
pub(crate) type SaslOutcome = Option<Result<SaslAnswer, Refusal>>;

/// Checks the next SASL token, and logs a refusal. This may take a while, so the caller holds no
/// lock. Returns the exchange for the next token.
pub(super) async fn check_sasl_token(
    context: &ServerContext,
    peer: Text,
    mut exchange: SaslExchange,
    token: Bytes,
) -> (SaslExchange, SaslOutcome) {
    let Some(config) = &context.config.auth.sasl else {
        if context.client_limit_log.allows(&"SASL") {
            tracing::warn!(%peer, "SASL login refused: no JAAS section is configured by `java.security.auth.login.config`");
        }
        return (exchange, None);
    };

    let nonce = || STANDARD.encode(secret::<NONCE_BYTES>());
    let result = exchange.step(config, context.ticket_checker.as_ref(), &token, nonce).await;
    if let Err(Refusal { cause, detail }) = &result
        && context.failed_sasl_log.allows(&(cause.clone(), peer.clone()))
    {
        let detail =
            detail.get(..detail.floor_char_boundary(DETAIL_BYTES_MAX)).filter(|text| !text.is_empty());
        tracing::warn!(%peer, cause, detail, "SASL login refused");
    }
    (exchange, Some(result))
}

/// Applies the result of a SASL token, and returns the reply. If this server offers no SASL, the
/// reply has no token, as in ZooKeeper, and the client decides whether to go on without a login.
pub(super) fn continue_sasl(client: &mut ClientState, config: &AuthConfig, outcome: SaslOutcome) -> Reply {
    let Some(sasl) = &config.sasl else { return Reply::SaslToken(None) };
    let Some(result) = outcome else { return Reply::SaslToken(None) };

    let accepted = match result {
        Ok(SaslAnswer { token, user: None }) => Some(token),
        Ok(SaslAnswer { token, user: Some(user) }) => {
            let is_added = auth::add_sasl_user(user, sasl, &mut client.identities).is_ok();
            is_added.then_some(token)
        }
        Err(_) => None,
    };
    client.publish_identities(config);

    match accepted {
        Some(token) => Reply::SaslToken(token.map(Bytes::from)),
        None if auth::requires_sasl(config) => Reply::SaslFailed(Code::SessionClosedRequireSaslAuth),
        None if sasl.failed_may_stay => Reply::SaslToken(None),
        None => Reply::SaslFailed(Code::AuthFailed),
    }
}
