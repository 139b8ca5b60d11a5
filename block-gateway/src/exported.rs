//! A volume or snapshot as the client of an export gets it.

use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use client::exports::connections::Connection;
use client::volume::{SnapshotId, VolumeError};
use futures_util::future::LocalBoxFuture;
use proto::export::{ListedExport, VolumeTarget};

use crate::device::{Device, DeviceFuture, Run, Since};
use crate::exports::Export;
use crate::forward::connect::connect_through;
use crate::lease::Lease;
use crate::one_host;
use crate::registry::Registry;

/// A client that an export has admitted.
pub(crate) struct Admission {
    pub export: ListedExport,
    pub client: IpAddr,
    pub protocol: &'static str,
}

/// Call it on the volume's reactor.
pub(crate) async fn open(registry: &Registry, admission: Admission) -> Result<Export, VolumeError> {
    let Admission { export: ListedExport { row, name, .. }, client, protocol } = admission;
    one_host::require_no_other_host(registry, &row, None).await?;
    let opened = match row.volume().ok_or_else(VolumeError::no_export)? {
        VolumeTarget { snapshot: 0, .. } => connect_through(registry, &name, row.id).await?,
        target => Export::from(open_snapshot(registry, &name, target).await?),
    };
    one_host::require_unused_here(registry, &row)?;
    let connection = registry.connections().add(row.id, client, protocol);
    Ok(Export {
        device: Rc::new(Exported { inner: opened.device, is_read_only: row.is_read_only, connection }),
        ..opened
    })
}

pub(crate) async fn open_snapshot(registry: &Registry, name: &str, target: VolumeTarget) -> Result<Lease, VolumeError> {
    let lease = registry.open(name).await?;
    // Check that the right device was opened: another volume may have been given the name meanwhile.
    let is_meant = lease.snapshot() == Some(SnapshotId { volume: target.volume(), number: target.snapshot });
    if is_meant { Ok(lease) } else { Err(VolumeError::no_export()) }
}

struct Exported {
    inner: Rc<dyn Device>,
    is_read_only: bool,
    connection: Rc<Connection>,
}

impl Exported {
    fn if_writable<'a>(&self, change: impl FnOnce() -> DeviceFuture<'a, ()>) -> DeviceFuture<'a, ()> {
        if self.is_read_only { Box::pin(std::future::ready(Err(VolumeError::ReadOnly))) } else { change() }
    }
}

impl Device for Exported {
    fn size(&self) -> u64 {
        self.inner.size()
    }

    fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    fn read(&self, start: u64, len: u64) -> DeviceFuture<'_, Bytes> {
        self.inner.read(start, len)
    }

    fn write(&self, start: u64, data: Bytes) -> DeviceFuture<'_, ()> {
        self.if_writable(|| self.inner.write(start, data))
    }

    fn clear(&self, start: u64, len: u64) -> DeviceFuture<'_, ()> {
        self.if_writable(|| self.inner.clear(start, len))
    }

    fn flush(&self) -> Result<(), VolumeError> {
        self.inner.flush()
    }

    fn disconnected(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {
            tokio::select! {
                biased;
                () = self.connection.revoked() => {}
                () = self.inner.disconnected() => {}
            }
        })
    }

    fn status(&self, start: u64, len: u64, most: usize) -> DeviceFuture<'_, Vec<Run>> {
        self.inner.status(start, len, most)
    }

    fn snapshot_number<'a>(&'a self, snapshot: &'a str) -> DeviceFuture<'a, Option<u64>> {
        self.inner.snapshot_number(snapshot)
    }

    fn changed_since(&self, snapshot: u64, start: u64, len: u64, most: usize) -> DeviceFuture<'_, Vec<Since>> {
        self.inner.changed_since(snapshot, start, len, most)
    }
}
