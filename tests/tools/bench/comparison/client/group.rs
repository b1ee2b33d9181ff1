//! Drives thousands of sessions from one thread.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use harness::Op;
use harness::connection::Reply;
use harness::idle_sessions::take_all_file_descriptors;

use super::Client;

/// Sessions that connect or send at the same time. ZooKeeper's listen backlog holds no more.
const CONCURRENT_SESSIONS: usize = 50;

/// Open files that this process needs besides the connections of a group.
const OTHER_FILES: usize = 100;

/// Sessions that are spread evenly over the members.
#[derive(Debug)]
pub(crate) struct ClientGroup {
    pub(crate) clients: Vec<Client>,
}

impl ClientGroup {
    /// Opens this many sessions.
    pub(crate) fn open(servers: &[SocketAddr], sessions: usize) -> Result<Self> {
        let limit = take_all_file_descriptors();
        let needed = (sessions + OTHER_FILES) as u64;
        ensure!(limit >= needed, "the hard limit for open files is {limit}; raise it to {needed}");

        let mut clients = Vec::with_capacity(sessions);
        for first in (0..sessions).step_by(CONCURRENT_SESSIONS) {
            for number in first..sessions.min(first + CONCURRENT_SESSIONS) {
                clients.push(Client::request_session(servers[number % servers.len()])?);
            }
            clients[first..].iter_mut().try_for_each(Client::wait_for_session)?;
        }
        Ok(Self { clients })
    }

    /// Sends `requests(index)` on each session. Returns the last reply of each.
    pub(crate) fn call_each<R>(&mut self, requests: impl Fn(usize) -> R) -> Result<Vec<Reply>>
    where
        R: IntoIterator<Item = Op>,
    {
        let mut replies = Vec::with_capacity(self.clients.len());
        for batch in self.clients.chunks_mut(CONCURRENT_SESSIONS) {
            for (offset, client) in batch.iter_mut().enumerate() {
                client.send(requests(replies.len() + offset))?;
            }
            for client in batch {
                replies.push(client.wait_for_replies()?);
            }
        }
        Ok(replies)
    }

    /// Closes all sessions at the same time.
    pub(crate) fn close(mut self) -> Result<()> {
        for client in &mut self.clients {
            client.send([Op::close_session()])?;
        }
        for mut client in self.clients {
            client.wait_for_replies().context("close the sessions")?;
        }
        Ok(())
    }
}
