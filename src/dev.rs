//! `bixi dev`: a whole cluster of separate processes on loopback, for tests, demos and benches.
//!
//! The first start founds the cluster: identities, ports and one description per process, all
//! kept in the directory, so that `bixi dev --data DIR` again brings the same cluster back. It
//! never restarts children by itself.

#![allow(clippy::disallowed_methods, reason = "the supervisor of processes touches files and processes")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use node::NodeError;
use node::directories::{identity, root_key};
use platform::Platform;
use platform::disk::Disk;
use proto::level;
use s3_client::connection::Connection;
use serde::{Deserialize, Serialize};

use self::flags::DevArgs;

pub mod certificates;
pub mod flags;
mod founding;
pub mod process;
mod second_site;

use cli::failure::Failure;
use cli::input::credentials;
use cli::output;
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
    /// For the gateway process: the address on which the admin API listens.
    pub admin: String,
    /// For the gateway process: the address at which volumes are served by NBD. It is empty in a file that an earlier
    /// version wrote.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub nbd: String,
    /// For the gateway process: the address at which the other site reaches it; empty without a second site.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub site: String,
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
    let mut held_ports = Vec::new();
    let mut clusters = vec![DevCluster::open(&platform, &args, &mut held_ports).await?];
    if !clusters[0].config.gateway()?.site.is_empty() {
        let args = second_site::args_of_standby(&args, &clusters[0].config);
        clusters.push(DevCluster::open(&platform, &args, &mut held_ports).await?);
    }
    drop(held_ports);
    for DevCluster { data, config, children, .. } in &mut clusters {
        for process in &config.processes {
            children.0.push(spawn(data, process)?);
        }
    }
    // One future for the whole run: a signal that arrives between two waits would be lost.
    let mut stop = std::pin::pin!(platform::signal::wait_for_stop());
    let up = tokio::select! {
        biased;
        () = &mut stop => None,
        up = announce(&platform, &mut clusters) => Some(up),
    };
    if let Some(Ok(())) = up {
        stop.await;
    }
    for cluster in &mut clusters {
        cluster.children.stop(&platform).await;
    }
    up.unwrap_or(Ok(()))
}

/// A cluster whose directory this process has locked.
struct DevCluster {
    data: PathBuf,
    root: Disk,
    config: DevConfig,
    children: Children,
}

impl DevCluster {
    /// Opens the cluster in the directory, and founds it first if it does not exist.
    async fn open(
        platform: &Platform,
        args: &DevArgs,
        held_ports: &mut Vec<platform::net::Listener>,
    ) -> Result<DevCluster, NodeError> {
        std::fs::create_dir_all(&args.data).map_err(io(&args.data))?;
        let data = std::fs::canonicalize(&args.data).map_err(io(&args.data))?;
        let root = platform.open_disk(&data).map_err(|error| NodeError::new(error.to_string()))?;
        root.try_lock()
            .map_err(|error| NodeError::conflict(format!("{error}; is `bixi dev` running there already?")))?;
        let config = if data.join("dev.json").exists() {
            let (_, config) = read_config(&data)?;
            check_same(&config, args)?;
            config
        } else {
            let config = found(platform, &data, args, held_ports).await?;
            let text = serde_json::to_vec_pretty(&config).map_err(|error| NodeError::new(error.to_string()))?;
            root.write_file("dev.json", &text).await.map_err(|error| NodeError::new(error.to_string()))?;
            config
        };
        certificates::ensure(platform, &root, &config).await?;
        keep_root_key(platform, &config).await?;
        let _ = std::fs::remove_file(data.join("cluster.json"));
        Ok(DevCluster { data, root, config, children: Children(Vec::new()) })
    }
}

/// Waits until the clusters are ready and paired, and says where they are. The first one's `cluster.json` is written last.
async fn announce(platform: &Platform, clusters: &mut [DevCluster]) -> Result<(), NodeError> {
    for cluster in clusters.iter_mut() {
        wait_ready(platform, cluster.config.gateway()?, &mut cluster.children).await?;
    }
    if let [east, west] = &*clusters {
        second_site::pair(platform, east.config.gateway()?, west.config.gateway()?)
            .await
            .map_err(|failure| NodeError::new(failure.message))?;
    }
    for DevCluster { data, root, config, children } in clusters.iter().rev() {
        let text = describe(data, config, children)?;
        root.write_file("cluster.json", text.as_bytes()).await.map_err(|error| NodeError::new(error.to_string()))?;
    }
    print_banner(&clusters[0].data, clusters[0].config.gateway()?);
    if let Some(west) = clusters.get(1) {
        second_site::print_banner(west.config.gateway()?);
    }
    Ok(())
}

/// Ensures that all metaservers have the root key, also in a cluster that predates root keys.
async fn keep_root_key(platform: &Platform, config: &DevConfig) -> Result<(), NodeError> {
    let mut disks = Vec::new();
    let mut is_older = false;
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
