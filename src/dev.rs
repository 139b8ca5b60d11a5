//! `bixi dev`: a whole cluster of separate processes on loopback, for tests, demos and benches.
//!
//! The first start founds the cluster: identities, ports and one description per process, all
//! kept in the directory, so that `bixi dev --data DIR` again brings the same cluster back. It
//! never restarts children by itself.

#![allow(clippy::disallowed_methods, reason = "the supervisor of processes touches files and processes")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use admin_server::handlers::AdminParts;
use admin_server::handlers::trash::{TRASH_DAYS, trash_keep};
use admin_server::monitor::Monitor;
use admin_server::monitor::reporter::{Reporter, ServerParts};
use bytes::Bytes;
use chunkserver::service::ChunkService;
use clap::Parser;
use client::meta::MetaClient;
use http::StatusCode;
use node::directories::identity::{self, Members};
use node::directories::{bootstrap, root_key};
use node::gateways::credentials::CredentialsFiles;
use node::gateways::reactors::ClientStack;
use node::gateways::{self, ChunkLayer};
use node::membership::heartbeat::Heartbeat;
use node::membership::hosts::MountIssuer;
use node::resources::memory;
use node::startup::role::RoleProcess;
use node::stores::{SCRUB_DAYS, StoreSettings};
use node::{NodeError, certificates as tls};
use platform::Platform;
use platform::disk::Disk;
use platform::stop::Stop;
use proto::{ask, level};
use rpc::peers::Peers;
use s3_client::connection::Connection;
use serde::{Deserialize, Serialize};
use types::ids::ClusterId;
use types::redundancy::Redundancy;

use self::flags::DevArgs;
use crate::failure::Failure;
use crate::input::credentials;
use crate::output;
use crate::server::flags::LifecycleArgs;

pub mod certificates;
pub mod flags;
mod founding;

use founding::{check_same, found};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Meta,
    Chunk,
    /// The S3 gateway and the admin API.
    S3,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProcessConfig {
    pub name: String,
    pub role: Role,
    pub dir: PathBuf,
    /// Its RPC address; for the gateway, its S3 address.
    pub listen: String,
    /// S3: where the admin API listens.
    pub admin: String,
    /// S3: where volumes are exported by NBD; empty in what an earlier version wrote.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub nbd: String,
    /// Raft id (hex) to address of the founding metaserver replicas.
    pub metas: BTreeMap<String, String>,
    pub redundancy: String,
    /// Bytes of memory for hot data.
    pub cache_bytes: usize,
    /// The zone it is in; none in a cluster of one zone.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
}

/// The description of the cluster, kept in `DIR/dev.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DevConfig {
    version: u32,
    processes: Vec<ProcessConfig>,
}

impl DevConfig {
    fn gateway(&self) -> Result<&ProcessConfig, NodeError> {
        let found = self.processes.iter().find(|process| process.role == Role::S3);
        found.ok_or_else(|| NodeError::new("dev.json without an S3 process"))
    }
}

const LOOPBACK: &str = "127.0.0.1";
/// How long the processes may take to become ready.
const READY: Duration = Duration::from_secs(60);

fn io(path: &Path) -> impl Fn(std::io::Error) -> NodeError + '_ {
    move |error| NodeError::new(format!("{}: {error}", path.display()))
}

/// Founds or reopens the cluster, starts its processes, and stops them on SIGINT or SIGTERM.
pub fn run(args: DevArgs) -> Result<(), Failure> {
    platform::run(|platform| supervise(platform, args)).map_err(Failure::from)
}

async fn supervise(platform: Platform, args: DevArgs) -> Result<(), NodeError> {
    std::fs::create_dir_all(&args.data).map_err(io(&args.data))?;
    let data = std::fs::canonicalize(&args.data).map_err(io(&args.data))?;
    let root = platform.open_disk(&data).map_err(|error| NodeError::new(error.to_string()))?;
    root.try_lock().map_err(|error| NodeError::conflict(format!("{error}; is `bixi dev` running there already?")))?;
    let config_path = data.join("dev.json");
    let config = if config_path.exists() {
        let (_, config) = read_config(&data)?;
        check_same(&config, &args)?;
        config
    } else {
        let config = found(&platform, &data, &args).await?;
        let text = serde_json::to_vec_pretty(&config).map_err(|error| NodeError::new(error.to_string()))?;
        root.write_file("dev.json", &text).await.map_err(|error| NodeError::new(error.to_string()))?;
        config
    };
    certificates::ensure(&platform, &root, &config).await?;
    keep_root_key(&platform, &config).await?;
    let _ = std::fs::remove_file(data.join("cluster.json"));
    let mut children = Children(Vec::new());
    for process in &config.processes {
        children.0.push(spawn(&data, process)?);
    }
    let gateway = config.gateway()?;
    let ready = wait_ready(&platform, gateway, &mut children);
    // One future for the whole run: a signal that arrives between two waits would be lost.
    let mut stop = std::pin::pin!(platform::signal::wait_for_stop());
    let up = tokio::select! {
        biased;
        () = &mut stop => None,
        up = ready => Some(up),
    };
    if let Some(up) = up {
        if let Err(error) = up {
            children.stop(&platform).await;
            return Err(error);
        }
        let text = describe(&data, &config, &children)?;
        root.write_file("cluster.json", text.as_bytes()).await.map_err(|error| NodeError::new(error.to_string()))?;
        print_banner(&data, gateway);
        stop.await;
    }
    children.stop(&platform).await;
    Ok(())
}

/// Ensures that all metaservers have the root key, also in a cluster that predates root keys.
async fn keep_root_key(platform: &Platform, config: &DevConfig) -> Result<(), NodeError> {
    let (mut disks, mut is_older) = (Vec::new(), false);
    for process in config.processes.iter().filter(|process| process.role == Role::Meta) {
        let disk = platform.open_disk(&process.dir).map_err(|error| NodeError::new(error.to_string()))?;
        let own = identity::read_identity(&disk).await.ok().flatten();
        is_older |= own.is_some_and(|own| own.feature_level < level::ENCRYPTION);
        disks.push(disk);
    }
    root_key::keep(platform, &disks.iter().collect::<Vec<&Disk>>(), is_older).await.map(|_| ())
}

/// The cluster described in a directory of `bixi dev`.
fn read_config(data: &Path) -> Result<(PathBuf, DevConfig), NodeError> {
    let data = std::fs::canonicalize(data).map_err(io(data))?;
    let path = data.join("dev.json");
    let text = std::fs::read(&path).map_err(io(&path))?;
    let config =
        serde_json::from_slice(&text).map_err(|error| NodeError::new(format!("{}: {error}", path.display())))?;
    Ok((data, config))
}

fn argv(process: &ProcessConfig) -> Result<Vec<String>, NodeError> {
    let exe = std::env::current_exe().map_err(|error| NodeError::new(error.to_string()))?;
    let config = process.dir.join("process.json");
    Ok(vec![exe.display().to_string(), "node".into(), "--spec".into(), config.display().to_string()])
}

fn spawn(data: &Path, process: &ProcessConfig) -> Result<(String, Child), NodeError> {
    let argv = argv(process)?;
    let log_path = data.join(format!("{}.log", process.name));
    let log = std::fs::OpenOptions::new().create(true).append(true).open(&log_path).map_err(io(&log_path))?;
    let child = Command::new(&argv[0])
        .args(&argv[1..])
        .stdin(Stdio::null())
        .stdout(log.try_clone().map_err(io(&log_path))?)
        .stderr(log)
        .spawn()
        .map_err(|error| NodeError::new(format!("{}: {error}", argv[0])))?;
    Ok((process.name.clone(), child))
}

struct Children(Vec<(String, Child)>);

impl Children {
    /// The name of a child that has ended, if any.
    fn ended(&mut self) -> Option<String> {
        self.0.iter_mut().find_map(|(name, child)| match child.try_wait() {
            Ok(None) => None,
            _ => Some(name.clone()),
        })
    }

    async fn stop(&mut self, platform: &Platform) {
        // Stop the gateway first: it needs the other processes to release what it holds.
        for is_turn in [|name: &str| name == "s3", |name: &str| name != "s3"] {
            let mut some: Vec<&mut Child> =
                self.0.iter_mut().filter(|(name, _)| is_turn(name)).map(|(_, child)| child).collect();
            some.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
            for child in &some {
                // SAFETY: plain system call on the pid of a child that has not been waited for.
                unsafe { libc::kill(child.id() as libc::pid_t, libc::SIGTERM) };
            }
            for _ in 0..120 {
                some.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
                if some.is_empty() {
                    break;
                }
                platform.clock().sleep(Duration::from_millis(100)).await;
            }
        }
        for (name, child) in &mut self.0 {
            if matches!(child.try_wait(), Ok(None)) {
                tracing::warn!(%name, "did not stop in time, killed");
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
}

async fn wait_ready(platform: &Platform, gateway: &ProcessConfig, children: &mut Children) -> Result<(), NodeError> {
    let deadline = platform.clock().now() + READY;
    while platform.clock().now() < deadline {
        if let Some(name) = children.ended() {
            return Err(NodeError::new(format!("process {name} ended; see {name}.log in the data directory")));
        }
        let probe = async {
            let mut connection = Connection::open(platform, &gateway.admin, None).await?;
            connection.call("GET", "/health/ready", &[("host".into(), gateway.admin.clone())], Bytes::new()).await
        };
        if let Ok(Ok((StatusCode::OK, _, _))) = platform.clock().timeout(Duration::from_secs(2), probe).await {
            return Ok(());
        }
        platform.clock().sleep(Duration::from_millis(50)).await;
    }
    Err(NodeError::new("the cluster did not become ready within 60 s; see the logs in the data directory"))
}

fn describe(data: &Path, config: &DevConfig, children: &Children) -> Result<String, NodeError> {
    let gateway = config.gateway()?;
    let root = credentials::read(&data.join("s3/credentials")).map_err(|failure| NodeError::new(failure.message))?;
    let mut processes = Vec::new();
    for process in &config.processes {
        let pid = children.0.iter().find(|(name, _)| *name == process.name).map_or(0, |(_, child)| child.id());
        processes.push(serde_json::json!({
            "name": process.name,
            "roles": [process.role],
            "pid": pid,
            "data": [process.dir],
            "argv": argv(process)?,
        }));
    }
    let tree = serde_json::json!({
        "s3": gateway.listen,
        "admin": gateway.admin,
        "nbd": gateway.nbd,
        "access_key": root.access_key,
        "secret_key": root.secret_key.expose(),
        "processes": processes,
    });
    serde_json::to_string_pretty(&tree).map_err(|error| NodeError::new(error.to_string()))
}

fn print_banner(data: &Path, gateway: &ProcessConfig) {
    let text = format!(
        "\nThe cluster is ready.\n\n  S3 endpoint   http://{}\n  admin         http://{}\
         \n  console       http://{}/\
         \n  volumes       nbd://{}/NAME\n  processes     {}\n\n  export BIXI_ADMIN_ADDR={} BIXI_CREDENTIALS={}\
         \n  bixi status\n\nStop with Ctrl-C; `bixi dev --data {}` brings it back.\n",
        gateway.listen,
        gateway.admin,
        gateway.admin,
        gateway.nbd,
        data.join("cluster.json").display(),
        gateway.admin,
        data.join("s3/credentials").display(),
        data.display(),
    );
    // A closed standard output is no reason to stop serving.
    let _ = output::print_bytes(text.as_bytes());
}

/// Runs one process until SIGINT or SIGTERM.
pub fn run_node(spec: &Path) -> Result<(), Failure> {
    platform::run(|platform| process(platform, spec)).map_err(Failure::from)
}

async fn process(platform: Platform, spec: &Path) -> Result<(), NodeError> {
    let text = std::fs::read(spec).map_err(io(spec))?;
    let config: ProcessConfig = serde_json::from_slice(&text)
        .map_err(|error| NodeError { text: format!("{}: {error}", spec.display()), exit: 2 })?;
    let data_dir = identity::open(&platform, &config.dir).await?;
    let Some(own) = data_dir.identity.clone() else {
        return Err(NodeError::new(format!("{}: no identity; the directory was emptied", config.dir.display())));
    };
    let security = tls::load(&platform, &data_dir.disk, own.cluster).await?;
    let peers = Peers::secured(platform.clone(), own.cluster, own.cluster_secret.to_vec(), Some(security));
    let founders = Members { version: 1, founders: config.metas.clone() }.founders();
    let addresses: Vec<String> = founders.values().cloned().collect();
    let meta = MetaClient::new(peers, &config.name, addresses);
    let (address, call_bytes) = (config.listen.clone(), memory::shares().calls);
    let process = RoleProcess { meta: meta.clone(), data_dir: data_dir.clone(), address, call_bytes };
    match config.role {
        Role::Meta => {
            let keyring = root_key::load(&platform, std::slice::from_ref(&data_dir), None, false).await?;
            // The processes of `bixi dev` inherit this setting through the environment.
            let lifecycle =
                LifecycleArgs::try_parse_from(["bixi"]).map_err(|error| NodeError::new(error.to_string()))?;
            let settings = crate::server::state::replica_settings(lifecycle.lifecycle_day_seconds);
            let replica = process.start_replica(founders, keyring, settings).await?;
            let parts = ServerParts { address: config.listen.clone(), ..ServerParts::default() };
            platform.spawn_worker(Reporter::of_server(&meta, parts));
            platform::signal::wait_for_stop().await;
            replica.server().replica().settle().await;
        }
        Role::Chunk => {
            let domain = match config.zone.as_str() {
                "" => config.name.clone(),
                zone => format!("{zone}/{}", config.name),
            };
            let stores = process.start_store(domain, StoreSettings::new(SCRUB_DAYS)?).await?;
            let parts = ServerParts { stores: stores.clone(), ..ServerParts::default() };
            platform.spawn_worker(Reporter::of_server(&meta, parts));
            platform::signal::wait_for_stop().await;
            stores.checkpoint(&platform).await;
        }
        Role::S3 => serve_gateways(&platform, &config, &data_dir, &meta, own.cluster, founders.len()).await?,
    }
    Ok(())
}

async fn listen(platform: &Platform, address: &str) -> Result<platform::net::Listener, NodeError> {
    platform.net().listen(address).await.map_err(|error| NodeError::new(format!("cannot listen on {address}: {error}")))
}

async fn serve_gateways(
    platform: &Platform,
    config: &ProcessConfig,
    data_dir: &identity::DataDir,
    meta: &MetaClient,
    cluster: ClusterId,
    replicas: usize,
) -> Result<(), NodeError> {
    let s3_listener = listen(platform, &config.listen).await?;
    let admin_listener = listen(platform, &config.admin).await?;
    let nbd_listener = if config.nbd.is_empty() { None } else { Some(listen(platform, &config.nbd).await?) };
    let policy: Redundancy = config
        .redundancy
        .parse()
        .map_err(|error: types::redundancy::BadRedundancy| NodeError::new(error.to_string()))?;
    let init = bootstrap::init_command(cluster, policy);
    meta.bare_command(init).await.map_err(|error| NodeError::new(error.to_string()))?;
    let (row, stored) = gateways::cluster(meta).await?;
    platform.spawn_worker(Heartbeat::without_disks(meta.clone()));
    let layer = ChunkLayer::new(meta, config.cache_bytes);
    let objects = gateways::objects(meta, &layer, &row, stored, replicas);
    let root = objects.accounts().root_key().await.map_err(|error| NodeError::new(error.to_string()))?;
    let directory = data_dir.disk.clone();
    let directories = move || vec![directory.clone()];
    let credentials = CredentialsFiles::new(objects.accounts(), directories.clone());
    credentials.write(&root).await?;
    let stack = ClientStack { meta: meta.clone(), chunks: layer, objects: objects.clone() };
    let registries = gateways::spawn_volumes(&stack, &[], "s3").await?;
    let mut gateway = s3_gateway::config::Config::default();
    let held = gateways::connections(&mut gateway, admin_server::listener::CONNECTIONS_MAX);
    let stop = Stop::default();
    let nbd = nbd_listener.map(|listener| gateways::spawn_nbd(platform, listener, &registries, None, held.nbd, &stop));
    let gateway = gateways::spawn_s3(platform, s3_listener, &objects, &[], gateway, &stop).await?;
    let ready = gateway.is_ready.clone();
    ready.set(false);
    let monitor = Monitor::start(meta, directories);
    let parts = AdminParts {
        s3: config.listen.clone(),
        gateway,
        stores: ChunkService::default(),
        node_service: None,
        root_keys: None,
        credentials,
        mounts: MountIssuer::Dev {
            cluster: certificates::directory(platform, &config.dir.join(".."))?,
            own: data_dir.disk.clone(),
        },
        metadata_copies: replicas,
        trash_keep: trash_keep(TRASH_DAYS)?,
        registries: registries.clone(),
        nbd,
        nvme: None,
        nfs: None,
        has_plain_names: true,
        others: Vec::new(),
        monitor: Rc::clone(&monitor),
    };
    parts.spawn(admin_listener, None, held.admin);
    // Ready once enough disks for new chunks are alive.
    let (meta, clock) = (meta.clone(), platform.clock().clone());
    platform.tasks().spawn(async move {
        loop {
            let heard = meta.query(ask::Disks).await;
            let alive = heard.map_or(0, |disks| disks.iter().filter(|disk| disk.alive).count());
            if alive >= stored.shards().min(stored.needed() + stored.parity()) {
                ready.set(true);
                return;
            }
            clock.sleep(Duration::from_millis(50)).await;
        }
    });
    platform::signal::wait_for_stop().await;
    gateways::finish(platform, &stop).await;
    monitor.save().await;
    if !registries.close(Duration::from_secs(10)).await {
        tracing::warn!("volumes were not detached in time; the next owner takes them over");
    }
    Ok(())
}
