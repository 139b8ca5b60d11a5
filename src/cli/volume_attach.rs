//! `bixi volume attach`: a volume's device in the host of the virtual machine, one hop from its disks.
//!
//! The process asks the server's admin door for a certificate that may attach volumes, and speaks to
//! metaserver and chunkservers by itself from then on. Started again for the same socket, it takes the volume
//! over from the one before at once; QEMU comes back to the socket (`reconnect=1`).

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use block_gateway::nbd;
use block_gateway::registry::{Lease, Registry};
use block_gateway::vhost;
use client::meta::MetaClient;
use client::volume::VolumeError;
use futures_util::future::{Either, select};
use platform::Platform;
use platform::stop::Stop;
use platform::tls::MutualTls;
use proto::roles::member_name;
use rpc::peers::Peers;
use serde_json::json;
use types::size::{format_size, parse_size};

use super::failure::Failure;
use super::output::print_line;
use super::session::Admin;
use super::volume_lines::{self, Door};
use crate::args::AttachArgs;
use crate::node::chunks::Announced;
use crate::node::cluster::Pass;
use crate::node::doors::{self, ChunkLayer};

/// How often it is asked for a new certificate and for where the metaservers are.
const PASS_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// The longest pause until it is asked again, when that failed or was of no use.
const PASS_PAUSE: Duration = Duration::from_secs(60);
/// How often it looks whether the cluster trusts other authorities.
const TRUST_PERIOD: Duration = Duration::from_secs(1);
/// A host that has not been heard for so long may show a certificate that is worth nothing any more.
const UNHEARD: Duration = Duration::from_secs(15);
/// How long giving the volume up may take.
const STOP: Duration = Duration::from_secs(10);

/// Serves a volume until the process is told to stop.
pub async fn run(platform: &Platform, args: &AttachArgs) -> Result<(), Failure> {
    let cache = parse_size(&args.cache).map_err(|error| Failure::usage(error.to_string()))?;
    let host = host_name(platform).await;
    let socket = match (&args.vhost_user, &args.nbd_unix) {
        (Some(socket), _) | (None, Some(socket)) => absolute(socket)?,
        (None, None) => return Err(Failure::usage("say --vhost-user SOCKET or --nbd-unix SOCKET")),
    };
    // A socket that somebody serves is the commonest mistake and must leave no trace.
    let listener = match &args.nbd_unix {
        Some(_) => {
            let address = format!("unix:{}", socket.display());
            let listener = platform.net().listen(&address).await;
            Some(listener.map_err(|error| Failure::caused("cannot serve", &error))?)
        }
        None => None,
    };
    let admin = Admin::new(platform, &args.access)?;
    let pass = ask(&admin, &host).await?;
    let (cluster, secret) = pass.cluster()?;
    let held = &pass.certificates;
    let (authorities, certificate, key) =
        (held.authorities.as_bytes(), held.certificate.as_bytes(), held.key.as_bytes());
    let tls = MutualTls::new(&member_name(cluster), authorities, certificate, key)
        .map_err(|error| Failure::caused("the server's certificate", &error))?;
    let peers = Peers::secured(platform.clone(), cluster, secret.to_vec(), Some(tls.clone()));
    // The same for whoever serves this socket next: what is left of this process is not waited for then.
    let owner = format!("{host}:{}", socket.display());
    let meta = MetaClient::new(peers, &owner, pass.addresses);
    meta.register().await.map_err(|error| Failure::caused("the cluster is not reached", &error))?;
    platform.tasks().spawn(Announced::default().heartbeat(meta.clone(), None));
    platform.tasks().spawn(keep_pass(platform.clone(), admin, host, meta.clone(), tls));
    let layer = ChunkLayer::new(&meta, usize::try_from(cache).unwrap_or(usize::MAX));
    let registry = doors::volumes(&meta, &layer, &owner);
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
            greet(&args.name, &lease, &volume_lines::nbd(&args.name, &Door::Unix(&socket)))?;
            let lost = {
                let told = std::pin::pin!(platform::signal::wait_for_stop());
                let lost = std::pin::pin!(taken(platform, &args.name, &lease));
                match select(told, lost).await {
                    Either::Left(_) => Ok(()),
                    Either::Right((failure, _)) => Err(failure),
                }
            };
            doors::finish(platform, &stop).await;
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
            greet(&args.name, &lease, &volume_lines::vhost_user(&socket))?;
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

/// Waits until another process has the volume for good: whoever started this one is to hear so.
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
        tracing::warn!("the volume is not given up in time; who comes next takes it over");
    }
}

async fn ask(admin: &Admin, host: &str) -> Result<Pass, Failure> {
    let told = admin.call("POST", "/v1/volumes/door", Some(&json!({ "host": host }))).await?;
    serde_json::from_value(told).map_err(|error| Failure::caused("the server's pass", &error))
}

/// Exchanges the certificate long before it ends, and when the cluster exchanges its authority; hears where the metaservers
/// are.
async fn keep_pass(platform: Platform, admin: Admin, host: String, meta: MetaClient, tls: MutualTls) {
    let clock = platform.clock();
    let (mut due, mut pause) = (clock.now() + PASS_PERIOD, TRUST_PERIOD);
    loop {
        clock.sleep(pause).await;
        let (trust, heard) = meta.trust();
        let is_heard = clock.now().saturating_since(heard) < UNHEARD;
        // Servers before this version do not say whom they trust.
        if clock.now() < due && is_heard && (trust == 0 || trust == tls.trust()) {
            pause = TRUST_PERIOD;
            continue;
        }
        // The server that was asked may trust the others a moment later; after an exchange that was cut short, never.
        pause = (pause * 2).min(PASS_PAUSE);
        match ask(&admin, &host).await {
            Ok(pass) => {
                let held = &pass.certificates;
                let exchanged =
                    tls.replace(held.authorities.as_bytes(), held.certificate.as_bytes(), held.key.as_bytes());
                if let Err(error) = exchanged {
                    tracing::warn!(%error, "a new certificate cannot be used");
                }
                pass.addresses.iter().for_each(|address| meta.add_address(address));
                due = clock.now() + PASS_PERIOD;
            }
            Err(failure) => {
                tracing::warn!(why = failure.message, "no new certificate yet");
            }
        }
    }
}

/// What the machine is called.
async fn host_name(platform: &Platform) -> String {
    let read = platform.blocking_pool().run(|| std::fs::read_to_string("/proc/sys/kernel/hostname")).await;
    read.map_or_else(|_| "host".to_owned(), |name| name.trim().to_owned())
}

fn absolute(socket: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(socket).map_err(|error| Failure::caused("the socket's path", &error))
}

fn greet(name: &str, lease: &Lease, lines: &[String]) -> Result<(), Failure> {
    print_line(&format!("volume {name} of {}", format_size(lease.device().size())))?;
    for line in lines {
        print_line(line)?;
    }
    print_line("ready")
}
