//! Buckets and access keys.

use proto::bucket::{ConfigureBucket, SettingKind, UsageRow};
use proto::keys::{self, Counter};
use proto::level;
use proto::meta::{CreateBucket, DeleteAccessKey, DeleteBucket, PutAccessKey};
use proto::outcome::Outcome;
use proto::refusal::Refusal;
use proto::rows::{AccessKeyRow, BucketKind, BucketRow, TrashRow, Versioning};
use proto::site::rows::SiteRow;
use proto::tree::change::{Action, ManageTree};
use proto::tree::lease::Units;
use types::ids::BucketId;

use super::bucket_lookup::{being_restored, by_number};
use super::bucket_rows::has_usage_row;
use super::context::{Applied, Env, Stop, refuse};
use super::tree_rows::TreeRows;
use super::txn::Txn;
use super::{imports, indexes, settings, trees};
use crate::store::StoreFault;

/// The bucket of a number, which must be in the command's partition.
pub(super) fn bucket_row(txn: &Txn<'_>, env: &Env, bucket: BucketId) -> Result<BucketRow, Stop> {
    match by_number(txn, bucket)?.filter(|_| keys::partition_of(bucket) == env.partition) {
        Some(row) => Ok(row),
        None => refuse(Refusal::NoBucket, "no such bucket"),
    }
}

/// Like [`bucket_row`], for a command that treats the bucket's rows as S3's objects.
pub(super) fn bucket_of_objects(txn: &Txn<'_>, env: &Env, bucket: BucketId) -> Result<BucketRow, Stop> {
    match bucket_row(txn, env, bucket)? {
        row if row.has_tables => refuse(Refusal::BucketState, "The bucket holds tables, and no objects."),
        row => Ok(row),
    }
}

pub(super) fn create(txn: &mut Txn<'_>, env: &Env, body: &CreateBucket) -> Applied<Outcome> {
    if types::names::BucketName::new(&body.name).is_err() || body.owner.is_empty() {
        return refuse(Refusal::Malformed, "bucket name or owner");
    }
    if body.has_tables && body.kind() == BucketKind::Tree {
        return refuse(Refusal::Malformed, "a tree holds no tables");
    }
    if body.is_of_drill && !txn.get::<SiteRow>(&keys::site())?.is_some_and(|site| site.has_open_drill()) {
        return refuse(Refusal::NotPrimary, "the drill has ended");
    }
    let key = keys::bucket(&body.name);
    if let Some(row) = txn.get::<BucketRow>(&key)? {
        let refusal = if row.owner == body.owner { Refusal::BucketYours } else { Refusal::BucketExists };
        let mut outcome = Outcome::refused(refusal, "bucket exists");
        outcome.bucket = Some(Box::new(row));
        return Ok(outcome);
    }
    if txn.get_bytes(&keys::clone(&body.name))?.is_some() {
        return refuse(Refusal::BucketExists, "a clone of this name is being filled");
    }
    if is_name_reserved(txn, &body.name)? {
        return refuse(Refusal::BucketExists, "a bucket of this name is being restored");
    }
    let id = next_number(txn, env)?;
    let mut row = BucketRow {
        id,
        name: body.name.clone(),
        owner: body.owner.clone(),
        created_ms: env.now_ms,
        kind: body.kind,
        has_tables: body.has_tables,
        is_of_drill: body.is_of_drill,
        real_name: body.real_name.clone(),
        ..BucketRow::default()
    };
    if !body.settings.is_empty() {
        let has_lock = body.settings.iter().any(|entry| entry.kind() == SettingKind::ObjectLock);
        let versioning = if has_lock { Versioning::Enabled } else { Versioning::Unversioned };
        settings::change(txn, &mut row, versioning, &body.settings)?;
    }
    remember(txn, env, &row);
    if row.kind() == BucketKind::Tree {
        trees::format(txn, env, BucketId(id))?;
    }
    if has_usage_row(&row, env.level) {
        txn.put(keys::usage(BucketId(id)), &UsageRow { is_counted: true, ..UsageRow::default() });
    }
    Ok(row.into())
}

/// A bucket's number holds its partition in the top bits, as a chunk's does.
pub(super) fn next_number(txn: &mut Txn<'_>, env: &Env) -> Result<u64, StoreFault> {
    Ok((u64::from(env.partition.0) << 48) | txn.next(env.partition, Counter::Bucket)?)
}

/// Whether the name belongs to a bucket, or is reserved by a clone or restore that is being filled.
pub(super) fn is_name_taken(txn: &Txn<'_>, name: &str) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::bucket(name))?.is_some() || is_name_reserved(txn, name)?)
}

/// Whether a clone or a restore that is still being filled has reserved the name.
pub(super) fn is_name_reserved(txn: &Txn<'_>, name: &str) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::clone(name))?.is_some() || being_restored(txn)?.iter().any(|bucket| bucket.name == name))
}

/// Refuses while a clone is being filled from the bucket.
pub(super) fn require_no_clone_of(txn: &Txn<'_>, bucket: &BucketRow) -> Applied {
    let clones = indexes::clones_of(txn, bucket.id())?;
    let Some(clone) = clones.first() else { return Ok(()) };
    let cancel = format!("bixi bucket clone {} {} --cancel", bucket.name, clone.bucket.name);
    refuse(Refusal::BucketState, format!("The bucket is being cloned. Wait, or run: {cancel}"))
}

/// Takes, deletes or schedules the snapshots of a flat bucket.
pub(super) fn manage_snapshots(txn: &mut Txn<'_>, env: &Env, body: &ManageTree) -> Applied {
    let mut row = bucket_row(txn, env, body.bucket())?;
    match (row.kind(), &body.action) {
        (
            BucketKind::Flat,
            Some(action @ (Action::TakeSnapshot(_) | Action::DeleteSnapshot(_) | Action::SetSchedule(_))),
        ) => {
            begin_history(txn, env, &mut row);
            Ok(TreeRows::new(txn, env, row.id()).run(|tree| tree::operations::manage(tree, action))?)
        }
        _ => refuse(Refusal::Malformed, "no operation on the snapshots of a flat bucket"),
    }
}

/// Lets a flat bucket have snapshots. A tree can from its start.
pub(super) fn begin_history(txn: &mut Txn<'_>, env: &Env, row: &mut BucketRow) {
    if row.kind() == BucketKind::Flat && !std::mem::replace(&mut row.has_history, true) {
        tree::operations::begin_history(&mut TreeRows::new(txn, env, row.id()), env.now_ms);
        remember(txn, env, row);
    }
}

pub(super) fn configure(txn: &mut Txn<'_>, env: &Env, body: &ConfigureBucket) -> Applied {
    let mut row = bucket_row(txn, env, body.bucket())?;
    settings::change(txn, &mut row, body.versioning(), &body.settings)?;
    txn.put(keys::bucket(&row.name), &row);
    Ok(())
}

/// The bucket of a name, which must be in the command's partition.
pub(super) fn named(txn: &Txn<'_>, env: &Env, name: &str) -> Result<BucketRow, Stop> {
    match txn.get::<BucketRow>(&keys::bucket(name))? {
        None => refuse(Refusal::NoBucket, "no such bucket"),
        Some(row) if keys::partition_of(row.id) != env.partition => {
            refuse(Refusal::Malformed, "bucket of another partition")
        }
        Some(row) => Ok(row),
    }
}

/// Writes the rows that find the bucket by name and by number.
pub(super) fn remember(txn: &mut Txn<'_>, env: &Env, row: &BucketRow) {
    txn.put(keys::bucket(&row.name), row);
    txn.put_bytes(keys::bucket_number(env.partition, row.id()), row.name.clone().into_bytes());
    if env.level >= level::OWNED_BUCKETS {
        txn.put_bytes(keys::owned_bucket(&row.owner, row.id()), Vec::new());
    }
    if row.kind() == BucketKind::Tree {
        txn.put_bytes(keys::tree_bucket(row.id()), Vec::new());
    }
    if row.has_history {
        txn.put_bytes(keys::flat_with_history(row.id()), Vec::new());
    }
}

/// Deletes the rows that find the bucket.
pub(super) fn forget(txn: &mut Txn<'_>, env: &Env, row: &BucketRow) {
    txn.delete(keys::bucket(&row.name));
    txn.delete(keys::bucket_number(env.partition, row.id()));
    txn.delete(keys::owned_bucket(&row.owner, row.id()));
    txn.delete(keys::tree_bucket(row.id()));
    if row.has_history {
        txn.delete(keys::flat_with_history(row.id()));
    }
    if row.kind() == BucketKind::Tree && env.level >= level::READ_LEASES {
        txn.changed_units.extend(&Units::whole_tree(row.id()));
    }
}

/// Deletes a bucket without objects. Unfinished uploads go with it, as in S3.
pub(super) fn delete(txn: &mut Txn<'_>, env: &Env, body: &DeleteBucket) -> Applied {
    let row = named(txn, env, &body.name)?;
    require_no_clone_of(txn, &row)?;
    if row.kind() == BucketKind::Tree {
        if !trees::run(txn, env, row.id(), |tree| {
            Ok(tree::objects::is_emptied(tree)? && !tree::snapshots::has_any(tree))
        })? {
            return refuse(Refusal::BucketNotEmpty, "bucket holds files or snapshots");
        }
        // The tree may still have orphans and unfinished uploads, so it goes to the trash to be purged.
        give_up(txn, env, row);
        return Ok(());
    }
    require_no_versions(txn, env, row.id())?;
    if row.has_history {
        if TreeRows::new(txn, env, row.id()).run(|tree| Ok(tree::snapshots::has_any(tree)))? {
            let why = format!("The bucket has snapshots. List them with: bixi bucket snapshots {}", row.name);
            return refuse(Refusal::BucketState, why);
        }
        // The bucket may still have rows of deleted snapshots, so it goes to the trash to be purged.
        give_up(txn, env, row);
        return Ok(());
    }
    let uploads = keys::uploads(env.partition, row.id());
    if !txn.scan_prefix(&uploads, 1)?.is_empty() || imports::has_tombstones(txn, row.id())? {
        if env.level < level::UPLOADS_GO_ALONG {
            return refuse(Refusal::BucketNotEmpty, "bucket holds objects or unfinished uploads");
        }
        // The uploads are unreachable from now on; the trash removes them page by page.
        give_up(txn, env, row);
        return Ok(());
    }
    forget(txn, env, &row);
    settings::erase(txn, row.id())?;
    Ok(())
}

/// Goes by the bucket's usage if it has one: a scan would step over every object that was just deleted.
fn require_no_versions(txn: &Txn<'_>, env: &Env, bucket: BucketId) -> Applied {
    let counted = txn.get::<UsageRow>(&keys::usage(bucket))?.filter(|row| row.is_counted);
    let has_rows = |table| txn.scan_prefix(&keys::content(table, bucket, ""), 1).map(|rows| !rows.is_empty());
    let (has_objects, has_versions) = match counted.filter(|_| env.level >= level::BOUNDED_DELETES) {
        Some(row) => (row.usage.objects > 0, row.usage.old_versions + row.usage.delete_markers > 0),
        None => (has_rows(keys::table::OBJECT)?, has_rows(keys::table::OLD_VERSION)?),
    };
    if has_objects {
        return refuse(Refusal::BucketNotEmpty, "bucket holds objects or unfinished uploads");
    }
    if has_versions {
        return refuse(Refusal::BucketNotEmpty, "bucket holds versions or delete markers");
    }
    Ok(())
}

pub(super) fn put_access_key(txn: &mut Txn<'_>, env: &Env, body: &PutAccessKey) -> Applied {
    let key = keys::access_key(&body.access_key);
    if body.access_key.is_empty() || body.access_key.len() > 128 || body.row.user.is_empty() {
        return refuse(Refusal::Malformed, "access key or user");
    }
    if body.only_first_root && indexes::root_key_count(txn)? > 0 {
        return refuse(Refusal::Exists, "there is a root key");
    }
    if super::accounts::is_key_taken(txn, &body.access_key)? {
        return refuse(Refusal::Exists, "access key exists");
    }
    txn.put(key, &AccessKeyRow { created_ms: env.now_ms, ..body.row.clone() });
    Ok(())
}

pub(super) fn delete_access_key(txn: &mut Txn<'_>, body: &DeleteAccessKey) -> Applied {
    let key = keys::access_key(&body.access_key);
    let Some(row) = txn.get::<AccessKeyRow>(&key)? else { return refuse(Refusal::NoAccessKey, "no such access key") };
    if row.is_root && indexes::root_key_count(txn)? <= 1 {
        return refuse(Refusal::Malformed, "the last root key cannot be deleted");
    }
    txn.delete(key);
    Ok(())
}

/// Moves a bucket to the trash for immediate purging: it cannot be restored.
pub(super) fn give_up(txn: &mut Txn<'_>, env: &Env, bucket: BucketRow) {
    forget(txn, env, &bucket);
    txn.put(keys::trash(env.partition, bucket.id()), &given_up(env, bucket));
}

/// The row of a bucket whose purge begins now.
pub(super) fn given_up(env: &Env, bucket: BucketRow) -> TrashRow {
    TrashRow { trashed_ms: env.now_ms, keep_until_ms: env.now_ms, purging: true, bucket, ..TrashRow::default() }
}
