//! Accepts connections, finds the export that each one names, and moves it to the volume's reactor.

use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use client::volume::{self, VolumeError};
use platform::Platform;
use platform::connection_limiter::Permit;
use platform::net::{Listener, Stream};
use platform::reactor::remote::Remote;
use platform::stop::Stop;
use proto::ask;
use proto::export::VolumeTarget;
use telemetry::audit::attachment::Host;
use tokio::sync::OnceCell;

use super::arbiter::{Arbiters, IDS_OF_NODE};
use super::command::{Completion, Connect, SUBSYSTEM_OFFSET, Status};
use super::controller::Subsystem;
use super::session::{self, Admitted, Handshake};
use super::{discovery, names};
use crate::listening::{self, UNNAMED, client_address};
use crate::registries::{Registries, home_of};

/// The most connections, if file descriptors allow. A controller has up to five.
pub const CONNECTIONS_MAX: usize = 16_384;
/// Controller ids from 0xfff0 on are reserved.
const ID_RANGES: u64 = 0xfff0 / IDS_OF_NODE as u64 - 1;

struct Server {
    registries: Registries,
    arbiters: Vec<Remote<Arbiters>>,
    first_id: OnceCell<u16>,
    stop: Stop,
}

/// Serves the exports of volumes until the process is about to end. Hosts are told to come to `public_address`.
#[boxed(?Send)]
pub async fn serve(
    listener: Listener,
    public_address: String,
    registries: Registries,
    connections_max: usize,
    stop: Stop,
) {
    let Some(arbiters) = registries.spread(Arbiters::new).await else { return };
    let server = Rc::new(Server { registries, arbiters, first_id: OnceCell::new(), stop });
    let connections = server.registries.first.connections();
    connections.announce(Some(public_address));
    let serve = |stream, permit| Rc::clone(&server).serve_connection(stream, permit);
    listening::accept(server.platform(), listener, connections_max, &server.stop, serve).await;
    connections.announce(None);
}

impl Server {
    fn platform(&self) -> &Platform {
        self.registries.meta().platform()
    }

    async fn serve_connection(self: Rc<Server>, stream: Stream, permit: Permit) -> io::Result<()> {
        let admitted = tokio::select! {
            biased;
            () = self.stop.begun() => None,
            () = permit.evicted() => None,
            admitted = self.platform().clock().timeout(UNNAMED, self.handshake(stream)) => admitted.unwrap_or(Ok(None))?,
        };
        let Some((mut handshake, admitted)) = admitted else { return Ok(()) };
        let Some(_connection) = permit.busy_connections.try_take(admitted.subsystem.meter.tenant.holder, 1) else {
            tracing::debug!(account = admitted.subsystem.export.account, "an account has too many NVMe connections");
            return handshake.complete(admitted.command_id, Status::CONTROLLER_BUSY.into()).await;
        };
        permit.works();
        let home = &self.arbiters[home_of(&admitted.subsystem.name, self.arbiters.len())];
        if let Some(arbiters) = home.local(self.platform()) {
            return session::serve(&arbiters, handshake, admitted, &self.stop).await;
        }
        let stream = handshake.stream.detach()?;
        let responder = handshake.responder;
        let stop = self.stop.clone();
        let serve = async move |arbiters: Arbiters| {
            session::serve(&arbiters, Handshake { stream: stream.attach()?, responder }, admitted, &stop).await
        };
        home.call(self.platform(), serve).await.map_err(io::Error::other)?
    }

    /// `None` if the host was refused. Without a leader, or while the account is suspended, the connection is only closed,
    /// since a host gives up after a refusal.
    async fn handshake(&self, stream: Stream) -> io::Result<Option<(Handshake, Admitted)>> {
        let client = client_address(&stream);
        let mut handshake = Handshake::greet(stream).await?;
        let (command, data) = handshake.command().await?;
        let refusal = match Connect::parse(&command, &data) {
            Err(refusal) => refusal,
            Ok(connect) => {
                (handshake.responder.queue, handshake.responder.size) = (connect.queue, connect.queue_size);
                if connect.subsystem == discovery::NQN && connect.queue == 0 {
                    return discovery::serve(&self.registries, handshake, command.id(), &connect, client)
                        .await
                        .map(|()| None);
                }
                match self.admit(command.id(), connect, client).await? {
                    Some(admitted) => return Ok(Some((handshake, admitted))),
                    None => Completion::invalid_connect_data(SUBSYSTEM_OFFSET),
                }
            }
        };
        handshake.complete(command.id(), refusal).await.map(|()| None)
    }

    async fn admit(&self, command_id: u16, connect: Connect, client: IpAddr) -> io::Result<Option<Admitted>> {
        let exports = self.registries.exports();
        let Some(wire_name) = names::wire_name(&connect.subsystem) else { return Ok(None) };
        let Some(found) = exports.admit(wire_name, client).await.map_err(io::Error::other)? else {
            Host {
                trail: &self.registries.trail,
                platform: self.platform(),
                protocol: "nvme",
                address: client,
                name: &connect.host,
            }
            .refuse(wire_name);
            return Ok(None);
        };
        let Some(target) = found.row.volume() else { return Ok(None) };
        let meter = self.registries.meta().tenants().volume_meter(&found.name);
        meter.tenant.require_active(self.platform().clock()).await.map_err(io::Error::other)?;
        let mut chap_key = None;
        if found.row.requires_chap {
            let key = exports.chap_key(&found.row).await.map_err(io::Error::other)?;
            chap_key = Some(key.ok_or_else(|| io::Error::other("the cluster has no sealing key"))?);
        }
        let (size, used) = self.size_and_used(&found.name, target).await.map_err(io::Error::other)?;
        let first_id = *self.first_id.get_or_try_init(|| self.find_first_id()).await?;
        let cluster = self.registries.meta().peers().cluster();
        let subsystem = Subsystem { cluster, export: found.row, target, name: found.name, used, meter };
        Ok(Some(Admitted {
            command_id,
            connect,
            subsystem,
            size,
            client,
            chap_key,
            first_id,
            trail: self.registries.trail.clone(),
        }))
    }

    async fn size_and_used(&self, name: &str, target: VolumeTarget) -> Result<(u64, u64), VolumeError> {
        let meta = self.registries.meta();
        let size = self.registries.first.size_of(name).await?;
        if target.snapshot == 0 {
            return Ok((size, volume::named(meta, name).await?.used));
        }
        let snapshots = volume::snapshots(meta, target.volume()).await?;
        Ok((size, snapshots.iter().find(|one| one.number == target.snapshot).map_or(0, |one| one.used)))
    }

    /// Computes the first controller id of this node. A host refuses two controllers with the same id, so each node has
    /// its own range of ids, derived from the number of its first disk.
    async fn find_first_id(&self) -> io::Result<u16> {
        let disks = self.registries.meta().query(ask::Disks).await.map_err(io::Error::other)?;
        let own = disks.iter().filter(|entry| entry.row.node == self.registries.first.owner()).map(|entry| entry.disk);
        Ok(1 + (own.min().unwrap_or(0) % ID_RANGES) as u16 * IDS_OF_NODE)
    }
}
