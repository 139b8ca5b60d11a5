//! Handlers that add, configure, drain, remove and check disks.

use std::time::Duration;

use admin_api::disks::{
    AddDisk, AddedDisk, CheckDisk, ConfigureDisks, ConfiguredDisks, DifferenceKind, DiskCheckPage, DrainDisks,
    DrainedDisks, RemoveDisk, RemovedDisk, ShardDifference,
};
use admin_api::error::{ApiError, ApiResult};
use admin_api::outcome::Disposition;
use admin_api::routes::Handle;
use bytes::Bytes;
use proto::operations::Body;
use proto::plans::difference;
use proto::query::DiskEntry;
use proto::rows::{DeviceClass, DiskState};
use proto::service::{Answer, Request, code};
use proto::{ask, level, members};
use rpc::call::CallError;
use types::ids::{ChunkId, Partition, PlacementId, StoreId};

use super::AdminCall;
use super::errors::{meta_error, object_error, unavailable};

/// How long a process may take to open a directory.
const ADD_TIMEOUT: Duration = Duration::from_secs(50);

impl Handle<AddDisk> for AdminCall {
    async fn handle(&self, AddDisk { path, node }: AddDisk) -> ApiResult<AddedDisk> {
        let meta = self.meta();
        let mut all = meta.query(ask::Disks).await.map_err(meta_error)?;
        // A node whose disks were all removed is contacted at its last address.
        let has_disks = all.iter().any(|entry| !entry.row.removed && entry.row.node == node);
        all.retain(|entry| !entry.row.removed || !node.is_empty() && !has_disks);
        let last = all.iter().filter(|entry| entry.row.node == node).map(|entry| entry.disk).max();
        // That address may now belong to another node.
        let is_others = |address: &str| {
            all.iter().any(|entry| !entry.row.removed && entry.row.node != node && entry.row.address == address)
        };
        let was_there = |entry: &DiskEntry| Some(entry.disk) == last && !is_others(&entry.row.address);
        let mut places: Vec<(&str, &str)> = all
            .iter()
            .filter(|entry| node.is_empty() || entry.row.node == node && (has_disks || was_there(entry)))
            .map(|entry| (entry.row.node.as_str(), entry.row.address.as_str()))
            .collect();
        places.sort_unstable();
        places.dedup();
        let (node, address) = match places[..] {
            [place] => place,
            [] => return Err(ApiError::not_found(format!("there is no node {node} with disks"))),
            _ => {
                let names: Vec<&str> = places.iter().map(|(node, _)| *node).collect();
                return Err(ApiError::invalid(format!("say which node it is on with --node: {}", names.join(", "))));
            }
        };
        let request = Request::AddDisk(proto::chunk::AddDisk { path: path.clone() });
        let peers = meta.peers();
        let called = peers.call(address, StoreId(0), peers.new_request(), request, Bytes::new(), ADD_TIMEOUT).await;
        match called.map(|reply| reply.answer) {
            Ok(Answer::DiskAdded(added)) => Ok(AddedDisk { disk: added.disk, node: node.to_owned(), path }),
            Ok(_) => Err(ApiError::unavailable(format!("{node} answered something else than was asked"))),
            Err(CallError::Refused(failure)) if failure.code == code::CONFLICT => Err(ApiError::conflict(failure.text)),
            Err(CallError::Refused(failure)) if failure.code == code::BAD_REQUEST => {
                Err(ApiError::invalid(failure.text))
            }
            Err(error) => Err(ApiError::unavailable(format!("{node}: {error}"))),
        }
    }
}

impl Handle<DrainDisks> for AdminCall {
    async fn handle(&self, DrainDisks { mut disks, node, draining }: DrainDisks) -> ApiResult<DrainedDisks> {
        if disks.is_empty() && node.is_empty() {
            return Err(ApiError::invalid("neither disks nor a node"));
        }
        let meta = self.meta();
        if !node.is_empty() {
            let mut all = meta.query(ask::Disks).await.map_err(meta_error)?;
            all.retain(|entry| !entry.row.removed);
            let own = all.iter().filter(|entry| entry.row.node == node && entry.row.state() == DiskState::In);
            let named_count = disks.len();
            disks.extend(own.map(|entry| entry.disk));
            if disks.len() == named_count {
                return Err(ApiError::not_found(format!("there is no node {node} with disks in use")));
            }
        }
        let body = Body::DrainDisks(members::DrainDisks { disks: disks.clone(), draining });
        meta.command(Partition(0), body).await.map_err(meta_error)?;
        Ok(DrainedDisks { disks, draining })
    }
}

impl Handle<ConfigureDisks> for AdminCall {
    async fn handle(&self, request: ConfigureDisks) -> ApiResult<ConfiguredDisks> {
        let ConfigureDisks { disks, device_class, metadata_only, slow_by_design, dry_run } = request;
        if disks.is_empty() || device_class.is_none() && metadata_only.is_none() && slow_by_design.is_none() {
            return Err(ApiError::invalid(
                "name disks, and a device class or whether they are for the metadata alone or slow by design",
            ));
        }
        let device = device_class.map(|name| device_class_named(&name, "auto")).transpose()?;
        self.objects().needs_level(level::DEVICE_CLASSES, "device classes").await.map_err(object_error)?;
        if slow_by_design.is_some() {
            self.objects()
                .needs_level(level::SICK_PARTS, "disks that are slow by design")
                .await
                .map_err(object_error)?;
        }
        let known = self.meta().query(ask::Disks).await.map_err(meta_error)?;
        let in_use =
            Vec::from_iter(known.iter().filter(|entry| entry.row.state() == DiskState::In).map(|entry| entry.disk));
        if let Some(disk) = disks.iter().find(|disk| !in_use.contains(disk)) {
            let valid = as_ranges(&in_use);
            return Err(ApiError::not_found(format!(
                "there is no disk {disk} in use; those in use are {valid}; see bixi disk list"
            )));
        }
        if !dry_run {
            let disks = disks.clone();
            let device = device.map(i32::from);
            let body = Body::ConfigureDisks(members::ConfigureDisks {
                disks,
                device,
                is_metadata_only: metadata_only,
                is_slow_by_design: slow_by_design,
            });
            self.meta().command(Partition(0), body).await.map_err(meta_error)?;
        }
        Ok(ConfiguredDisks { disks })
    }
}

/// Writes sorted numbers briefly, as in `1 to 6, 9`.
fn as_ranges(numbers: &[u64]) -> String {
    let ranges = numbers.chunk_by(|one, next| one + 1 == *next).flat_map(|run| match run {
        [first, _, _, .., last] => vec![format!("{first} to {last}")],
        _ => run.iter().map(u64::to_string).collect(),
    });
    Vec::from_iter(ranges).join(", ")
}

/// Parses a device class. The parameter `none` is the word that stands for no class.
pub(super) fn device_class_named(name: &str, none: &str) -> ApiResult<DeviceClass> {
    let class = DeviceClass::named(name).or(name.eq_ignore_ascii_case(none).then_some(DeviceClass::Unknown));
    class.ok_or_else(|| ApiError::invalid(format!("`{name}` is no device class; give ssd, hdd or {none}")))
}

impl Handle<RemoveDisk> for AdminCall {
    async fn handle(&self, RemoveDisk { disk, lost }: RemoveDisk) -> ApiResult<RemovedDisk> {
        let body = Body::RemoveDisk(members::RemoveDisk { disk, lost });
        self.meta().command(Partition(0), body).await.map_err(meta_error)?;
        Ok(RemovedDisk { disk, state: Disposition::Removed })
    }
}

impl Handle<CheckDisk> for AdminCall {
    async fn handle(&self, CheckDisk { disk, after }: CheckDisk) -> ApiResult<DiskCheckPage> {
        let checked = self.meta().check_disk(disk, after).await.map_err(unavailable)?;
        let differences = checked.differences.iter().map(|found| ShardDifference {
            kind: kind_of(found.kind),
            chunk: ChunkId(found.shard.chunk).to_string(),
            placement: PlacementId(found.shard.placement).to_string(),
            index: found.shard.index,
            have: found.have,
            want: found.want,
        });
        Ok(DiskCheckPage { expected: checked.expected, upto: checked.upto, differences: differences.collect() })
    }
}

fn kind_of(kind: u32) -> DifferenceKind {
    match kind {
        difference::MISSING => DifferenceKind::Missing,
        difference::SHORT => DifferenceKind::Short,
        difference::UNKNOWN => DifferenceKind::Unknown,
        difference::ALIEN => DifferenceKind::Foreign,
        difference::DAMAGED => DifferenceKind::Damaged,
        _ => DifferenceKind::Other,
    }
}
