//! Moves a listener to another reactor, or a connection with its TLS session if it has one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;

use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_rustls::TlsStream;

use super::read_buffer::ReadBuffer;
use super::{Listener, ListenerKind, Stream, StreamKind};
use crate::local_socket::LocalListener;
use crate::world::network::SimStream;

/// A connection on its way to another reactor.
pub struct DetachedStream {
    socket: Socket,
    peer: String,
    local: String,
}

enum Socket {
    Tcp(std::net::TcpStream),
    Local(std::os::unix::net::UnixStream),
    Tls(TlsSession, Box<Socket>),
    Simulated(ParkedStream),
}

thread_local! {
    /// The simulated streams that are on their way. All reactors of a simulation run on one thread.
    static PARKED: RefCell<BTreeMap<u64, SimStream>> = const { RefCell::new(BTreeMap::new()) };
}

/// The key of a stream in [`PARKED`].
struct ParkedStream(u64);

impl ParkedStream {
    fn new(stream: SimStream) -> ParkedStream {
        PARKED.with_borrow_mut(|parked| {
            let key = parked.last_key_value().map_or(0, |(last, _)| last + 1);
            parked.insert(key, stream);
            ParkedStream(key)
        })
    }

    fn take(&self) -> Option<SimStream> {
        PARKED.with_borrow_mut(|parked| parked.remove(&self.0))
    }
}

impl Drop for ParkedStream {
    fn drop(&mut self) {
        self.take();
    }
}

/// A TLS stream whose socket has been replaced by a stream in memory, because it cannot be rebuilt from its parts.
struct TlsSession(Box<TlsStream<ReadBuffer>>);

// SAFETY: only a simulated stream is bound to its thread, and this holds a `StreamKind::Memory`. The rest is `Send`.
unsafe impl Send for TlsSession {}

/// A listener on its way to another reactor. The kernel queues its connections meanwhile.
pub struct DetachedListener {
    sockets: ListeningSockets,
    local: String,
}

enum ListeningSockets {
    Tcp(Vec<std::net::TcpListener>),
    Local(std::os::unix::net::UnixListener, LocalListener),
}

impl Listener {
    /// Deregisters the listener from this reactor, so that it can be sent to another one. A simulated one cannot move.
    pub fn detach(self) -> io::Result<DetachedListener> {
        let sockets = match self.kind {
            ListenerKind::Tcp(listeners) => {
                ListeningSockets::Tcp(listeners.into_iter().map(TcpListener::into_std).collect::<Result<_, _>>()?)
            }
            ListenerKind::Local { listener, _file: file } => ListeningSockets::Local(listener.into_std()?, file),
            ListenerKind::Simulated(_) => return Err(io::ErrorKind::Unsupported.into()),
        };
        Ok(DetachedListener { sockets, local: self.local })
    }
}

impl DetachedListener {
    /// Registers it with the reactor of this thread.
    pub fn attach(self) -> io::Result<Listener> {
        let kind = match self.sockets {
            ListeningSockets::Tcp(sockets) => {
                ListenerKind::Tcp(sockets.into_iter().map(TcpListener::from_std).collect::<Result<_, _>>()?)
            }
            ListeningSockets::Local(socket, file) => {
                ListenerKind::Local { listener: UnixListener::from_std(socket)?, _file: file }
            }
        };
        Ok(Listener { kind, local: self.local })
    }
}

impl Stream {
    /// Whether it can move to another reactor. A stream in memory cannot, and a simulated one only if reactors have cores of their own.
    pub fn can_detach(&self) -> bool {
        match &self.kind {
            StreamKind::Tcp(_) | StreamKind::Local(_) => true,
            StreamKind::Tls(tls) => tls.get_ref().0.stream.can_detach(),
            StreamKind::Simulated(stream) => stream.has_prices(),
            StreamKind::Memory(_) => false,
        }
    }

    /// Deregisters the stream from this reactor, so that it can be sent to another one.
    pub fn detach(self) -> io::Result<DetachedStream> {
        Ok(DetachedStream { socket: Socket::detach(self.kind)?, peer: self.peer, local: self.local })
    }
}

impl DetachedStream {
    /// Registers it with the reactor of this thread.
    pub fn attach(self) -> io::Result<Stream> {
        Ok(Stream { kind: self.socket.attach()?, peer: self.peer, local: self.local })
    }
}

impl Socket {
    fn detach(kind: StreamKind) -> io::Result<Socket> {
        match kind {
            StreamKind::Tcp(stream) => Ok(Socket::Tcp(stream.into_std()?)),
            StreamKind::Local(stream) => Ok(Socket::Local(stream.into_std()?)),
            StreamKind::Tls(mut tls) => {
                let stand_in = StreamKind::Memory(tokio::io::duplex(1).0);
                let inner = std::mem::replace(&mut tls.get_mut().0.stream.kind, stand_in);
                Ok(Socket::Tls(TlsSession(tls), Box::new(Socket::detach(inner)?)))
            }
            StreamKind::Simulated(stream) => Ok(Socket::Simulated(ParkedStream::new(stream))),
            StreamKind::Memory(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    fn attach(self) -> io::Result<StreamKind> {
        match self {
            Socket::Tcp(socket) => Ok(StreamKind::Tcp(TcpStream::from_std(socket)?)),
            Socket::Local(socket) => Ok(StreamKind::Local(UnixStream::from_std(socket)?)),
            Socket::Simulated(parked) => parked.take().map(StreamKind::Simulated).ok_or(io::ErrorKind::NotFound.into()),
            Socket::Tls(TlsSession(mut tls), inner) => {
                tls.get_mut().0.stream.kind = inner.attach()?;
                Ok(StreamKind::Tls(tls))
            }
        }
    }
}
