//! Checks reconnects while each fsync takes longer than a client waits for its connect response.

use std::sync::Arc;
use std::time::Duration;

use consensus::simulation::{Bug, Configuration, Controls, SimContext, run_directed};
use harness::connection::{ConnectRequest, Reply};
use harness::{ConnectResponse, Op, Packet};
use tokio::time::{Instant, sleep};

use crate::connection::{ClientConnection, ConnectionLost};
use crate::workload::SessionWorkload;

const TIMEOUT: Duration = Duration::from_secs(3);
const FSYNC_MILLIS: u64 = 700;

/// That of a client which knows five servers.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(600);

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

#[test]
fn client_returns_although_its_attach_is_committed_between_two_attempts() {
    check(async |client| {
        let mut connection = client.second_attempt_at(1_000).await.ok_or("no early response")?;
        let write = Op::set_data("/", b"", -1);
        connection.send(&write, Instant::now() + TIMEOUT).await.or(Err("connection lost"))?;
        if next_is_ping(&mut connection).await? { Err("the write has no reply") } else { Ok(()) }
    });
}

#[test]
fn session_outlives_one_stall_of_all_disks() {
    check(async |client| {
        // Its write has no reply, so it reconnects after each read timeout.
        client.controls.set_disks_stalled(true);
        for member in 1..=3 {
            client.connect(member, &client.request()).await.ok_or("no response during the stall")?;
            client.controls.set_disks_stalled(member < 3);
            sleep(TIMEOUT * 2 / 3).await;
        }
        client.workload.applied.session_end(client.opened.session).map_or(Ok(()), |_| Err("it has expired"))
    });
}

#[test]
fn client_that_returns_during_a_stall_stays_connected() {
    check(async |client| stays_connected_during_a_stall(client, Duration::from_secs(4)).await);
}

#[test]
fn client_that_returns_during_a_stall_waits_as_long_as_the_members_do() {
    let violation = |seconds| {
        let stall = Duration::from_secs(seconds);
        let story = async move |client: &Client| stays_connected_during_a_stall(client, stall).await;
        run(0, None, Configuration::Patient, story)
    };

    assert_eq!(violation(25), None);
    assert!(violation(35).is_some(), "the connection outlasts syncLimit");
}

async fn stays_connected_during_a_stall(client: &Client, stall: Duration) -> Result<(), &'static str> {
    let stall_end = Instant::now() + stall;
    let until = stall_end + TIMEOUT;
    client.controls.set_disks_stalled(true);
    let (mut connection, _) = client.attempt_at(0).await.ok_or("no early response")?;
    connection.send(&Op::get_data("/", false), until).await.or(Err("connection lost"))?;

    while Instant::now() < stall_end {
        sleep(TIMEOUT / 3).await;
        connection.send(&Op::ping(), until).await.or(Err("connection lost"))?;
        next_is_ping(&mut connection).await?.then_some(()).ok_or("a read has overtaken the attach")?;
    }

    client.controls.set_fsync_time(1);
    client.controls.set_disks_stalled(false);
    if next_is_ping(&mut connection).await? { Err("a ping has two replies") } else { Ok(()) }
}

#[test]
fn client_that_was_silent_before_a_stall_returns_within_its_timeout() {
    check(async |client| {
        sleep(TIMEOUT * 2 / 3).await;
        client.controls.set_disks_stalled(true);
        client.reconnect(&client.request()).await.map(drop).ok_or("no response")
    });
}

#[test]
fn single_server_responds_at_once_during_a_stall() {
    let story = async |client: &Client| {
        sleep(TIMEOUT * 2 / 3).await;
        client.controls.set_disks_stalled(true);
        client.attempt_at(0).await.map(drop).ok_or("no response")
    };
    assert_eq!(run(0, None, Configuration::Single, story), None);
}

/// The leader responds and dies, and no other member has received the attach.
async fn renewal_outlives_its_leader(client: &Client) -> Result<(), &'static str> {
    let leader = client.controls.leader().ok_or("no leader")?;
    client.controls.set_fsync_time(1);
    sleep(client.sim.rng().millis(0..2_800)).await;

    client.controls.stall_entries(leader);
    let Some(_connection) = client.connect(leader, &client.request()).await else { return Ok(()) };
    client.controls.crash(leader);

    sleep(TIMEOUT * 2 / 3).await;
    client
        .workload
        .applied
        .session_end(client.opened.session)
        .map_or(Ok(()), |_| Err("it ends while trusted"))
}

#[test]
fn next_leader_honours_an_early_response() {
    let violation = |seed, bug| run(seed, bug, Configuration::Usual, renewal_outlives_its_leader);
    let revealing = (0..50).find(|seed| violation(*seed, Some(Bug::RenewalIgnoresSuccessor)).is_some());

    assert_eq!(violation(revealing.expect("the injected bug is found"), None), None);
    check(renewal_outlives_its_leader);
}

#[test]
fn attach_proves_nothing_after_a_third_of_the_timeout() {
    check(async |client| match client.second_attempt_at(FSYNC_MILLIS + 1_100).await {
        Some(_) => Err("the session can expire before this client would leave a frozen member"),
        None => Ok(()),
    });
}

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

#[test]
fn client_is_not_told_that_its_session_lives_while_the_expiry_waits_for_the_disks() {
    check(async |client| {
        sleep(TIMEOUT + client.sim.rng().millis(0..1_200)).await;
        let asked_at = Instant::now();
        let is_accepted = client.reconnect(&client.request()).await.is_some_and(|(_, it)| it.session != 0);
        sleep(3 * TIMEOUT).await;
        let end = client.workload.applied.session_end(client.opened.session).ok_or("it never ends")?;
        if is_accepted && end < asked_at + TIMEOUT { Err("an accepted session has ended") } else { Ok(()) }
    });
}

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
        let is_accepted = [first, second].into_iter().flatten().any(|(_, it)| it.session != 0);
        if is_accepted { Err("a wrong request was accepted") } else { Ok(()) }
    });
}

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

#[test]
fn connection_closes_within_the_timeout_if_no_attach_follows_its_early_response() {
    check(async |client| {
        let until = Instant::now() + TIMEOUT;
        client.controls.set_disks_stalled(true);
        let (mut connection, _) = client.attempt_at(0).await.ok_or("no early response")?;
        if connection.receive(until).await.is_ok() { Err("the connection stays") } else { Ok(()) }
    });
}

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

#[test]
fn logins_are_answered_during_a_stall_and_count_after_it() {
    check(async |client| {
        client.controls.set_disks_stalled(true);
        let (mut connection, _) = client.attempt_at(0).await.ok_or("no early response")?;

        // The second login comes when the first renewal has run out.
        for (credentials, pause) in [(b"anna:secret", TIMEOUT / 2), (b"bert:secret", Duration::ZERO)] {
            call(&mut connection, &Op::auth("digest", credentials)).await?;
            sleep(pause).await;
        }

        client.controls.set_fsync_time(1);
        client.controls.set_disks_stalled(false);
        let identities = call(&mut connection, &Op::who_am_i()).await?.identities();
        let has_both = ["digest:anna", "digest:bert"].iter().all(|id| identities.iter().any(|it| it == id));
        has_both.then_some(()).ok_or("an identity is missing")
    });
}

#[test]
fn login_during_a_stall_is_not_answered_by_a_member_that_is_cut_off() {
    check(async |client| {
        client.controls.set_disks_stalled(true);
        let (mut connection, _) = client.attempt_at(0).await.ok_or("no early response")?;
        client.controls.isolate(&[1]);
        sleep(TIMEOUT / 3).await;

        let answered = call(&mut connection, &Op::auth("digest", b"anna:secret")).await;
        if answered.is_ok() { Err("the client trusts a session that nobody has renewed") } else { Ok(()) }
    });
}

#[test]
fn list_is_answered_during_a_stall_and_its_events_follow_the_attach() {
    check(async |client| {
        client.controls.set_disks_stalled(true);
        let (mut connection, _) = client.attempt_at(0).await.ok_or("no early response")?;

        let awaiting = |path| Op::set_watches(0, [&[], &[path], &[]]);
        for request in [awaiting("/never"), awaiting("/"), Op::ping()] {
            let reply = call(&mut connection, &request).await?;
            (reply.zxid == 0).then_some(()).ok_or("the reply promises events that are not sent")?;
        }

        client.controls.set_fsync_time(1);
        client.controls.set_disks_stalled(false);
        match connection.receive(Instant::now() + TIMEOUT / 2).await {
            Ok(Some(Packet::Event { path, .. })) if path == "/" => {}
            _ => return Err("the missed event is lost"),
        }
        call(&mut connection, &Op::exists("/", false)).await.map(drop)
    });
}

#[test]
fn client_that_waits_without_pings_keeps_its_connection_for_one_timeout_of_a_stall() {
    let violation = |stall: Duration| {
        let story = async move |client: &Client| {
            client.controls.set_disks_stalled(true);
            let (mut connection, _) = client.attempt_at(0).await.ok_or("no early response")?;
            let until = Instant::now() + 3 * TIMEOUT;
            connection.send(&Op::set_data("/", b"", -1), until).await.or(Err("connection lost"))?;

            sleep(stall).await;
            client.controls.set_fsync_time(1);
            client.controls.set_disks_stalled(false);
            connection.receive(until).await.ok().flatten().map(drop).ok_or("connection lost")
        };
        run(0, None, Configuration::Patient, story)
    };

    assert_eq!(violation(TIMEOUT), None);
    assert!(violation(2 * TIMEOUT).is_some(), "a dead client would keep its session");
}

#[test]
fn client_without_pings_receives_the_reply_to_a_write_that_outlasts_its_timeout() {
    let violation = |stall: Duration| {
        let story = async move |client: &Client| {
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
        run(0, None, Configuration::Patient, story)
    };

    assert_eq!(violation(TIMEOUT * 5 / 4), None);
    assert!(violation(2 * TIMEOUT).is_some(), "a dead client would keep its connection");
}

#[test]
fn client_is_served_again_although_each_fsync_outlasts_its_read_timeout() {
    let story = async |client: &Client| {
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
        assert_eq!(run(seed, None, Configuration::Patient, story), None, "seed {seed}");
    }
}

/// Waits for the reply to a read as kazoo does, which leaves if a ping is unanswered at the next.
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
    let until = Instant::now() + TIMEOUT * 2 / 3;
    connection.send(op, until).await.or(Err("connection lost"))?;
    match connection.receive(until).await {
        Ok(Some(Packet::Reply(reply))) if reply.err == 0 => Ok(reply),
        _ => Err("no reply within the read timeout"),
    }
}

/// Waits for a reply as long as a client does, and returns whether it is that of a ping.
async fn next_is_ping(connection: &mut ClientConnection) -> Result<bool, &'static str> {
    match connection.receive(Instant::now() + TIMEOUT * 2 / 3).await {
        Ok(Some(Packet::Reply(reply))) => Ok(reply.xid == -2),
        _ => Err("no reply within the read timeout"),
    }
}

fn check(story: impl AsyncFn(&Client) -> Result<(), &'static str> + Copy + 'static) {
    for seed in 0..harness::size(3, 20) {
        assert_eq!(run(seed, None, Configuration::Usual, story), None, "seed {seed}");
    }
}

/// Runs the story of a client that has lost its connection just when the disks became slow. Returns
/// the violation.
fn run(
    seed: u64,
    bug: Option<Bug>,
    configuration: Configuration,
    story: impl AsyncFn(&Client) -> Result<(), &'static str> + Copy + 'static,
) -> Option<String> {
    let workload = Arc::new(SessionWorkload::new(seed, false, false));
    let result = run_directed(seed, bug, false, configuration, workload.clone(), &|sim, controls| {
        let workload = workload.clone();
        Box::pin(async move {
            // By then the disks have no entries of the start left.
            sleep(TIMEOUT).await;
            let request = ConnectRequest::new(TIMEOUT.as_millis().try_into().unwrap());
            let stream = workload.members.dial_with_buffer(1, 1 << 16).unwrap();
            let (_, opened) = ClientConnection::connect(stream, &request, TIMEOUT).await.unwrap();

            sleep(Duration::from_millis(100)).await;
            controls.set_fsync_time(FSYNC_MILLIS);
            let client = Client { sim, controls, workload, opened };
            if let Err(violation) = story(&client).await {
                client.sim.report_violation(violation);
            }
        })
    });
    result.violation
}

struct Client {
    sim: SimContext,
    controls: Controls,
    workload: Arc<SessionWorkload>,
    opened: ConnectResponse,
}

impl Client {
    fn request(&self) -> ConnectRequest {
        ConnectRequest::resume(&self.opened, 0)
    }

    /// Tries the members in turn, and gives up after the session timeout, as Curator does.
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

    async fn attempt_at(&self, millis: u64) -> Option<(ClientConnection, ConnectResponse)> {
        sleep(Duration::from_millis(millis)).await;
        self.connect(1, &self.request()).await
    }

    /// Gives up at one member, and tries another one at this time.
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
