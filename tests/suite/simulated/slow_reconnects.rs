//! Checks reconnects while each fsync takes longer than a client waits for its connect response.
//!
//! A reconnect *attaches* the session to the new connection through the log, which needs an fsync.
//! A client that had to wait for that would time out at every member, and lose its session. So a
//! member may send an *early response* before the attach is committed. These tests check that
//! clients get back in this way, and that an early response promises nothing false.
//!
//! Each test is a scenario for one client that has just lost its connection: see `run`. A scenario
//! returns `Err` with the promise that was broken. In a *stall*, no disk finishes an fsync.

use std::sync::Arc;
use std::time::Duration;

use consensus::simulation::{Bug, Configuration, Controls, SimContext, run_directed};
use harness::connection::ConnectionLost;
use harness::connection::{ConnectRequest, PING_XID, Reply};
use harness::{ConnectResponse, Op, Packet};
use tokio::time::{Instant, sleep};

use crate::members::ClientConnection;
use crate::workload::SessionWorkload;

const TIMEOUT: Duration = Duration::from_secs(3);
const FSYNC_MILLIS: u64 = 700;

/// The connect timeout of a client that knows five servers: a fifth of its session timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(600);

/// The client gets an early response that equals its first one, and no second response when the
/// attach commits.
#[test]
fn client_returns_although_an_fsync_outlasts_its_connect_timeout() {
    check(async |client| {
        let (mut connection, response) = client.reconnect(&client.request()).await.ok_or("no response")?;
        if response != client.opened {
            return Err("the response differs from the first one");
        }
        // A second connect response would not decode as a reply.
        let until = Instant::now() + TIMEOUT * 2 / 3;
        connection.send(&Op::ping(), until).await.or(Err("connection lost"))?;
        next_is_ping(&mut connection).await?.then_some(()).ok_or("the ping has no reply")
    });
}

/// The attach of an abandoned attempt commits before the second attempt begins. That attempt must
/// succeed, and its write must be answered.
#[test]
fn client_returns_although_its_attach_is_committed_between_two_attempts() {
    check(async |client| {
        let mut connection = client.second_attempt_at(1_000).await.ok_or("no early response")?;
        let write = Op::set_data("/", b"", -1);
        connection.send(&write, Instant::now() + TIMEOUT).await.or(Err("connection lost"))?;
        if next_is_ping(&mut connection).await? { Err("the write has no reply") } else { Ok(()) }
    });
}

/// All disks hang for longer than the session timeout. A client that keeps reconnecting must keep
/// its session.
#[test]
fn session_outlives_one_stall_of_all_disks() {
    check(async |client| {
        // The client's write gets no reply, so it reconnects after each read timeout.
        client.controls.set_disks_stalled(true);
        for member in 1..=3 {
            client.connect(member, &client.request()).await.ok_or("no response during the stall")?;
            client.controls.set_disks_stalled(member < 3);
            sleep(TIMEOUT * 2 / 3).await;
        }
        client.session_end().map_or(Ok(()), |_| Err("the session has expired"))
    });
}

/// The client reconnects while all disks hang. Its pings must be answered, while its read waits for
/// the attach.
#[test]
fn client_that_returns_during_a_stall_stays_connected() {
    check(async |client| stays_connected_during_a_stall(client, Duration::from_secs(4)).await);
}

/// Such a connection must survive a stall that is shorter than `syncLimit` (30 s), but not a longer
/// one.
#[test]
fn client_that_returns_during_a_stall_waits_as_long_as_the_members_do() {
    let violation = |seconds| {
        let stall = Duration::from_secs(seconds);
        let scenario = async move |client: &Client| stays_connected_during_a_stall(client, stall).await;
        run(0, None, Configuration::LongSyncLimit, scenario)
    };

    assert_eq!(violation(25), None);
    assert!(violation(35).is_some(), "the connection outlasts syncLimit");
}

async fn stays_connected_during_a_stall(client: &Client, stall: Duration) -> Result<(), &'static str> {
    let stall_end = Instant::now() + stall;
    let until = stall_end + TIMEOUT;
    let mut connection = client.connect_during_stall().await?;
    connection.send(&Op::get_data("/", false), until).await.or(Err("connection lost"))?;

    while Instant::now() < stall_end {
        sleep(TIMEOUT / 3).await;
        connection.send(&Op::ping(), until).await.or(Err("connection lost"))?;
        next_is_ping(&mut connection).await?.then_some(()).ok_or("a read has overtaken the attach")?;
    }

    client.repair_disks();
    if next_is_ping(&mut connection).await? { Err("a ping has two replies") } else { Ok(()) }
}

/// The client has used up two thirds of its timeout when the disks hang. It must still get a
/// response in time.
#[test]
fn client_that_was_silent_before_a_stall_returns_within_its_timeout() {
    check(async |client| {
        sleep(TIMEOUT * 2 / 3).await;
        client.controls.set_disks_stalled(true);
        client.reconnect(&client.request()).await.map(drop).ok_or("no response")
    });
}

/// The same on a single server, where the first attempt must succeed.
#[test]
fn single_server_responds_at_once_during_a_stall() {
    let scenario = async |client: &Client| {
        sleep(TIMEOUT * 2 / 3).await;
        client.controls.set_disks_stalled(true);
        client.attempt_at(0).await.map(drop).ok_or("no response")
    };
    assert_eq!(run(0, None, Configuration::Single, scenario), None);
}

/// The leader sends an early response and dies before any other member has received the attach. The
/// session must live for as long as the client trusts that response.
async fn renewal_outlives_its_leader(client: &Client) -> Result<(), &'static str> {
    let leader = client.controls.leader().ok_or("no leader")?;
    client.controls.set_fsync_time(1);
    sleep(client.sim.rng().millis(0..2_800)).await;

    client.controls.stall_entries(leader);
    let Some(_connection) = client.connect(leader, &client.request()).await else { return Ok(()) };
    client.controls.crash(leader);

    sleep(TIMEOUT * 2 / 3).await;
    client.session_end().map_or(Ok(()), |_| Err("the session ends while its client trusts it"))
}

/// Finds a seed on which the injected bug ends the session early. Without the bug, that seed and
/// others must pass.
#[test]
fn next_leader_honours_an_early_response() {
    let violation = |seed, bug| run(seed, bug, Configuration::Usual, renewal_outlives_its_leader);
    let revealing = (0..50).find(|seed| violation(*seed, Some(Bug::RenewalIgnoresSuccessor)).is_some());

    assert_eq!(violation(revealing.expect("the injected bug is found"), None), None);
    check(renewal_outlives_its_leader);
}

/// An attach that is older than a third of the timeout must not justify an early response.
#[test]
fn attach_proves_nothing_after_a_third_of_the_timeout() {
    check(async |client| match client.second_attempt_at(FSYNC_MILLIS + 1_100).await {
        Some(_) => Err("the session can expire before this client would leave a frozen member"),
        None => Ok(()),
    });
}

/// A follower applies an old attach late, after a partition. It must not take that attach for a
/// recent one, and send an early response because of it.
#[test]
fn member_that_has_lagged_does_not_take_an_old_attach_for_a_recent_one() {
    check(async |client| {
        let leader = client.controls.leader().ok_or("no leader")?;
        let follower = if leader == 1 { 2 } else { 1 };
        let request = client.request();

        client.controls.isolate(&[follower]);
        tokio::join!(client.connect(leader, &request), sleep(Duration::from_millis(1_500)));
        client.controls.isolate(&[]);
        sleep(client.sim.rng().millis(300..1_200)).await;

        match client.connect(follower, &request).await {
            Some(_) => Err("the attach was dated by its apply"),
            None => Ok(()),
        }
    });
}

/// The client reconnects around the time when its expiry is waiting for the disks. If it is
/// accepted, its session must last for another full timeout.
#[test]
fn client_is_not_told_that_its_session_lives_while_the_expiry_waits_for_the_disks() {
    check(async |client| {
        sleep(TIMEOUT + client.sim.rng().millis(0..1_200)).await;
        let asked_at = Instant::now();
        let is_accepted =
            client.reconnect(&client.request()).await.is_some_and(|(_, response)| response.session != 0);
        sleep(3 * TIMEOUT).await;
        let end = client.session_end().ok_or("the session never ends")?;
        if is_accepted && end < asked_at + TIMEOUT { Err("an accepted session has ended") } else { Ok(()) }
    });
}

/// While the owner of a session reconnects, other requests name that session with a wrong password
/// or a zxid that the ensemble has never reached. Neither may be accepted.
#[test]
fn attach_of_the_owner_admits_no_wrong_password_and_no_foreign_zxid() {
    check(async |client| {
        let own = client.request();
        let wrong_password = ConnectRequest { password: vec![0; 16], ..client.request() };
        let foreign_zxid = ConnectRequest::resume(&client.opened, 1 << 40);

        let (_, first, second) = tokio::join!(
            client.reconnect(&own),
            client.reconnect(&wrong_password),
            client.reconnect(&foreign_zxid)
        );

        let is_accepted = [first, second].into_iter().flatten().any(|(_, response)| response.session != 0);
        if is_accepted { Err("a wrong request was accepted") } else { Ok(()) }
    });
}

/// Two attempts overlap, and the attach of one overtakes the other. The connection with the early
/// response must then be closed instead of having its write served.
#[test]
fn write_after_an_early_response_is_dropped_if_another_attach_overtakes_it() {
    check(async |client| {
        // The member cannot tell the first attach from that of a later attempt.
        let (_, last) = tokio::join!(client.attempt_at(0), client.attempt_at(400));
        let (mut connection, _) = last.ok_or("no early response")?;
        let until = Instant::now() + TIMEOUT;
        connection.send(&Op::set_data("/", b"", -1), until).await.or(Err("connection lost"))?;
        if connection.receive(until).await.is_ok() { Err("the connection is served") } else { Ok(()) }
    });
}

/// If the attach never commits and the client sends nothing, the connection must close within the
/// session timeout.
#[test]
fn connection_closes_within_the_timeout_if_no_attach_follows_its_early_response() {
    check(async |client| {
        let until = Instant::now() + TIMEOUT;
        let mut connection = client.connect_during_stall().await?;
        if connection.receive(until).await.is_ok() { Err("the connection stays") } else { Ok(()) }
    });
}

/// Pings may overtake a write only right after an early response. Later replies must be in request
/// order again.
#[test]
fn only_the_first_pings_after_an_early_response_overtake_a_write() {
    check(async |client| {
        let (mut connection, _) = client.reconnect(&client.request()).await.ok_or("no response")?;
        let mut ping_overtakes = async || {
            for op in [Op::set_data("/", b"", -1), Op::ping()] {
                connection.send(&op, Instant::now() + TIMEOUT).await.or(Err("connection lost"))?;
            }
            let [first, second] =
                [next_is_ping(&mut connection).await?, next_is_ping(&mut connection).await?];
            if first == second { Err("not one reply for each request") } else { Ok(first) }
        };

        // The second ping overtakes if the first was answered before the attach.
        match [ping_overtakes().await?, ping_overtakes().await?, ping_overtakes().await?] {
            [true, _, false] => Ok(()),
            _ => Err("the replies have the wrong order"),
        }
    });
}

/// A client that sends no pings must receive nothing before the reply to its write, however slow
/// that is.
#[test]
fn client_without_pings_receives_only_the_reply_to_its_write() {
    check(async |client| {
        let (mut connection, _) = client.attempt_at(0).await.ok_or("no early response")?;
        let until = Instant::now() + TIMEOUT;
        connection.send(&Op::set_data("/", b"", -1), until).await.or(Err("connection lost"))?;

        // Together, the attach and the write take more than half of the timeout.
        let (first, ()) = tokio::join!(connection.receive(until), async {
            sleep(Duration::from_millis(300)).await;
            client.controls.set_fsync_time(1_600);
        });
        if matches!(first, Ok(Some(Packet::Reply(reply))) if reply.xid == 1) {
            Ok(())
        } else {
            Err("no reply")
        }
    });
}

/// Logins are answered while the disks hang, and their identities must be in effect afterwards.
#[test]
fn logins_are_answered_during_a_stall_and_count_after_it() {
    check(async |client| {
        let mut connection = client.connect_during_stall().await?;

        // The second login arrives after the first renewal of the session has run out.
        for (credentials, pause) in [(b"anna:secret", TIMEOUT / 2), (b"bert:secret", Duration::ZERO)] {
            call(&mut connection, &Op::auth("digest", credentials)).await?;
            sleep(pause).await;
        }

        client.repair_disks();
        let identities = call(&mut connection, &Op::who_am_i()).await?.identities();
        let has_both =
            ["digest:anna", "digest:bert"].iter().all(|id| identities.iter().any(|identity| identity == id));
        has_both.then_some(()).ok_or("an identity is missing")
    });
}

/// A reply to a login makes the client trust its session. So an isolated member, which cannot renew
/// the session, must not send one.
#[test]
fn login_during_a_stall_is_not_answered_by_a_member_that_is_cut_off() {
    check(async |client| {
        let mut connection = client.connect_during_stall().await?;
        client.controls.isolate(&[1]);
        sleep(TIMEOUT / 3).await;

        let answered = call(&mut connection, &Op::auth("digest", b"anna:secret")).await;
        if answered.is_ok() { Err("the client trusts a session that nobody has renewed") } else { Ok(()) }
    });
}

/// A list of watches is answered while the disks hang, with the zxid 0. The events that the client
/// has missed must follow once the attach commits.
#[test]
fn list_is_answered_during_a_stall_and_its_events_follow_the_attach() {
    check(async |client| {
        let mut connection = client.connect_during_stall().await?;

        let awaiting = |path| Op::set_watches(0, [&[], &[path], &[]]);
        for request in [awaiting("/never"), awaiting("/"), Op::ping()] {
            let reply = call(&mut connection, &request).await?;
            (reply.zxid == 0).then_some(()).ok_or("the reply promises events that are not sent")?;
        }

        client.repair_disks();
        match connection.receive(Instant::now() + TIMEOUT / 2).await {
            Ok(Some(Packet::Event { path, .. })) if path == "/" => {}
            _ => return Err("the missed event is lost"),
        }
        call(&mut connection, &Op::exists("/", false)).await.map(drop)
    });
}

/// A client waits for a write during a stall, and sends no pings. Its connection must survive one
/// session timeout, but not two.
#[test]
fn client_that_waits_without_pings_keeps_its_connection_for_one_timeout_of_a_stall() {
    let violation = |stall: Duration| {
        let scenario = async move |client: &Client| {
            let mut connection = client.connect_during_stall().await?;
            let until = Instant::now() + 3 * TIMEOUT;
            connection.send(&Op::set_data("/", b"", -1), until).await.or(Err("connection lost"))?;

            sleep(stall).await;
            client.repair_disks();
            connection.receive(until).await.ok().flatten().map(drop).ok_or("connection lost")
        };
        run(0, None, Configuration::LongSyncLimit, scenario)
    };

    assert_eq!(violation(TIMEOUT), None);
    assert!(violation(2 * TIMEOUT).is_some(), "a dead client would keep its session");
}

/// The same for a connection that was fully attached before the stall began.
#[test]
fn client_without_pings_receives_the_reply_to_a_write_that_outlasts_its_timeout() {
    let violation = |stall: Duration| {
        let scenario = async move |client: &Client| {
            client.controls.set_fsync_time(1);
            let (mut connection, _) = client.attempt_at(0).await.ok_or("no response")?;
            call(&mut connection, &Op::exists("/", false)).await?;

            client.controls.set_disks_stalled(true);
            let until = Instant::now() + 3 * TIMEOUT;
            connection.send(&Op::set_data("/", b"", -1), until).await.or(Err("connection lost"))?;
            sleep(stall).await;
            client.controls.set_disks_stalled(false);
            connection.receive(until).await.ok().flatten().map(drop).ok_or("connection lost")
        };
        run(0, None, Configuration::LongSyncLimit, scenario)
    };

    assert_eq!(violation(TIMEOUT * 5 / 4), None);
    assert!(violation(2 * TIMEOUT).is_some(), "a dead client would keep its connection");
}

/// Each fsync takes longer than the client's read timeout. The client must still get a read
/// answered within three attempts.
#[test]
fn client_is_served_again_although_each_fsync_outlasts_its_read_timeout() {
    let scenario = async |client: &Client| {
        // The attach of an abandoned attempt precedes that of the next one.
        client.controls.set_fsync_time(2_200);
        client.attempt_at(0).await.ok_or("no early response")?;

        for _ in 0..3 {
            let (mut connection, _) = client.attempt_at(0).await.ok_or("no early response")?;
            if read_with_pings(&mut connection).await.is_ok() {
                return Ok(());
            }
        }
        Err("the client reconnects for as long as the disks are slow")
    };
    for seed in 0..harness::size(3, 20) {
        assert_eq!(run(seed, None, Configuration::LongSyncLimit, scenario), None, "seed {seed}");
    }
}

/// Waits for the reply to a read as kazoo does: it disconnects if a ping is still unanswered when
/// the next one is due.
async fn read_with_pings(connection: &mut ClientConnection) -> Result<(), ConnectionLost> {
    connection.send(&Op::exists("/", false), Instant::now() + TIMEOUT).await?;
    let mut has_open_ping = false;
    loop {
        let until = Instant::now() + TIMEOUT / 3;
        match connection.receive(until).await? {
            Some(Packet::Reply(reply)) if reply.xid > 0 => return Ok(()),
            Some(_) => has_open_ping = false,
            None if has_open_ping => return Err(ConnectionLost),
            None => {
                connection.send(&Op::ping(), until + TIMEOUT).await?;
                has_open_ping = true;
            }
        }
    }
}

/// Sends a request, and waits for the next reply as long as a client does.
async fn call(connection: &mut ClientConnection, op: &Op) -> Result<Reply, &'static str> {
    let reply = connection.call(op, Instant::now() + TIMEOUT * 2 / 3).await;
    reply.ok().filter(|reply| reply.err == 0).ok_or("no reply within the read timeout")
}

/// Waits for a reply as long as a client does, and returns whether it is the reply to a ping.
async fn next_is_ping(connection: &mut ClientConnection) -> Result<bool, &'static str> {
    let reply = connection.receive_reply(Instant::now() + TIMEOUT * 2 / 3).await;
    reply.map(|reply| reply.xid == PING_XID).or(Err("no reply within the read timeout"))
}

/// Runs a scenario with several seeds, and asserts that it passes.
fn check(scenario: impl AsyncFn(&Client) -> Result<(), &'static str> + Copy + 'static) {
    for seed in 0..harness::size(3, 20) {
        assert_eq!(run(seed, None, Configuration::Usual, scenario), None, "seed {seed}");
    }
}

/// Runs a scenario for a client that has lost its connection just as the disks became slow. Returns
/// the violation, if any.
fn run(
    seed: u64,
    bug: Option<Bug>,
    configuration: Configuration,
    scenario: impl AsyncFn(&Client) -> Result<(), &'static str> + Copy + 'static,
) -> Option<String> {
    let workload = Arc::new(SessionWorkload::new(seed, false, false));
    let result = run_directed(seed, bug, false, configuration, workload.clone(), &|sim, controls| {
        let workload = workload.clone();
        Box::pin(async move {
            // Wait until the entries from the start of the ensemble are on disk.
            sleep(TIMEOUT).await;
            let request = ConnectRequest::new(TIMEOUT.as_millis().try_into().unwrap());
            let stream = workload.members.dial_with_buffer(1, 1 << 16).unwrap();
            let (_, opened) = ClientConnection::connect(stream, &request, TIMEOUT).await.unwrap();

            sleep(Duration::from_millis(100)).await;
            controls.set_fsync_time(FSYNC_MILLIS);
            let client = Client { sim, controls, workload, opened };
            if let Err(violation) = scenario(&client).await {
                client.sim.report_violation(violation);
            }
        })
    });
    result.violation
}

/// The client of a scenario, with the controls of the simulation.
struct Client {
    sim: SimContext,
    controls: Controls,
    workload: Arc<SessionWorkload>,
    /// The response that opened its session.
    opened: ConnectResponse,
}

impl Client {
    fn request(&self) -> ConnectRequest {
        ConnectRequest::resume(&self.opened, 0)
    }

    fn session_end(&self) -> Option<Instant> {
        self.workload.applied.session_end(self.opened.session)
    }

    /// Stalls all disks, and connects to member 1.
    async fn connect_during_stall(&self) -> Result<ClientConnection, &'static str> {
        self.controls.set_disks_stalled(true);
        Ok(self.attempt_at(0).await.ok_or("no early response")?.0)
    }

    /// Ends a stall, and makes the disks fast.
    fn repair_disks(&self) {
        self.controls.set_fsync_time(1);
        self.controls.set_disks_stalled(false);
    }

    /// Tries one member after another, and gives up after the session timeout, as Curator does.
    async fn reconnect(&self, request: &ConnectRequest) -> Option<(ClientConnection, ConnectResponse)> {
        let began = Instant::now();
        for member in (1..=self.sim.size()).cycle().take_while(|_| began.elapsed() < TIMEOUT) {
            if let Some(connected) = self.connect(member, request).await {
                return Some(connected);
            }
            sleep(self.sim.rng().millis(1..100)).await;
        }
        None
    }

    /// Connects to member 1 after this delay.
    async fn attempt_at(&self, millis: u64) -> Option<(ClientConnection, ConnectResponse)> {
        sleep(Duration::from_millis(millis)).await;
        self.connect(1, &self.request()).await
    }

    /// Makes one attempt at member 1 and abandons it. Tries member 2 this many milliseconds after
    /// the first attempt began.
    async fn second_attempt_at(&self, millis: u64) -> Option<ClientConnection> {
        tokio::join!(self.attempt_at(0), sleep(Duration::from_millis(millis)));
        Some(self.connect(2, &self.request()).await?.0)
    }

    async fn connect(
        &self,
        member: u64,
        request: &ConnectRequest,
    ) -> Option<(ClientConnection, ConnectResponse)> {
        let stream = self.workload.members.dial_with_buffer(member, 1 << 16)?;
        ClientConnection::connect(stream, request, CONNECT_TIMEOUT).await.ok()
    }
}
