//! `bixi volume attach`: serves a volume on the virtual machine's host, one network hop from the disks.
//!
//! The process gets a certificate for attaching volumes from the admin API, and then talks to metaservers and
//! chunkservers directly. Restarted on the same socket, it takes the volume over from its predecessor immediately, and
//! QEMU reconnects (`reconnect=1`).

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use admin_api::volumes::{HostCredentials, IssueHostCredentials};
use block_gateway::nbd;
use block_gateway::registry::{Lease, Registry};
use block_gateway::vhost;
use client::meta::MetaClient;
use client::volume::VolumeError;
use futures_util::future::{Either, select};
use platform::Platform;
use platform::clock::Instant;
use platform::stop::Stop;
use platform::tls::MutualTls;
use platform::worker::{Next, Worker};
use proto::roles::member_name;
use rpc::peers::Peers;
use types::size::{format_size, parse_size};

use super::admin::Admin;
use super::failure::Failure;
use super::output::print_line;
use super::volume_lines::{self, NbdAddress};
use crate::args::AttachArgs;
use crate::node::cluster::cluster_of;
use crate::node::gateways::{self, ChunkLayer};
use crate::node::heartbeat::Heartbeat;

/// The interval for fetching a new certificate and the metaservers' addresses.
const RENEW_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// The longest backoff after a renewal that failed or did not help.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The interval for checking whether the cluster's trusted authorities have changed.
const TRUST_PERIOD: Duration = Duration::from_secs(1);
/// Without an acknowledged heartbeat for this long, the host's certificate may have become invalid.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);
/// The time allowed for detaching the volume.
const STOP: Duration = Duration::from_secs(10);

/// Serves a volume until SIGINT or SIGTERM.
pub async fn run(platform: &Platform, args: &AttachArgs) -> Result<(), Failure> {
    let cache = parse_size(&args.cache).map_err(|error| Failure::usage(error.to_string()))?;
    let host = host_name(platform).await;
    let socket = match (&args.vhost_user, &args.nbd_unix) {
        (Some(socket), _) | (None, Some(socket)) => absolute(socket)?,
        (None, None) => return Err(Failure::usage("say --vhost-user SOCKET or --nbd-unix SOCKET")),
    };
    // Bind first: a socket in use is the most common mistake and must have no side effects.
    let listener = match &args.nbd_unix {
        Some(_) => {
            let address = format!("unix:{}", socket.display());
            let listener = platform.net().listen(&address).await;
            Some(listener.map_err(|error| Failure::caused("cannot serve", &error))?)
        }
        None => None,
    };
    let admin = Admin::new(platform, &args.access)?;
    let credentials = fetch_credentials(&admin, &host).await?;
    let (cluster, secret) = cluster_of(&credentials)?;
    let held = &credentials.certificates;
    let (authorities, certificate, key) =
        (held.authorities.as_bytes(), held.certificate.as_bytes(), held.key.as_bytes());
    let tls = MutualTls::new(&member_name(cluster), authorities, certificate, key)
        .map_err(|error| Failure::caused("the server's certificate", &error))?;
    let peers = Peers::secured(platform.clone(), cluster, secret.to_vec(), Some(tls.clone()));
    // A successor on this socket has the same owner name, so it need not wait for this process's session to end.
    let owner = format!("{host}:{}", socket.display());
    let meta = MetaClient::new(peers, &owner, credentials.addresses);
    meta.register().await.map_err(|error| Failure::caused("the cluster is not reached", &error))?;
    platform.spawn_worker(Heartbeat::without_disks(meta.clone()));
    let due = platform.clock().now() + RENEW_PERIOD;
    platform.spawn_worker(CredentialRenewal { admin, host, meta: meta.clone(), tls, due, pause: TRUST_PERIOD });
    let layer = ChunkLayer::new(&meta, usize::try_from(cache).unwrap_or(usize::MAX));
    let registry = gateways::volumes(&meta, &layer, &owner);
    let lease = registry.open(&args.name).await.map_err(|error| match error {
        VolumeError::NotFound(text) => Failure::not_found(text),
        error => Failure::conflict(error.to_string()),
    })?;
    let served = match listener {
        Some(listener) => {
            let only = args.name.clone();
            let stop = Stop::default();
            let serving = nbd::server::serve_one(platform.clone(), listener, registry.clone(), only, stop.clone());
            platform.tasks().spawn(serving);
            print_banner(&args.name, &lease, &volume_lines::nbd(&args.name, &NbdAddress::Unix(&socket)))?;
            let lost = {
                let signal = std::pin::pin!(platform::signal::wait_for_stop());
                let lost = std::pin::pin!(taken(platform, &args.name, &lease));
                match select(signal, lost).await {
                    Either::Left(_) => Ok(()),
                    Either::Right((failure, _)) => Err(failure),
                }
            };
            gateways::finish(platform, &stop).await;
            lost
        }
        None => {
            let serial: String = args.name.chars().take(20).collect();
            let device = lease.device();
            let server = vhost::Server::start(platform, &socket, Rc::clone(&device), &vhost::Options::new(&serial));
            let mut server = match server {
                Ok(server) => server,
                Err(error) => {
                    drop(device);
                    close(platform, lease, &registry).await;
                    return Err(Failure::caused("cannot serve", &error));
                }
            };
            print_banner(&args.name, &lease, &volume_lines::vhost_user(&socket))?;
            let failed = {
                let stop = std::pin::pin!(platform::signal::wait_for_stop());
                let ended = std::pin::pin!(server.ended());
                let lost = std::pin::pin!(taken(platform, &args.name, &lease));
                let caused = |error| Failure::caused("the socket cannot be served any more", &error);
                match select(select(stop, ended), lost).await {
                    Either::Left((Either::Left(_), _)) => Ok(()),
                    Either::Left((Either::Right((ended, _)), _)) => ended.map_err(caused),
                    Either::Right((failure, _)) => Err(failure),
                }
            };
            let stopped = server.stop().await;
            failed.and(stopped.map_err(|error| Failure::caused("the socket cannot be served any more", &error)))
        }
    };
    close(platform, lease, &registry).await;
    served
}

/// Waits until another process has taken the volume permanently, and returns the failure to exit with.
async fn taken(platform: &Platform, name: &str, lease: &Lease) -> Failure {
    loop {
        platform.clock().sleep(TRUST_PERIOD).await;
        if let Some(why) = lease.lost().await {
            return Failure::conflict(format!("volume {name} is served here no more: {why}"));
        }
    }
}

async fn close(platform: &Platform, lease: Lease, registry: &Registry) {
    drop(lease);
    if platform.clock().timeout(STOP, registry.close()).await.is_err() {
        tracing::warn!("the volume was not detached in time; the next owner takes it over");
    }
}

async fn fetch_credentials(admin: &Admin, host: &str) -> Result<HostCredentials, Failure> {
    Ok(admin.call(&IssueHostCredentials { host: host.to_owned() }).await?.body)
}

/// Renews the host's certificate long before it expires, and when the cluster rotates its authority. Each renewal also
/// updates the addresses of the metaservers.
struct CredentialRenewal {
    admin: Admin,
    host: String,
    meta: MetaClient,
    tls: MutualTls,
    due: Instant,
    pause: Duration,
}

impl Worker for CredentialRenewal {
    fn name(&self) -> String {
        "host-certificate-renewal".to_owned()
    }

    fn state(&self) -> String {
        if self.pause == TRUST_PERIOD { "up to date" } else { "renewing" }.to_owned()
    }

    async fn step(&mut self) -> Next {
        let clock = self.meta.platform().clock();
        let (trust, heard) = self.meta.trust();
        let is_heard = clock.now().saturating_since(heard) < HEARTBEAT_TIMEOUT;
        // Older servers do not report their trusted authorities (0).
        if clock.now() < self.due && is_heard && (trust == 0 || trust == self.tls.trust()) {
            self.pause = TRUST_PERIOD;
            return Next::After(self.pause);
        }
        // Back off: our server may adopt the new authorities a moment later, or never if the rotation was interrupted.
        self.pause = (self.pause * 2).min(RETRY_PAUSE_MAX);
        match fetch_credentials(&self.admin, &self.host).await {
            Ok(credentials) => {
                let held = &credentials.certificates;
                let exchanged =
                    self.tls.replace(held.authorities.as_bytes(), held.certificate.as_bytes(), held.key.as_bytes());
                if let Err(error) = exchanged {
                    tracing::warn!(%error, "a new certificate cannot be used");
                }
                credentials.addresses.iter().for_each(|address| self.meta.add_address(address));
                self.due = clock.now() + RENEW_PERIOD;
            }
            Err(failure) => {
                tracing::warn!(why = failure.message, "no new certificate yet");
            }
        }
        Next::After(self.pause)
    }
}

/// The host name.
async fn host_name(platform: &Platform) -> String {
    let read = platform.blocking_pool().run(|| std::fs::read_to_string("/proc/sys/kernel/hostname")).await;
    read.map_or_else(|_| "host".to_owned(), |name| name.trim().to_owned())
}

fn absolute(socket: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(socket).map_err(|error| Failure::caused("the socket's path", &error))
}

fn print_banner(name: &str, lease: &Lease, lines: &[String]) -> Result<(), Failure> {
    print_line(&format!("volume {name} of {}", format_size(lease.device().size())))?;
    for line in lines {
        print_line(line)?;
    }
    print_line("ready")
}
