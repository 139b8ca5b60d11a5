//! The controller's calls that create, change and delete volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::volume_claims::{GetVolumeCapacity, NoteClaim};
use admin_api::volume_trash::DeleteVolume;
use admin_api::volumes::{self as api, CloneVolume, FoundVolume, ResizeVolume, SetRateLimits, Snapshot, TakeSnapshot};

use super::capability::Usage;
use super::cluster::Cluster;
use super::ids::{SnapshotId, VolumeId, interim_snapshot, is_interim_snapshot, local_id, required, stored_name};
use super::parameters::{CHAP, Capacity, Parameters, claim_of, require_no_topology};
use super::snapshots;
use super::tree_id::TreeId;
use crate::protocol::messages::{
    AvailableCapacity, Confirmed, ContentSource, ControllerExpand, CreateVolume, CreatedVolume, Expanded, GetCapacity,
    ModifyVolume, Validate, Validated, Volume,
};
use crate::protocol::status::{Code, Status};

/// The owner of a volume detaches it some seconds after its last host has gone.
const DETACH_PATIENCE: Duration = Duration::from_secs(10);
const DETACH_POLL: Duration = Duration::from_millis(200);

/// What a new volume begins with.
enum Source {
    Zeroes,
    Snapshot(SnapshotId),
    Volume(VolumeId),
}

/// A request to create a volume, checked.
struct Order {
    name: String,
    capacity: Capacity,
    /// The smallest size that the volume's file system needs.
    size_min: u64,
    parameters: Parameters,
    source: Source,
}

impl Order {
    fn of(request: &CreateVolume) -> Result<Order, Status> {
        let name = stored_name(&request.name)?;
        let capacity = Capacity::of(request.capacity_range.as_ref())?;
        let size_min = Usage::check_all(&request.volume_capabilities)?;
        require_no_topology(request)?;
        let parameters = Parameters::parse(&request.parameters)?.changed_by(&request.mutable_parameters)?;
        let source = match &request.content_source {
            Some(ContentSource { snapshot: Some(named), .. } | ContentSource { volume: Some(named), .. })
                if TreeId::parse(&named.id).is_some() || TreeId::of_snapshot(&named.id).is_some() =>
            {
                return Err(Code::InvalidArgument.because("a block claim cannot be made from a shared claim"));
            }
            Some(ContentSource { snapshot: Some(snapshot), volume: None }) => {
                Source::Snapshot(SnapshotId::parse(&snapshot.id).ok_or_else(|| snapshots::not_found(&snapshot.id))?)
            }
            Some(ContentSource { volume: Some(volume), snapshot: None }) => {
                Source::Volume(VolumeId::required(&volume.id)?)
            }
            Some(_) => {
                return Err(Code::InvalidArgument.because("volume_content_source needs either a snapshot or a volume"));
            }
            None => Source::Zeroes,
        };
        Ok(Order { name, capacity, size_min, parameters, source })
    }

    fn summary(&self) -> String {
        self.parameters.summary(&match &self.source {
            Source::Zeroes => String::new(),
            Source::Snapshot(id) => id.to_string(),
            Source::Volume(id) => id.to_string(),
        })
    }

    async fn make(&self, cluster: &Cluster) -> Result<(), Status> {
        match &self.source {
            Source::Zeroes => {
                let create = api::CreateVolume {
                    name: self.name.clone(),
                    size: self.capacity.size_of_new(self.size_min)?,
                    redundancy: self.parameters.redundancy.clone(),
                    cipher: self.parameters.cipher.clone(),
                    provisioning_request: Some(self.summary()),
                    trash: self.parameters.trash,
                    no_compression: false,
                };
                cluster.call(&create).await.map(drop)
            }
            Source::Snapshot(id) => {
                let (source, snapshot) = snapshots::find(cluster, id).await?.ok_or_else(|| snapshots::not_found(id))?;
                self.require_cipher_of(&source)?;
                self.make_clone(cluster, &source, snapshot).await
            }
            Source::Volume(id) => {
                let source = cluster.existing(id).await?;
                let snapshot = interim_snapshot(&self.name);
                self.require_cipher_of(&source)?;
                self.capacity.size(source.volume.size)?;
                // An interim snapshot that an earlier attempt has left behind may be long out of date, so it is deleted
                // first.
                self.drop_interim_snapshot(cluster).await?;
                let snapshot =
                    cluster.call(&TakeSnapshot { name: source.volume.name.clone(), snapshot, unique: false }).await?;
                self.make_clone(cluster, &source, snapshot).await
            }
        }
    }

    fn require_cipher_of(&self, source: &FoundVolume) -> Result<(), Status> {
        let wanted = &self.parameters.cipher;
        let present = source.volume.encryption.as_deref().unwrap_or("none");
        if wanted.is_empty() || wanted == present {
            return Ok(());
        }
        Err(Code::InvalidArgument
            .because(format!("parameter encryption: a clone has that of its source, which is {present}")))
    }

    async fn make_clone(&self, cluster: &Cluster, source: &FoundVolume, snapshot: Snapshot) -> Result<(), Status> {
        let clone = CloneVolume {
            from: local_id(source),
            snapshot: snapshot.name,
            name: self.name.clone(),
            size: self.capacity.size(snapshot.size)?,
            redundancy: self.parameters.redundancy.clone(),
            provisioning_request: Some(self.summary()),
            trash: self.parameters.trash,
        };
        cluster.call(&clone).await.map(drop)
    }

    async fn drop_interim_snapshot(&self, cluster: &Cluster) -> Result<(), Status> {
        let Source::Volume(source) = &self.source else { return Ok(()) };
        let Some(source) = &cluster.find(source).await? else { return Ok(()) };
        snapshots::delete_named(cluster, source, &interim_snapshot(&self.name)).await
    }
}

pub async fn create(cluster: &Cluster, request: CreateVolume) -> Result<CreatedVolume, Status> {
    let order = Order::of(&request)?;
    let made = if cluster.named(&order.name).await?.is_none() { order.make(cluster).await } else { Ok(()) };
    order.drop_interim_snapshot(cluster).await?;
    // The volume may exist even after a failure: an earlier request, from a driver that was killed, may have created
    // it.
    let Some(found) = cluster.named(&order.name).await? else {
        return made.and(Err(Code::Aborted.because("the volume was deleted meanwhile")));
    };
    let is_same = found.volume.provisioning.as_ref().is_some_and(|stored| stored.request == order.summary());
    if !is_same || !order.capacity.contains(found.volume.size) {
        return Err(
            Code::AlreadyExists.because(format!("there is a volume {} with another size, class or source", order.name))
        );
    }
    let Parameters { iops, bytes_per_second: bytes, requires_chap, .. } = order.parameters;
    if iops > 0 || bytes > 0 {
        cluster.call(&SetRateLimits { name: order.name, iops, bytes, burst_s: 1 }).await?;
    }
    if let Some(claim) = claim_of(&request.parameters) {
        match cluster.call(&NoteClaim { name: local_id(&found), claim, alias: None }).await {
            Err(status) if status.code == Code::Unavailable => return Err(status),
            // A cluster of an older release keeps no claims.
            Err(status) => tracing::warn!(why = status.message, "the volume does not show its claim"),
            Ok(_) => {}
        }
    }
    let volume = Volume {
        capacity_bytes: found.volume.size as i64,
        volume_id: VolumeId::of(&found)?.to_string(),
        volume_context: BTreeMap::from_iter(requires_chap.then(|| (CHAP.to_owned(), true.to_string()))),
        content_source: request.content_source,
    };
    Ok(CreatedVolume { volume: Some(volume) })
}

/// Moves the volume to the trash, where it stays for as long as it has snapshots.
pub async fn delete(cluster: &Cluster, id: &str) -> Result<(), Status> {
    let Some(id) = &VolumeId::parse(required("volume_id", id)?) else { return Ok(()) };
    let clock = cluster.platform.clock();
    let deadline = clock.now() + DETACH_PATIENCE;
    while let Some(found) = cluster.find(id).await?.filter(|found| !found.in_trash) {
        for snapshot in found.snapshots.iter().filter(|snapshot| is_interim_snapshot(&snapshot.name)) {
            snapshots::delete_named(cluster, &found, &snapshot.name).await?;
        }
        let request = DeleteVolume { name: local_id(&found), keep_for_snapshots: true, ..DeleteVolume::default() };
        let may_pass =
            |code| [Code::FailedPrecondition, Code::NotFound].contains(&code) && found.held_exports.is_empty();
        match cluster.delete(request).await {
            Err(status) if may_pass(status.code) && clock.now() < deadline => clock.sleep(DETACH_POLL).await,
            done => return done,
        }
    }
    Ok(())
}

pub async fn expand(cluster: &Cluster, request: ControllerExpand) -> Result<Expanded, Status> {
    required("volume_id", &request.volume_id)?;
    let range = request.capacity_range.ok_or_else(|| Code::InvalidArgument.because("capacity_range is missing"))?;
    let mut volume = cluster.existing(&VolumeId::required(&request.volume_id)?).await?.volume;
    let capacity = Capacity::of(Some(&range))?;
    if capacity.required > volume.size {
        volume = cluster.call(&ResizeVolume { name: volume.name, size: capacity.size(0)?, discard: false }).await?;
    }
    if !capacity.contains(volume.size) {
        return Err(
            Code::OutOfRange.because(format!("the volume has {} bytes, which is above limit_bytes", volume.size))
        );
    }
    // Node expansion is required for a raw block device too, because the node's call waits until its kernel sees the
    // new size.
    Ok(Expanded { capacity_bytes: volume.size as i64, node_expansion_required: true })
}

/// A limit that is not given stays.
pub async fn modify(cluster: &Cluster, request: ModifyVolume) -> Result<(), Status> {
    required("volume_id", &request.volume_id)?;
    Parameters::default().changed_by(&request.mutable_parameters)?;
    let api::Volume { name, qos, .. } = cluster.existing(&VolumeId::required(&request.volume_id)?).await?.volume;
    let present = Parameters { iops: qos.iops, bytes_per_second: qos.bytes, ..Parameters::default() };
    let Parameters { iops, bytes_per_second: bytes, .. } = present.changed_by(&request.mutable_parameters)?;
    cluster.call(&SetRateLimits { name, iops, bytes, burst_s: qos.burst_s.max(1) }).await.map(drop)
}

pub async fn capacity(cluster: &Cluster, request: GetCapacity) -> Result<AvailableCapacity, Status> {
    let redundancy = Parameters::parse(&request.parameters)?.redundancy;
    // The provisioner of Kubernetes sends a capability without an access mode.
    let mut stated =
        request.volume_capabilities.iter().filter(|one| one.access_mode.as_ref().is_some_and(|mode| mode.value != 0));
    if stated.any(|capability| Usage::of(Some(capability)).is_err()) {
        return Ok(AvailableCapacity { bytes: 0 });
    }
    let bytes = cluster.call(&GetVolumeCapacity { redundancy }).await?.available_bytes;
    Ok(AvailableCapacity { bytes: bytes.try_into().unwrap_or(i64::MAX) })
}

pub async fn validate(cluster: &Cluster, request: Validate) -> Result<Validated, Status> {
    let Validate { volume_id, volume_context, volume_capabilities, parameters } = request;
    if volume_capabilities.is_empty() {
        return Err(Code::InvalidArgument.because("volume_capabilities is missing"));
    }
    cluster.existing(&VolumeId::required(&volume_id)?).await?;
    Ok(match Usage::check_all(&volume_capabilities).and_then(|_| Parameters::parse(&parameters)) {
        Ok(_) => Validated {
            confirmed: Some(Confirmed { volume_context, volume_capabilities, parameters }),
            message: String::new(),
        },
        Err(status) => Validated { confirmed: None, message: status.message },
    })
}
