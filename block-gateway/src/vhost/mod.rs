//! A volume as a disk in a virtual machine: the device half of virtio-blk, spoken over vhost-user.
//!
//! ```text
//!  guest --kick--> session's thread --channel--> reactor: Device --used ring, call--> guest
//!                       ^
//!  frontend (QEMU) --messages, memory, descriptors
//! ```
//!
//! [`worker`] is the thread, with the [`session`] that messages change; a [`ring`] yields [`chain`]s, which
//! become [`request`]s; [`perform`] carries them out; [`inflight`] remembers them beyond this process. So a
//! request wakes two threads on its way in and none on its way out.
//!
//! Invariants: guest memory is untrusted; the frontend is a local program that is trusted not to shrink the memory it
//! shares. Acknowledged writes are durable, so a flush only checks ownership. `shared` bounds the bytes in flight.

mod chain;
mod channel;
mod inflight;
mod memory;
mod perform;
mod request;
mod ring;
mod session;
mod shared;
mod wire;
mod worker;

#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use platform::Platform;
use tokio::sync::{mpsc, oneshot};

use crate::device::Device;
use request::Terms;
use shared::Shared;
use worker::SessionThread;

/// Queues of which a frontend may use as many as it likes. QEMU asks for one per processor of the guest, and
/// refuses a device that has fewer.
pub const QUEUES: u16 = 256;

/// How a device looks to its guest.
#[derive(Clone, Debug)]
pub struct Options {
    /// Queues that a frontend may use at most; 1 to 256.
    pub queues: u16,
    /// The disk's serial number; the guest sees the first 20 bytes.
    pub serial: String,
    /// Makes the disk read-only for the guest, even if the device is writable.
    pub read_only: bool,
}

impl Options {
    /// Default options: as many queues as a frontend asks for, and writable if the device is.
    pub fn new(serial: &str) -> Options {
        Options { queues: QUEUES, serial: serial.to_owned(), read_only: false }
    }
}

/// A device that is served. Dropping it stops it without waiting.
pub struct Server {
    shared: Arc<Shared>,
    ended: oneshot::Receiver<io::Result<()>>,
}

impl Server {
    /// Serves `device` on the socket file `socket`, to one frontend at a time; the socket listens when this
    /// returns.
    ///
    /// # Errors `AddrInUse`: another process listens there, or the file is no socket. `InvalidInput`: an invalid number
    /// of queues. The system refuses a descriptor or a thread.
    pub fn start(platform: &Platform, socket: &Path, device: Rc<dyn Device>, options: &Options) -> io::Result<Server> {
        if !(1..=256).contains(&options.queues) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{} queues", options.queues)));
        }
        let shared = Arc::new(Shared::new(device.size())?);
        let mut terms = Terms { id: [0; wire::ID_LEN], is_read_only: options.read_only || device.is_read_only() };
        terms.id.iter_mut().zip(options.serial.bytes()).for_each(|(place, byte)| *place = byte);
        let (requests, queue) = mpsc::unbounded_channel();
        let (end, ended) = oneshot::channel();
        let worker = SessionThread {
            listener: platform.net().listen_local(socket)?,
            shared: Arc::clone(&shared),
            terms: Arc::new(terms),
            queues: options.queues,
            requests,
        };
        // If the server was dropped, the result is not needed.
        platform.blocking_pool().start_thread("vhost-user", move || _ = end.send(worker.run()))?;
        platform.spawn_worker(perform::SizeWatcher::new(&device, &shared));
        platform.tasks().spawn(perform::run(platform.clone(), device, queue));
        Ok(Server { shared, ended })
    }

    /// Waits until the server ends, which happens only after an error or [`Server::stop`].
    ///
    /// Fails if the operating system refused the resources needed to wait for frontends.
    #[boxed(?Send)]
    pub async fn ended(&mut self) -> io::Result<()> {
        (&mut self.ended).await.unwrap_or(Ok(()))
    }

    /// Takes no more requests, waits until those in flight are answered, hangs up and removes the socket.
    ///
    /// # Errors
    /// See [`Server::ended`].
    #[boxed(?Send)]
    pub async fn stop(mut self) -> io::Result<()> {
        self.shared.stop();
        self.ended().await
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

/// Calls [`Server::start`] and then [`Server::ended`], and fails if either does. `ready` is signalled when the socket
/// listens.
#[boxed(?Send)]
pub async fn serve(
    platform: Platform,
    socket: &Path,
    device: Rc<dyn Device>,
    options: Options,
    ready: oneshot::Sender<()>,
) -> io::Result<()> {
    let mut server = Server::start(&platform, socket, device, &options)?;
    // The receiver may have been dropped.
    let _ = ready.send(());
    server.ended().await
}
