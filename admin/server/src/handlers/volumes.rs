//! Handlers for volumes, snapshots and clones.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::outcome::Disposition;
use admin_api::routes::{Handle, READ_VOLUME};
use admin_api::volumes::{
    self as api, CloneVolume, CreateVolume, DetachVolume, DetachedVolume, FlattenVolume, GetVolume, HostCredentials,
    IssueHostCredentials, ListVolumes, NamedVolume, RateLimits, RenameVolume, ResizeVolume, RollBackVolume,
    RolledBackVolume, Snapshot, SnapshotUsage, TakeSnapshot, Volume, VolumeList, VolumeStatus,
};
use client::meta::MetaClient;
use client::volume::{self, CHUNK_LEN as VOLUME_CHUNK};
use crypto::suite::Suite;
use proto::ask;
use proto::home::VOLUME_PARTITION;
use proto::query::AskChunks;
use proto::roles::Roles;
use proto::rows::ChunkState;
use proto::volume::{Format, Provisioning, Qos, SnapshotRow, VolumeChunk, VolumeRow};
use types::names::ROOT_ACCOUNT;
use types::volume::account_of;

use super::AdminCall;
use super::errors::{unavailable, volume_error};
use super::trash::id;

const CHUNKS_AT_ONCE: usize = 256;
/// How long a request waits for snapshots to be measured.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);

/// Virtual machines address whole sectors and could not write a partial last one.
const SECTOR: u64 = 512;

fn in_sectors(size: u64) -> u64 {
    size.checked_next_multiple_of(SECTOR).unwrap_or(size)
}

impl Handle<ListVolumes> for AdminCall {
    async fn handle(&self, _: ListVolumes) -> ApiResult<VolumeList> {
        let mut rows = volume::list(self.meta()).await.map_err(volume_error)?;
        let mut volumes = Vec::new();
        self.keep_listable_volumes(&mut rows, |row| &row.name)?;
        for row in rows {
            let snapshots = volume::snapshots(self.meta(), row.id()).await.map_err(volume_error)?;
            let taken_ms = snapshots.iter().filter(|snapshot| !snapshot.hidden).map(|snapshot| snapshot.created_ms);
            let snapshot_count = Some(taken_ms.clone().count());
            let last_snapshot_ms = taken_ms.max();
            volumes.push(Volume {
                snapshot_count,
                last_snapshot_ms,
                ..self.describe(&with_base(self.meta(), row).await?)
            });
        }
        volumes.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(VolumeList { volumes })
    }
}

impl Handle<GetVolume> for AdminCall {
    async fn handle(&self, request: GetVolume) -> ApiResult<VolumeStatus> {
        let meta = self.meta();
        let registries = self.registries();
        let name = &self.volume(&request.name)?;
        let row = volume::named(meta, name).await.map_err(volume_error)?;
        let chunks = volume::chunks(meta, row.id()).await.map_err(volume_error)?;
        let snapshots = volume::snapshots(meta, row.id()).await.map_err(volume_error)?;
        let filled = registries.on(name, async |registry, name| Ok(registry.filled(&name))).await;
        let usage = space_usage(self, &chunks, &filled.map_err(volume_error)?).await?;
        let row = with_base(meta, row).await?;
        let unique = registries.on(name, async |registry, name| registry.unique(&name).await).await;
        let unique = unique.unwrap_or_else(|error| {
            // Its chunks were reclaimed during the read, or a disk is down. The rest of the status is still useful.
            tracing::debug!(volume = name, %error, "what only snapshots have is not known");
            BTreeMap::new()
        });
        let snapshots = snapshots
            .iter()
            .filter(|row| !row.hidden)
            .map(|row| SnapshotUsage { snapshot: describe_snapshot(row), unique: unique.get(&row.number).copied() });
        Ok(VolumeStatus {
            volume: self.describe_with_endpoint(&row),
            journal: usage.journal,
            kept_for_snapshots: usage.for_snapshots,
            stored: usage.stored,
            snapshots: snapshots.collect(),
        })
    }
}

impl Handle<CreateVolume> for AdminCall {
    async fn handle(&self, request: CreateVolume) -> ApiResult<Volume> {
        let meta = self.meta();
        let name = self.new_volume(&request.name).await?;
        let cluster = meta.query(ask::Cluster).await.map_err(unavailable)?;
        let cluster = cluster.ok_or_else(|| ApiError::unavailable("the cluster is not initialised"))?;
        let policy = if request.redundancy.is_empty() {
            cluster.redundancy.policy().ok_or_else(|| ApiError::conflict("the cluster's redundancy is unknown here"))?
        } else {
            self.chosen_redundancy(&request.redundancy).await?
        };
        let cipher = match request.cipher.as_str() {
            "" => None,
            name => Some(name.parse::<Suite>().map_err(|error| ApiError::invalid(error.to_string()))?),
        };
        let provisioning = self.provisioning(request.provisioning_request, request.trash).await?;
        let options = || volume::VolumeOptions {
            cipher,
            provisioning: provisioning.clone(),
            stays_plain: request.no_compression,
        };
        let size = in_sectors(request.size);
        let row = self
            .making_room(&name, size, async || {
                volume::create(meta, &name, size, policy, VOLUME_PARTITION, options()).await
            })
            .await?;
        Ok(self.describe_with_endpoint(&row))
    }
}

impl Handle<CloneVolume> for AdminCall {
    async fn handle(&self, request: CloneVolume) -> ApiResult<Volume> {
        let meta = self.meta();
        let source = self.find_volume(READ_VOLUME, &request.from).await?;
        let name = self.new_volume(&request.name).await?;
        let policy =
            if request.redundancy.is_empty() { None } else { Some(self.chosen_redundancy(&request.redundancy).await?) };
        let of = volume::snapshots(meta, source.row.id()).await;
        let of = of.map_err(volume_error)?.into_iter().find(|row| !row.hidden && row.name == request.snapshot);
        let size = in_sectors(request.size).max(of.as_ref().map_or(0, |of| of.size));
        if let Some(of) = of.filter(|of| request.size != 0 && request.size < of.size) {
            let text = format!("the snapshot has {} bytes, a clone cannot have {}", of.size, request.size);
            return Err(ApiError::invalid(text));
        }
        let body = proto::volume::CloneVolume {
            from: source.row.name,
            snapshot: request.snapshot,
            name,
            size: in_sectors(request.size),
            redundancy: policy.map(Into::into),
            trashed: if source.is_in_trash { source.row.id } else { 0 },
            provisioning: self.provisioning(request.provisioning_request, request.trash).await?,
        };
        let made =
            self.making_room(&body.name, size, async || volume::clone_of(meta, source.row.id, body.clone()).await);
        Ok(self.describe_with_endpoint(&made.await?))
    }
}

impl Handle<ResizeVolume> for AdminCall {
    async fn handle(&self, ResizeVolume { name, size, discard }: ResizeVolume) -> ApiResult<Volume> {
        let name = self.volume(&name)?;
        let size = in_sectors(size);
        let growth = size.saturating_sub(volume::named(self.meta(), &name).await.map_err(volume_error)?.size);
        let resize = async || {
            self.registries().on(&name, async move |registry, name| registry.resize(&name, size, discard).await).await
        };
        Ok(self.describe(&self.making_room(&name, growth, resize).await?))
    }
}

impl Handle<RenameVolume> for AdminCall {
    async fn handle(&self, RenameVolume { name, to }: RenameVolume) -> ApiResult<NamedVolume> {
        let name = self.volume(&name)?;
        let to = self.new_volume(&to).await?;
        self.registries().release(&name).await.map_err(volume_error)?;
        volume::rename(self.meta(), &name, &to).await.map_err(volume_error)?;
        Ok(NamedVolume { name: self.shown_name(&to) })
    }
}

impl Handle<DetachVolume> for AdminCall {
    async fn handle(&self, DetachVolume { name, force }: DetachVolume) -> ApiResult<DetachedVolume> {
        let name = self.volume(&name)?;
        // This process keeps a volume attached for a moment after its last client has left.
        self.registries().release(&name).await.map_err(volume_error)?;
        let row = volume::named(self.meta(), &name).await.map_err(volume_error)?;
        if let Some(owner) = attached_by(&row).filter(|_| !force) {
            return Err(ApiError::conflict(format!("volume {name} is attached by {owner}, which lives: --force")));
        }
        if attached_by(&row).is_some() || row.is_held_back {
            let taken = self.registries().on(&name, async |registry, name| registry.take_away(&name).await);
            taken.await.map_err(volume_error)?;
        }
        Ok(DetachedVolume { name: self.shown_name(&name), state: Disposition::Detached })
    }
}

impl Handle<TakeSnapshot> for AdminCall {
    async fn handle(&self, TakeSnapshot { name, snapshot, unique }: TakeSnapshot) -> ApiResult<Snapshot> {
        let name = self.volume(&name)?;
        if unique {
            self.require_unique_snapshot(&name, &snapshot).await?;
        }
        self.measure_snapshots(&name).await;
        let taken =
            self.registries().on(&name, async move |registry, name| registry.take_snapshot(&name, &snapshot).await);
        Ok(describe_snapshot(&taken.await.map_err(volume_error)?))
    }
}

impl Handle<RollBackVolume> for AdminCall {
    async fn handle(&self, RollBackVolume { name, snapshot }: RollBackVolume) -> ApiResult<RolledBackVolume> {
        let name = self.volume(&name)?;
        let target = snapshot.clone();
        let done = self.registries().on(&name, async move |registry, name| registry.roll_back(&name, &target).await);
        done.await.map_err(volume_error)?;
        self.measure_snapshots(&name).await;
        Ok(RolledBackVolume { name: self.shown_name(&name), snapshot })
    }
}

impl Handle<FlattenVolume> for AdminCall {
    async fn handle(&self, FlattenVolume { name, stop }: FlattenVolume) -> ApiResult<Volume> {
        Ok(self.describe(&volume::flatten(self.meta(), &self.volume(&name)?, stop).await.map_err(volume_error)?))
    }
}

impl Handle<IssueHostCredentials> for AdminCall {
    async fn handle(&self, request: IssueHostCredentials) -> ApiResult<HostCredentials> {
        self.require_direct().await?;
        let applicant = self.applicant(request.host, Roles::VOLUME).await?;
        let text = "this process is not reachable from other hosts: start it with --internal-addr HOST:PORT";
        self.on_node(async move |parts| {
            let node_service = parts.node_service.as_ref().ok_or_else(|| ApiError::conflict(text))?;
            let issued = node_service.host_credentials(&applicant).await;
            issued.map_err(|error| ApiError::conflict(error.text))
        })
        .await
    }
}

impl AdminCall {
    pub(super) fn describe(&self, row: &VolumeRow) -> Volume {
        let Qos { iops, bytes, burst_s, ceiling } = row.qos.unwrap_or_default();
        let cipher = row.encryption.as_ref().map(|how| Suite::of_number(how.suite).map_or("unknown", Suite::name));
        Volume {
            id: Some(id(row.id)),
            name: self.shown_name(&row.name),
            account: account_of(&row.name).to_owned(),
            size: row.size,
            used: row.used,
            redundancy: row.redundancy.policy().map(|policy| policy.to_string()),
            created_ms: row.created_ms,
            attached_by: attached_by(row).map(str::to_owned),
            cloned_from: row.base.as_ref().map(|base| self.describe_base(&base.name)),
            // Before its first checkpoint a clone reads everything from its base.
            borrowed: if row.base_to_read().is_some() { row.used } else { row.borrowed },
            flattening: row.is_flattening,
            encryption: cipher.map(str::to_owned),
            no_compression: row.stays_plain,
            qos: RateLimits { iops, bytes, burst_s, set_by_operator: ceiling.is_some() },
            provisioning: row.provisioning.as_ref().map(describe_provisioning),
            ..Volume::default()
        }
    }

    /// Returns the name of a clone's base for display. It is hidden if the operator has cloned the volume from an
    /// account that the caller cannot reach.
    fn describe_base(&self, name: &str) -> String {
        if self.reaches(account_of(name)) { self.shown_name(name) } else { "(another account)".to_owned() }
    }

    fn describe_with_endpoint(&self, row: &VolumeRow) -> Volume {
        let nbd =
            self.parts.nbd.clone().filter(|_| self.parts.has_plain_names && account_of(&row.name) == ROOT_ACCOUNT);
        Volume { nbd, ..self.describe(row) }
    }

    /// Updates the account's usage around a change of a volume's snapshots. If that fails, the periodic measurement
    /// corrects the usage later.
    pub(super) async fn measure_snapshots(&self, name: &str) {
        if account_of(name) == ROOT_ACCOUNT {
            return;
        }
        let meta = self.meta();
        let reader = self.objects().blobs().reader();
        let measuring = async { volume::measure_snapshots(meta, reader, &volume::named(meta, name).await?).await };
        if let Ok(Err(error)) = meta.platform().clock().timeout(MEASURE_TIMEOUT, measuring).await {
            tracing::debug!(volume = name, %error, "snapshots were not measured");
        }
    }
}

/// The space that a volume's chunks take, in bytes.
#[derive(Default)]
pub(super) struct SpaceUsage {
    /// Without redundancy: the live journal, and the chunks that only snapshots need.
    journal: u64,
    for_snapshots: u64,
    /// On all disks together.
    pub(super) stored: u64,
}

/// Fills in `used` of a clone without an index from its snapshot, where it may have become known after cloning.
async fn with_base(meta: &MetaClient, mut row: VolumeRow) -> ApiResult<VolumeRow> {
    if row.used == 0
        && let Some(base) = row.base_to_read()
    {
        let of = volume::snapshots(meta, base.volume()).await.map_err(volume_error)?;
        row.used = of.iter().find(|snapshot| snapshot.number == base.snapshot).map_or(0, |snapshot| snapshot.used);
    }
    Ok(row)
}

/// Sums a volume's chunks. Only the owner knows the lengths of open chunks (`filled`); if that is another process, the
/// first open chunk counts as full. A tenant sees compressed chunks at the size that they had before.
pub(super) async fn space_usage(
    call: &AdminCall,
    chunks: &[VolumeChunk],
    filled: &BTreeMap<u64, u64>,
) -> ApiResult<SpaceUsage> {
    let meta = call.meta();
    let mut usage = SpaceUsage::default();
    let mut is_first_open = true;
    for some in chunks.chunks(CHUNKS_AT_ONCE) {
        let asked = some.iter().map(|chunk| chunk.chunk).collect();
        let entries = meta.query(ask::Chunks(AskChunks { chunks: asked })).await;
        for entry in entries.map_err(unavailable)? {
            let Some(policy) = entry.row.redundancy.policy() else { continue };
            let needed = policy.needed() as u64;
            let is_open = entry.row.state() == ChunkState::Open;
            let shard = match is_open {
                true if !filled.is_empty() => filled.get(&entry.chunk).map_or(0, |bytes| bytes.div_ceil(needed)),
                true if std::mem::take(&mut is_first_open) => entry.row.capacity.min(VOLUME_CHUNK) / needed,
                true => 0,
                false => entry.row.logical_len().div_ceil(needed),
            };
            let is_dropped = some.iter().any(|chunk| chunk.chunk == entry.chunk && chunk.row.dropped > 0);
            *(if is_dropped { &mut usage.for_snapshots } else { &mut usage.journal }) += shard * needed;
            let is_compressed = call.caller.is_root && entry.row.frames.is_some();
            usage.stored += if is_compressed { entry.row.sealed_len } else { shard } * policy.shards() as u64;
        }
    }
    Ok(usage)
}

/// The volume's owner, unless it has died or is only doing maintenance.
fn attached_by(row: &VolumeRow) -> Option<&str> {
    row.is_in_use().then_some(row.owner.as_str())
}

pub(super) fn describe_snapshot(row: &SnapshotRow) -> Snapshot {
    Snapshot {
        number: Some(row.number),
        name: row.name.clone(),
        size: row.size,
        used: row.used,
        created_ms: row.created_ms,
        clones: row.clones,
        ready: row.ready,
        aliases: row
            .aliases
            .iter()
            .map(|one| api::Alias {
                cluster: format!("{:016x}", one.cluster),
                id: format!("{}@{}", super::trash::id(one.number), one.snapshot),
            })
            .collect(),
    }
}

pub(super) fn describe_provisioning(provisioning: &Provisioning) -> api::Provisioning {
    let format = match provisioning.format() {
        Format::New => api::Format::New,
        Format::Begun => api::Format::Begun,
        Format::Done => api::Format::Done,
    };
    let trash = api::TrashTerms { keep_seconds: provisioning.trash_s, purge_for_quota: provisioning.yields_to_quota };
    api::Provisioning {
        request: provisioning.request.clone(),
        format,
        claim: Some(provisioning.claim.clone()).filter(|claim| !claim.is_empty()),
        trash: Some(trash).filter(|trash| *trash != api::TrashTerms::default()),
    }
}
