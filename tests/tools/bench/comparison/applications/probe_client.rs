//! Measures how long another client waits while a load runs.

use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use harness::Op;

use crate::client::Client;

/// Pause between a reply and the next request.
const PAUSE: Duration = Duration::from_millis(5);

/// A client that repeats one request until it is stopped or dropped.
#[derive(Debug)]
pub(super) struct ProbeClient {
    /// The thread ends when this is dropped.
    running: Sender<()>,
    thread: JoinHandle<Result<Duration>>,
}

impl ProbeClient {
    /// Opens a session and starts sending the request.
    pub(super) fn start(server: SocketAddr, request: Op) -> Result<Self> {
        let mut client = Client::open(server)?;

        let (running, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut longest = Duration::ZERO;
            loop {
                let sent_at = Instant::now();
                client.call(request.clone())?;
                longest = longest.max(sent_at.elapsed());
                if stopped.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    return client.close().map(|()| longest);
                }
            }
        });
        Ok(Self { running, thread })
    }

    /// Returns the longest time that a request has taken.
    pub(super) fn stop(self) -> Result<Duration> {
        drop(self.running);
        self.thread.join().map_err(|_| anyhow!("a probe client panicked"))?.context("a probe client failed")
    }
}
