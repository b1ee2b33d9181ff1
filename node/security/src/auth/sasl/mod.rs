//! Authenticates a connection by SASL.
//!
//! ZooKeeper has two mechanisms and no negotiation: [`gssapi`] for Kerberos, and [`digest_md5`] for
//! passwords. The first token shows which one a client uses, so a member can offer both. Only the
//! features that ZooKeeper uses are implemented: quality of protection `auth`, and one exchange per
//! connection. SASL crates have dropped DIGEST-MD5, because RFC 6331 moved it to historic status.
//!
//! A *token* is one message of the exchange. Users and the keytab are configured in a section of a
//! JAAS file, as in ZooKeeper.

pub(super) mod digest_md5;
mod directives;
mod gssapi;

use kerberos::protocol::Refusal;
use node_config::{Principal, SaslConfig};
use proto::limits::SASL_TOKEN_BYTES_MAX;

use super::TicketChecker;

/// State of the exchange.
#[derive(Default)]
pub enum SaslExchange {
    /// No token was received.
    #[default]
    Initial,
    /// The challenge of DIGEST-MD5 with this nonce was sent.
    Challenged(String),
    /// The client has presented a valid ticket.
    Gssapi(Box<gssapi::Login>),
    /// The exchange has succeeded or failed.
    Complete,
}

/// The answer to a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslAnswer {
    /// The token for the client.
    pub token: Option<Vec<u8>>,
    /// The name of the authenticated user in ACLs, if the exchange has succeeded.
    pub user: Option<String>,
}

impl SaslExchange {
    /// Processes the next token of the client. Each nonce is used for one connection and checked
    /// once, so a recorded exchange cannot be replayed.
    ///
    /// # Errors
    /// Why the client is refused. All later tokens fail too.
    pub async fn step(
        &mut self,
        config: &SaslConfig,
        checker: Option<&TicketChecker>,
        token: &[u8],
        nonce: impl FnOnce() -> String,
    ) -> Result<SaslAnswer, Refusal> {
        let has_ticket = token.first() == Some(&gssapi::FIRST_BYTE);
        let (next, answer) = match (std::mem::replace(self, Self::Complete), checker) {
            (Self::Initial, Some(checker)) if has_ticket => {
                gssapi::step(None, token, config, checker).await?
            }
            (Self::Gssapi(login), Some(checker)) => gssapi::step(Some(login), token, config, checker).await?,
            (Self::Initial, None) if has_ticket => {
                return Err(Refusal::from("the client uses Kerberos, but the JAAS section has no keytab"));
            }
            (Self::Initial, Some(_)) if config.users.is_empty() => {
                return Err(Refusal::from(if token.is_empty() {
                    "the client uses DIGEST-MD5, but the JAAS section has no users"
                } else {
                    "malformed token: it contains no ticket"
                }));
            }
            _ if token.len() > SASL_TOKEN_BYTES_MAX => {
                return Err(Refusal::from("the token is too large: the limit is 4 KiB"));
            }
            // The content of the first token is ignored. Clients send an empty one.
            (Self::Initial, _) => {
                let nonce = nonce();
                let token = Some(digest_md5::challenge(&nonce).into_bytes());
                (Self::Challenged(nonce), SaslAnswer { token, user: None })
            }
            (Self::Challenged(nonce), _) => {
                let verified = digest_md5::verify(token, &nonce, &config.users);
                let (user, token) =
                    verified.ok_or_else(|| Refusal::from("unknown user or wrong password"))?;
                let user = name_of_password_user(&user, config);
                (Self::Complete, SaslAnswer { token: Some(token.into_bytes()), user: Some(user) })
            }
            (Self::Gssapi(_) | Self::Complete, _) => return Err(Refusal::from("the exchange has ended")),
        };

        *self = next;
        Ok(answer)
    }
}

/// Returns the name that a JAAS user has in ACLs. A member without Kerberos reads no `krb5.conf`,
/// so the realm in the user's name is taken as the default realm, unless one is configured.
pub fn name_of_password_user(user: &str, config: &SaslConfig) -> String {
    let own_realm = user.split_once('@').map(|(_, realm)| realm);
    name_in_acls(user, config.default_realm.as_deref().or(own_realm), config)
}

/// Returns the name that a user has in ACLs. The `auth_to_local` rules replace the `service` of
/// `service/host@REALM`, and host and realm are removed if configured. If no rule applies, the name
/// is unchanged.
fn name_in_acls(user: &str, default_realm: Option<&str>, config: &SaslConfig) -> String {
    let shortened = Principal::parse(user).and_then(|principal| {
        let mut name = config.auth_to_local.short_name(principal, default_realm)?;
        if let Some(host) = principal.host.filter(|_| !config.strip_host) {
            name.extend(["/", host]);
        }
        if !config.strip_realm {
            name.extend(["@", principal.realm]);
        }
        Some(name)
    });
    shortened.unwrap_or_else(|| user.to_owned())
}

#[cfg(test)]
mod tests {
    use node_config::Secret;

    use super::*;

    fn config() -> SaslConfig {
        let users = [("bob".to_owned(), Secret("bobsecret".to_owned()))].into();
        SaslConfig { users, ..SaslConfig::default() }
    }

    const NONCE: &str = "OA6MG9tEQGm2hh";
    const WRONG: &str = "unknown user or wrong password";
    const ENDED: &str = "the exchange has ended";
    const GOOD: &str = "username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"OA6MG9tEQGm2hh\",nc=00000001,\
        cnonce=\"c\",digest-uri=\"zookeeper/zk-sasl-md5\",qop=auth,response=c52340f10cf8afe7ec6cbef8603cc0ef";

    /// Sends the tokens. Returns the user or the cause of the failure for each.
    async fn exchange(nonce: &str, tokens: &[&str]) -> Vec<String> {
        let mut exchange = SaslExchange::default();
        let mut results = Vec::new();
        for token in tokens {
            results.push(match exchange.step(&config(), None, token.as_bytes(), || nonce.to_owned()).await {
                Ok(answer) => answer.user.unwrap_or_default(),
                Err(Refusal { cause, .. }) => cause,
            });
        }
        results
    }

    #[tokio::test]
    async fn exchange_is_complete_after_authentication() {
        assert_eq!(exchange(NONCE, &["", GOOD, GOOD, ""]).await, ["", "bob", ENDED, ENDED]);
    }

    #[tokio::test]
    async fn failed_exchange_accepts_no_more_tokens() {
        assert_eq!(exchange(NONCE, &["", "username=\"bob\"", GOOD]).await, ["", WRONG, ENDED]);
    }

    #[tokio::test]
    async fn recorded_response_cannot_be_replayed() {
        assert_eq!(exchange("another", &["", GOOD]).await, ["", WRONG]);
    }

    #[tokio::test]
    async fn long_tokens_are_rejected() {
        assert_eq!(exchange(NONCE, &[&" ".repeat(SASL_TOKEN_BYTES_MAX)]).await, [""]);
        let refused = exchange(NONCE, &[&" ".repeat(SASL_TOKEN_BYTES_MAX + 1)]).await;
        assert_eq!(refused, ["the token is too large: the limit is 4 KiB"]);
    }

    #[tokio::test]
    async fn ticket_without_a_keytab_is_refused() {
        let refused = exchange(NONCE, &["\x60\x00"]).await;
        assert_eq!(refused, ["the client uses Kerberos, but the JAAS section has no keytab"]);
    }

    #[test]
    fn host_and_realm_are_removed_if_configured() {
        let rows = [
            (false, false, "zk/host@REALM", "zk/host@REALM"),
            (true, false, "zk/host@REALM", "zk@REALM"),
            (false, true, "zk/host@REALM", "zk/host"),
            (true, true, "zk/host@REALM", "zk"),
            (true, true, "bob@REALM", "bob"),
            (true, true, "zk/host@OTHER", "zk/host@OTHER"),
            (true, true, "bob", "bob"),
            (true, true, "a/b", "a/b"),
        ];
        for (strip_host, strip_realm, user, expected) in rows {
            let config = SaslConfig { strip_host, strip_realm, ..SaslConfig::default() };
            assert_eq!(name_in_acls(user, Some("REALM"), &config), expected);
        }
    }
}
