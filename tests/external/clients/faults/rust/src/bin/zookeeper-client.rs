//! Creates znodes and sets watches with the crate `zookeeper-client`, while a test injects faults.
//!
//! `tests/suite/third_party/libraries/driver.rs` starts it, and describes the arguments, commands
//! and reports. It logs in with SASL.

use std::time::Duration;
use std::{env, fs};

use tokio::io::{AsyncBufReadExt, BufReader};
use zookeeper_client::{
    Acls, AddWatchMode, Client, CreateMode, Error, EventType, SaslOptions, SessionState, StateWatcher,
    WatchedEvent,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [servers, timeout_ms] = &arguments[..] else {
        return Err("usage: zookeeper-client SERVERS TIMEOUT_MS".into());
    };
    let user = env::var("CLIENT_USER")?;
    let password = fs::read_to_string(env::var("CLIENT_PASSWORD_FILE")?)?;

    let client = Client::connector()
        .with_session_timeout(Duration::from_millis(timeout_ms.parse()?))
        .with_sasl(SaslOptions::digest_md5(user, password))
        .connect(servers)
        .await?;
    tokio::spawn(report_states(client.state_watcher()));

    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let (command, path) = line.split_once(' ').ok_or("a command needs a path")?;
        if command == "create" {
            tokio::spawn(create(client.clone(), path.to_owned()));
        } else {
            watch(&client, command, path).await?;
            println!("watching {path}");
        }
    }
    Ok(())
}

async fn report_states(mut states: StateWatcher) {
    let mut state = states.state();
    while !state.is_terminated() {
        if state == SessionState::SyncConnected {
            println!("connected");
        }
        state = states.changed().await;
    }
    println!("failed session: {state}");
}

async fn create(client: Client, path: String) {
    let options = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
    match client.create(&path, b"", &options).await {
        // The crate returns only the sequence number, after it has checked the rest of the name.
        Ok((_, sequence)) => println!("created {path} {path}{sequence}"),
        // `Custom` is a socket error or a read timeout.
        Err(Error::ConnectionLoss | Error::Custom(_)) => println!("lost {path}"),
        Err(error) => println!("failed {path}: {error}"),
    }
}

async fn watch(client: &Client, command: &str, path: &str) -> Result<(), Error> {
    let watcher = match command {
        "watch-data" => client.get_and_watch_data(path).await?.2,
        "watch-exists" => client.check_and_watch_stat(path).await?.1,
        "watch-children" => client.list_and_watch_children(path).await?.1,
        "watch-tree" => return watch_tree(client, path).await,
        _ => panic!("unknown command `{command}`"),
    };
    tokio::spawn(async { report_event(&watcher.changed().await) });
    Ok(())
}

async fn watch_tree(client: &Client, path: &str) -> Result<(), Error> {
    let mut watcher = client.watch(path, AddWatchMode::PersistentRecursive).await?;
    tokio::spawn(async move {
        loop {
            let event = watcher.changed().await;
            if event.session_state.is_terminated() {
                return;
            }
            report_event(&event);
        }
    });
    Ok(())
}

fn report_event(event: &WatchedEvent) {
    let name = match event.event_type {
        EventType::NodeCreated => "created",
        EventType::NodeDeleted => "deleted",
        EventType::NodeDataChanged => "changed",
        EventType::NodeChildrenChanged => "children",
        EventType::Session => return,
    };
    println!("event {name} {}", event.path);
}
