//! Compares what both servers sent, and repairs the effects of intended differences.
//!
//! An [`Exchange`] is what one client received in one step. Arrays of two have ZooKeeper at index 0
//! and Corral at index 1.
//!
//! Zxids are compared relative to the start of the sequence. If only one server assigns a zxid to a
//! request, that zxid is *ignored* from then on: it is not counted, so the later ones agree again.

use super::ServerPair;
use crate::differential::encode::RequestBuilder;
use crate::differential::exchange::Exchange;
use crate::differential::intended::{self, Repair};
use crate::differential::normalized::MessageKind;
use crate::differential::opcode;
use crate::differential::reset::SuperUser;
use crate::differential::restricted_paths::Restriction;

/// The index of Corral in the arrays of servers and of messages.
const CORRAL: usize = 1;

/// A difference that is not intended.
#[derive(Clone, Debug)]
pub struct Difference {
    /// Index of the step.
    pub step: usize,
    /// Messages of both servers to the client concerned.
    pub exchange: Exchange,
    /// The operation and the field that differ.
    pub summary: String,
}

impl ServerPair {
    /// Checks that both servers sent the same to all clients, except for intended differences.
    /// Clients that sent requests come first, because a difference found there may affect the
    /// others.
    pub(super) fn compare_all(
        &mut self,
        step: usize,
        mut exchanges: Vec<Exchange>,
    ) -> Result<(), Box<Difference>> {
        exchanges.sort_by_key(|exchange| exchange.requests.is_empty());
        for at in 0..exchanges.len() {
            if self.has_diverged {
                break;
            }
            for (server, zxid) in self.compare(step, exchanges[at].clone())? {
                let rest = exchanges[at + 1..].iter_mut();
                rest.for_each(|exchange| intended::ignore_zxid(&mut exchange.messages[server], zxid));
            }
        }
        Ok(())
    }

    /// Checks that both servers sent the same to one client, except for intended differences.
    /// Returns the zxids to ignore from here on, each with the index of the server that has it.
    fn compare(&mut self, step: usize, mut exchange: Exchange) -> Result<Vec<(usize, i64)>, Box<Difference>> {
        let original = exchange.clone();
        self.restricted_paths.extend(Restriction::all_in(&exchange));
        exchange.restricted_paths.clone_from(&self.restricted_paths);

        let found = intended::remove_intended(&mut exchange);
        let [theirs, ours] = &exchange.messages;
        let is_silent = ours.iter().any(|message| message.kind == MessageKind::NoAnswer);
        if theirs != ours || is_silent {
            let summary = exchange.summary();
            return Err(Box::new(Difference { step, exchange: original, summary }));
        }

        self.coverage.count(&exchange.requests, theirs);
        self.watches[exchange.client].update(&exchange.requests, theirs);

        let mut ignored = Vec::new();
        for (number, repair) in found {
            *self.coverage.intended.entry(number).or_default() += 1;
            match repair {
                Repair::Nothing => {}
                Repair::Disconnect => ignored.extend(self.disconnect(exchange.client)),
                Repair::EndSequence => self.has_diverged = true,
                Repair::RemoveWatch(path) => self.remove_watch(exchange.client, &path),
                Repair::IgnoreZxid(zxid) => {
                    let absolute = self.servers[CORRAL].absolute_zxid(zxid);
                    self.servers[CORRAL].exclude_zxids(1, absolute);
                    ignored.push((CORRAL, zxid));
                }
            }
        }

        if self.is_connected(exchange.client) {
            for path in intended::silently_consumed_watches(&exchange) {
                self.remove_watch(exchange.client, &path);
            }
        }
        Ok(ignored)
    }

    /// Closes the client's connections. If only one server has assigned zxids to the client's last
    /// requests, returns those zxids, so that they can be ignored.
    fn disconnect(&mut self, client: usize) -> Vec<(usize, i64)> {
        self.servers.iter_mut().for_each(|server| server.disconnect(client));
        let zxids = self.super_users.each_mut().map(SuperUser::ping);
        let relative = [0, 1].map(|at| self.servers[at].relative_zxid(zxids[at]));

        let mut ignored = Vec::new();
        for at in [0, 1] {
            let extra = relative[at] - relative[1 - at];
            if extra > 0 {
                self.servers[at].exclude_zxids(extra, zxids[at]);
                // The same number each time: ignoring one zxid renumbers those after it.
                ignored.extend((0..extra).map(|_| (at, relative[at] - extra + 1)));
            }
        }
        ignored
    }

    /// Removes a one-shot data watch on both servers without comparing the replies, because it has
    /// already fired on one of them.
    fn remove_watch(&mut self, client: usize, path: &str) {
        let data_watcher_type = 2;
        let request = [RequestBuilder::default()
            .string(Some(path))
            .int(data_watcher_type)
            .request(opcode::REMOVE_WATCHES)];
        for server in &mut self.servers {
            server.send(client, &request, None);
            server.receive(client, &request, None);
        }
        self.watches[client].remove_data_watch(path);
    }
}
