//! Runs the server's side of SASL GSSAPI (RFC 4752) with Kerberos.
//!
//! After the ticket is checked, both sides negotiate a *security layer*, which would sign or
//! encrypt all later traffic. The member's *offer* lists the layers that it supports, and its only
//! entry is "no security layer". The [`TicketChecker`] does all cryptography.
//!
//! | step | the client sends | the member answers |
//! |---|---|---|
//! | 1 | its ticket | a proof of its own identity, if the client asks for one |
//! | 2 | an empty token | the signed offer |
//! | 3 | its signed choice of a layer | no token, which tells Java that it may proceed |
//!
//! If the client asks for no proof, the offer is the answer in step 1, and step 2 is skipped.
use kerberos::protocol::{Accepted, Refusal};
use node_config::SaslConfig;
use proto::limits::KERBEROS_TOKEN_BYTES_MAX;

use super::{SaslAnswer, SaslExchange, name_in_acls};
use crate::auth::TicketChecker;

/// The tag with which a client's first token begins.
pub(super) const FIRST_BYTE: u8 = 0x60;

/// The bit for "no security layer".
const NO_LAYER: u8 = 1;

/// The layers and the buffer size of 65,536 that ZooKeeper offers.
const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];

/// A login whose ticket is valid.
pub struct Login {
    /// The client's name in ACLs.
    user: String,
    /// The exported security context, which is needed to verify the client's signature.
    context: Vec<u8>,
    /// The offer, until it is sent.
    offer: Option<Vec<u8>>,
}

/// Processes the next token; the first one if there is no `login` yet.
pub(super) async fn step(
    login: Option<Box<Login>>,
    token: &[u8],
    config: &SaslConfig,
    checker: &TicketChecker,
) -> Result<(SaslExchange, SaslAnswer), Refusal> {
    if token.len() > KERBEROS_TOKEN_BYTES_MAX {
        return Err(Refusal::from("the token is too large: the limit is 64 KiB"));
    }

    let continue_with =
        |login, token| Ok((SaslExchange::Gssapi(login), SaslAnswer { token: Some(token), user: None }));

    // Step 1.
    let Some(mut login) = login else {
        let Accepted { client, default_realm, proof, offer, context } = checker.accept(token, &OFFER).await?;
        let configured_realm =
            config.kerberos.as_ref().and_then(|kerberos| kerberos.default_realm.as_deref());
        let user = name_in_acls(&client, configured_realm.or(default_realm.as_deref()), config);
        let (token, offer) = if proof.is_empty() { (offer, None) } else { (proof, Some(offer)) };
        return continue_with(Box::new(Login { user, context, offer }), token);
    };

    // Step 2.
    if let Some(offer) = login.offer.take() {
        return continue_with(login, offer);
    }

    // Step 3. The choice consists of the layer, three bytes of buffer size, and an authorization
    // id. The buffer size is meaningless without a security layer, but kazoo sends one anyway. The
    // authorization id is ignored, because only the ticket proves an identity.
    match *checker.unwrap(login.context, token).await? {
        [NO_LAYER, _, _, _, ..] => {
            Ok((SaslExchange::Complete, SaslAnswer { token: None, user: Some(login.user) }))
        }
        _ => Err(Refusal::from("malformed token: the client has not chosen `auth`, the only protection")),
    }
}
