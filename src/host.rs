//! Connects a process outside the cluster to metaservers and chunkservers, with a certificate from the admin API.
//!
//! Only the start needs the machine at `--admin-addr`. The answers to heartbeats name the replicas and other admin ports,
//! and any node renews the certificate on its internal port. An admin port is needed again only by a host that was away
//! until its certificate or all of its addresses were of no use.

use std::time::Duration;

use admin_api::metadata::IssueBackupCredentials;
use admin_api::routes::Request;
use admin_api::trees::IssueMountCredentials;
use admin_api::volumes::{HostCredentials, IssueHostCredentials};
use admin_server::monitor::reporter::Reporter;
use bytes::Bytes;
use cli::clients::admin::{Admin, Reply};
use cli::failure::{Failure, NOT_PERMITTED};
use cli::nvme_host::sysfs;
use client::meta::MetaClient;
use crypto::hash::{hex_encode, sha256};
use node::membership::heartbeat::Heartbeat;
use node::membership::service::cluster_of;
use platform::Platform;
use platform::clock::Instant;
use platform::tls::MutualTls;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::roles::member_name;
use rpc::incarnation::Incarnation;
use rpc::peers::Peers;
use serde::de::DeserializeOwned;
use types::ids::StoreId;

/// The interval for fetching a new certificate.
const RENEW_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// How long a node may take to renew it. A rotation of the authority leaves ten seconds.
const RENEW_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest backoff after a renewal that failed or did not help.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The interval for checking whether the cluster's trusted authorities have changed.
const TRUST_PERIOD: Duration = Duration::from_secs(1);
/// Without an acknowledged heartbeat for this long, the host's certificate may have become invalid.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);
/// The heartbeat timeout with a standalone server. It is short because each restart changes the server's port and
/// authority, and the session must survive that.
const STANDALONE_HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy)]
pub enum Purpose {
    /// Attaching volumes.
    Volumes,
    /// Mounting trees.
    Mount,
    /// Backing the metadata up.
    Backup,
}

/// Registers a session named `owner`, and starts the workers that keep it and the certificate valid.
pub async fn connect(platform: &Platform, admin: Admin, purpose: Purpose, owner: &str) -> Result<MetaClient, Failure> {
    let host = name(platform).await;
    let (credentials, standalone) = fetch_credentials(&admin, None, purpose, &host).await?;
    let (cluster, secret) = cluster_of(&credentials)?;
    let held = &credentials.certificates;
    let authorities = held.authorities.as_bytes();
    let certificate = held.certificate.as_bytes();
    let key = held.key.as_bytes();
    let tls = MutualTls::new(&member_name(cluster), authorities, certificate, key)
        .map_err(|error| Failure::caused("the server's certificate", &error))?;
    // The host's incarnation is never updated, because what it has cached or attached may not exist after a recovery of
    // the metadata.
    let incarnation = Incarnation::new(credentials.incarnation);
    let peers = Peers::in_incarnation(platform.clone(), cluster, secret.to_vec(), Some(tls.clone()), incarnation);
    let is_standalone = standalone.is_some();
    peers.redirect_all(standalone);
    let meta = MetaClient::new(peers, owner, credentials.addresses);
    let unreached = match is_standalone {
        true => "the server is not reached; for other machines start it with --internal-addr",
        false => "the cluster is not reached",
    };
    meta.register().await.map_err(|error| Failure::caused(unreached, &error))?;
    platform.spawn_worker(Heartbeat::without_disks(meta.clone()));
    platform.spawn_worker(Reporter::of_host(&meta));
    let due = platform.clock().now() + RENEW_PERIOD;
    let pause = TRUST_PERIOD;
    platform.spawn_worker(CredentialRenewal {
        admin,
        purpose,
        host,
        is_standalone,
        meta: meta.clone(),
        tls,
        due,
        pause,
        is_refused: false,
    });
    Ok(meta)
}

pub async fn name(platform: &Platform) -> String {
    #[allow(
        clippy::disallowed_methods,
        reason = "the name of this machine, on which no decision of the cluster depends"
    )]
    let read = platform.blocking_pool().run(|| std::fs::read_to_string("/proc/sys/kernel/hostname")).await;
    read.map_or_else(|_| "host".to_owned(), |name| name.trim().to_owned())
}

/// This machine's name. Machines share names, so a hash of its id is added.
pub async fn holder(platform: &Platform) -> String {
    let id = sysfs::attribute("/etc".as_ref(), "machine-id");
    format!("{} ({})", name(platform).await, hex_encode(&sha256(format!("bixi {id}").as_bytes())[..4]))
}

/// Fetches the host's credentials, from the nodes that `meta` knows if there is one. For a standalone server it also
/// returns that server's address.
async fn fetch_credentials(
    admin: &Admin,
    meta: Option<&MetaClient>,
    purpose: Purpose,
    host: &str,
) -> Result<(HostCredentials, Option<String>), Failure> {
    let host = host.to_owned();
    let issued = match purpose {
        Purpose::Volumes => return Ok((ask(admin, meta, &IssueHostCredentials { host }).await?, None)),
        Purpose::Mount => ask(admin, meta, &IssueMountCredentials { host }).await?,
        Purpose::Backup => ask(admin, meta, &IssueBackupCredentials { host }).await?,
    };
    Ok((issued.credentials, issued.standalone))
}

/// Asks the nodes on their internal ports, and then the admin API. Older nodes and `bixi dev` answer only there.
async fn ask<T: DeserializeOwned>(
    admin: &Admin,
    meta: Option<&MetaClient>,
    request: &impl Request<Response = T>,
) -> Result<T, Failure> {
    if let Some(meta) = meta {
        let peers = meta.peers();
        for address in meta.addresses() {
            let renewal = proto::service::Request::RenewHost(Box::new(admin.sign_renewal(request)));
            match peers.call(&address, StoreId(0), peers.new_request(), renewal, Bytes::new(), RENEW_TIMEOUT).await {
                Ok(reply) => return Ok(Reply::parse(&reply.payload)?.body),
                Err(error) if error.is_code(proto::service::code::NOT_PERMITTED) => break,
                Err(error) => tracing::debug!(%error, "a node has not renewed the certificate"),
            }
        }
    }
    Ok(admin.call_repeatable(request).await?.body)
}

/// Renews the host's certificate long before it expires, when the cluster rotates its authority, and when no leader
/// answers. Each renewal also names the metaservers.
struct CredentialRenewal {
    admin: Admin,
    purpose: Purpose,
    host: String,
    is_standalone: bool,
    meta: MetaClient,
    tls: MutualTls,
    due: Instant,
    pause: Duration,
    /// The log has said that its key is refused.
    is_refused: bool,
}

impl Worker for CredentialRenewal {
    fn name(&self) -> String {
        "host-certificate-renewal".to_owned()
    }

    fn state(&self) -> String {
        if self.pause == TRUST_PERIOD { "up to date" } else { "renewing" }.to_owned()
    }

    async fn step(&mut self) -> StepResult {
        let clock = self.meta.platform().clock();
        if self.meta.peers().incarnation().superseded_by().is_some() {
            tracing::error!(
                "the cluster's metadata was recovered, so this process is refused for good; start it again"
            );
            return Ok(Next::Done);
        }
        self.admin.learn_nodes(self.meta.admin_addresses());
        let (trust, heard) = self.meta.trust();
        let (timeout, pause_max) = match self.is_standalone {
            true => (STANDALONE_HEARTBEAT_TIMEOUT, TRUST_PERIOD),
            false => (HEARTBEAT_TIMEOUT, RETRY_PAUSE_MAX),
        };
        let is_heard = clock.now().saturating_since(heard) < timeout;
        // Older servers do not report their trusted authorities (0).
        if clock.now() < self.due && is_heard && (trust == 0 || trust == self.tls.trust()) {
            self.pause = TRUST_PERIOD;
            return Ok(Next::After(self.pause));
        }
        // Back off: our server may adopt the new authorities a moment later, or never if the rotation was interrupted.
        self.pause = (self.pause * 2).min(pause_max);
        let nodes = (!self.is_standalone).then_some(&self.meta);
        match fetch_credentials(&self.admin, nodes, self.purpose, &self.host).await {
            Ok((credentials, standalone)) => {
                self.is_refused = false;
                self.is_standalone = standalone.is_some();
                self.meta.peers().redirect_all(standalone);
                let held = &credentials.certificates;
                let exchanged =
                    self.tls.replace(held.authorities.as_bytes(), held.certificate.as_bytes(), held.key.as_bytes());
                if let Err(error) = exchanged {
                    tracing::warn!(%error, "a new certificate cannot be used");
                }
                let known = self.meta.addresses();
                let new = credentials.addresses.iter().filter(|address| !known.contains(address));
                new.for_each(|address| self.meta.add_address(address));
                self.due = clock.now() + RENEW_PERIOD;
            }
            Err(failure) if failure.exit_code == NOT_PERMITTED && !is_heard => {
                let what = "the cluster does not serve this host, and refuses its access key: the key was deleted, or its hosts \
                            were revoked. Stop this process, and start it with another key";
                if !std::mem::replace(&mut self.is_refused, true) {
                    tracing::error!(why = failure.message, "{what}");
                }
                return Err(Problem::new(what, failure.message, self.pause).without_backoff());
            }
            Err(failure) => {
                tracing::warn!(why = failure.message, "no new certificate yet");
                return Err(
                    Problem::new("the certificate is not renewed", failure.message, self.pause).without_backoff()
                );
            }
        }
        Ok(Next::After(self.pause))
    }
}
