//! Verifies Kerberos tickets in `corral-kerberos`, a child process of the server.
//!
//! The system's MIT library does all cryptography, so it receives the system's security updates. It
//! runs in a separate process for two reasons: a statically linked server cannot load it, and it
//! parses bytes from unauthenticated callers in C. The library is loaded at run time, so it is not
//! a build dependency.
//!
//! * [`protocol`] defines the messages. It is the only part that the server uses.
//! * `acceptor` answers them, and explains each rejection.
//! * `initiator` logs a `corral` command in, with the user's ticket.
//! * `gss` wraps the library's functions, and contains all `unsafe` code.
//!
//! The process keeps no state between requests. The security context of a login is passed to the
//! server and back, the keytab is read for each login, and the replay cache is a file that the
//! server specifies. The server can therefore replace the process at any time.

mod acceptor;
#[allow(unsafe_code)]
mod gss;
mod initiator;
pub mod protocol;

use std::io::{self, BufReader};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

use acceptor::Acceptor;
use protocol::{Greeting, Request, receive, send};

/// Answers the server's requests on the socket that is standard input, until the server closes it.
pub fn run() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    match &*arguments {
        [version, principal] if version == protocol::VERSION => {
            // Any error means that the server has exited or has abandoned this process.
            let _ = serve(&principal.to_string_lossy());
            ExitCode::SUCCESS
        }
        [mode, service] if mode == protocol::LOG_IN => {
            let log_in =
                |socket| initiator::log_in(&socket, &mut BufReader::new(&socket), &service.to_string_lossy());
            parent_socket().and_then(log_in).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
        _ => {
            eprintln!(
                "corral-kerberos checks tickets for `corral serve` of the same release, which starts it"
            );
            ExitCode::from(2)
        }
    }
}

fn parent_socket() -> io::Result<UnixStream> {
    io::stdin().as_fd().try_clone_to_owned().map(UnixStream::from)
}

fn serve(principal: &str) -> io::Result<()> {
    let socket = parent_socket()?;
    let acceptor = Acceptor::open(principal);
    let greeting: Greeting = acceptor.as_ref().map(Acceptor::service).map_err(String::clone);
    send(&socket, &greeting)?;

    let Ok(acceptor) = acceptor else { return Ok(()) };
    let mut requests = BufReader::new(&socket);
    loop {
        match receive(&mut requests)? {
            Request::Accept { token, offer } => send(&socket, &acceptor.accept(&token, &offer))?,
            Request::Unwrap { context, token } => send(&socket, &acceptor.unwrap(&context, &token))?,
        }
    }
}
