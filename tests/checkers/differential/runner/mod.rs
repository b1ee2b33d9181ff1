//! Runs a sequence of steps on both servers and compares what they send.
//!
//! [`ServerPair::run`] resets both servers to the same state, and then does this for each step:
//!
//! 1. The client connects if necessary, and sends a *burst*, several requests at once, to both
//!    servers.
//! 2. Every connected client sends a *barrier* request, a ping or a sync. Once its reply is there,
//!    the client has received all events that the step caused.
//! 3. `compare` checks the [`Exchange`] of each client: what it has received from the two servers.
//!
//! Arrays of two have ZooKeeper at index 0 and Corral at index 1.

mod compare;

use std::time::Duration;

pub use compare::Difference;

use harness::codes::AUTH_REQUIRED;
use harness::connection::PING_XID;
use harness::{Ensemble, EnsembleOptions, ServerKind};

use super::client_watches::ClientWatches;
use super::coverage::Coverage;
use super::encode::RequestBuilder;
use super::exchange::Exchange;
use super::normalized::{Message, MessageKind};
use super::opcode;
use super::reset::{self, SuperUser};
use super::restricted_paths::Restriction;
use super::server::ServerClients;
use super::step::{ReconnectMode, Request, Step};

/// Session timeout of clients, in milliseconds. It is long, because no session may expire.
const TIMEOUT_MS: i32 = 60_000;

/// How long after its start a server stops writing on its own. A leader checks `/zookeeper/config`
/// once more after a second, and the reset at the start of a sequence must come after that.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The same for servers with mandatory authentication. The session of the health probe cannot be
/// closed there, so the test waits until it has expired.
const SETTLE_TIME_WITH_AUTH: Duration = Duration::from_secs(32);

/// A ZooKeeper server and a Corral ensemble that receive the same requests.
#[derive(Debug)]
pub struct ServerPair {
    _ensembles: [Ensemble; 2],
    servers: [ServerClients; 2],
    super_users: [SuperUser; 2],
    /// The watches of each client.
    watches: Vec<ClientWatches>,
    /// Number of sessions in this sequence.
    sessions: usize,
    /// Whether an intended difference has made the states diverge, which ends the sequence.
    has_diverged: bool,
    /// Paths that were sent with a restricting ACL in this sequence.
    restricted_paths: Vec<Restriction>,
    /// Whether both servers require authentication.
    requires_auth: bool,
    /// Counts of all sequences.
    pub coverage: Coverage,
}

/// All messages of a step, for reports.
pub type StepMessages = Vec<Exchange>;

/// Returns the options of a server for this test, with all features enabled that clients can
/// notice.
pub fn server_options(server: ServerKind, members: usize) -> EnsembleOptions {
    let mut options = EnsembleOptions::members(members)
        .with_config_line("forceSync=no")
        .with_config_line("enforceQuota=true")
        .with_config_line("extendedTypesEnabled=true")
        .with_config_line(&format!(
            "DigestAuthenticationProvider.superDigest={}",
            super::values::SUPER_USER_DIGEST
        ))
        // Disable the cleanup of containers and TTL znodes, because its time is not compared.
        .with_jvm_flag("-Dznode.container.checkIntervalMs=100000000");
    options.server = server;
    options.tick_ms = 10_000;
    options
}

impl ServerPair {
    /// Starts one ZooKeeper server and this many members of Corral, and waits until they serve.
    ///
    /// # Panics
    /// If they do not start.
    pub fn start(reference: ServerKind, members: usize) -> Self {
        Self::start_with(&[server_options(reference, 1), server_options(ServerKind::Corral, members)])
    }

    /// Starts servers with these options and waits until they serve.
    ///
    /// # Panics
    /// If they do not start.
    pub fn start_with(options: &[EnsembleOptions; 2]) -> Self {
        let requires_auth = options[1].config_lines.iter().any(|line| line == "enforce.auth.enabled=true");
        let ensembles = options.each_ref().map(Ensemble::start);
        std::thread::sleep(if requires_auth { SETTLE_TIME_WITH_AUTH } else { SETTLE_TIME });

        let servers = ensembles.each_ref().map(|ensemble| ServerClients::new(ensemble.addresses()));
        let compares_config = !has_ensemble(&servers);
        let super_users = servers.each_ref().map(|server| SuperUser::new(server.address(), compares_config));

        Self {
            _ensembles: ensembles,
            servers,
            super_users,
            watches: Vec::new(),
            sessions: 0,
            has_diverged: false,
            restricted_paths: Vec::new(),
            requires_auth,
            coverage: Coverage::default(),
        }
    }

    /// Runs a sequence on both servers, which begin with equal states.
    ///
    /// # Errors
    /// The first difference that is not intended. The states may differ then. The next sequence
    /// resets them.
    pub fn run(
        &mut self,
        steps: &[Step],
        mut log: Option<&mut Vec<StepMessages>>,
    ) -> Result<(), Box<Difference>> {
        self.reset(client_count(steps));

        for (number, step) in steps.iter().enumerate() {
            // Keep the sessions of the super users alive.
            if number % 64 == 0 {
                self.super_users.iter_mut().for_each(|super_user| {
                    super_user.ping();
                });
            }

            let is_left_out = has_ensemble(&self.servers) && step.requests().iter().any(concerns_members);
            let exchanges = if is_left_out { Vec::new() } else { self.run_step(step) };
            if let Some(log) = &mut log {
                log.push(exchanges.clone());
            }

            let result = self.compare_all(number, exchanges);
            if result.is_err() {
                self.close_sessions();
                return result;
            }
            if self.has_diverged {
                break;
            }
        }

        // A shortened sequence may lack the steps that close the sessions.
        self.close_sessions();
        self.coverage.seeds += 1;
        Ok(())
    }

    fn reset(&mut self, clients: usize) {
        self.super_users.iter_mut().for_each(SuperUser::delete_all);
        reset::equalize_versions(&mut self.super_users);
        let bases = self.super_users.each_mut().map(SuperUser::current_zxid_and_time);
        for (server, base) in self.servers.iter_mut().zip(bases) {
            server.reset(clients, base);
        }

        self.watches = vec![ClientWatches::default(); clients];
        self.sessions = 0;
        self.has_diverged = false;
        self.restricted_paths.clear();
    }

    /// Closes all sessions, so that none of them expires during a later sequence.
    fn close_sessions(&mut self) {
        let close = [close_session()];
        for server in &mut self.servers {
            for client in 0..server.clients() {
                if !server.has_session(client) {
                    continue;
                }

                server.disconnect(client);
                server.connect(client, ReconnectMode::Correct, TIMEOUT_MS, 1);
                for request in self.requires_auth.then(credentials).iter().chain(&close) {
                    let request = std::slice::from_ref(request);
                    server.send(client, request, None);
                    server.receive(client, request, None);
                }
                server.disconnect(client);
            }
        }
    }

    fn run_step(&mut self, step: &Step) -> Vec<Exchange> {
        match step {
            Step::Requests { client, requests } => self.burst(*client, requests),
            Step::SetWatches { client, request } => {
                let mut exchanges = Vec::new();
                if self.servers.iter().any(|server| server.has_session(*client)) {
                    exchanges = self.burst(*client, &[close_session()]);
                }
                exchanges.extend(self.burst(*client, std::slice::from_ref(request)));
                exchanges
            }
            Step::Disconnect(client) => {
                self.servers.iter_mut().for_each(|server| server.disconnect(*client));
                Vec::new()
            }
            Step::Reconnect(client, mode) => {
                if self.is_connected(*client)
                    || !self.servers.iter().all(|server| server.has_session(*client))
                {
                    return Vec::new();
                }
                self.connect(*client, *mode, TIMEOUT_MS)
            }
            Step::OpenAndClose(timeout) => {
                let client = self.one_step_client();
                let mut exchanges = self.connect(client, ReconnectMode::Correct, *timeout);
                exchanges.extend(self.burst(client, &[close_session()]));
                exchanges
            }
            Step::Unauthenticated(request) => {
                let client = self.one_step_client();
                let mut exchanges = self.open_connection(client, ReconnectMode::Correct, TIMEOUT_MS);
                exchanges.extend(self.burst(client, std::slice::from_ref(request)));
                self.servers.iter_mut().for_each(|server| server.disconnect(client));
                exchanges.extend(self.burst(client, &[close_session()]));
                exchanges
            }
            Step::InvalidBytes { client, bytes } => {
                let mut exchanges = self.ensure_connected(*client);
                for server in &mut self.servers {
                    if let Some(socket) = &mut server.client(*client).connection {
                        let _broken = socket.write(bytes);
                    }
                }
                exchanges.extend(self.barrier(None));
                exchanges
            }
        }
    }

    /// Returns the client for connections that last only one step. It is the last one.
    fn one_step_client(&self) -> usize {
        self.watches.len() - 1
    }

    fn is_connected(&self, client: usize) -> bool {
        self.servers.iter().any(|server| server.is_connected(client))
    }

    /// Sends the requests and the barriers. Returns what all clients have received.
    fn burst(&mut self, client: usize, requests: &[Request]) -> Vec<Exchange> {
        let mut exchanges = self.ensure_connected(client);
        // After a request that may end the connection, send nothing until it is known whether it
        // did.
        let barrier = self.barrier_request();
        let is_unauthenticated_client = self.requires_auth && client == self.one_step_client();
        let may_end = is_unauthenticated_client || requests.iter().any(Request::may_disconnect);
        let barrier = (!may_end).then_some(&barrier);

        self.servers.iter_mut().for_each(|server| server.send(client, requests, barrier));
        let messages = self.servers.each_mut().map(|server| server.receive(client, requests, barrier));
        let mut exchange = Exchange::new(client, requests.to_vec(), messages);
        // The client may connect again in this step, before the comparison.
        exchange.zxid_at_connect = self.servers[1].zxid_at_connect(client);

        let client_past_barrier = barrier.is_some().then_some(client);
        let rest = self.barrier(client_past_barrier);
        for mut other in rest {
            if other.client == client {
                for (messages, more) in exchange.messages.iter_mut().zip(&mut other.messages) {
                    messages.append(more);
                }
            } else {
                exchanges.push(other);
            }
        }

        // The ephemeral znodes of a closed session are deleted in an unspecified order.
        if requests.iter().any(|request| request.op == opcode::CLOSE_SESSION) {
            exchanges
                .iter_mut()
                .flat_map(|exchange| &mut exchange.messages)
                .for_each(|messages| sort_events(messages));
            exchange.messages.iter_mut().for_each(|messages| sort_events(messages));
            for (server, messages) in self.servers.iter_mut().zip(&exchange.messages) {
                let is_refused = messages.iter().any(|message| message.is_reply_with_code(AUTH_REQUIRED));
                if !server.is_connected(client) && !is_refused {
                    server.forget_session(client);
                }
            }
        }

        exchanges.push(exchange);
        exchanges
    }

    /// Sends a barrier request for each client but one, and receives all events before its reply.
    fn barrier(&mut self, except: Option<usize>) -> Vec<Exchange> {
        let request = self.barrier_request();
        let others: Vec<usize> = (0..self.watches.len())
            .filter(|client| Some(*client) != except && self.is_connected(*client))
            .collect();

        for client in &others {
            self.servers.iter_mut().for_each(|server| server.send(*client, &[], Some(&request)));
        }
        let receive = |client: usize| {
            let messages = self.servers.each_mut().map(|server| server.receive(client, &[], Some(&request)));
            Exchange::new(client, Vec::new(), messages)
        };
        others.into_iter().map(receive).collect()
    }

    fn barrier_request(&self) -> Request {
        let is_single_member = !has_ensemble(&self.servers);
        let builder = RequestBuilder::default();
        // A single member sends events in order, so a ping suffices. Other members must apply the
        // change first, so use a sync.
        if is_single_member {
            Request { xid: Some(PING_XID), ..builder.request(opcode::PING) }
        } else {
            builder.string(Some("/")).request(opcode::SYNC)
        }
    }

    /// Connects a client if it has no connection, with a new session if the old one has ended.
    fn ensure_connected(&mut self, client: usize) -> Vec<Exchange> {
        let mut exchanges = Vec::new();
        for _ in 0..2 {
            if self.is_connected(client) {
                break;
            }
            exchanges.extend(self.connect(client, ReconnectMode::Correct, TIMEOUT_MS));
        }
        exchanges
    }

    /// Connects a client, which then authenticates if it must, and sends its watches.
    fn connect(&mut self, client: usize, mode: ReconnectMode, timeout_ms: i32) -> Vec<Exchange> {
        if self.is_connected(client) {
            return Vec::new();
        }

        let mut exchanges = self.open_connection(client, mode, timeout_ms);
        if self.is_connected(client) && self.requires_auth {
            // Send the credentials alone: Corral sends missed events before the reply to any other
            // request.
            let requests = vec![credentials()];
            self.servers.iter_mut().for_each(|server| server.send(client, &requests, None));
            let messages = self.servers.each_mut().map(|server| server.receive(client, &requests, None));
            exchanges.push(Exchange::new(client, requests, messages));
        }

        if self.is_connected(client)
            && let Some(request) = self.watches[client].set_watches_request()
        {
            exchanges.extend(self.burst(client, &[request]));
        }
        exchanges
    }

    /// Connects a client and reads the connect response.
    fn open_connection(&mut self, client: usize, mode: ReconnectMode, timeout_ms: i32) -> Vec<Exchange> {
        let has_session = self.servers[0].has_session(client);
        self.sessions += 1;
        let number = self.sessions;

        let messages =
            self.servers.each_mut().map(|server| vec![server.connect(client, mode, timeout_ms, number)]);

        if !has_session {
            self.watches[client] = ClientWatches::default();
        }
        if mode == ReconnectMode::Correct && has_session {
            for server in &mut self.servers {
                if !server.is_connected(client) {
                    server.forget_session(client);
                }
            }
        }

        vec![Exchange { connect: Some(mode), ..Exchange::new(client, Vec::new(), messages) }]
    }
}

fn close_session() -> Request {
    RequestBuilder::default().request(opcode::CLOSE_SESSION)
}

/// Returns the credentials that clients authenticate with.
fn credentials() -> Request {
    RequestBuilder::default()
        .int(0)
        .string(Some("digest"))
        .buffer(Some(super::values::DEFAULT_USER.as_bytes()))
        .request(opcode::AUTH)
}

/// Returns the number of clients in a sequence, including the one for single steps.
fn client_count(steps: &[Step]) -> usize {
    let clients = steps.iter().map(|step| match step {
        Step::Requests { client, .. }
        | Step::InvalidBytes { client, .. }
        | Step::SetWatches { client, .. } => *client,
        Step::Disconnect(client) | Step::Reconnect(client, _) => *client,
        Step::OpenAndClose(_) | Step::Unauthenticated(_) => 0,
    });
    clients.max().unwrap_or_default() + 2
}

/// Sorts adjacent events of the same transaction.
fn sort_events(messages: &mut [Message]) {
    let is_same_transaction = |a: &Message, b: &Message| {
        a.kind == MessageKind::Event && b.kind == MessageKind::Event && a.field("zxid") == b.field("zxid")
    };
    for group in messages.chunk_by_mut(is_same_transaction) {
        group.sort_by(|a, b| a.fields.cmp(&b.fields));
    }
}

fn has_ensemble(servers: &[ServerClients]) -> bool {
    servers.iter().any(|server| server.members() > 1)
}

/// Whether the reply depends on the list of members, which a single server does not have.
fn concerns_members(request: &Request) -> bool {
    let path = reset::CONFIG_ZNODE.as_bytes();
    request.op == proto::OpCode::Reconfig as i32 || request.body.windows(path.len()).any(|part| part == path)
}
