//! Rehearses the member's start, so that an unusable file or port is found before the switch.
//!
//! A migrating member opens its ports only when it takes over from ZooKeeper. A failure at that
//! point would be an outage.

use std::io::{self, ErrorKind};
use std::net::TcpListener;

use node_config::{Config, with_brackets};
use node_server::server::Server;

use super::finding::Finding;
use super::finding::FindingKind::{Change, Note};

/// Opens the member's files and ports. The `old_ports` may be in use, because ZooKeeper frees them
/// only at the switch.
pub(crate) fn review_start(new: &Config, old_ports: &[u16]) -> Vec<Finding> {
    let mut findings =
        Vec::from_iter(Server::check(new).err().map(|error| Change.with(format!("{error:#}"))));

    let clients = new.client_listen.iter().chain(new.tls.iter().flat_map(|tls| &tls.listen));
    let clients = clients.flat_map(|listen| {
        let ports = [listen.port].into_iter().chain(new.keeper_port);
        ports.map(|port| format!("{}:{port}", with_brackets(&listen.host)))
    });
    for address in clients.chain(new.consensus.listen.clone()) {
        let is_old = old_ports.iter().any(|port| address.ends_with(&format!(":{port}")));
        let is_held_by_zookeeper = |error: &io::Error| is_old && error.kind() == ErrorKind::AddrInUse;
        if let Err(error) = TcpListener::bind(&address)
            && !is_held_by_zookeeper(&error)
        {
            findings.push(Change.with(format!(
                "the member cannot listen on {address} ({error}): free it, or choose another port"
            )));
        }
    }

    if new.admin.is_none() {
        findings.push(Note.with(
            "with `admin.enableServer=false`, `corral status` and `corral backup` will not work: \
             remove that line from Corral's zoo.cfg",
        ));
    }
    if new.admin.as_ref().is_some_and(|admin| !admin.serves_other_hosts) {
        findings.push(Note.with(
            "the AdminServer answers other hosts only `ruok`: if monitors call it from there, set \
             `admin.serverAddress=0.0.0.0`",
        ));
    }
    if new.auth.sasl.as_ref().is_some_and(|sasl| sasl.kerberos.is_some()) {
        findings.push(Note.with(
            "the clients' tickets cannot be seen: one that has passed a middle realm needs `[capaths]` \
             in the member's krb5.conf",
        ));
    }
    findings
}
