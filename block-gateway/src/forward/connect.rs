//! Opens a volume for a new client, wherever it is attached.

use client::volume::VolumeError;

use super::locate::Caller;
use super::monitor::LinkMonitor;
use super::route::Route;
use crate::exports::Export;
use crate::registry::Registry;

/// Opens a volume for a new client, either on this node or through the node that owns it. A snapshot is always read on
/// this node.
///
/// Fails if the volume does not exist, if its owner is a process that accepts no forwarded requests, or if neither its
/// owner nor its chunks can be reached.
pub async fn connect(registry: &Registry, name: &str) -> Result<Export, VolumeError> {
    if types::volume::split_snapshot(name).is_some() {
        return registry.open(name).await.map(Export::from);
    }
    connect_through(registry, name, 0).await
}

/// Like [`connect`], but only for a volume (not a snapshot), on behalf of a client that `export` has admitted.
pub(crate) async fn connect_through(registry: &Registry, name: &str, export: u64) -> Result<Export, VolumeError> {
    let mut caller = Caller::new(registry, name, export);
    let found = caller.open().await?;
    Ok(Route::start(caller, found, LinkMonitor::start))
}
