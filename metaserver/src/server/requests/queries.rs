//! Linearizable queries: a read barrier, then a read of the state.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use platform::injected::InjectedBug;
use proto::keys;
use proto::meta::ChunkEntry;
use proto::operations::{Ask, Query};
use proto::query::{ListedAccessKey, ListedPart, View};
use proto::rows::{AccessKeyRow, BlobRef, BlobRow, BodyRow, BucketRow, PartRow, TrashRow, UploadRow};
use proto::service::{class, code};
use proto::tree::query::{Question, TreeView};
use proto::volume::VolumeRow;
use types::ids::{BlobId, ChunkId, Partition};

use super::checks::Checks;
use super::events::EventLeases;
use super::health::HealthBoard;
use super::kms::Kms;
use super::removal::safety;
use super::status::{StatusCache, disk_entries};
use super::trash::list_trash;
use super::uploads::unfinished_uploads;
use super::volumes::VolumeWatch;
use super::{listing, trees, usage, versions};
use crate::apply::trees::exists as is_tree;
use crate::apply::txn::{Row, Txn};
use crate::apply::{accounts, settings, snapshots, volumes};
use crate::server::context::bucket_exists;
use crate::server::error::MetaServerError;
use crate::server::parts::Parts;

pub(crate) struct Queries {
    parts: Rc<Parts>,
    volume_watch: Rc<VolumeWatch>,
    kms: Rc<Kms>,
    checks: Checks,
    pub status: StatusCache,
    event_leases: EventLeases,
    health: RefCell<HealthBoard>,
}

impl Queries {
    pub(super) fn new(parts: &Rc<Parts>, volume_watch: &Rc<VolumeWatch>, kms: &Rc<Kms>) -> Queries {
        Queries {
            parts: Rc::clone(parts),
            volume_watch: Rc::clone(volume_watch),
            kms: Rc::clone(kms),
            checks: Checks::default(),
            status: StatusCache::default(),
            event_leases: EventLeases::default(),
            health: RefCell::default(),
        }
    }

    pub(crate) async fn query(&self, query: Query) -> Result<View, MetaServerError> {
        let Parts { context, scheduler, inventory, .. } = &*self.parts;
        // A report reads no state, so it spares an established leader the round trip.
        if !(matches!(query.ask, Some(Ask::Report(_))) && context.replica.has_read()) {
            context.replica.read_barrier().await?;
        }
        let store = context.replica.store();
        let txn = Txn::new(store);
        let mut view = View::default();
        if !accounts::are_current(&txn, query.generations.as_ref())? {
            view.old_generation = true;
            return Ok(view);
        }
        if let Some(bucket) = query.ask.as_ref().and_then(bucket_of)
            && !bucket_exists(&txn, bucket)?
        {
            view.no_bucket = true;
            return Ok(view);
        }
        match query.ask {
            None => {
                return Err(MetaServerError::new(
                    class::GIVE_UP,
                    code::BAD_REQUEST,
                    "query is unknown to this version",
                ));
            }
            Some(Ask::Bucket(ask)) => {
                view.bucket = txn.get(&keys::bucket(&ask.name))?;
                view.settings =
                    view.bucket.as_ref().map(|row| settings::all(&txn, row)).transpose()?.unwrap_or_default();
            }
            Some(Ask::Versions(ask)) => view = versions::list(&txn, &ask)?,
            Some(Ask::CheckObjects(ask)) => view.check = self.checks.poll(context, (None, ask.id))?,
            Some(Ask::Events(ask)) => view = self.event_leases.answer(&txn, &ask, context.platform.clock().now())?,
            Some(Ask::Usage(_)) => view = usage::all(context)?,
            Some(Ask::Transitions(_)) => view.transitions = self.parts.transitions.take(),
            Some(Ask::Volume(ask)) => {
                let row = txn.get(&keys::volume(&ask.name))?;
                view.volumes = row.map(|row| volumes::told(&txn, row)).transpose()?.into_iter().collect();
            }
            Some(Ask::Volumes(_)) => {
                for (_, value) in txn.scan_prefix(&[keys::table::VOLUME], usize::MAX)? {
                    view.volumes.push(volumes::told(&txn, VolumeRow::from_bytes(&value)?)?);
                }
            }
            Some(Ask::WatchVolume(ask)) => view.volumes = self.volume_watch.wait(context, &ask).await?,
            Some(Ask::Snapshots(ask)) => view.snapshots = snapshots::page_after(&txn, ask.volume, ask.after)?,
            Some(Ask::VolumeChunks(ask)) => view.volume_chunks = volumes::chunks_after(&txn, ask.volume, ask.after)?,
            Some(Ask::Buckets(_)) => {
                for (_, value) in txn.scan_prefix(&[keys::table::BUCKET], usize::MAX)? {
                    view.buckets.push(BucketRow::from_bytes(&value)?);
                }
            }
            Some(Ask::Tree(ask)) if let Some(Question::Check(check)) = ask.question => {
                let check = self.checks.poll(context, (Some(ask.bucket), check.id))?;
                view.tree = Some(Box::new(TreeView { check, ..TreeView::default() }));
            }
            Some(Ask::Tree(ask)) => view = trees::answer(context, &ask)?,
            Some(Ask::Object(ask)) if is_tree(&txn, ask.bucket)? => view = trees::object(context, &ask)?,
            Some(Ask::Objects(ask)) if is_tree(&txn, ask.bucket)? => view = trees::objects(context, &ask)?,
            Some(Ask::Object(ask)) => {
                let partition = Partition((ask.bucket >> 48) as u16);
                let row = versions::lookup(&txn, &ask)?;
                if let Some(row) = &row {
                    add_body(&txn, partition, &row.body, &mut view)?;
                }
                view.object = row;
            }
            Some(Ask::Objects(ask)) => {
                view = listing::objects(store, &ask)?;
                if context.platform.injected(InjectedBug::ListingSkipsKey) && !ask.after.is_empty() {
                    view.listed.drain(..view.listed.len().min(1));
                }
            }
            Some(Ask::Uploads(ask)) => view = listing::uploads(store, &ask)?,
            Some(Ask::Parts(ask)) => {
                let partition = Partition((ask.bucket >> 48) as u16);
                let row: Option<UploadRow> = txn.get(&keys::upload(partition, ask.bucket, &ask.key, ask.upload))?;
                let Some(row) = row else { return Ok(view) };
                view.uploads.push(proto::query::ListedUpload { upload: ask.upload, row });
                let max = (ask.max as usize).min(10_000);
                for (key, value) in txn.scan_prefix(&keys::parts(partition, ask.upload), usize::MAX)? {
                    let number = keys::part_of(&key).unwrap_or(0);
                    if number <= ask.after {
                        continue;
                    }
                    if view.parts.len() == max {
                        view.truncated = true;
                        break;
                    }
                    let mut row = PartRow::from_bytes(&value)?;
                    row.body = BodyRow::default();
                    view.parts.push(ListedPart { number, row });
                }
            }
            Some(Ask::AccessKey(ask)) => {
                if let Some(row) = txn.get::<AccessKeyRow>(&keys::access_key(&ask.access_key))? {
                    view.access_keys.push(ListedAccessKey { access_key: ask.access_key, row });
                }
            }
            Some(Ask::Account(ask)) => view.account = Some(accounts::page(&txn, &ask)?),
            Some(Ask::IamKey(ask)) => view.iam_key = txn.get(&keys::iam_key(&ask.access_key))?,
            Some(Ask::RevokedSession(ask)) => {
                view.is_revoked = txn.get_bytes(&keys::revoked_session(ask.expires_ms, ask.nonce))?.is_some();
            }
            Some(Ask::TrashedSettings(ask)) => {
                let row: Option<TrashRow> = txn.get(&keys::trash(keys::partition_of(ask.bucket), ask.bucket))?;
                view.settings = row.map(|row| settings::all(&txn, &row.bucket)).transpose()?.unwrap_or_default();
            }
            Some(Ask::AccessKeys(_)) => {
                for (key, value) in txn.scan_prefix(&[keys::table::ACCESS_KEY], usize::MAX)? {
                    let access_key = String::from_utf8_lossy(&key[1..]).into_owned();
                    view.access_keys.push(ListedAccessKey { access_key, row: AccessKeyRow::from_bytes(&value)? });
                }
            }
            Some(Ask::Chunks(ask)) => {
                for chunk in ask.chunks {
                    if let Some(row) = txn.get(&keys::chunk(ChunkId(chunk)))? {
                        view.chunks.push(ChunkEntry { chunk, row });
                    }
                }
            }
            Some(Ask::Blob(ask)) => {
                let partition = Partition(ask.partition as u16);
                let body = BodyRow { blobs: vec![BlobRef { blob: ask.blob, ..BlobRef::default() }] };
                if txn.get_bytes(&keys::blob(partition, BlobId(ask.blob)))?.is_some() {
                    add_body(&txn, partition, &body, &mut view)?;
                }
            }
            Some(Ask::KmsKeys(_)) => view.kms_keys = self.kms.list(usize::MAX)?,
            Some(Ask::WrapKey(ask)) => view.data_key = Some(Box::new(Box::pin(self.kms.wrap(&ask)).await?)),
            Some(Ask::UnwrapKey(ask)) => view.data_key = Some(Box::new(self.kms.unwrap(&ask)?)),
            Some(Ask::Disks(_)) => view.disks = disk_entries(context, inventory)?,
            Some(Ask::Status(_)) => view.status = Some(self.status.get(&self.parts)?),
            Some(Ask::Report(report)) => view.health = Some(self.health.borrow_mut().receive(context, *report)),
            Some(Ask::Health(ask)) => view = self.health.borrow_mut().answer(&self.parts, &ask)?,
            Some(Ask::Safety(ask)) => view.safety = Some(safety(context, inventory, ask).await?),
            Some(Ask::Plan(_)) => view.plan = Some(scheduler.plan()?),
            Some(Ask::Trash(_)) => view.trash = list_trash(context)?,
            Some(Ask::TrashedVolumes(_)) => view.trashed_volumes = context.trashed_volumes()?,
            Some(Ask::UnfinishedUploads(_)) => view.unfinished_uploads = unfinished_uploads(context).await?,
            Some(Ask::Cluster(_)) => view.cluster = txn.get(&keys::cluster())?,
        }
        Ok(view)
    }
}

/// The bucket that is asked about by its number. It may have gone to the trash since the number was
/// looked up.
fn bucket_of(ask: &Ask) -> Option<u64> {
    match ask {
        Ask::Object(ask) => Some(ask.bucket),
        Ask::Objects(ask) => Some(ask.bucket),
        Ask::Versions(ask) => Some(ask.objects.bucket),
        Ask::Uploads(ask) => Some(ask.bucket),
        Ask::Parts(ask) => Some(ask.bucket),
        Ask::Tree(ask) => Some(ask.bucket),
        _ => None,
    }
}

fn add_body(txn: &Txn<'_>, partition: Partition, body: &BodyRow, view: &mut View) -> Result<(), MetaServerError> {
    let mut seen = BTreeSet::new();
    for part in &body.blobs {
        let row: Option<BlobRow> = txn.get(&keys::blob(partition, BlobId(part.blob)))?;
        let row = row.unwrap_or_default();
        for extent in &row.extents {
            if seen.insert(extent.chunk)
                && let Some(row) = txn.get(&keys::chunk(ChunkId(extent.chunk)))?
            {
                view.chunks.push(ChunkEntry { chunk: extent.chunk, row });
            }
        }
        view.blobs.push(row);
    }
    Ok(())
}
