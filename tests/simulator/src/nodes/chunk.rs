//! A chunkserver with one disk.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ::client::background;
use ::client::chunk::shards::Shards;
use ::client::disks::DiskMap;
use chunkserver::service::{ChunkService, not_served};
use chunkserver::store::Store;
use chunkserver::store::config::StoreConfig;
use client::meta::{MetaClient, MetaError};
use node::membership::heartbeat::Heartbeat;
use node::stores::vitals::{ReportedDisk, Vitals};
use platform::Platform;
use platform::disk::DiskError;
use platform::fault::DiskFault;
use proto::disk::record::{BLOCK, record_len};
use proto::operations::Body;
use proto::outcome::Registered;
use proto::refusal::Refusal;
use proto::rows::DiskRow;
use types::ids::StoreId;

use super::process;
use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::layout::{Layout, Node};

pub const DIR: &str = "/chunks";
/// An offset beyond every file. It reads as zeros, like a block whose write was lost.
const NOWHERE: u64 = 1 << 40;

/// A chunkserver's process, until it dies.
pub async fn run(cluster: Rc<Cluster>, platform: Platform, index: usize) {
    let node = Node::Chunk(index);
    let clock = platform.clock().clone();
    let reactors = process::reactors(&cluster, &platform);
    let home = &reactors[(index + 1) % reactors.len()];
    let last = &reactors[reactors.len() - 1];
    let store = loop {
        match open(&cluster, &platform, home).await {
            Ok(store) => break store,
            Err(error) => {
                tracing::warn!(node = node.name(), error, "store cannot be opened yet");
                clock.sleep(Duration::from_millis(500)).await;
            }
        }
    };
    store.start_maintenance();
    store.start_scrub(cluster.shape.scrub);
    let service = ChunkService::default();
    service.add(store.clone());
    let handler = service.handler(&platform, Rc::new(|_| Box::pin(std::future::ready(not_served()))));
    let peers = process::peers(&platform);
    let listener = platform.net().listen(&node.address()).await.expect("the node's last process has freed its port");
    let config = node::port::internal(&peers, process::CALL_BYTES);
    platform.tasks().spawn(rpc::server::serve(platform.clone(), listener, config, handler.clone())).detach();
    let meta = process::meta_client(&peers, &cluster.shape.layout.machine(node));
    let Some(disk) = register(&cluster, &meta, node, store.id()).await else {
        // Declared lost: an operator replaces the disk, and the node joins again.
        return replace(&cluster, index);
    };
    cluster.serves_store(index, store.clone());
    let start_executor = |meta: &MetaClient| {
        // The leader knows an executor by the name of its machine.
        if index < cluster.shape.layout.storing_machines() {
            background::start(meta, Shards::new(meta.peers().clone(), DiskMap::new(meta.clone())));
        }
    };
    if reactors.len() == 1 {
        start_executor(&meta);
    } else {
        peers.register_local(&node.address(), handler);
        let peers = peers.share().on(last);
        let meta = process::meta_client(&peers, &cluster.shape.layout.machine(node));
        start_executor(&meta);
        last.spawn_worker(Heartbeat::without_disks(meta));
        if index == 0 {
            last.tasks().spawn(super::client::work_in_server(cluster.clone(), peers, node)).detach();
        }
    }
    let vitals = Vitals::new(meta, service);
    let disks = [ReportedDisk { store: store.id(), disk, filesystem: 0 }];
    loop {
        match vitals.heartbeat(&disks, cluster.level_of(node)).await {
            Ok(ack) if ack.level > cluster.level_of(node) => return super::exchange_program(&cluster, node),
            Ok(ack) => store.raise_level(ack.level),
            Err(error) => tracing::debug!(node = node.name(), %error, "heartbeat failed"),
        }
        let rest = vitals.report_scarce_room(&disks, cluster.level_of(node), Duration::from_secs(1)).await;
        clock.sleep(rest).await;
    }
}

/// Opens the directory on the first reactor, and its store on `home`.
async fn open(cluster: &Cluster, platform: &Platform, home: &Platform) -> Result<Store, String> {
    let text = |error: DiskError| error.to_string();
    let disk = platform.open_disk(Path::new(DIR)).map_err(text)?;
    let id = match disk.read_file("identity").await.map_err(text)? {
        Some(bytes) => {
            StoreId(u64::from_le_bytes(bytes.try_into().map_err(|_| "identity file is damaged".to_owned())?))
        }
        None => {
            let id = StoreId(platform.random().next_u64() | 1);
            disk.write_file("identity", &id.0.to_le_bytes()).await.map_err(text)?;
            id
        }
    };
    // Faults that damage records look for them in the first data file.
    let has_rot = cluster.shape.rates.rot.or(cluster.shape.rates.rot_open).is_some();
    let config = StoreConfig {
        feature_level: cluster.shape.level,
        file_bytes: if has_rot { 1 << 40 } else { 4 * cluster.shape.slot_size },
        journal_bytes: 128 << 10,
        named_batch_slots: 2,
        lists_bytes: 4 << 10,
        slot_size: cluster.shape.slot_size,
        prewritten_slots: 2,
        checkpoint_records: cluster.shape.checkpoint_records,
        reserve_bytes: 1 << 20,
        tables_bytes: 4 << 10,
        capacity_bytes: 0,
    };
    Store::open(home.clone(), disk.share().open(home), id, config).await.map_err(|error| error.to_string())
}

/// The number of the disk; `None` if it was declared lost.
async fn register(cluster: &Cluster, meta: &MetaClient, node: Node, store: StoreId) -> Option<u64> {
    let row = DiskRow {
        store: store.0,
        node: cluster.shape.layout.machine(node),
        domain: cluster.shape.domain(node),
        address: node.address(),
        path: match cluster.shape.layout {
            Layout::Apart => DIR.to_owned(),
            // At one path, the disks of a machine would be taken for each other's replacements.
            Layout::ThreeMachines { .. } => format!("{DIR}/{}", node.name()),
        },
        ..DiskRow::default()
    };
    loop {
        match meta.bare_command(Body::RegisterDisk(row.clone())).await {
            Ok(outcome) => return Some(outcome.read::<Registered>().id),
            Err(MetaError::Refused { refusal: Refusal::Disk, .. }) => return None,
            Err(MetaError::Refused { refusal: Refusal::NotInitialised, .. } | MetaError::Unavailable(_)) => {}
            Err(error) => cluster.violated(Checker::Answers, format!("{} cannot register: {error}", node.name())),
        }
        meta.platform().clock().sleep(Duration::from_millis(100)).await;
    }
}

/// Puts an empty disk in place of the lost one. This restarts the process.
fn replace(cluster: &Rc<Cluster>, index: usize) {
    let cluster = cluster.clone();
    let simulation = cluster.simulation.clone();
    let driver = simulation.platform();
    driver
        .tasks()
        .spawn(async move {
            let node = Node::Chunk(index);
            cluster.crash(node);
            cluster.simulation.wipe_disk(&node.name(), DIR);
            cluster.boot(node);
        })
        .detach();
}

/// Overwrites the record at `to` on a chunkserver's disk with the one of `len` payload bytes at `from`, or with zeros.
pub(crate) fn overwrite_record(cluster: &Cluster, index: usize, from: Option<u64>, to: u64, len: u32) {
    for at in (0..record_len(len as usize) as u64).step_by(BLOCK) {
        let from = from.map_or(NOWHERE, |from| from + at);
        let fault = DiskFault::Misdirect { file: "data".into(), from, to: to + at };
        cluster.simulation.disk_fault(&Node::Chunk(index).name(), DIR, fault);
    }
}
