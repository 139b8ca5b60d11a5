//! What a protocol needs of the volumes of a process: names, and devices by their names.

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::rc::Rc;

use platform::Platform;
use platform::reactor::remote::Remote;

use crate::device::{Device, DeviceFuture};
use crate::lease::Lease;

pub struct Export {
    pub device: Rc<dyn Device>,
    /// Keeps the device attached until this value is dropped.
    pub lease: Box<dyn Any>,
    /// Called when the client disconnects with writes in flight. Hold the returned guard until they complete; the next
    /// open of the device waits for it.
    pub leave: Box<dyn Fn() -> Box<dyn Any>>,
}

impl From<Lease> for Export {
    fn from(lease: Lease) -> Export {
        let device = lease.device();
        let lease = Rc::new(lease);
        let leaving = Rc::clone(&lease);
        let leave = Box::new(move || Box::new(leaving.volume().map(|held| held.leave())) as Box<dyn Any>);
        Export { device, lease: Box::new(lease), leave }
    }
}

/// Where an export was opened. A volume stays on its reactor, so the client's connection must go there.
pub enum Opened {
    /// On the caller's reactor.
    Here(Export),
    /// The export was opened on another reactor.
    Elsewhere(RemoteExport),
}

/// An export that waits on its reactor for its client. Dropping this closes it.
pub struct RemoteExport {
    size: u64,
    export: Remote<Rc<Cell<Option<Export>>>>,
}

/// What a client is told that it cannot do.
#[derive(Clone, Copy)]
pub struct Restrictions {
    pub is_read_only: bool,
    pub has_one_connection: bool,
}

/// Devices by name. Names are untrusted input; an unknown one is an error.
pub trait Exports {
    fn names(&self) -> DeviceFuture<'_, Vec<String>>;
    /// The size of a volume or snapshot that need not be attached.
    fn size_of<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, u64>;
    /// The names of a volume's snapshots, oldest first. For a snapshot: those before it.
    fn snapshots_of<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Vec<String>>;
    fn restrictions<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Restrictions> {
        let is_read_only = types::volume::split_snapshot(name).is_some();
        Box::pin(std::future::ready(Ok(Restrictions { is_read_only, has_one_connection: false })))
    }
    /// Attaches a volume, or opens a snapshot.
    fn open<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Opened>;
}

impl Opened {
    /// The size of the device in bytes.
    pub fn size(&self) -> u64 {
        match self {
            Opened::Here(export) => export.device.size(),
            Opened::Elsewhere(remote) => remote.size,
        }
    }
}

impl RemoteExport {
    pub(crate) fn new(platform: &Platform, export: Export) -> RemoteExport {
        RemoteExport { size: export.device.size(), export: Remote::new(platform, Rc::new(Cell::new(Some(export)))) }
    }

    /// Runs `serve` on the export's reactor, to its end.
    pub(crate) async fn serve<F>(
        self,
        caller: &Platform,
        serve: impl FnOnce(Platform, Export) -> F + Send + 'static,
    ) -> io::Result<()>
    where
        F: Future<Output = io::Result<()>> + 'static,
    {
        let reactor = self.export.reactor().clone();
        let served = caller.run_on(&reactor, move |platform| {
            serve(platform.clone(), self.export.at_home(platform).take().expect("only its one handle takes it"))
        });
        served.await.map_err(io::Error::other)?
    }
}
