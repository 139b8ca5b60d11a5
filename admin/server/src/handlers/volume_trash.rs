//! Handlers that delete, restore and purge volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::outcome::{Disposition, Outcome, RestorePreview};
use admin_api::routes::{DELETE_SNAPSHOT, Handle, PURGE_VOLUME};
use admin_api::volume_trash::{
    DeleteVolume, DeleteVolumePreview, DeletedVolume, ListVolumeTrash, PurgeVolume, RestoreVolume, RestoredVolume,
    TrashedVolume, TrashedVolumeUsage, VolumeTrash,
};
use client::volume::{self, VolumeError};
use proto::level;
use proto::trash::TrashedVolumeRow;
use types::volume::{account_of, parse_id, split_snapshot};

use super::AdminCall;
use super::errors::volume_error;
use super::resources::volume_arn;
use super::trash::{ambiguous_name, id, keep_time};
use super::volumes::space_usage;

type Deletion = Outcome<DeleteVolumePreview, DeletedVolume>;

impl Handle<DeleteVolume> for AdminCall {
    async fn handle(&self, request: DeleteVolume) -> ApiResult<Deletion> {
        if split_snapshot(&request.name).is_some() {
            return self.delete_snapshot(request).await;
        }
        let meta = self.meta();
        let registries = self.registries();
        let name = match parse_id(&request.name) {
            None => self.volume(&request.name)?,
            Some(_) => {
                let found = self.find_volume(self.action(), &request.name).await?;
                let deleted = || ApiError::not_found(format!("volume {} is in the trash", request.name));
                (!found.is_in_trash).then_some(found.row.name).ok_or_else(deleted)?
            }
        };
        let of_class = match volume::named(meta, &name).await {
            // The checks below report a missing volume.
            Err(VolumeError::NotFound(_)) => None,
            row => row.map_err(volume_error)?.provisioning.and_then(|provisioning| provisioning.trash_s),
        };
        let usual_keep = of_class.map_or(self.parts.trash_keep, Duration::from_secs);
        let keep = match request.keep_days {
            None => usual_keep,
            Some(days) => keep_time(days).ok_or_else(|| ApiError::invalid("a volume is kept for 0 to 36525 days"))?,
        };
        if keep < usual_keep {
            self.require(PURGE_VOLUME, &volume_arn(&name))?;
        }
        let has_trash = volume::has_trash(meta).await.map_err(volume_error)?;
        let is_kept = has_trash && (!keep.is_zero() || request.keep_for_snapshots);
        if !is_kept {
            let id = volume::named(meta, &name).await.map_err(volume_error)?.id();
            if registries.is_read(id, None).await.map_err(volume_error)? {
                let text = format!("a snapshot of {} is being read by a client of this server", request.name);
                return Err(ApiError::conflict(text));
            }
        }
        if request.dry_run {
            volume::named(meta, &name).await.map_err(volume_error)?;
            let keep = if is_kept { keep } else { Duration::ZERO };
            return Ok(Outcome::Preview(DeleteVolumePreview {
                name: request.name,
                has_trash: Some(has_trash),
                keep_seconds: Some(keep.as_secs_f64()),
            }));
        }
        if request.keep_for_snapshots {
            self.require_level(level::PROVISIONING).await?;
            self.finish_snapshots(&name).await?;
        }
        // This process keeps a volume attached for a moment after its last client has left.
        registries.release(&name).await.map_err(volume_error)?;
        if is_kept {
            self.measure_snapshots(&name).await;
            let row = match request.keep_for_snapshots {
                true => volume::discard_keeping_snapshots(meta, &name, keep).await,
                false => volume::discard(meta, &name, keep).await,
            };
            let row = row.map_err(volume_error)?;
            tracing::info!(volume = %name, id = %id(row.volume.id), "a volume went to the trash");
            // The quota is free when the request is answered, and not only when the leader has looked at the trash.
            if keep.is_zero()
                && volume::snapshots(meta, row.volume.id()).await.is_ok_and(|all| all.iter().all(|one| one.hidden))
            {
                _ = volume::purge(meta, row.volume.id()).await;
            }
            return Ok(Outcome::Done(DeletedVolume::Kept(self.describe_trashed(&row))));
        }
        volume::delete(meta, &name).await.map_err(volume_error)?;
        tracing::info!(volume = %name, "a volume was deleted for good");
        Ok(Outcome::Done(DeletedVolume::Deleted { name: request.name }))
    }
}

impl Handle<ListVolumeTrash> for AdminCall {
    async fn handle(&self, _: ListVolumeTrash) -> ApiResult<VolumeTrash> {
        let mut rows = volume::discarded(self.meta()).await.map_err(volume_error)?;
        let mut volumes = Vec::new();
        self.keep_listable_volumes(&mut rows, |row| &row.volume.name)?;
        for row in rows {
            volumes.push(self.with_usage(&row).await?);
        }
        Ok(VolumeTrash { schema: 1, volumes })
    }
}

impl Handle<RestoreVolume> for AdminCall {
    async fn handle(&self, request: RestoreVolume) -> ApiResult<Outcome<RestorePreview, RestoredVolume>> {
        let meta = self.meta();
        let found = self.trashed_volume(&request.volume).await?.volume;
        let number = found.id();
        let was = self.shown_name(&found.name);
        let name = if request.new_name.is_empty() { found.name } else { self.new_volume(&request.new_name).await? };
        let shown = self.shown_name(&name);
        if volume::list(meta).await.map_err(volume_error)?.iter().any(|row| row.name == name) {
            return Err(ApiError::conflict(format!(
                "there is a volume {shown}; restore it under another name with --as"
            )));
        }
        if request.dry_run {
            return Ok(Outcome::Preview(RestorePreview { id: id(number.0), name: shown, policies: None }));
        }
        let row = volume::restore(meta, number, Some(&name)).await.map_err(volume_error)?;
        tracing::info!(volume = %row.name, id = %id(number.0), was, "a volume was restored from the trash");
        Ok(Outcome::Done(RestoredVolume { volume: self.describe(&row), was }))
    }
}

impl Handle<PurgeVolume> for AdminCall {
    async fn handle(&self, request: PurgeVolume) -> ApiResult<Outcome<TrashedVolumeUsage, DeletedVolume>> {
        let found = self.trashed_volume(&request.volume).await?;
        if request.dry_run {
            return self.with_usage(&found).await.map(Outcome::Preview);
        }
        volume::purge(self.meta(), found.volume.id()).await.map_err(volume_error)?;
        tracing::info!(volume = %found.volume.name, id = %id(found.volume.id), "a volume in the trash was given up");
        Ok(Outcome::Done(DeletedVolume::Deleted { name: self.shown_name(&found.volume.name) }))
    }
}

impl AdminCall {
    async fn delete_snapshot(&self, request: DeleteVolume) -> ApiResult<Deletion> {
        if request.keep_days.is_some_and(|days| days != 0.0) {
            return Err(ApiError::invalid("snapshots do not go to the trash; leave keep_days out"));
        }
        let missing = || ApiError::not_found(format!("there is no snapshot {}", request.name));
        let (given, snapshot) = split_snapshot(&request.name).ok_or_else(missing)?;
        let meta = self.meta();
        let found = self.find_volume(DELETE_SNAPSHOT, given).await?;
        let name = &found.row.name;
        let of = found.row.id();
        let all = volume::snapshots(meta, of).await.map_err(volume_error)?;
        let row = all.iter().find(|row| !row.hidden && row.name == snapshot).ok_or_else(missing)?;
        if self.registries().is_read(of, Some(row.number)).await.map_err(volume_error)? {
            return Err(ApiError::conflict(format!("{} is being read by a client of this server", request.name)));
        }
        if request.dry_run {
            return Ok(Outcome::Preview(DeleteVolumePreview { name: request.name, ..Default::default() }));
        }
        if found.is_in_trash {
            volume::delete_snapshot_in_trash(meta, of, snapshot).await.map_err(volume_error)?;
        } else {
            volume::delete_snapshot(meta, name, snapshot).await.map_err(volume_error)?;
            self.measure_snapshots(name).await;
        }
        Ok(Outcome::Done(DeletedVolume::Deleted { name: request.name }))
    }

    /// The trash entry with this name or id, if the caller may do the route's action on it.
    async fn trashed_volume(&self, wanted: &str) -> ApiResult<TrashedVolumeRow> {
        let mut trash = volume::discarded(self.meta()).await.map_err(volume_error)?;
        trash.retain(|row| self.reaches(account_of(&row.volume.name)));
        let found = select(trash, wanted, self.stored_name(wanted).as_deref())?;
        self.require(self.action(), &volume_arn(&found.volume.name)).map(|()| found)
    }

    fn describe_trashed(&self, row: &TrashedVolumeRow) -> TrashedVolume {
        TrashedVolume {
            id: id(row.volume.id),
            name: self.shown_name(&row.volume.name),
            size: row.volume.size,
            used: row.volume.used,
            deleted_ms: row.trashed_ms,
            kept_until_ms: row.keep_until_ms,
            kept_for_snapshots: row.is_kept_for_snapshots,
        }
    }

    async fn with_usage(&self, row: &TrashedVolumeRow) -> ApiResult<TrashedVolumeUsage> {
        let meta = self.meta();
        let chunks = volume::chunks(meta, row.volume.id()).await.map_err(volume_error)?;
        let snapshots = volume::snapshots(meta, row.volume.id()).await.map_err(volume_error)?;
        Ok(TrashedVolumeUsage {
            volume: self.describe_trashed(row),
            state: Disposition::Kept,
            stored: space_usage(self, &chunks, &BTreeMap::new()).await?.stored,
            snapshots: snapshots.iter().filter(|snapshot| !snapshot.hidden).count() as u64,
        })
    }
}

/// Finds the trash entry whose id is `wanted`, or which has the stored name that `wanted` stands for.
fn select(mut trash: Vec<TrashedVolumeRow>, wanted: &str, name: Option<&str>) -> ApiResult<TrashedVolumeRow> {
    trash.retain(|one| Some(one.volume.name.as_str()) == name || id(one.volume.id) == wanted);
    if trash.len() > 1 {
        let kept: Vec<(u64, u64)> = trash.iter().map(|one| (one.volume.id, one.trashed_ms)).collect();
        return Err(ApiError::conflict(ambiguous_name("volumes", wanted, &kept)));
    }
    let missing = || format!("there is no volume {wanted} in the trash; bixi volume trash lists what is");
    trash.pop().ok_or_else(|| ApiError::not_found(missing()))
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
        let number = |wanted: &str| select(trash(), wanted, Some(wanted)).ok().map(|found| found.volume.id);
        assert_eq!([number("5:3"), number("0:9"), number("b")], [Some((5 << 48) | 3), Some(9), Some(10)]);
        assert_eq!([number("a"), number("c")], [None, None]);
    }
}
