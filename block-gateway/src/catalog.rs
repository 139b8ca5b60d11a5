//! What one client of a protocol can open: exports by their secret names, and the operator's volumes by their plain ones.

use std::cell::Cell;
use std::net::IpAddr;

use client::tenants::registry::HostMeter;
use client::volume::VolumeError;
use platform::connection_limiter::Permit;
use platform::fair_budget::{FairBudget, Portion};
use proto::export::ListedExport;
use telemetry::audit::attachment::{Attachment, Host};
use types::export::is_wire_name;
use types::volume::{split_snapshot, without_snapshot};

use crate::device::DeviceFuture;
use crate::exported::{self, Admission};
use crate::exports::{Export, Exports, Opened, Restrictions};
use crate::forward::connect::connect;
use crate::registries::{Reach, Registries};
use crate::registry::Registry;

pub(crate) struct Catalog {
    registries: Registries,
    client: IpAddr,
    protocol: &'static str,
    has_named_any: Cell<bool>,
    busy_connections: FairBudget,
    /// For the device that was opened last: what it is charged to, its unit of `busy_connections`, and its record in the audit log.
    pub charged: Cell<Option<(HostMeter, Portion, Attachment)>>,
}

impl Catalog {
    pub(crate) fn new(registries: Registries, client: IpAddr, protocol: &'static str, permit: &Permit) -> Catalog {
        let busy_connections = permit.busy_connections.clone();
        Catalog {
            registries,
            client,
            protocol,
            has_named_any: Cell::new(false),
            busy_connections,
            charged: Cell::default(),
        }
    }

    /// Whether the client has asked for a name that it is allowed to open, or is still waiting for that name to be
    /// checked.
    pub(crate) fn has_named_any(&self) -> bool {
        self.has_named_any.get()
    }

    fn host(&self) -> Host<'_> {
        Host {
            trail: &self.registries.trail,
            platform: self.registries.meta().platform(),
            protocol: self.protocol,
            address: self.client,
            name: "",
        }
    }

    /// Resolves the name that a client asks for to a volume or snapshot, and to its export if it is an export's secret
    /// name. A name that is not served gets the same error as a name that does not exist.
    async fn resolve(&self, name: &str) -> Result<(String, Option<ListedExport>), VolumeError> {
        let had_named_any = self.has_named_any.replace(true);
        let found = if is_wire_name(name) && matches!(self.registries.reach, Reach::Cluster) {
            let admitted = self.registries.exports().admit(name, self.client).await;
            let admitted = admitted.map_err(|error| VolumeError::Unavailable(error.to_string()))?;
            let of_volume = admitted.filter(|export| export.row.volume().is_some() && !export.row.requires_chap);
            if let Some(export) = &of_volume {
                let meta = self.registries.meta();
                let tenant = meta.tenants().account(&export.row.account);
                tenant
                    .require_active(meta.platform().clock())
                    .await
                    .map_err(|why| VolumeError::Unavailable(why.to_string()))?;
            }
            if of_volume.is_none() {
                self.host().refuse(name);
            }
            of_volume.map(|export| (export.name.clone(), Some(export))).ok_or_else(VolumeError::no_export)
        } else if self.registries.plain_names.include(name) {
            Ok((name.to_owned(), None))
        } else {
            Err(VolumeError::no_volume(without_snapshot(name)))
        };
        self.has_named_any.set(had_named_any || found.is_ok());
        found
    }
}

impl Exports for Catalog {
    fn names(&self) -> DeviceFuture<'_, Vec<String>> {
        let Registries { first, plain_names, .. } = &self.registries;
        Box::pin(async move { Ok(first.names().await?.into_iter().filter(|name| plain_names.include(name)).collect()) })
    }

    fn size_of<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, u64> {
        Box::pin(async move { self.registries.first.size_of(&self.resolve(name).await?.0).await })
    }

    fn snapshots_of<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Vec<String>> {
        Box::pin(async move { self.registries.first.snapshots_of(&self.resolve(name).await?.0).await })
    }

    fn restrictions<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Restrictions> {
        Box::pin(async move {
            let (volume, export) = self.resolve(name).await?;
            let row = export.unwrap_or_default().row;
            let is_read_only = split_snapshot(&volume).is_some() || row.is_read_only;
            Ok(Restrictions { is_read_only, has_one_connection: !row.holder.is_empty() })
        })
    }

    fn open<'a>(&'a self, name: &'a str) -> DeviceFuture<'a, Opened> {
        Box::pin(async move {
            let (volume, export) = self.resolve(name).await?;
            let reach = self.registries.reach;
            let admission =
                export.clone().map(|export| Admission { export, client: self.client, protocol: self.protocol });
            let open = async move |registry: Registry, volume: String| match admission {
                Some(admission) => exported::open(&registry, admission).await,
                None => open_plain(&registry, &volume, reach).await,
            };
            let meter = self.registries.meta().tenants().volume_meter(&volume);
            let connection = self.busy_connections.try_take(meter.tenant.holder, 1);
            let connection = connection
                .ok_or_else(|| VolumeError::Busy("the account has too many connections to this node".into()))?;
            let opened = self.registries.open(&volume, open).await?;
            let attachment =
                export.map_or_else(|| self.host().attach_plain(&volume), |export| self.host().attach_export(&export));
            self.charged.set(Some((
                meter,
                connection,
                attachment.map_err(|why| VolumeError::Unavailable(why.to_string()))?,
            )));
            Ok(opened)
        })
    }
}

async fn open_plain(registry: &Registry, name: &str, reach: Reach) -> Result<Export, VolumeError> {
    if let Reach::Cluster = reach {
        return connect(registry, name).await;
    }
    let lease = registry.open(name).await?;
    if let Some(held) = lease.volume() {
        held.settled().await;
    }
    Ok(Export::from(lease))
}
