//! Byte streams between processes: TCP when real, simulated units otherwise, optionally inside TLS.
//!
//! What it leaves to others: frames, checksums, request ids, reconnecting. Invariants: TCP_NODELAY is always
//! on (a delayed small answer costs 40 ms); an accept loop survives a lack of file descriptors.
//!
//! On a simulated machine the host part of an address is a process name ("m1:7000"); one call of write is one
//! unit that is delivered, lost or repeated whole, so a (vectored) write should have whole frames.

mod congestion;
pub mod detached;
pub(crate) mod read_buffer;
pub(crate) mod simulated;
pub mod tls_records;

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};

use self::read_buffer::ReadBuffer;
use self::simulated::SimListener;
use crate::Platform;
use crate::local_socket::{self, LocalListener};
use crate::stagger::first_success;
use crate::traffic::Backlog;
use crate::world::Process;
use crate::world::network::SimStream;

/// The prefix of an address that names a socket file.
const UNIX: &str = "unix:";
/// Connections the kernel holds for a listener before it refuses.
const BACKLOG: u32 = 1024;
/// How long an accept loop waits for descriptors to become free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// How long an address may be silent before the next one of its name is tried too (RFC 8305).
pub const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// How long a peer may accept no data, in milliseconds. A merely slow client still accepts some.
const SILENCE_MS: libc::c_int = 120_000;
/// The kernel takes no more bytes for a connection while this many wait to be sent. Those in flight do not count.
const UNSENT_BYTES_MAX: libc::c_int = 512 << 10;
/// The type of the record with which a TLS client begins.
const TLS_HANDSHAKE: u8 = 22;
/// Bytes that are read at once below TLS.
const TLS_READ_BYTES: usize = 32 << 10;
/// Bytes that are read and written at once below the TLS between the processes of a cluster. It is a shard's part of a MiB, with
/// the heads of its frame and of TLS's records.
pub(crate) const MEMBER_TLS_BYTES: usize = 320 << 10;
/// Bytes in flight each way in a [`pair`].
const PAIR_CAPACITY: usize = 1 << 20;

/// Opens and accepts byte streams.
#[derive(Clone)]
pub struct Net {
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Real,
    Simulated(Rc<Process>),
}

/// Why a stream or a listener could not be had.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NetError {
    /// The address is unreachable: try later or elsewhere.
    #[error("cannot connect to {addr}")]
    Connect {
        /// The address that the caller wanted to connect to.
        addr: String,
        #[source]
        source: io::Error,
    },
    /// The address cannot be listened on: a mistake of configuration, or still in use.
    #[error("cannot listen on {addr}")]
    Listen {
        /// The address that the caller wanted to listen on.
        addr: String,
        #[source]
        source: io::Error,
    },
    /// The listener is broken: listen again or stop.
    #[error("cannot accept on {addr}")]
    Accept {
        /// Where it listens.
        addr: String,
        #[source]
        source: io::Error,
    },
}

/// Waits for streams from others.
pub struct Listener {
    kind: ListenerKind,
    local: String,
}

enum ListenerKind {
    /// One for each address that the name has.
    Tcp(Vec<TcpListener>),
    Local {
        listener: UnixListener,
        /// Removes the socket file when it is dropped.
        _file: LocalListener,
    },
    Simulated(SimListener),
}

/// A stream of bytes both ways. Dropping it closes both.
pub struct Stream {
    pub(crate) kind: StreamKind,
    pub(crate) peer: String,
    pub(crate) local: String,
}

pub(crate) enum StreamKind {
    Tcp(TcpStream),
    Local(UnixStream),
    Tls(Box<tokio_rustls::TlsStream<ReadBuffer>>),
    Memory(DuplexStream),
    Simulated(SimStream),
}

impl Net {
    pub(crate) fn real() -> Net {
        Net { kind: Kind::Real }
    }

    pub(crate) fn simulated(process: Rc<Process>) -> Net {
        Net { kind: Kind::Simulated(process) }
    }

    /// The IP addresses of "host:port". A simulated machine has none.
    pub async fn resolve(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        match &self.kind {
            Kind::Real => addresses_of(addr).await,
            Kind::Simulated(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Listens on `addr` ("host:port"; port 0 lets the system choose, see [`Listener::local_addr`]; or
    /// "unix:PATH", a socket file for programs of this machine).
    pub async fn listen(&self, addr: &str) -> Result<Listener, NetError> {
        match &self.kind {
            Kind::Real => {
                let failed = |source| NetError::Listen { addr: addr.to_owned(), source };
                if let Some(path) = addr.strip_prefix(UNIX) {
                    let file = local_socket::listen(Path::new(path)).map_err(failed)?;
                    let system = file.try_clone().map_err(failed)?;
                    system.set_nonblocking(true).map_err(failed)?;
                    let listener = UnixListener::from_std(system).map_err(failed)?;
                    return Ok(Listener {
                        kind: ListenerKind::Local { listener, _file: file },
                        local: addr.to_owned(),
                    });
                }
                let listeners = listen_on_all(addresses_of(addr).await.map_err(failed)?).map_err(failed)?;
                let local = listeners[0].local_addr().map_err(failed)?.to_string();
                Ok(Listener { kind: ListenerKind::Tcp(listeners), local })
            }
            Kind::Simulated(process) => {
                let (listener, local) = simulated::listen(process, addr).await?;
                Ok(Listener { kind: ListenerKind::Simulated(listener), local })
            }
        }
    }

    /// Listens on the socket file `path` for programs of this machine. A file that a dead process left behind is
    /// replaced. The listener is the system's own, because programs of one machine pass descriptors.
    ///
    /// # Errors `AddrInUse`: another process listens there, or the file is no socket. `Unsupported`: the machine is
    /// simulated.
    pub fn listen_local(&self, path: &Path) -> io::Result<LocalListener> {
        match &self.kind {
            Kind::Real => local_socket::listen(path),
            Kind::Simulated(_) => Err(io::Error::new(io::ErrorKind::Unsupported, "a simulated machine has no files")),
        }
    }

    /// Connects to `addr` ("host:port"), to the first address of its name that answers. Waits as long as the system
    /// does: put a timeout around it.
    pub async fn connect(&self, addr: &str) -> Result<Stream, NetError> {
        match &self.kind {
            Kind::Real => {
                let failed = |source| NetError::Connect { addr: addr.to_owned(), source };
                connect_any(addresses_of(addr).await.map_err(failed)?).await.map_err(failed)
            }
            Kind::Simulated(process) => Ok(simulated::connect(process, addr).await?.into_stream()),
        }
    }

    /// [`Net::connect`] for addresses from [`Net::resolve`].
    pub async fn connect_resolved(&self, addresses: Vec<SocketAddr>) -> io::Result<Stream> {
        match &self.kind {
            Kind::Real => connect_any(addresses).await,
            Kind::Simulated(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

impl Listener {
    /// The next stream. Waits through a lack of file descriptors or memory and through peers that gave up.
    pub async fn accept(&self) -> Result<Stream, NetError> {
        match &self.kind {
            ListenerKind::Simulated(listener) => std::future::poll_fn(|cx| listener.poll_accept(cx)).await,
            ListenerKind::Tcp(listeners) => loop {
                match accept_any(listeners).await {
                    // If the stream cannot be set up, the peer has already disconnected.
                    Ok((stream, _)) => match Stream::tcp(stream) {
                        Ok(stream) => return Ok(stream),
                        Err(_) => continue,
                    },
                    Err(failure) => self.survive(failure).await?,
                }
            },
            ListenerKind::Local { listener, .. } => loop {
                match listener.accept().await {
                    Ok((stream, _)) => {
                        let kind = StreamKind::Local(stream);
                        return Ok(Stream { kind, peer: "local".to_owned(), local: self.local.clone() });
                    }
                    Err(failure) => self.survive(failure).await?,
                }
            },
        }
    }

    /// Waits after a transient failure to accept, and returns any other failure. accept(2) also reports errors of the
    /// network or of one peer, so only an error of the listening socket itself ends a listener.
    async fn survive(&self, failure: io::Error) -> Result<(), NetError> {
        match failure.raw_os_error() {
            Some(libc::EBADF | libc::EFAULT | libc::EINVAL | libc::ENOTSOCK) => {
                Err(NetError::Accept { addr: self.local.clone(), source: failure })
            }
            // The peer gave up.
            Some(libc::ECONNABORTED | libc::EPROTO | libc::EINTR) => Ok(()),
            _ => {
                tracing::warn!(addr = self.local, "cannot accept for now: {failure}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                Ok(())
            }
        }
    }

    /// The address it listens on, with the port that was chosen.
    pub fn local_addr(&self) -> String {
        self.local.clone()
    }
}

impl Stream {
    fn tcp(stream: TcpStream) -> io::Result<Stream> {
        stream.set_nodelay(true)?;
        resend_soon(&stream);
        notice_silence(&stream);
        limit_unsent_bytes(&stream);
        let peer = stream.peer_addr()?.to_string();
        let local = stream.local_addr()?.to_string();
        Ok(Stream { kind: StreamKind::Tcp(stream), peer, local })
    }

    /// Wraps the stream in the read buffer over which TLS runs.
    pub(crate) fn buffered(self) -> ReadBuffer {
        ReadBuffer::new(self, TLS_READ_BYTES)
    }

    /// The same for a stream between two processes of a cluster.
    pub(crate) fn buffered_for_member(self) -> ReadBuffer {
        ReadBuffer::new(self, MEMBER_TLS_BYTES)
    }

    /// Lets the peer stop reading indefinitely while its machine still responds, as a paused video does. Otherwise a
    /// connection ends after two minutes without progress. Call it before the TLS handshake.
    pub fn allow_pauses(&self) {
        if let StreamKind::Tcp(stream) = &self.kind
            && let Err(error) = set_option(stream, libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, 0)
        {
            tracing::debug!(%error, "a peer that takes nothing is cut off");
        }
    }

    /// Waits for the peer's first byte, and says whether it begins a TLS handshake. The byte stays to be read.
    pub async fn begins_with_tls(&self) -> bool {
        let StreamKind::Tcp(stream) = &self.kind else { return false };
        let mut first = [0];
        stream.peek(&mut first).await.is_ok() && first[0] == TLS_HANDSHAKE
    }

    /// Below TLS it counts the bytes of the records. A stream inside one machine, other than TCP, has no backlog.
    pub fn backlog(&self) -> Backlog {
        match &self.kind {
            StreamKind::Tcp(stream) => Backlog::of_socket(stream),
            StreamKind::Tls(stream) => stream.get_ref().0.stream.backlog(),
            StreamKind::Simulated(stream) => stream.backlog(),
            StreamKind::Local(_) | StreamKind::Memory(_) => Backlog::default(),
        }
    }

    /// For a stream that sends much within one site; see [`congestion`].
    pub fn send_in_bulk(&self) {
        match &self.kind {
            StreamKind::Tcp(stream) => congestion::replace_bbr(stream),
            StreamKind::Tls(stream) => stream.get_ref().0.stream.send_in_bulk(),
            StreamKind::Simulated(_) | StreamKind::Local(_) | StreamKind::Memory(_) => {}
        }
    }

    /// Address of the other end.
    pub fn peer_addr(&self) -> String {
        self.peer.clone()
    }

    /// Address of this end.
    pub fn local_addr(&self) -> String {
        self.local.clone()
    }
}

/// Two ends of a stream inside this process, for tests and for parts that share a process.
pub fn pair(platform: &Platform) -> (Stream, Stream) {
    // An in-memory pair does not need the platform. The parameter exists so that another kind of pair could use it.
    let _ = platform;
    let (one, two) = tokio::io::duplex(PAIR_CAPACITY);
    let end = |kind| Stream { kind: StreamKind::Memory(kind), peer: "memory".to_owned(), local: "memory".to_owned() };
    (end(one), end(two))
}

/// Uses linear retransmission timeouts while little data is in flight. With exponential backoff, a few consecutive
/// losses stall a connection for seconds, longer than an election timeout (tcp(7), `tcp_thin_linear_timeouts`).
fn resend_soon(stream: &TcpStream) {
    if let Err(error) = set_option(stream, libc::IPPROTO_TCP, libc::TCP_THIN_LINEAR_TIMEOUTS, 1) {
        tracing::debug!(%error, "lost packets are sent again in growing steps");
    }
}

/// Closes a connection whose peer has vanished, which releases what it held, such as a volume. Idle connections are
/// probed by keepalives (tcp(7), `TCP_USER_TIMEOUT`).
fn notice_silence(stream: &TcpStream) {
    let set = || {
        set_option(stream, libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1)?;
        set_option(stream, libc::IPPROTO_TCP, libc::TCP_KEEPIDLE, 20)?;
        set_option(stream, libc::IPPROTO_TCP, libc::TCP_KEEPINTVL, 10)?;
        set_option(stream, libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, SILENCE_MS)
    };
    if let Err(error) = set() {
        tracing::debug!(%error, "a peer that is gone is noticed late");
    }
}

/// Keeps the replies that a peer does not read in this process, where they count against a budget. Otherwise the kernel holds
/// 4 MiB for each such connection, and the server works on until all of those are full (`tcp_notsent_lowat`).
fn limit_unsent_bytes(stream: &TcpStream) {
    if let Err(error) = set_option(stream, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, UNSENT_BYTES_MAX) {
        tracing::debug!(%error, "a peer that reads nothing can fill the whole send buffer");
    }
}

fn set_option(stream: &TcpStream, level: libc::c_int, name: libc::c_int, value: libc::c_int) -> io::Result<()> {
    // SAFETY: the descriptor is open while `stream` lives, and the option is read from `value` alone.
    let set = unsafe {
        libc::setsockopt(
            stream.as_raw_fd(),
            level,
            name,
            std::ptr::from_ref(&value).cast(),
            size_of_val(&value) as libc::socklen_t,
        )
    };
    if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// All addresses of "host:port", those of IPv4 first, since users copy the first one from the startup banner.
async fn addresses_of(addr: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(target) = addr.parse::<SocketAddr>() {
        return Ok(vec![target]);
    }
    let mut found: Vec<SocketAddr> = tokio::net::lookup_host(addr).await?.collect();
    found.sort_by_key(SocketAddr::is_ipv6);
    let mut seen = Vec::new();
    found.retain(|address| {
        !seen.contains(address) && {
            seen.push(*address);
            true
        }
    });
    if found.is_empty() { Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address")) } else { Ok(found) }
}

fn socket_for(target: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if target.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Takes the families in turn, since often all addresses of one are silent.
async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<Stream> {
    let (of_v4, of_v6): (Vec<_>, Vec<_>) = addresses.into_iter().partition(SocketAddr::is_ipv4);
    let in_turn = (0..of_v4.len().max(of_v6.len())).flat_map(|index| [of_v4.get(index), of_v6.get(index)]).flatten();
    let connected = first_success(in_turn.copied().map(connect_tcp), || tokio::time::sleep(NEXT_ADDRESS_AFTER)).await;
    Stream::tcp(connected.ok_or(io::ErrorKind::NotFound)??)
}

async fn connect_tcp(target: SocketAddr) -> io::Result<TcpStream> {
    socket_for(target)?.connect(target).await
}

/// Listens on every address, with one port. Addresses that this machine does not have (many lack IPv6) are left out as
/// long as one is there; one that is taken is an error.
fn listen_on_all(targets: Vec<SocketAddr>) -> io::Result<Vec<TcpListener>> {
    let mut listeners = Vec::<TcpListener>::new();
    let mut lacking = None;
    for mut target in targets {
        if let (0, Some(first)) = (target.port(), listeners.first()) {
            target.set_port(first.local_addr()?.port());
        }
        match listen_tcp(target) {
            Ok(listener) => listeners.push(listener),
            Err(error) => match error.raw_os_error() {
                Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT) => lacking = Some(error),
                _ => return Err(error),
            },
        }
    }
    match lacking {
        Some(error) if listeners.is_empty() => Err(error),
        _ => Ok(listeners),
    }
}

fn listen_tcp(target: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket_for(target)?;
    socket.set_reuseaddr(true)?;
    socket.bind(target)?;
    socket.listen(BACKLOG)
}

/// The next connection at any of the listeners.
async fn accept_any(listeners: &[TcpListener]) -> io::Result<(TcpStream, SocketAddr)> {
    std::future::poll_fn(|cx| {
        for listener in listeners {
            if let Poll::Ready(accepted) = listener.poll_accept(cx) {
                return Poll::Ready(accepted);
            }
        }
        Poll::Pending
    })
    .await
}

/// Calls the same method on every kind of stream.
macro_rules! inside {
    ($self:expr, $inner:ident => $call:expr, $simulated:ident => $otherwise:expr) => {
        match &mut $self.get_mut().kind {
            StreamKind::Tcp($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            StreamKind::Local($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            StreamKind::Tls($inner) => {
                let $inner = Pin::new($inner.as_mut());
                $call
            }
            StreamKind::Memory($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            StreamKind::Simulated($simulated) => $otherwise,
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_read(cx, out), simulated => simulated.poll_read(cx, out))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        inside!(self,
            stream => stream.poll_write(cx, bytes),
            simulated => simulated.poll_write(cx, &[IoSlice::new(bytes)]))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        inside!(self,
            stream => stream.poll_write_vectored(cx, parts),
            simulated => simulated.poll_write(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        match &self.kind {
            StreamKind::Tcp(stream) => stream.is_write_vectored(),
            StreamKind::Local(stream) => stream.is_write_vectored(),
            StreamKind::Tls(stream) => stream.is_write_vectored(),
            StreamKind::Memory(stream) => stream.is_write_vectored(),
            StreamKind::Simulated(_) => true,
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_flush(cx), _simulated => Poll::Ready(Ok(())))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        inside!(self, stream => stream.poll_shutdown(cx), simulated => simulated.poll_shutdown())
    }
}
