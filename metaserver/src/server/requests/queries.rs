//! Linearizable queries: a read barrier, then a read of the state.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use platform::injected::InjectedBug;
use proto::ask::{self, BlobView, BucketView, ObjectView, TreeAnswer, TypedQuery, View};
use proto::keys::{self, table};
use proto::meta::ChunkEntry;
use proto::operations::{Ask, Query};
use proto::query::{AskAccessKey, AskObject, ListedAccessKey};
use proto::rows::{AccessKeyRow, BlobRow, TrashRow};
use proto::service::{class, code};
use proto::tree::query::{Question, TreeView};
use types::ids::{BlobId, ChunkId, Partition};

use super::checks::Checks;
use super::events::EventLeases;
use super::health::{self, HealthBoard};
use super::kms::Kms;
use super::removal::safety;
use super::removal_count::RemovalCount;
use super::status::{disk_entries, status};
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
use crate::store::StoreFault;

pub(crate) struct Queries {
    parts: Rc<Parts>,
    volume_watch: Rc<VolumeWatch>,
    kms: Rc<Kms>,
    pub removal_count: Rc<RemovalCount>,
    checks: Checks,
    event_leases: EventLeases,
    health: RefCell<HealthBoard>,
}

impl Queries {
    pub(super) fn new(
        parts: &Rc<Parts>,
        volume_watch: &Rc<VolumeWatch>,
        kms: &Rc<Kms>,
        removal_count: &Rc<RemovalCount>,
    ) -> Queries {
        Queries {
            parts: Rc::clone(parts),
            volume_watch: Rc::clone(volume_watch),
            kms: Rc::clone(kms),
            removal_count: Rc::clone(removal_count),
            checks: Checks::default(),
            event_leases: EventLeases::default(),
            health: RefCell::default(),
        }
    }

    pub(crate) async fn query(&self, query: Query) -> Result<View, MetaServerError> {
        let context = &self.parts.context;
        // A report reads no state, so it spares an established leader the round trip.
        if !(matches!(query.ask, Some(Ask::Report(_))) && context.replica.has_read()) {
            context.replica.read_barrier().await?;
        }
        let txn = Txn::new(context.replica.store());
        if !accounts::are_current(&txn, query.generations.as_ref())? {
            return Ok(View::of_old_generation());
        }
        let Some(ask) = query.ask else {
            return Err(MetaServerError::new(class::GIVE_UP, code::BAD_REQUEST, "query is unknown to this version"));
        };
        if let Some(bucket) = bucket_of(&ask)
            && !bucket_exists(&txn, bucket)?
        {
            return Ok(View::of_missing_bucket());
        }
        self.dispatch(&txn, ask).await
    }

    async fn dispatch(&self, txn: &Txn<'_>, ask: Ask) -> Result<View, MetaServerError> {
        let Parts { context, scheduler, inventory, .. } = &*self.parts;
        let store = context.replica.store();
        Ok(match ask {
            Ask::Bucket(ask) => ask::Bucket::view(bucket(txn, &ask.name)?),
            Ask::Buckets(_) => ask::Buckets::view(txn.table(table::BUCKET)?),
            Ask::Object(ask) if is_tree(txn, ask.bucket)? => ask::Object::view(trees::object(context, &ask)?),
            Ask::Object(ask) => ask::Object::view(object(txn, &ask)?),
            Ask::Objects(ask) if is_tree(txn, ask.bucket)? => ask::Objects::view(trees::objects(context, &ask)?),
            Ask::Objects(ask) => {
                let mut page = listing::objects(store, &ask)?;
                if context.platform.injected(InjectedBug::ListingSkipsKey) && !ask.after.is_empty() {
                    page.listed.drain(..page.listed.len().min(1));
                }
                ask::Objects::view(page)
            }
            Ask::Versions(ask) => ask::Versions::view(versions::list(txn, &ask)?),
            Ask::Uploads(ask) => ask::Uploads::view(listing::uploads(store, &ask)?),
            Ask::UnfinishedUploads(_) => ask::UnfinishedUploads::view(unfinished_uploads(context).await?),
            Ask::Parts(ask) => ask::Parts::view(listing::parts(txn, &ask)?),
            Ask::Blob(ask) => {
                let row = txn.get(&keys::blob(Partition(ask.partition as u16), BlobId(ask.blob)))?;
                ask::Blob::view(with_chunks(txn, Vec::from_iter(row))?)
            }
            Ask::Usage(_) => ask::Usage::view(usage::all(context)?),
            Ask::Events(ask) => {
                ask::Events::view(self.event_leases.answer(txn, &ask, context.platform.clock().now())?)
            }
            Ask::Transitions(_) => ask::Transitions::view(self.parts.transitions.take()),
            Ask::CheckObjects(ask) => ask::CheckObjects::view(self.checks.poll(context, (None, ask.id))?),
            Ask::AccessKey(AskAccessKey { access_key }) => {
                let row = txn.get(&keys::access_key(&access_key))?;
                ask::AccessKey::view(Vec::from_iter(row.map(|row| ListedAccessKey { access_key, row })))
            }
            Ask::AccessKeys(_) => ask::AccessKeys::view(access_keys(txn)?),
            Ask::Account(ask) => ask::Account::view(Some(accounts::page(txn, &ask)?)),
            Ask::IamKey(ask) => ask::IamKey::view(txn.get(&keys::iam_key(&ask.access_key))?),
            Ask::RevokedSession(ask) => {
                ask::RevokedSession::view(txn.get_bytes(&keys::revoked_session(ask.expires_ms, ask.nonce))?.is_some())
            }
            Ask::Chunks(ask) => ask::Chunks::view(chunks(txn, ask.chunks)?),
            Ask::Disks(_) => ask::Disks::view(disk_entries(context, inventory)?),
            Ask::Cluster(_) => ask::Cluster::view(txn.get(&keys::cluster())?),
            Ask::Status(_) => ask::Status::view(Some(Box::pin(status(&self.parts, Duration::ZERO)).await?)),
            Ask::Health(ask) => ask::Health::view(Box::pin(health::answer(&self.health, &self.parts, &ask)).await?),
            Ask::Report(report) => ask::Report::view(Some(self.health.borrow_mut().receive(context, *report))),
            Ask::Safety(ask) => {
                ask::Safety::view(Some(Box::pin(safety(context, inventory, &self.removal_count, ask)).await?))
            }
            Ask::Plan(_) => ask::Plan::view(Some(Box::pin(scheduler.plan()).await?)),
            Ask::Trash(_) => ask::Trash::view(list_trash(context)?),
            Ask::TrashedSettings(ask) => {
                let row: Option<TrashRow> = txn.get(&keys::trash(keys::partition_of(ask.bucket), ask.bucket))?;
                let settings = row.map(|row| settings::all(txn, &row.bucket)).transpose()?;
                ask::TrashedSettings::view(settings.unwrap_or_default())
            }
            Ask::TrashedVolumes(_) => ask::TrashedVolumes::view(context.trashed_volumes()?),
            Ask::KmsKeys(_) => ask::KmsKeys::view(self.kms.list(usize::MAX)?),
            Ask::WrapKey(ask) => ask::WrapKey::view(Some(Box::new(Box::pin(self.kms.wrap(&ask)).await?))),
            Ask::UnwrapKey(ask) => ask::UnwrapKey::view(Some(Box::new(self.kms.unwrap(&ask)?))),
            Ask::Volumes(_) => ask::Volumes::view(volumes::view(txn, txn.table(table::VOLUME)?)?),
            Ask::Volume(ask) => {
                ask::Volume::view(volumes::view(txn, Vec::from_iter(txn.get(&keys::volume(&ask.name))?))?)
            }
            Ask::WatchVolume(ask) => ask::WatchVolume::view(self.volume_watch.wait(context, &ask).await?),
            Ask::VolumeChunks(ask) => ask::VolumeChunks::view(volumes::chunks_after(txn, ask.volume, ask.after)?),
            Ask::Snapshots(ask) => ask::Snapshots::view(snapshots::page_after(txn, ask.volume, ask.after)?),
            Ask::Tree(ask) if let Some(Question::Check(check)) = ask.question => {
                let check = self.checks.poll(context, (Some(ask.bucket), check.id))?;
                let tree = Some(Box::new(TreeView { check, ..TreeView::default() }));
                ask::Tree::view(TreeAnswer { tree, chunks: Vec::new() })
            }
            Ask::Tree(ask) => ask::Tree::view(trees::answer(context, &ask)?),
        })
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

fn bucket(txn: &Txn<'_>, name: &str) -> Result<BucketView, StoreFault> {
    let Some(row) = txn.get(&keys::bucket(name))? else { return Ok(BucketView::default()) };
    Ok(BucketView { settings: settings::all(txn, &row)?, bucket: Some(row) })
}

fn object(txn: &Txn<'_>, ask: &AskObject) -> Result<ObjectView, StoreFault> {
    let (object, mut blobs) = (versions::lookup(txn, ask)?, Vec::new());
    for part in object.iter().flat_map(|row| &row.body.blobs) {
        blobs.push(txn.get(&keys::blob(keys::partition_of(ask.bucket), BlobId(part.blob)))?.unwrap_or_default());
    }
    let BlobView { blobs, chunks } = with_chunks(txn, blobs)?;
    Ok(ObjectView { object, blobs, chunks, tree: None })
}

fn with_chunks(txn: &Txn<'_>, blobs: Vec<BlobRow>) -> Result<BlobView, StoreFault> {
    let mut seen = BTreeSet::new();
    let named = blobs.iter().flat_map(|blob| &blob.extents).map(|extent| extent.chunk);
    Ok(BlobView { chunks: chunks(txn, named.filter(|chunk| seen.insert(*chunk)))?, blobs })
}

/// Those of the chunks that exist.
fn chunks(txn: &Txn<'_>, wanted: impl IntoIterator<Item = u64>) -> Result<Vec<ChunkEntry>, StoreFault> {
    let mut found = Vec::new();
    for chunk in wanted {
        found.extend(txn.get(&keys::chunk(ChunkId(chunk)))?.map(|row| ChunkEntry { chunk, row }));
    }
    Ok(found)
}

fn access_keys(txn: &Txn<'_>) -> Result<Vec<ListedAccessKey>, StoreFault> {
    let mut found = Vec::new();
    for (key, value) in txn.scan_prefix(&[table::ACCESS_KEY], usize::MAX)? {
        let access_key = String::from_utf8_lossy(&key[1..]).into_owned();
        found.push(ListedAccessKey { access_key, row: AccessKeyRow::from_bytes(&value)? });
    }
    Ok(found)
}
