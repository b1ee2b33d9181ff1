//! Runs `corral bench` and prints its results.

use std::collections::HashMap;
use std::io;
use std::net::ToSocketAddrs as _;
use std::process::ExitCode;

use bench::BenchOptions;
use futures_util::FutureExt as _;

use super::four_letter::with_client_port;
use super::login::{credentials, log_in};
use super::output::{print, print_error};
use super::serve::raise_file_limit;
use super::servers::{ConnectString, is_tls_default, named};
use super::{EXIT_FAILURE, EXIT_USAGE};

/// Runs the load and prints the measurements.
pub(super) fn run(mut options: BenchOptions) -> ExitCode {
    if options.servers.is_empty() {
        let found = ConnectString::parse(named(None).as_deref().unwrap_or("127.0.0.1"));
        if !found.chroot.is_empty() || found.addresses.is_empty() {
            print_error(
                "this command needs client addresses without a chroot, unlike CORRAL_SERVER: use --servers",
            );
            return ExitCode::from(EXIT_USAGE);
        }
        options.servers = found.addresses;
    }

    options.servers = options.servers.iter().map(|server| with_client_port(server.trim())).collect();

    let auth = credentials(None, &options.servers);
    if is_tls_default() && !auth.is_empty() {
        print_error(
            "this command has no TLS, and would send CORRAL_AUTH in plain text: set CORRAL_TLS=false to \
             allow that",
        );
        return ExitCode::from(EXIT_FAILURE);
    }

    raise_file_limit();
    use_login(auth, &options.servers);
    match bench::run(&options, print) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(format_args!("{error:#}"));
            ExitCode::from(EXIT_FAILURE)
        }
    }
}

/// Makes each connection of the benchmark log in with `auth`.
fn use_login(auth: String, servers: &[String]) {
    // Kerberos needs the name of a server.
    let names: HashMap<_, _> = servers
        .iter()
        .flat_map(|name| name.to_socket_addrs().into_iter().flatten().map(|address| (address, name.clone())))
        .collect();

    bench::log_in_with(move |server, call| {
        let name = names.get(&server).cloned().unwrap_or_else(|| server.to_string());
        let result = log_in(&auth, &name, async |request| Ok(call(request)?)).now_or_never();
        result.expect("these calls block").map_err(|error| io::Error::other(format!("{error:#}")))
    });
}
