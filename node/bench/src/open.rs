//! Opens the sessions of a load.
//!
//! Opening thousands of sessions can take longer than the session timeout, so those that are
//! already open send pings in the meantime.

use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::client::Client;
use crate::servers::Servers;

/// Interval between checks for clients whose ping is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Opens `count` sessions, `threads` at a time. Returns the clients in the order of their numbers.
pub(crate) fn clients(servers: &Servers, count: u32, threads: u32, seed: u64) -> io::Result<Vec<Client>> {
    // The channel holds at most `count` clients. An error drops the receiver, which ends all
    // threads.
    let (sender, opened) = mpsc::channel();
    let mut clients = std::thread::scope(|scope| {
        for (first, sender) in (0..).zip(std::iter::repeat_n(sender, threads as usize)) {
            scope.spawn(move || {
                for number in (first..count).step_by(threads as usize) {
                    let client =
                        servers.open(number).and_then(|connection| Client::new(number, connection, seed));
                    let has_failed = client.is_err();
                    if sender.send(client).is_err() || has_failed {
                        break;
                    }
                }
            });
        }
        collect_with_pings(opened, Instant::now)
    })?;

    clients.sort_by_key(Client::number);
    Ok(clients)
}

/// Collects the clients up to the first error, and keeps their sessions alive meanwhile.
fn collect_with_pings(
    opened: impl IntoIterator<Item = io::Result<Client>>,
    mut clock: impl FnMut() -> Instant,
) -> io::Result<Vec<Client>> {
    let mut clients = Vec::new();
    let mut checked_at = clock();
    for client in opened {
        clients.push(client?);

        let now = clock();
        if now >= checked_at + CHECK_INTERVAL {
            checked_at = now;
            for client in &mut clients {
                // Ignore errors: the load will detect the broken connection and report it.
                let _broken = client.send(now);
            }
        }
    }
    Ok(clients)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::{TcpListener, TcpStream};

    use bytes::BytesMut;
    use proto::{Op, Xid};

    use super::*;
    use crate::connection::{Connection, SESSION_TIMEOUT};
    use crate::stream::Stream;

    #[test]
    fn first_session_pings_while_others_open() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let opened = (0..3).map(|number| {
            let stream = Stream { socket: TcpStream::connect(address)?, tls: None };
            Client::new(number, Connection::new(stream), 0)
        });
        let mut now = Instant::now();
        let slow_clock = || {
            now += SESSION_TIMEOUT / 2;
            now
        };

        drop(collect_with_pings(opened, slow_clock).unwrap());

        let mut received = Vec::new();
        let mut ping = BytesMut::new();
        listener.accept().unwrap().0.read_to_end(&mut received).unwrap();
        Op::ping().put(&mut ping, Xid::PING.get());
        assert_eq!(received, ping.repeat(3));
    }
}
