//! Opens sessions at the measured servers, with TLS and a login if they need those.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use proto::Op;
use rustix::io::Errno;
use rustls::ClientConnection;

use crate::connection::{Connection, REPLY_TIMEOUT};
use crate::stream::Stream;

/// Sends a request, and returns the body of its reply or its error code.
pub type Call<'a> = &'a mut dyn FnMut(&Op) -> io::Result<Result<Bytes, i32>>;

type Handshake = dyn Fn(&str, &mut TcpStream) -> io::Result<ClientConnection> + Sync;
type Login = dyn Fn(&str, Call<'_>) -> io::Result<()> + Sync;

/// The servers that share the connections of a load. There is at least one.
pub struct Servers {
    /// Each as `host:port`, and resolved.
    addresses: Vec<(String, SocketAddr)>,
    handshake: Option<Box<Handshake>>,
    login: Option<Box<Login>>,
}

impl Servers {
    /// Resolves these client addresses, each of which is `host:port`.
    ///
    /// # Errors
    /// If there is none, or a host is unknown.
    pub fn resolve(names: impl IntoIterator<Item = String>) -> Result<Self> {
        let mut addresses = Vec::new();
        for name in names {
            let address = name.to_socket_addrs().with_context(|| format!("resolve {name}"))?.next();
            let address = address.with_context(|| format!("{name} has no address"))?;
            addresses.push((name, address));
        }

        ensure!(!addresses.is_empty(), "no server address given");
        Ok(Self { addresses, handshake: None, login: None })
    }

    /// Uses TLS. `handshake` gets the name of the server and a blocking socket.
    #[must_use]
    pub fn with_tls(
        self,
        handshake: impl Fn(&str, &mut TcpStream) -> io::Result<ClientConnection> + Sync + 'static,
    ) -> Self {
        Self { handshake: Some(Box::new(handshake)), ..self }
    }

    /// Authenticates each session. `login` gets the name of the server.
    #[must_use]
    pub fn with_login(self, login: impl Fn(&str, Call<'_>) -> io::Result<()> + Sync + 'static) -> Self {
        Self { login: Some(Box::new(login)), ..self }
    }

    /// Returns each server as `host:port`.
    pub(crate) fn names(&self) -> Vec<&str> {
        self.addresses.iter().map(|(name, _)| name.as_str()).collect()
    }

    /// Opens a session at the first server that accepts one.
    pub(crate) fn open_any(&self) -> io::Result<Connection> {
        let others = 1..self.addresses.len() as u32;
        others.fold(self.open(0), |opened, number| opened.or_else(|_| self.open(number)))
    }

    /// Opens a session at the server with this number, which wraps around. The socket is in
    /// blocking mode. An error names the server.
    pub(crate) fn open(&self, number: u32) -> io::Result<Connection> {
        let (name, address) = &self.addresses[number as usize % self.addresses.len()];
        self.open_at(name, *address).map_err(|error| {
            let cause = match error.kind() {
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                    "the server closed the connection. It may have no leader, or allow fewer connections \
                     from one host (maxClientCnxns)"
                        .to_owned()
                }
                _ if Errno::from_io_error(&error) == Some(Errno::MFILE) => {
                    "this program may open no more files. Raise `ulimit -n`, or use fewer connections"
                        .to_owned()
                }
                _ => error.to_string(),
            };
            io::Error::new(error.kind(), format!("open a session at {name}: {cause}"))
        })
    }

    fn open_at(&self, name: &str, address: SocketAddr) -> io::Result<Connection> {
        let mut socket = TcpStream::connect_timeout(&address, REPLY_TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(REPLY_TIMEOUT))?;

        let tls = self.handshake.as_ref().map(|handshake| handshake(name, &mut socket)).transpose();
        let tls = tls.map_err(|error| io::Error::other(format!("TLS handshake failed: {error}")))?;

        let mut connection = Connection::new(Stream { socket, tls });
        connection.open_session()?;
        if let Some(login) = &self.login {
            login(name, &mut |request| connection.call(request))?;
        }
        Ok(connection)
    }
}
