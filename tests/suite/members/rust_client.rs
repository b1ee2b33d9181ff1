//! Tests the Rust client `zookeeper-client` while members fail.

use std::time::Duration;

use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op, Session, wait};
use zookeeper_client as zk;

use harness::random_changes::{ROOT, RandomChanges};

const ANYONE: zk::Acls<'static> = zk::Acls::anyone_all();

async fn connect(ensemble: &Ensemble) -> zk::Client {
    let connector = zk::Client::connector().with_session_timeout(Duration::from_secs(20));
    connector.connect(&ensemble.connect_string()).await.expect("connect to the ensemble")
}

/// Repeats an idempotent call until the connection does not break.
async fn retry<T>(mut call: impl AsyncFnMut() -> Result<T, zk::Error>) -> Result<T, zk::Error> {
    let end = std::time::Instant::now() + wait::TIMEOUT;
    loop {
        match call().await {
            Err(zk::Error::ConnectionLoss) if std::time::Instant::now() < end => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            result => return result,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_client_supports_all_operations() {
    let ensemble = Ensemble::start_three();
    let client = connect(&ensemble).await;
    let other = connect(&ensemble).await;
    let persistent = zk::CreateMode::Persistent.with_acls(ANYONE);

    let (_, created) = other.check_and_watch_stat("/jobs").await.unwrap();
    let mut events = other.watch("/jobs", zk::AddWatchMode::PersistentRecursive).await.unwrap();
    let (stat, _) = client.create("/jobs", b"1", &persistent).await.unwrap();
    let event = created.changed().await;
    assert_eq!((event.event_type, event.path.as_str()), (zk::EventType::NodeCreated, "/jobs"));
    assert_eq!(client.get_data("/jobs").await.unwrap(), (b"1".to_vec(), stat));
    assert_eq!(client.create("/jobs", b"", &persistent).await.unwrap_err(), zk::Error::NodeExists);
    assert_eq!(client.set_data("/jobs", b"2", Some(5)).await.unwrap_err(), zk::Error::BadVersion);
    assert_eq!(client.set_data("/jobs", b"2", Some(0)).await.unwrap().version, 1);

    let sequential = zk::CreateMode::PersistentSequential.with_acls(ANYONE);
    for expected in 0..3 {
        let (_, sequence) = client.create("/jobs/n-", b"", &sequential).await.unwrap();
        assert_eq!(sequence.into_i64(), expected);
    }

    other.sync("/").await.unwrap();
    let mut children = other.list_children("/jobs").await.unwrap();
    children.sort();
    assert_eq!(children, ["n-0000000000", "n-0000000001", "n-0000000002"]);

    let mut multi = client.new_multi_writer();
    multi.add_check_version("/jobs", 1).unwrap();
    multi.add_create("/jobs/multi", b"", &persistent).unwrap();
    multi.add_delete("/jobs/n-0000000000", None).unwrap();
    assert_eq!(multi.commit().await.unwrap().len(), 3);

    let mut failing = client.new_multi_writer();
    failing.add_create("/jobs/never", b"", &persistent).unwrap();
    failing.add_delete("/jobs/no-such", None).unwrap();
    assert!(failing.commit().await.is_err());
    assert_eq!(client.check_stat("/jobs/never").await.unwrap(), None);

    let mut reader = client.new_multi_reader();
    reader.add_get_data("/jobs").unwrap();
    reader.add_get_children("/jobs").unwrap();
    assert_eq!(reader.commit().await.unwrap().len(), 2);
    assert_eq!(client.count_descendants_number("/jobs").await.unwrap(), 3);

    let expected = [
        (zk::EventType::NodeCreated, "/jobs"),
        (zk::EventType::NodeDataChanged, "/jobs"),
        (zk::EventType::NodeCreated, "/jobs/n-0000000000"),
        (zk::EventType::NodeCreated, "/jobs/n-0000000001"),
        (zk::EventType::NodeCreated, "/jobs/n-0000000002"),
        (zk::EventType::NodeCreated, "/jobs/multi"),
        (zk::EventType::NodeDeleted, "/jobs/n-0000000000"),
    ];
    for (kind, path) in expected {
        let event = events.changed().await;
        assert_eq!((event.event_type, event.path.as_str()), (kind, path));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_client_keeps_session_ephemerals_and_lock_through_leader_crashes() {
    let mut ensemble = Ensemble::start_three();
    let client = connect(&ensemble).await;
    let rival = connect(&ensemble).await;
    let session = client.session_id();

    let persistent = zk::CreateMode::Persistent.with_acls(ANYONE);
    let ephemeral = zk::CreateMode::Ephemeral.with_acls(ANYONE);
    client.create("/locks", b"", &persistent).await.unwrap();
    client.create("/mine", b"", &ephemeral).await.unwrap();

    let prefix = || zk::LockPrefix::new_curator("/locks", "lock-").unwrap();
    let held = client.lock(prefix(), b"first", ANYONE).await.unwrap();
    let waiting = tokio::spawn({
        let rival = rival.clone();
        async move { rival.lock(prefix(), b"second", ANYONE).await.map(zk::LockClient::into_owned) }
    });
    wait_for_contenders(&client, 2).await;

    for _ in 0..2 {
        let leader = ensemble.wait_for_leader();
        ensemble.kill(leader);

        // This also shows that writes continue. No other client uses this path.
        let deadline = std::time::Instant::now() + wait::TIMEOUT;
        let stat = loop {
            match retry(async || client.set_data("/mine", b"x", None).await).await {
                Ok(stat) => break stat,
                Err(error) => assert!(std::time::Instant::now() < deadline, "{error}"),
            }
        };
        assert_eq!(zk::SessionId(stat.ephemeral_owner), session);
        assert_eq!(client.session_id(), session);

        ensemble.start_and_wait(leader);
    }

    assert!(!waiting.is_finished(), "two clients hold one lock");
    drop(held);
    let second = waiting.await.unwrap().unwrap();
    let (data, _) = retry(async || rival.get_data(second.lock_path()).await).await.unwrap();
    assert_eq!(data, b"second");
}

async fn wait_for_contenders(client: &zk::Client, count: usize) {
    let end = std::time::Instant::now() + wait::TIMEOUT;
    while client.list_children("/locks").await.unwrap().len() < count {
        assert!(std::time::Instant::now() < end, "timed out waiting for {count} contenders for the lock");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_client_receives_every_event_while_members_crash() {
    let mut ensemble = Ensemble::start_three();
    let mut changes = RandomChanges::prepare(&ensemble.addresses());
    let client = connect(&ensemble).await;
    let session = client.session_id();
    let mut events = client.watch(ROOT, zk::AddWatchMode::PersistentRecursive).await.unwrap();

    let received = tokio::spawn(async move {
        let mut received = Vec::new();
        // A write to the root marks the end of the changes.
        loop {
            let event = events.changed().await;
            let kind = match event.event_type {
                zk::EventType::NodeDataChanged if event.path == ROOT => return received,
                zk::EventType::Session => {
                    assert!(!event.session_state.is_terminated(), "the session was lost");
                    continue;
                }
                kind => kind as i32,
            };
            received.push((event.zxid, kind, event.path));
        }
    });

    let mut writer = Session::open(&ensemble.addresses(), 20_000).unwrap();
    let write = |writer: &mut Session, op: Op| assert_eq!(writer.call_until_answered(&op).unwrap().err, 0);
    write(&mut writer, Op::create("/once", b"", PERSISTENT));
    client.sync("/once").await.unwrap();

    // Crash each member once, which includes the client's member and the leader.
    for member in ensemble.ids() {
        let path = format!("/once/{member}");
        let (_, created) = retry(async || client.check_and_watch_stat(&path).await).await.unwrap();
        let (.., changed) = retry(async || client.get_and_watch_data("/once").await).await.unwrap();
        let (_, children_changed) =
            retry(async || client.list_and_watch_children("/once").await).await.unwrap();

        changes.run_during(40, || ensemble.kill(member));
        // These two requests may be repeated after a lost reply. Either way the znode is created
        // and deleted at least once.
        let _created = writer.call_until_answered(&Op::create(&path, b"", PERSISTENT)).unwrap();
        let _deleted = writer.call_until_answered(&Op::delete(&path)).unwrap();
        write(&mut writer, Op::set_data("/once", b"", -1));

        for (watcher, kind, path) in [
            (created, zk::EventType::NodeCreated, path.as_str()),
            (changed, zk::EventType::NodeDataChanged, "/once"),
            (children_changed, zk::EventType::NodeChildrenChanged, "/once"),
        ] {
            let event = watcher.changed().await;
            assert_eq!(
                (event.event_type, event.path.as_str()),
                (kind, path),
                "after the crash of member {member}"
            );
        }

        ensemble.start_and_wait(member);
    }

    write(&mut writer, Op::set_data(ROOT, b"", -1));
    let received = received.await.unwrap();
    changes.check_events(|| received.clone());
    assert_eq!(client.session_id(), session);
}
