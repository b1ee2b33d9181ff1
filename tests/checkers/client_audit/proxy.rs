//! Proxies client connections to one member, frame by frame, and can stall, delay or cut them.
//!
//! Like HAProxy or Envoy, the proxy forwards a half-close separately in each direction, after all
//! the data that preceded it.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::{sleep, spawn};
use std::time::Duration;

use harness::relay::Direction;

/// How many frames in each direction count as the handshake: connect, login, the list of watches,
/// and the first frame after those.
const HANDSHAKE_FRAMES: usize = 4;

/// A proxy in front of one member.
#[derive(Debug)]
pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    shared: Arc<ProxyState>,
}

#[derive(Debug, Default)]
struct ProxyState {
    links: Mutex<Vec<Weak<Link>>>,
    is_closed: AtomicBool,
}

/// One connection. The arrays are indexed by the [`Direction`] in which a socket's data flows: 0 is
/// from the client, and 1 from the member.
#[derive(Debug)]
struct Link {
    sources: [TcpStream; 2],
    is_stalled: [AtomicBool; 2],
    is_cut: AtomicBool,
}

impl Proxy {
    /// Listens on a port of its own. Each connection pauses for one second at a random step of its
    /// handshake.
    pub(super) fn to(member: SocketAddr, seed: u64) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { address: listener.local_addr()?, shared: Arc::default() };
        let shared = proxy.shared.clone();
        let mut rng = fastrand::Rng::with_seed(seed);

        spawn(move || {
            for client in
                listener.incoming().map_while(Result::ok).take_while(|_| !shared.is_closed.load(SeqCst))
            {
                let Ok(member) = TcpStream::connect(member) else { continue };
                let link =
                    Link { sources: [client, member], is_stalled: Default::default(), is_cut: false.into() };
                let link = Arc::new(link);
                shared.links.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&link));

                let paused_direction = rng.usize(..2);
                let paused_frame = rng.usize(..HANDSHAKE_FRAMES);
                for direction in 0..2 {
                    let link = link.clone();
                    let frame = (paused_direction == direction).then_some(paused_frame);
                    spawn(move || link.pass(direction, frame).inspect_err(|_| link.cut()));
                }
            }
        });

        Ok(proxy)
    }

    /// Stops forwarding in this direction on all current connections. The data that is held back is
    /// lost when they close.
    pub(super) fn stall(&self, direction: Direction) {
        for link in self.links() {
            link.is_stalled[direction as usize].store(true, SeqCst);
        }
    }

    /// Closes the stalled connections.
    pub(super) fn cut_stalled(&self) {
        let is_stalled = |link: &&Arc<Link>| link.is_stalled.iter().any(|is_stalled| is_stalled.load(SeqCst));
        self.links().iter().filter(is_stalled).for_each(|link| link.cut());
    }

    fn links(&self) -> Vec<Arc<Link>> {
        let mut links = self.shared.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|link| link.strong_count() > 0);
        links.iter().filter_map(Weak::upgrade).collect()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, SeqCst);
        self.links().iter().for_each(|link| link.cut());
        // Wakes the accept loop.
        let _is_gone = TcpStream::connect(self.address);
    }
}

impl Link {
    /// Forwards the frames of one direction until it is closed. Pauses before frame number
    /// `paused`.
    fn pass(&self, direction: usize, paused: Option<usize>) -> io::Result<()> {
        let sink = &self.sources[1 - direction];
        sink.set_nodelay(true)?;
        let mut reader = BufReader::new(&self.sources[direction]);
        let mut writer = BufWriter::new(sink);

        for number in 0.. {
            let frame = read_frame(&mut reader);

            if Some(number) == paused {
                writer.flush()?;
                sleep(Duration::from_secs(1));
            }
            while self.is_stalled[direction].load(SeqCst) && !self.is_cut.load(SeqCst) {
                sleep(Duration::from_millis(20));
            }

            match frame {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                frame => writer.write_all(&frame?)?,
            }
            if reader.buffer().is_empty() {
                writer.flush()?;
            }
        }

        writer.flush()?;
        sink.shutdown(Shutdown::Write)
    }

    fn cut(&self) {
        for socket in &self.sources {
            let _is_closed = socket.shutdown(Shutdown::Both);
        }
        self.is_cut.store(true, SeqCst);
    }
}

/// Reads a frame, including its length prefix.
fn read_frame(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(4 + u32::from_be_bytes(length) as usize, 0);
    reader.read_exact(&mut frame[4..])?;
    Ok(frame)
}
