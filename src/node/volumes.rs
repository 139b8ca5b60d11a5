//! Volumes: what the admin door passes on of `bixi volume`, but for the trash ([`trashed_volumes`]).

use std::collections::BTreeMap;
use std::time::Duration;

use block_gateway::registry::Registry;
use client::meta::MetaClient;
use client::volume::{self, CHUNK_LEN as VOLUME_CHUNK, VolumeError};
use crypto::suite::Suite;
use proto::query::{Ask, AskAll, AskChunks};
use proto::rows::ChunkState;
use proto::volume::{Qos, SnapshotRow, VolumeChunk, VolumeRow};
use s3_gateway::admin::members::Denied;
use s3_gateway::admin::volumes::{self as asks, AskedVolume, DATA_MAX, Told};
use serde_json::{Value, json};
use types::ids::Partition;
use types::redundancy::{BadRedundancy, Redundancy};

use super::cluster::Inside;
use super::trashed_volumes;

/// Pieces that one map tells of at most.
const MAP_PIECES: usize = 4096;
/// Chunks asked about at once.
const CHUNKS_AT_ONCE: usize = 256;

/// Virtual machines know disks of whole sectors only: what lies behind the last one could not be written by them.
const SECTOR: u64 = 512;

fn in_sectors(size: u64) -> u64 {
    size.checked_next_multiple_of(SECTOR).unwrap_or(size)
}

/// Carries out what was asked. Volumes are kept in the trash for `trash_keep`, unless the request says.
///
/// # Errors
/// What stands against it, or no leader in time.
pub async fn carry_out(
    registry: &Registry,
    inside: Option<&Inside>,
    door: Option<&NbdDoor>,
    trash_keep: Duration,
    asked: AskedVolume,
) -> Result<Told, Denied> {
    let meta = registry.meta();
    let told = match asked {
        AskedVolume::List => {
            let mut rows = Vec::new();
            for row in volume::list(meta).await.map_err(denied)? {
                rows.push(with_base(meta, row).await?);
            }
            rows.sort_by(|one, other| one.name.cmp(&other.name));
            json!({ "volumes": rows.iter().map(tree).collect::<Vec<Value>>() })
        }
        AskedVolume::Status(ask) => with_door(status(registry, &ask.name).await?, door),
        AskedVolume::Create(ask) => with_door(create(meta, ask).await?, door),
        AskedVolume::Resize(ask) => {
            tree(&registry.resize(&ask.name, in_sectors(ask.size), ask.discard).await.map_err(denied)?)
        }
        AskedVolume::Delete(ask) => trashed_volumes::delete(registry, ask, trash_keep).await?,
        AskedVolume::Trash => trashed_volumes::list(meta).await?,
        AskedVolume::Restore(ask) => trashed_volumes::restore(meta, ask).await?,
        AskedVolume::Purge(ask) => trashed_volumes::purge(meta, ask).await?,
        AskedVolume::Detach(ask) => {
            detach(registry, &ask).await?;
            json!({ "name": ask.name, "state": "detached" })
        }
        AskedVolume::Rename(ask) => {
            registry.release(&ask.name).await;
            volume::rename(meta, &ask.name, &ask.to).await.map_err(denied)?;
            json!({ "name": ask.to })
        }
        AskedVolume::Snapshot(ask) => {
            let row = registry.take_snapshot(&ask.name, &ask.snapshot).await.map_err(denied)?;
            snapshot_tree(&row)
        }
        AskedVolume::Rollback(ask) => {
            registry.roll_back(&ask.name, &ask.snapshot).await.map_err(denied)?;
            json!({ "name": ask.name, "snapshot": ask.snapshot })
        }
        AskedVolume::Clone(ask) => {
            let policy = if ask.redundancy.is_empty() {
                None
            } else {
                Some(can_hold(registry.meta(), policy_of(&ask.redundancy)?).await?)
            };
            let of = volume::snapshots(meta, volume::named(meta, &ask.from).await.map_err(denied)?.id).await;
            let of = of.map_err(denied)?.into_iter().find(|row| !row.hidden && row.name == ask.snapshot);
            if let Some(of) = of.filter(|of| ask.size != 0 && ask.size < of.size) {
                let text = format!("the snapshot has {} bytes, a clone cannot have {}", of.size, ask.size);
                return Err(Denied::bad(text));
            }
            let size = in_sectors(ask.size);
            let made = volume::clone(meta, &ask.from, &ask.snapshot, &ask.name, size, policy).await;
            with_door(tree(&made.map_err(denied)?), door)
        }
        AskedVolume::Flatten(ask) => tree(&volume::flatten(meta, &ask.name, ask.stop).await.map_err(denied)?),
        AskedVolume::Qos(ask) => {
            let qos = Qos { iops: ask.iops, bytes: ask.bytes, burst_s: ask.burst_s };
            let qos = (qos.iops > 0 || qos.bytes > 0).then_some(qos);
            tree(&volume::set_qos(meta, &ask.name, qos).await.map_err(denied)?)
        }
        AskedVolume::Map(ask) => map(registry, &ask).await?,
        AskedVolume::Door(ask) => {
            let text = "this process is reached by nobody from outside: start it with --internal-addr HOST:PORT";
            let inside = inside.ok_or_else(|| Denied::conflict(text))?;
            let pass = inside.pass(&ask.host).await.map_err(|error| Denied::conflict(error.text))?;
            serde_json::to_value(&pass).map_err(|error| Denied::unavailable(error.to_string()))?
        }
        AskedVolume::Read(ask) => {
            let len = bounded(ask.len)?;
            let lease = registry.open(&ask.name).await.map_err(denied)?;
            return Ok(Told::Data(lease.device().read(ask.start, len).await.map_err(denied)?));
        }
        AskedVolume::Zero(ask) => {
            let lease = registry.open(&ask.name).await.map_err(denied)?;
            lease.device().clear(ask.start, ask.len).await.map_err(denied)?;
            json!({ "name": ask.name })
        }
        AskedVolume::Write { name, start, data } => {
            let lease = registry.open(&name).await.map_err(denied)?;
            lease.device().write(start, data).await.map_err(denied)?;
            json!({ "name": name })
        }
    };
    Ok(Told::Tree(told))
}

/// Where this process exports its volumes by NBD.
#[derive(Clone, Debug)]
pub struct NbdDoor {
    /// HOST:PORT.
    pub address: String,
    /// It speaks TLS only.
    pub is_tls: bool,
}

/// Tells of a volume how it is reached.
fn with_door(mut tree: Value, door: Option<&NbdDoor>) -> Value {
    if let Some(door) = door {
        tree["nbd"] = json!({ "address": door.address, "tls": door.is_tls });
    }
    tree
}

async fn detach(registry: &Registry, ask: &asks::Detach) -> Result<(), Denied> {
    // It may be this process's for a moment still.
    registry.release(&ask.name).await;
    let row = volume::named(registry.meta(), &ask.name).await.map_err(denied)?;
    match (attached_by(&row).is_some(), ask.force) {
        (false, _) => Ok(()),
        (true, true) => registry.take_away(&ask.name).await.map_err(denied),
        (true, false) => {
            Err(Denied::conflict(format!("volume {} is attached by {}, which lives: --force", ask.name, row.owner)))
        }
    }
}

fn bounded(len: u64) -> Result<u64, Denied> {
    if len > DATA_MAX { Err(Denied::bad(format!("at most {DATA_MAX} bytes at once"))) } else { Ok(len) }
}

fn policy_of(text: &str) -> Result<Redundancy, Denied> {
    text.parse::<Redundancy>().map_err(|error: BadRedundancy| Denied::bad(error.to_string()))
}

async fn create(meta: &MetaClient, ask: asks::Create) -> Result<Value, Denied> {
    let view = meta.query(Ask::Cluster(AskAll {})).await.map_err(|error| Denied::unavailable(error.to_string()))?;
    let cluster = view.cluster.ok_or_else(|| Denied::unavailable("the cluster is not initialised"))?;
    let policy = if ask.redundancy.is_empty() {
        cluster.redundancy.policy().ok_or_else(|| Denied::conflict("the cluster's redundancy is unknown here"))?
    } else {
        can_hold(meta, policy_of(&ask.redundancy)?).await?
    };
    // Volumes are dealt out to partitions, so that they need not all have one leader.
    let partition = meta.platform().random().below(u64::from(cluster.partitions.max(1)));
    let cipher = match ask.cipher.as_str() {
        "" => None,
        name => Some(name.parse::<Suite>().map_err(|error| Denied::bad(error.to_string()))?),
    };
    let partition = Partition(partition as u16);
    let row = volume::create(meta, &ask.name, in_sectors(ask.size), policy, partition, cipher).await.map_err(denied)?;
    Ok(tree(&row))
}

/// Refuses a redundancy that the disks there are could not keep: it would be one in name only.
async fn can_hold(meta: &MetaClient, policy: Redundancy) -> Result<Redundancy, Denied> {
    let view = meta.query(Ask::Disks(AskAll {})).await.map_err(|error| Denied::unavailable(error.to_string()))?;
    let disks = view.disks.iter().filter(|disk| !disk.row.removed && disk.row.state == 0).count();
    if policy.parity() == 0 || policy.losses_on(disks) > 0 {
        return Ok(policy);
    }
    let needed = policy.shards().div_ceil(policy.parity());
    Err(Denied::conflict(format!(
        "{policy} takes {needed} disks or more, and there are {disks}: losing one would lose data"
    )))
}

/// What is stored, or has changed, in pieces of length and state (1: it is), from `start` on.
async fn map(registry: &Registry, ask: &asks::Map) -> Result<Value, Denied> {
    let lease = registry.open(&ask.name).await.map_err(denied)?;
    let device = lease.device();
    let size = device.size();
    let len = size.saturating_sub(ask.start);
    let pieces: Vec<(u64, u8)> = if len == 0 {
        Vec::new()
    } else if ask.since.is_empty() {
        let runs = device.status(ask.start, len, MAP_PIECES).await.map_err(denied)?;
        runs.iter().map(|run| (run.len, u8::from(!run.is_hole))).collect()
    } else {
        let number = device.snapshot_number(&ask.since).await.map_err(denied)?;
        let number = number.ok_or_else(|| Denied::not_found(format!("there is no snapshot {}", ask.since)))?;
        let runs = device.changed_since(number, ask.start, len, MAP_PIECES).await.map_err(denied)?;
        runs.iter().map(|run| (run.len, u8::from(run.is_changed))).collect()
    };
    let next = ask.start + pieces.iter().map(|(len, _)| len).sum::<u64>();
    Ok(json!({ "size": size, "pieces": pieces, "next": next }))
}

async fn status(registry: &Registry, name: &str) -> Result<Value, Denied> {
    let meta = registry.meta();
    let row = volume::named(meta, name).await.map_err(denied)?;
    let chunks = volume::chunks(meta, row.id).await.map_err(denied)?;
    let snapshots = volume::snapshots(meta, row.id).await.map_err(denied)?;
    let held = held(meta, &chunks, &registry.filled(name)).await?;
    let row = with_base(meta, row).await?;
    let unique = registry.unique(name).await.unwrap_or_else(|error| {
        // Given back while it was read, or a disk does not answer: the rest of the status is worth telling.
        tracing::debug!(volume = name, %error, "what only snapshots have is not known");
        BTreeMap::new()
    });
    let shown = snapshots.iter().filter(|snapshot| !snapshot.hidden);
    let shown: Vec<Value> = shown
        .map(|snapshot| {
            let mut tree = snapshot_tree(snapshot);
            tree["unique"] = json!(unique.get(&snapshot.number));
            tree
        })
        .collect();
    let mut tree = tree(&row);
    tree["journal"] = json!(held.journal);
    tree["kept_for_snapshots"] = json!(held.for_snapshots);
    tree["stored"] = json!(held.stored);
    tree["snapshots"] = json!(shown);
    Ok(tree)
}

/// Bytes of chunks.
#[derive(Default)]
pub(super) struct Held {
    /// Of the journal, once, and of what only snapshots need of it.
    journal: u64,
    for_snapshots: u64,
    /// On all disks together.
    pub(super) stored: u64,
}

/// A clone that has no index yet holds what its snapshot does, which may have become known since it was made.
async fn with_base(meta: &MetaClient, mut row: VolumeRow) -> Result<VolumeRow, Denied> {
    if row.used == 0
        && let Some(base) = row.base_to_read()
    {
        let of = volume::snapshots(meta, base.volume).await.map_err(denied)?;
        row.used = of.iter().find(|snapshot| snapshot.number == base.snapshot).map_or(0, |snapshot| snapshot.used);
    }
    Ok(row)
}

/// What the chunks of a volume hold. Of those that are still open only their owner knows how much; if that is another
/// process and `filled` does not say, one counts as if it were full.
pub(super) async fn held(
    meta: &MetaClient,
    chunks: &[VolumeChunk],
    filled: &BTreeMap<u64, u64>,
) -> Result<Held, Denied> {
    let (mut held, mut is_first_open) = (Held::default(), true);
    for some in chunks.chunks(CHUNKS_AT_ONCE) {
        let asked = some.iter().map(|chunk| chunk.chunk).collect();
        let view = meta.query(Ask::Chunks(AskChunks { chunks: asked })).await;
        for entry in view.map_err(|error| Denied::unavailable(error.to_string()))?.chunks {
            let Some(policy) = entry.row.redundancy.policy() else { continue };
            let needed = policy.needed() as u64;
            let is_open = entry.row.state() == ChunkState::Open;
            let shard = match is_open {
                true if !filled.is_empty() => filled.get(&entry.chunk).map_or(0, |bytes| bytes.div_ceil(needed)),
                true if std::mem::take(&mut is_first_open) => entry.row.capacity.min(VOLUME_CHUNK) / needed,
                true => 0,
                false => entry.row.sealed_len,
            };
            let is_dropped = some.iter().any(|chunk| chunk.chunk == entry.chunk && chunk.row.dropped > 0);
            *(if is_dropped { &mut held.for_snapshots } else { &mut held.journal }) += shard * needed;
            held.stored += shard * policy.shards() as u64;
        }
    }
    Ok(held)
}

/// Who has the volume; nobody if that one died, or only keeps it in order.
fn attached_by(row: &VolumeRow) -> Option<&str> {
    (row.session != 0 && !row.is_abandoned && !row.is_maintained).then_some(row.owner.as_str())
}

pub(super) fn tree(row: &VolumeRow) -> Value {
    let qos = row.qos.unwrap_or_default();
    json!({
        "name": row.name,
        "size": row.size,
        "used": row.used,
        "redundancy": row.redundancy.policy().map(|policy| policy.to_string()),
        "created_ms": row.created_ms,
        "attached_by": attached_by(row),
        "cloned_from": row.base.as_ref().map(|base| &base.name),
        // Before its first checkpoint a clone reads everything there.
        "borrowed": if row.base_to_read().is_some() { row.used } else { row.borrowed },
        "flattening": row.is_flattening,
        "encryption": row.encryption.as_ref().map(|how| Suite::of_number(how.suite).map_or("unknown", Suite::name)),
        "qos": { "iops": qos.iops, "bytes": qos.bytes, "burst_s": qos.burst_s },
    })
}

fn snapshot_tree(row: &SnapshotRow) -> Value {
    json!({
        "name": row.name,
        "size": row.size,
        "used": row.used,
        "created_ms": row.created_ms,
        "clones": row.clones,
        "ready": row.ready,
    })
}

pub(super) fn denied(error: VolumeError) -> Denied {
    match error {
        VolumeError::NotFound(text) => Denied::not_found(text),
        VolumeError::Busy(_) | VolumeError::Fenced(_) | VolumeError::ReadOnly => Denied::conflict(error.to_string()),
        VolumeError::Stored { stored, size } => Denied::conflict(format!(
            "{stored} bytes are stored behind the first {size}; --force discards them when the volume is made smaller"
        )),
        VolumeError::Refused(text) => Denied::bad(text),
        VolumeError::OutOfRange { .. } => Denied::bad(error.to_string()),
        error => Denied::unavailable(error.to_string()),
    }
}
