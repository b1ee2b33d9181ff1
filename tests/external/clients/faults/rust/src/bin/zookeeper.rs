//! Creates znodes and sets watches with the crate `zookeeper`, while a test injects faults.
//!
//! `tests/suite/third_party/libraries/driver.rs` starts it, and describes the arguments, commands
//! and reports.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, io, thread};

use zookeeper::{
    Acl, AddWatchMode, CreateMode, WatchedEvent, WatchedEventType, ZkError, ZkResult, ZkState, ZooKeeper,
};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [servers, timeout_ms] = &arguments[..] else {
        return Err("usage: zookeeper SERVERS TIMEOUT_MS".into());
    };
    let user = env::var("CLIENT_USER")?;
    let password = fs::read_to_string(env::var("CLIENT_PASSWORD_FILE")?)?;

    let timeout = Duration::from_millis(timeout_ms.parse()?);
    // The crate passes an event to this watcher if no watch is waiting for it.
    let client = Arc::new(ZooKeeper::connect(servers, timeout, |_: WatchedEvent| {})?);
    log_in(&client, &format!("{user}:{password}"))?;
    client.add_listener(report_state);
    report_state(ZkState::Connected);

    for line in io::stdin().lines() {
        let line = line?;
        let (command, path) = line.split_once(' ').ok_or("a command needs a path")?;
        if command == "create" {
            let client = client.clone();
            let path = path.to_owned();
            thread::spawn(move || create(&client, &path));
        } else {
            watch(&client, command, path)?;
            println!("watching {path}");
        }
    }
    Ok(())
}

/// Logs in with the `digest` scheme. The crate does not log in again after a reconnect.
fn log_in(client: &ZooKeeper, credentials: &str) -> ZkResult<()> {
    loop {
        match client.add_auth("digest", credentials.into()) {
            // The crate drops its queued requests when it tries the next member.
            Err(ZkError::ConnectionLoss) => thread::sleep(Duration::from_millis(20)),
            result => return result,
        }
    }
}

fn report_state(state: ZkState) {
    match state {
        ZkState::Connecting => {}
        ZkState::Connected => println!("connected"),
        _ => println!("failed session: {state:?}"),
    }
}

fn create(client: &ZooKeeper, path: &str) {
    match client.create(path, Vec::new(), Acl::open_unsafe().clone(), CreateMode::EphemeralSequential) {
        Ok(name) => println!("created {path} {name}"),
        Err(ZkError::ConnectionLoss) => println!("lost {path}"),
        Err(error) => println!("failed {path}: {error}"),
    }
}

fn watch(client: &ZooKeeper, command: &str, path: &str) -> ZkResult<()> {
    match command {
        "watch-data" => client.get_data_w(path, report_event).map(drop),
        "watch-exists" => client.exists_w(path, report_event).map(drop),
        "watch-children" => client.get_children_w(path, report_event).map(drop),
        "watch-tree" => client.add_watch(path, AddWatchMode::PersistentRecursive, report_event),
        _ => panic!("unknown command `{command}`"),
    }
}

fn report_event(event: WatchedEvent) {
    let name = match event.event_type {
        WatchedEventType::NodeCreated => "created",
        WatchedEventType::NodeDeleted => "deleted",
        WatchedEventType::NodeDataChanged => "changed",
        WatchedEventType::NodeChildrenChanged => "children",
        _ => return println!("failed watch: {event:?}"),
    };
    println!("event {name} {}", event.path.unwrap_or_default());
}
