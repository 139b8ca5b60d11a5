//! What runs on a machine: the operator's command that makes it a node, then the server, with a client inside.

use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::store::config::StoreConfig;
use client::error::ObjectError;
use client::meta::MetaClient;
use client::object::Objects;
use client::object::api::WriteConditions;
use client::object::metadata::ObjectMeta;
use client::volume::{Volume, VolumeContext};
use node::NodeError;
use node::gateways::{self, ChunkLayer, reactors};
use node::membership::founding::{self, NodeOptions};
use node::membership::host_credentials::Applicant;
use node::membership::incarnation;
use node::membership::supervisor::ReplicaSettings;
use node::startup::local_node::{InternalPort, LocalNode, NodeConfig};
use node::startup::storage::Storage;
use node::stores::StoreSettings;
use platform::Platform;
use proto::ask;
use proto::members::DrainDisks;
use proto::operations::Body;
use proto::roles::Roles;
use types::ids::Partition;
use types::names::ObjectKey;

use super::disaster::{Disaster, WRITTEN_AS};
use super::site::{Machine, Site, StoredObject};
use crate::checkers::Checker;
use crate::content::content;
use crate::workloads::objects::bucket_name;

/// The exit code of an error that may pass. The others ask for an operator.
pub(super) const TRANSIENT: u8 = 1;
const PAUSE: Duration = Duration::from_millis(500);

/// The machine's process, until it dies or gives up.
pub async fn run(site: Rc<Site>, machine: Rc<Machine>, platform: Platform) {
    let result = match machine.is_set_up.get() {
        false => set_up(&site, &machine, &platform).await,
        true => serve(&site, &machine, &platform).await,
    };
    match result {
        Ok(()) => {}
        Err(error) if error.exit == TRANSIENT => site.log(&format!("{} gives up: {error}", machine.name)),
        Err(error) => site.violated(Checker::Service, format!("{} needs an operator: {error}", machine.name)),
    }
    machine.has_exited.set(true);
}

async fn set_up(site: &Site, machine: &Machine, platform: &Platform) -> Result<(), NodeError> {
    let internal = format!("{}:7000", machine.name);
    let name = Some(machine.name.clone());
    let options = NodeOptions { name, internal, zone: machine.zone.clone(), ..NodeOptions::default() };
    set_up_with(site, machine, platform, options).await
}

/// `bixi cluster init` or `join`. The operator repeats one that was cut short.
pub(super) async fn set_up_with(
    site: &Site,
    machine: &Machine,
    platform: &Platform,
    options: NodeOptions,
) -> Result<(), NodeError> {
    let result = if machine.is_founder {
        founding::init(platform, &machine.dirs, options).await
    } else {
        while site.tokens.borrow().is_empty() {
            platform.clock().sleep(PAUSE).await;
        }
        let token = site.draw.pick(&site.tokens.borrow()).clone();
        founding::join(platform, &token, &machine.dirs, options).await
    };
    match result {
        Ok(_) => site.log(&format!("{} is set up", machine.name)),
        // An interrupted earlier attempt has already set the machine up. If it has not, the start fails or serves
        // another cluster.
        Err(error) if error.text.contains("already") => site.log(&format!("{}: {error}", machine.name)),
        Err(error) => return Err(error),
    }
    machine.is_set_up.set(true);
    Ok(())
}

/// `bixi server`, without the gateways.
async fn serve(site: &Site, machine: &Rc<Machine>, platform: &Platform) -> Result<(), NodeError> {
    let config = config(machine);
    let (node, port) = LocalNode::open(platform, &config).await?;
    if site.cluster.replace(Some(node.cluster.0)).is_some_and(|first| first != node.cluster.0) {
        site.violated(Checker::Service, format!("{} serves another cluster", machine.name));
    }
    let work = work(site, machine, &config, &node, port);
    incarnation::unless_superseded(&node.peers, &node.data_dirs, work).await.map(drop)
}

async fn work(
    site: &Site,
    machine: &Machine,
    config: &NodeConfig,
    node: &LocalNode,
    port: Option<InternalPort>,
) -> Result<(), NodeError> {
    let platform = node.peers.platform();
    let others = reactors::start_others(platform, machine.reactors.try_into().map_err(NodeError::new)?)?;
    let storage = Storage::start(platform, config, node, port, &others).await?;
    let registered = storage.register(config, node).await?;
    let service = storage.node_service.as_ref().ok_or_else(|| NodeError::conflict("it is no node of a cluster"))?;
    let token = service.token(1).await?;
    site.tokens.borrow_mut().push(token);
    site.log(&format!("{} serves", machine.name));
    machine.serving.replace(Some(storage.replicas.clone()));

    let meta = &storage.meta;
    let layer = ChunkLayer::new(&storage.meta, 0);
    layer.spawn_executor(meta);
    let policy = if site.disaster.is_some() { WRITTEN_AS } else { registered.policy };
    let objects = gateways::objects(meta, &layer, &registered.cluster, policy, registered.voters);
    let shards = layer.shards.clone();
    let reader = layer.reader.clone();
    let context = VolumeContext { meta: meta.clone(), shards, reader, owner: machine.name.clone() };
    let mut volume = None;
    if let Some(disaster) = site.disaster.as_ref().filter(|_| node.peers.incarnation().own() > 0)
        && let Some(what) = disaster.check_new_number(meta).await
    {
        site.violated(Checker::Shards, what);
    }
    while !site.is_ending.get() {
        machine.has_starting_stores.set(!storage.service.starting(platform.clock().now()).is_empty());
        // Faults explain any error here.
        if let Err(error) = put(site, meta, &objects).await {
            tracing::debug!(%error, "an object was not stored");
        }
        if let Some(disaster) = &site.disaster {
            // The replicas that the backup's host asks change as nodes join.
            let is_known =
                disaster.credentials.borrow().as_ref().is_some_and(|held| held.addresses == meta.addresses());
            let applicant = Applicant { host: "vault".into(), roles: Roles::BACKUP, access_keys: Vec::new() };
            if !is_known && let Ok(credentials) = service.host_credentials(&applicant).await {
                disaster.credentials.replace(Some(credentials));
            }
            if machine.is_founder
                && let Err(error) = write_volume(site, disaster, &context, &mut volume).await
            {
                tracing::debug!(%error, "a block was not written");
            }
        }
        if let Some(disaster) = site.disaster.as_ref().filter(|_| machine.name == site.machines[1].name)
            && let Ok(Some(what)) = disaster.try_removal(meta).await
        {
            site.violated(Checker::Shards, what);
        }
        if machine.is_drained
            && let Err(error) = drain(meta, &machine.name).await
        {
            tracing::debug!(%error, "the node is not drained yet");
        }
        platform.clock().sleep(PAUSE).await;
    }
    let acknowledged = site.acknowledged.borrow().clone();
    for StoredObject { number, at_ms, incarnation } in acknowledged {
        let may_be_gone = site.disaster.as_ref().is_some_and(|disaster| !disaster.must_survive(at_ms, incarnation));
        match read(&objects, number).await {
            Err(error) if may_be_gone && matches!(error.downcast_ref(), Some(ObjectError::NoSuchKey)) => {}
            Err(error) => site.violated(Checker::Bytes, format!("object {number} on {}: {error}", machine.name)),
            Ok(()) => {}
        }
    }
    if let Some(disaster) = site.disaster.as_ref().filter(|_| machine.is_founder)
        && let Err(error) = write_volume(site, disaster, &context, &mut None).await
    {
        site.violated(Checker::Volumes, format!("the volume cannot be used: {error}"));
    }
    machine.has_read_all.set(true);
    std::future::pending().await
}

/// Small sizes, so that a seed fills logs and takes snapshots.
pub fn config(machine: &Rc<Machine>) -> NodeConfig {
    let store =
        StoreConfig { slot_size: 256 << 10, prewritten_slots: 2, reserve_bytes: 1 << 20, ..StoreConfig::default() };
    let replicas = ReplicaSettings::new(machine.clone(), machine.times.get());
    NodeConfig {
        dirs: machine.dirs.clone(),
        internal_addr: None,
        internal_listen: None,
        zone: None,
        rack: None,
        state_dir: None,
        contacts: Vec::new(),
        key_source: Default::default(),
        disk_policy: Default::default(),
        redundancy: None,
        stores: StoreSettings { config: store, scrub: None },
        replicas: ReplicaSettings { segment_size: 64 << 10, flush_entries: 100, keep_entries: 20, ..replicas },
        call_bytes: 256 << 20,
    }
}

/// Every other object is too large to travel inside the metadata.
fn object(number: u64) -> Result<(ObjectKey, bytes::Bytes), Box<dyn Error>> {
    let size = if number.is_multiple_of(2) { 100 } else { 20_000 };
    Ok((ObjectKey::new(&number.to_string())?, content(number, size)))
}

async fn put(site: &Site, meta: &MetaClient, objects: &Objects) -> Result<(), Box<dyn Error>> {
    let bucket = match objects.bucket(&bucket_name()).await {
        Ok(bucket) => bucket,
        Err(_) => objects.create_bucket(&bucket_name(), "owner").await?,
    };
    let number = site.operations.replace(site.operations.get() + 1);
    let (key, bytes) = object(number)?;
    let mut writer = objects.writer(&bucket);
    writer.write(bytes).await?;
    objects.put(&bucket, &key, writer, ObjectMeta::default(), &WriteConditions::default()).await?;
    let at_ms = meta.platform().clock().unix_ms();
    let incarnation = meta.peers().incarnation().own();
    site.acknowledged.borrow_mut().push(StoredObject { number, at_ms, incarnation });
    match &site.disaster {
        Some(disaster) => disaster.stripe(meta, bucket.id, number.to_string()).await,
        None => Ok(()),
    }
}

async fn write_volume(
    site: &Site,
    disaster: &Disaster,
    context: &VolumeContext,
    attached: &mut Option<Volume>,
) -> Result<(), Box<dyn Error>> {
    let volume = match attached.take() {
        Some(volume) => volume,
        None => {
            let (volume, wrong) = disaster.attach(context).await?;
            wrong.into_iter().for_each(|what| site.violated(Checker::Volumes, what));
            volume
        }
    };
    disaster.write(&context.meta, &volume).await?;
    *attached = Some(volume);
    Ok(())
}

async fn read(objects: &Objects, number: u64) -> Result<(), Box<dyn Error>> {
    let (key, written) = object(number)?;
    let info = objects.head(&objects.bucket(&bucket_name()).await?, &key).await?;
    let mut reader = objects.open(&info, 0..info.size);
    let mut found = Vec::new();
    while let Some(piece) = reader.next().await? {
        found.extend_from_slice(&piece);
    }
    if found == written { Ok(()) } else { Err("it has other bytes".into()) }
}

/// `bixi node drain`, which is refused until enough other disks have joined.
async fn drain(meta: &MetaClient, node: &str) -> Result<(), Box<dyn Error>> {
    let all = meta.query(ask::Disks).await?.into_iter();
    let disks: Vec<u64> =
        all.filter(|disk| disk.row.node == node && !disk.row.draining).map(|disk| disk.disk).collect();
    if !disks.is_empty() {
        meta.command(Partition(0), Body::DrainDisks(DrainDisks { disks, draining: true })).await?;
    }
    Ok(())
}
