//! Drills: writable clones of a standby's snapshots. They are not mirrored, and the end of the drill deletes them despite their locks.

use proto::bucket_copy::BucketCopy;
use proto::bucket_snapshot::{CancelClone, CloneBucket, CloneRow};
use proto::keys::{self, table};
use proto::outcome::Progress;
use proto::refusal::Refusal;
use proto::rows::{BucketKind, BucketRow, TrashRow};
use proto::site::change::{CloneForDrill, DATASETS_MAX, DatasetSnapshot};
use proto::site::rows::{DatasetKind, DrillRow, SiteRow};
use proto::volume::{DeleteVolume, SnapshotRow, VolumeRow};
use proto::{drill_names, level};
use types::ids::{Tick, VolumeId};

use super::{copies, datasets, mirror_snapshots};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::txn::{Row, Txn};
use crate::apply::{buckets, clones, settings, snapshots, volume_rows, volumes};

/// Rows that one command of the end of a drill looks at.
const PAGE_ROWS: usize = 64;

/// Begins a drill. If one is already running, only its S3 address is updated.
pub(super) fn begin(txn: &mut Txn<'_>, env: &Env, drill: &DrillRow) -> Applied {
    let site = datasets::site(txn)?;
    let began_ms = site.drill.as_ref().map_or(env.now_ms, |running| running.began_ms);
    txn.put(
        keys::site(),
        &SiteRow {
            drill: Some(DrillRow { began_ms, s3_address: drill.s3_address.clone(), ..DrillRow::default() }),
            ..site
        },
    );
    Ok(())
}

/// Makes a drill's clones of a dataset and of the other volumes in its group. If the drill already has the clone,
/// nothing is added, because further clones would not be of the same instant.
pub(super) fn clone(txn: &mut Txn<'_>, env: &Env, body: &CloneForDrill) -> Applied {
    if body.others.len() >= DATASETS_MAX {
        return refuse(Refusal::Malformed, "too many datasets");
    }
    let is_new = clone_one(
        txn,
        env,
        DatasetSnapshot { dataset: body.dataset, snapshot: body.snapshot },
        &body.with_hashed_names,
    )?;
    for other in &body.others {
        if clone_one(txn, env, *other, &body.with_hashed_names)? != is_new {
            let text = "the drill has clones of a part of its group; run bixi site drill stop, and start again";
            return refuse(Refusal::SiteState, text);
        }
    }
    Ok(())
}

/// Returns whether the clone is new.
fn clone_one(txn: &mut Txn<'_>, env: &Env, body: DatasetSnapshot, with_hashed_names: &[u64]) -> Applied<bool> {
    let dataset = datasets::row(txn, body.dataset())?;
    let env = &env.in_partition_of(dataset.local);
    let is_complete = mirror_snapshots::at(txn, dataset.id(), body.snapshot)?.is_some_and(|row| row.history.is_some());
    let found = datasets::locate(txn, &dataset)?.filter(|_| is_complete && dataset.kind() != DatasetKind::Accounts);
    let (Some(found), true) = (found, datasets::site(txn)?.has_open_drill()) else {
        return refuse(Refusal::SiteState, "there is no drill, or no such snapshot");
    };
    let name = if with_hashed_names.contains(&dataset.id) {
        drill_names::hashed(&found.row)
    } else {
        drill_names::plain(&found.row)
    };
    if dataset.kind() == DatasetKind::Volume {
        return clone_volume(txn, env, dataset.volume(), body.snapshot, name);
    }
    let filling = txn.get::<CloneRow>(&keys::clone(&name))?.map(|row| row.bucket);
    let present = txn.get::<BucketRow>(&keys::bucket(&name))?.or(filling);
    let source = datasets::find_bucket(txn, &dataset)?
        .filter(|_| present.is_none_or(|row| row.name_in_drill() != Some(&found.row)));
    let Some(source) = source.map(|found| found.row) else { return Ok(false) };
    let of_source = settings::all(txn, &source)?;
    let is_of_past = env.level >= level::BUCKET_COPIES && body.snapshot != dataset.newest;
    let copy = BucketCopy {
        source_name: &source.name,
        name: &source.name,
        settings: &of_source,
        source_settings: Some(&of_source),
        is_of_past,
        feature_level: env.level,
    };
    // The clone is judged under the name of its source, so the policy stays as it is.
    let settings = copy.new_settings(|policy, _| Some(policy.clone()));
    let clone = CloneBucket { source: source.id, generation: source.generation, snapshot: None, name, settings };
    clones::begin_from(
        txn,
        env,
        &source,
        &clone,
        Some(clones::DrillSnapshot { tick: Tick::of_snapshot(body.snapshot), is_of_past }),
    )
    .map(|_| true)
}

/// Cancels the clones that are being filled, then deletes the buckets, and then the volumes.
pub(super) fn end_page(txn: &mut Txn<'_>, env: &Env) -> Applied<Progress> {
    let site = datasets::site(txn)?;
    let Some(drill) = site.drill.clone() else { return Ok(Progress { has_more: false }) };
    let next = match drill.ending_from.first() {
        None | Some(&table::CLONE) => Some(cancel_clones(txn, env, &drill.ending_from)?),
        Some(&table::BUCKET) => Some(delete_buckets(txn, env, &drill.ending_from)?),
        Some(_) => delete_volumes(txn, env, &drill.ending_from)?,
    };
    let drill = next.map(|next| DrillRow { ending_from: next.into(), ..drill });
    let has_more = drill.is_some();
    txn.put(keys::site(), &SiteRow { drill, ..site });
    Ok(Progress { has_more })
}

/// Returns where the next page begins, as the next two do.
fn cancel_clones(txn: &mut Txn<'_>, env: &Env, from: &[u8]) -> Applied<Vec<u8>> {
    let rows = txn.scan_prefix_from(&[table::CLONE], from, PAGE_ROWS)?;
    for (_, value) in &rows {
        let CloneRow { bucket, .. } = CloneRow::from_bytes(value)?;
        if bucket.is_of_drill {
            let env = &env.in_partition_of(bucket.id);
            clones::cancel(txn, env, &CancelClone { name: bucket.name, bucket: bucket.id })?;
        }
    }
    Ok(rows.get(PAGE_ROWS - 1).map_or(vec![table::BUCKET], |(last, _)| keys::after(last)))
}

/// Deletes one page of the drill's buckets. A command can recall the leases of only one tree, so the page ends after
/// the first tree.
fn delete_buckets(txn: &mut Txn<'_>, env: &Env, from: &[u8]) -> Applied<Vec<u8>> {
    let mut next = vec![table::VOLUME];
    for (key, value) in txn.scan_prefix_from(&[table::BUCKET], from, PAGE_ROWS)? {
        let bucket = BucketRow::from_bytes(&value)?;
        next = keys::after(&key);
        if bucket.is_of_drill {
            let env = &env.in_partition_of(bucket.id);
            let is_tree = bucket.kind() == BucketKind::Tree;
            buckets::require_no_clone_of(txn, &bucket)?;
            buckets::forget(txn, env, &bucket);
            let key = keys::trash(env.partition, bucket.id());
            txn.put(key, &TrashRow { ignores_locks: true, ..buckets::given_up(env, bucket) });
            if is_tree {
                break;
            }
        }
    }
    Ok(next)
}

fn delete_volumes(txn: &mut Txn<'_>, env: &Env, from: &[u8]) -> Applied<Option<Vec<u8>>> {
    let mut next = None;
    for (key, value) in txn.scan_prefix_from(&[table::VOLUME], from, PAGE_ROWS)? {
        let mut volume = VolumeRow::from_bytes(&value)?;
        next = Some(keys::after(&key));
        if volume.is_drill_clone() {
            volumes::take_from_owner(&mut volume);
            volume_rows::save(txn, env, &mut volume);
            volumes::delete(txn, &env.in_partition_of(volume.id), &DeleteVolume { name: volume.name })?;
        }
    }
    Ok(next)
}

fn clone_volume(txn: &mut Txn<'_>, env: &Env, volume: VolumeId, number: u64, name: String) -> Applied<bool> {
    volume_rows::check_name(env, &name)?;
    match txn.get::<VolumeRow>(&keys::volume(&name))? {
        Some(present) if present.is_of_drill => return Ok(false),
        Some(_) => return refuse(Refusal::Exists, format!("there is a volume {name}")),
        None => {}
    }
    let parent = datasets::find_volume(txn, volume)?;
    let Some((parent, snapshot)) = parent.zip(txn.get::<SnapshotRow>(&keys::snapshot(volume, number))?) else {
        return refuse(Refusal::NoVolume, "there is no such snapshot");
    };
    let mut row = VolumeRow { name, redundancy: parent.row.redundancy, is_of_drill: true, ..VolumeRow::default() };
    copies::set_size(txn, &mut row, snapshot.size)?;
    snapshots::make_clone(txn, env, &parent.row, snapshot, row).map(|_| true)
}
