//! Runs `corral bench` and prints its results.

use std::io;
use std::process::ExitCode;

use anyhow::Result;
use bench::{BenchOptions, Servers};
use clap::Args;
use futures_util::FutureExt as _;

use super::address::with_client_port;
use super::login::{credentials, log_in};
use super::output::{EXIT_FAILURE, EXIT_USAGE, print, print_error};
use super::serve::raise_file_limit;
use super::servers::{ConnectString, is_tls_default, named};
use super::session::LoginOptions;
use super::stream::{host_to_verify, load_connector};

/// Where to generate which load.
#[derive(Debug, Args)]
pub(super) struct BenchArguments {
    /// Client addresses that share the connections [default: $CORRAL_SERVER, or 127.0.0.1:2181]
    #[arg(short, long, alias = "server", value_delimiter = ',')]
    servers: Vec<String>,

    #[command(flatten)]
    options: BenchOptions,

    #[command(flatten)]
    login: LoginOptions,
}

/// Runs the load and prints the measurements.
pub(super) fn run(BenchArguments { mut servers, options, login }: BenchArguments) -> ExitCode {
    if servers.is_empty() {
        let found = ConnectString::parse(named(None).as_deref().unwrap_or("127.0.0.1"));
        if !found.chroot.is_empty() || found.addresses.is_empty() {
            print_error(
                "this command needs client addresses without a chroot, unlike CORRAL_SERVER: use --servers",
            );
            return ExitCode::from(EXIT_USAGE);
        }
        servers = found.addresses;
    }

    raise_file_limit();
    match resolve(&servers, &login).and_then(|servers| bench::run(&options, &servers, print)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(format_args!("{error:#}"));
            ExitCode::from(EXIT_FAILURE)
        }
    }
}

/// Returns the servers, with the same TLS and login as the other commands have.
fn resolve(addresses: &[String], login: &LoginOptions) -> Result<Servers> {
    let addresses = Vec::from_iter(addresses.iter().map(|address| with_client_port(address.trim())));
    let auth = credentials(login.auth.as_deref(), &addresses);
    let servers = Servers::resolve(addresses)?.with_login(move |address, call| {
        let result = log_in(&auth, address, async |request| Ok(call(request)?)).now_or_never();
        result.expect("these calls block").map_err(|error| io::Error::other(format!("{error:#}")))
    });
    if !login.tls && !is_tls_default() {
        return Ok(servers);
    }

    let connector = load_connector(|own| own.tls.map(|clients| clients.tls))?;
    Ok(servers.with_tls(move |address, socket| {
        let host = host_to_verify(address, socket.peer_addr()?);
        connector.connect_blocking(socket, host)
    }))
}
