//! What a protocol needs of the volumes of a process: names, and devices by their names.

use std::any::Any;
use std::rc::Rc;

use crate::device::{Device, DeviceFuture};
use crate::registry::Registry;

/// A device that was opened.
pub struct Export {
    /// The device.
    pub device: Rc<dyn Device>,
    /// Keeps it attached until it is dropped.
    pub lease: Box<dyn Any>,
    /// Called when the client disconnects with writes in flight. Hold the returned guard until they complete; the next
    /// open of the device waits for it.
    pub leave: Box<dyn Fn() -> Box<dyn Any>>,
}

/// Devices by name. Names are untrusted input; an unknown one is an error.
pub trait Exports {
    /// The names of all volumes.
    fn names(&self) -> DeviceFuture<'_, Vec<String>>;
    /// The size of a volume or snapshot that need not be attached.
    fn size_of<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, u64>;
    /// The names of a volume's snapshots, oldest first. For a snapshot: those before it.
    fn snapshots_of<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Vec<String>>;
    /// Attaches a volume, or opens a snapshot.
    fn open<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Export>;
}

impl Exports for Registry {
    fn names(&self) -> DeviceFuture<'_, Vec<String>> {
        Box::pin(Registry::names(self))
    }

    fn size_of<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, u64> {
        Box::pin(Registry::size_of(self, name))
    }

    fn snapshots_of<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Vec<String>> {
        Box::pin(Registry::snapshots_of(self, name))
    }

    fn open<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Export> {
        Box::pin(async move {
            let lease = Registry::open(self, name).await?;
            lease.settled().await;
            let leaving = lease.clone();
            let leave = Box::new(move || Box::new(leaving.leave()) as Box<dyn Any>);
            Ok(Export { device: lease.device(), lease: Box::new(lease), leave })
        })
    }
}
