//! Handlers that delete, restore and purge volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::outcome::{Disposition, Outcome, RestorePreview};
use admin_api::routes::Handle;
use admin_api::volume_trash::{
    DeleteVolume, DeleteVolumePreview, DeletedVolume, ListVolumeTrash, PurgeVolume, RestoreVolume, RestoredVolume,
    TrashedVolume, TrashedVolumeUsage, VolumeTrash,
};
use client::meta::MetaClient;
use client::volume;
use proto::trash::TrashedVolumeRow;

use super::AdminCall;
use super::errors::volume_error;
use super::trash::{ambiguous_name, id, keep_time};
use super::volumes::{describe, space_usage};

impl Handle<DeleteVolume> for AdminCall {
    async fn handle(&self, request: DeleteVolume) -> ApiResult<Outcome<DeleteVolumePreview, DeletedVolume>> {
        let (meta, registries) = (self.meta(), self.registries());
        if let Some((name, snapshot)) = request.name.split_once('@') {
            let of = volume::named(meta, name).await.map_err(volume_error)?.id;
            let all = volume::snapshots(meta, of).await.map_err(volume_error)?;
            let Some(row) = all.iter().find(|row| !row.hidden && row.name == snapshot) else {
                return Err(ApiError::not_found(format!("there is no snapshot {}", request.name)));
            };
            if registries.is_read(of, Some(row.number)).await.map_err(volume_error)? {
                return Err(ApiError::conflict(format!("{} is being read by a client of this server", request.name)));
            }
            if !request.dry_run {
                volume::delete_snapshot(meta, name, snapshot).await.map_err(volume_error)?;
                return Ok(Outcome::Done(DeletedVolume::Deleted { name: request.name }));
            }
            return Ok(Outcome::Preview(DeleteVolumePreview { name: request.name, ..Default::default() }));
        }
        let keep = match request.keep_days {
            None => self.parts.trash_keep,
            Some(days) => keep_time(days).ok_or_else(|| ApiError::invalid("a volume is kept for 0 to 36525 days"))?,
        };
        let has_trash = volume::has_trash(meta).await.map_err(volume_error)?;
        let is_kept = has_trash && !keep.is_zero();
        if !is_kept {
            let id = volume::named(meta, &request.name).await.map_err(volume_error)?.id;
            if registries.is_read(id, None).await.map_err(volume_error)? {
                let text = format!("a snapshot of {} is being read by a client of this server", request.name);
                return Err(ApiError::conflict(text));
            }
        }
        if request.dry_run {
            volume::named(meta, &request.name).await.map_err(volume_error)?;
            let keep = if is_kept { keep } else { Duration::ZERO };
            return Ok(Outcome::Preview(DeleteVolumePreview {
                name: request.name,
                has_trash: Some(has_trash),
                keep_seconds: Some(keep.as_secs_f64()),
            }));
        }
        // This process keeps a volume attached for a moment after its last client has left.
        registries.release(&request.name).await.map_err(volume_error)?;
        if is_kept {
            let row = volume::discard(meta, &request.name, keep).await.map_err(volume_error)?;
            tracing::info!(volume = %request.name, id = %id(row.volume.id), "a volume went to the trash");
            return Ok(Outcome::Done(DeletedVolume::Kept(describe_trashed(&row))));
        }
        volume::delete(meta, &request.name).await.map_err(volume_error)?;
        tracing::info!(volume = %request.name, "a volume was deleted for good");
        Ok(Outcome::Done(DeletedVolume::Deleted { name: request.name }))
    }
}

impl Handle<ListVolumeTrash> for AdminCall {
    async fn handle(&self, _: ListVolumeTrash) -> ApiResult<VolumeTrash> {
        let meta = self.meta();
        let mut volumes = Vec::new();
        for row in volume::discarded(meta).await.map_err(volume_error)? {
            volumes.push(with_usage(meta, &row).await?);
        }
        Ok(VolumeTrash { schema: 1, volumes })
    }
}

impl Handle<RestoreVolume> for AdminCall {
    async fn handle(&self, request: RestoreVolume) -> ApiResult<Outcome<RestorePreview, RestoredVolume>> {
        let meta = self.meta();
        let found = select(volume::discarded(meta).await.map_err(volume_error)?, &request.volume)?;
        let (number, was) = (found.volume.id, found.volume.name);
        let name = if request.new_name.is_empty() { was.clone() } else { request.new_name };
        if volume::list(meta).await.map_err(volume_error)?.iter().any(|row| row.name == name) {
            return Err(ApiError::conflict(format!(
                "there is a volume {name}; restore it under another name with --as"
            )));
        }
        if request.dry_run {
            return Ok(Outcome::Preview(RestorePreview { id: id(number), name, policies: None }));
        }
        let row = volume::restore(meta, number, Some(&name)).await.map_err(volume_error)?;
        tracing::info!(volume = %row.name, id = %id(number), was, "a volume was restored from the trash");
        Ok(Outcome::Done(RestoredVolume { volume: describe(&row), was }))
    }
}

impl Handle<PurgeVolume> for AdminCall {
    async fn handle(&self, request: PurgeVolume) -> ApiResult<Outcome<TrashedVolumeUsage, DeletedVolume>> {
        let meta = self.meta();
        let found = select(volume::discarded(meta).await.map_err(volume_error)?, &request.volume)?;
        if request.dry_run {
            return with_usage(meta, &found).await.map(Outcome::Preview);
        }
        volume::purge(meta, found.volume.id).await.map_err(volume_error)?;
        tracing::info!(volume = %found.volume.name, id = %id(found.volume.id), "a volume in the trash was given up");
        Ok(Outcome::Done(DeletedVolume::Deleted { name: found.volume.name }))
    }
}

/// Finds the trash entry with this name or id.
fn select(mut trash: Vec<TrashedVolumeRow>, wanted: &str) -> ApiResult<TrashedVolumeRow> {
    trash.retain(|one| one.volume.name == wanted || id(one.volume.id) == wanted);
    if trash.len() > 1 {
        let kept: Vec<(u64, u64)> = trash.iter().map(|one| (one.volume.id, one.trashed_ms)).collect();
        return Err(ApiError::conflict(ambiguous_name("volumes", wanted, &kept)));
    }
    let missing = || format!("there is no volume {wanted} in the trash; bixi volume trash lists what is");
    trash.pop().ok_or_else(|| ApiError::not_found(missing()))
}

fn describe_trashed(row: &TrashedVolumeRow) -> TrashedVolume {
    TrashedVolume {
        id: id(row.volume.id),
        name: row.volume.name.clone(),
        size: row.volume.size,
        used: row.volume.used,
        deleted_ms: row.trashed_ms,
        kept_until_ms: row.keep_until_ms,
    }
}

async fn with_usage(meta: &MetaClient, row: &TrashedVolumeRow) -> ApiResult<TrashedVolumeUsage> {
    let chunks = volume::chunks(meta, row.volume.id).await.map_err(volume_error)?;
    let snapshots = volume::snapshots(meta, row.volume.id).await.map_err(volume_error)?;
    Ok(TrashedVolumeUsage {
        volume: describe_trashed(row),
        state: Disposition::Kept,
        stored: space_usage(meta, &chunks, &BTreeMap::new()).await?.stored,
        snapshots: snapshots.iter().filter(|snapshot| !snapshot.hidden).count() as u64,
    })
}

#[cfg(test)]
mod tests {
    use proto::trash::TrashedVolumeRow;
    use proto::volume::VolumeRow;

    use super::select;

    #[test]
    fn a_name_that_two_volumes_had_is_asked_for_by_its_id() {
        let trashed = |id, name: &str| TrashedVolumeRow {
            volume: VolumeRow { id, name: name.into(), ..VolumeRow::default() },
            ..TrashedVolumeRow::default()
        };
        let trash = || vec![trashed((5 << 48) | 3, "a"), trashed(9, "a"), trashed(10, "b")];
        let number = |wanted: &str| select(trash(), wanted).ok().map(|found| found.volume.id);
        assert_eq!([number("5:3"), number("0:9"), number("b")], [Some((5 << 48) | 3), Some(9), Some(10)]);
        assert_eq!([number("a"), number("c")], [None, None]);
    }
}
