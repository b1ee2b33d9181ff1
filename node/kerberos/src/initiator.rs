//! Runs the client side of SASL GSSAPI (RFC 4752) for a `corral` command, with the user's ticket.
//!
//! The client sends its ticket, and gets the server's *proof* of its own identity. It then sends an
//! empty token, gets the server's signed *offer* of security layers, and chooses none. This process
//! has no connection to the server, so the command relays the tokens.
use std::io::{self, BufRead};
use std::os::unix::net::UnixStream;

use crate::gss::{Error, Gss};
use crate::protocol::{ClientToken, receive, send};

/// The client's choice of no security layer, and therefore a buffer size of 0.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Logs in to `service`. Sends each token to the parent process, and reads the server's answer to
/// every token but the last.
pub(crate) fn log_in(socket: &UnixStream, answers: &mut impl BufRead, service: &str) -> io::Result<()> {
    let exchange = |token| send(socket, &ClientToken::Ok(token)).and_then(|()| receive(answers));
    let last = Gss::load().and_then(|gss| negotiate(&gss, service, exchange).map_err(|error| error.text));
    send(socket, &last)
}

/// Runs the token exchange, and returns the client's last token.
fn negotiate(
    gss: &Gss,
    service: &str,
    mut exchange: impl FnMut(Vec<u8>) -> io::Result<Vec<u8>>,
) -> Result<Vec<u8>, Error> {
    let mut exchange = |token| exchange(token).map_err(|error| Error { minor: 0, text: error.to_string() });
    let service = gss.principal(service)?;

    let (mut context, ticket) = gss.initiate(&service)?;
    let proof = exchange(ticket)?;
    let offer = exchange(context.continue_login(&service, &proof)?)?;
    context.unwrap(&offer)?;
    context.wrap(&NO_LAYER)
}
