//! Queues events in the batch of the change that causes them, so that a crash loses none and invents none.

use proto::bucket::SettingKind;
use proto::counter::StoredCounter;
use proto::event::{AcknowledgeEvents, EventKind, EventOrigin, EventQueueRow, EventRow, EventShareRow, Notifications};
use proto::meta::{CompleteUpload, DeleteObject, PutObject};
use proto::operations::{Body, Command};
use proto::outcome::{ObjectDeleted, Outcome};
use proto::rows::ObjectRow;
use proto::tree::paths::PathChange;
use proto::version::{NULL, UpdateObject, VersionRef};
use proto::{keys, level};
use types::ids::BucketId;
use types::names::ROOT_ACCOUNT;

use super::context::{Applied, Env};
use super::txn::Txn;
use super::{bucket_lookup, shares, versions};
use crate::store::StoreFault;

/// Events of the root account that may wait for one target, and as many of all tenants together. Further ones are dropped: a receiver that is down must not stop writes.
const QUEUE_MAX: u64 = 100_000;

/// Something that happened to a version.
pub(super) struct ObjectEvent<'a> {
    pub kind: EventKind,
    pub bucket: BucketId,
    pub key: &'a str,
    pub version: u64,
}

impl ObjectEvent<'_> {
    /// Adds it to the queue of every rule that wants it, unless the bucket is of a drill. `written` is the version's row, if the caller has it.
    pub fn enqueue(
        &self,
        txn: &mut Txn<'_>,
        env: &Env,
        written: Option<&ObjectRow>,
        origin: Option<&EventOrigin>,
    ) -> Result<(), StoreFault> {
        let Some(Notifications { rules, .. }) =
            txn.get(&keys::setting(self.bucket, SettingKind::Notification as u8))?
        else {
            return Ok(());
        };
        let bucket = bucket_lookup::by_number(txn, self.bucket)?.unwrap_or_default();
        if bucket.is_of_drill {
            return Ok(());
        }
        let is_counted = env.level >= level::SHARED_QUEUES;
        let of_kind = rules.into_iter().filter(|rule| rule.kinds & (1 << self.kind as u32) != 0);
        for rule in of_kind.filter(|rule| self.key.starts_with(&rule.prefix) && self.key.ends_with(&rule.suffix)) {
            let mut queue: EventQueueRow = txn.get(&keys::event_queue(&rule.target))?.unwrap_or_default();
            let has_place = match is_counted {
                true => take_place(txn, &rule.target, &mut queue, &bucket.owner)?,
                false => queue.next - queue.first < QUEUE_MAX,
            };
            if has_place {
                let row = EventRow {
                    is_counted,
                    sequence: queue.next,
                    time_ms: env.now_ms,
                    rule: rule.id,
                    origin: origin.cloned(),
                    ..self.row(txn, env, written)?
                };
                txn.put(keys::event(&rule.target, queue.next), &row);
                queue.next += 1;
            } else {
                queue.dropped += 1;
            }
            txn.put(keys::event_queue(&rule.target), &queue);
        }
        Ok(())
    }

    fn row(&self, txn: &Txn<'_>, env: &Env, written: Option<&ObjectRow>) -> Result<EventRow, StoreFault> {
        let object = match written {
            Some(row) => row.clone(),
            None => {
                versions::find(txn, self.bucket, self.key, self.version)?.map(|found| found.row).unwrap_or_default()
            }
        };
        let mut row = EventRow {
            kind: self.kind.into(),
            bucket: bucket_lookup::by_number(txn, self.bucket)?.unwrap_or_default(),
            key: self.key.to_owned(),
            version: self.version,
            size: object.size,
            etag: object.meta.etag,
            ..EventRow::default()
        };
        if env.level >= level::EVENT_METADATA {
            let content_type = object.meta.content.into_iter().find(|header| header.name == "content-type");
            row.content_type = content_type.map(|header| header.value).unwrap_or_default();
            row.user_metadata = object.meta.user;
        }
        Ok(row)
    }
}

/// Queues the event of a command that has succeeded.
pub(super) fn record(txn: &mut Txn<'_>, env: &Env, command: &Command, outcome: &Outcome) -> Result<(), StoreFault> {
    let origin = command.origin.as_deref();
    event_of(command, outcome).map_or(Ok(()), |event| event.enqueue(txn, env, outcome.object.as_deref(), origin))?;
    // To a receiver, a rename is a copy and then the deletion of its source.
    let (bucket, key) = match &command.body {
        Some(Body::RenameObject(rename)) => (rename.source.version.bucket(), &rename.source.version.key),
        Some(Body::ChangePath(body)) if outcome.object.is_some() => match body.change {
            Some(PathChange::Rename(_) | PathChange::Remove(_) | PathChange::RemoveAll(_)) => {
                (body.bucket(), &body.path)
            }
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    let marker = versions::marker(txn, bucket, key)?;
    let kind = if marker.is_some() { EventKind::DeleteMarker } else { EventKind::Delete };
    let version = marker.map_or(NULL, |marker| marker.row.id());
    ObjectEvent { kind, bucket, key, version }.enqueue(txn, env, None, origin)
}

pub(super) fn acknowledge(txn: &mut Txn<'_>, body: &AcknowledgeEvents) -> Applied {
    if let Some(mut queue) = txn.get::<EventQueueRow>(&keys::event_queue(&body.target))? {
        while queue.first < body.before.min(queue.next) {
            let key = keys::event(&body.target, queue.first);
            if let Some(event) = txn.get::<EventRow>(&key)?.filter(|event| event.is_counted) {
                give_place_back(txn, &body.target, &mut queue, &event.bucket.owner)?;
            }
            txn.delete(key);
            queue.first += 1;
        }
        txn.put(keys::event_queue(&body.target), &queue);
    }
    Ok(())
}

/// Returns whether the account's share of the queue had room.
fn take_place(txn: &mut Txn<'_>, target: &str, queue: &mut EventQueueRow, account: &str) -> Result<bool, StoreFault> {
    let key = keys::event_share(target, account);
    let own = txn.get::<EventShareRow>(&key)?.unwrap_or_default().waiting;
    let is_tenant = account != ROOT_ACCOUNT;
    let has_room = if is_tenant { shares::has_room(own, queue.of_tenants, QUEUE_MAX) } else { own < QUEUE_MAX };
    if has_room {
        queue.of_tenants = txn.counters.raised(StoredCounter::WaitingEvents, queue.of_tenants, is_tenant.into());
        txn.put(key, &EventShareRow { waiting: own + 1 });
    }
    Ok(has_room)
}

fn give_place_back(
    txn: &mut Txn<'_>,
    target: &str,
    queue: &mut EventQueueRow,
    account: &str,
) -> Result<(), StoreFault> {
    let key = keys::event_share(target, account);
    let own = txn.get::<EventShareRow>(&key)?.unwrap_or_default().waiting;
    let is_tenant = account != ROOT_ACCOUNT;
    queue.of_tenants = txn.counters.lowered(StoredCounter::WaitingEvents, queue.of_tenants, is_tenant.into());
    match txn.counters.lowered(StoredCounter::WaitingEvents, own, 1) {
        0 => txn.delete(key),
        waiting => txn.put(key, &EventShareRow { waiting }),
    }
    Ok(())
}

fn event_of<'a>(command: &'a Command, outcome: &Outcome) -> Option<ObjectEvent<'a>> {
    let written = |kind, bucket, key| Some(ObjectEvent { kind, bucket, key, version: outcome.object.as_ref()?.id() });
    let changed = |kind, VersionRef { bucket, key, version, .. }: &'a VersionRef| {
        Some(ObjectEvent { kind, bucket: BucketId(*bucket), key, version: *version })
    };
    match command.body.as_ref()? {
        // A version that is imported by a migration causes no event.
        Body::PutObject(PutObject { conditions, .. })
        | Body::CompleteUpload(CompleteUpload { conditions, .. })
        | Body::DeleteObject(DeleteObject { conditions, .. })
            if conditions.imported.is_some() =>
        {
            None
        }
        Body::PutObject(body) => {
            written(command.origin.as_deref().map_or(EventKind::Put, EventOrigin::created_by), body.bucket(), &body.key)
        }
        Body::CopyObject(body) => written(EventKind::Copy, body.bucket(), &body.key),
        Body::RenameObject(body) => written(EventKind::Copy, body.source.version.bucket(), &body.key),
        Body::AppendObject(body) => written(EventKind::Put, body.target.version.bucket(), &body.target.version.key),
        Body::ChangePath(body) => match body.change.as_ref()? {
            PathChange::Rename(rename) => written(EventKind::Copy, body.bucket(), &rename.to),
            PathChange::SetAttributes(set) if set.size.is_some() => written(EventKind::Put, body.bucket(), &body.path),
            _ => None,
        },
        Body::CompleteUpload(body) => written(EventKind::Complete, body.bucket(), &body.key),
        Body::DeleteObject(body) if body.version.is_none() && outcome.object.is_some() => {
            written(EventKind::DeleteMarker, body.bucket(), &body.key)
        }
        Body::DeleteObject(body) if outcome.read::<ObjectDeleted>().existed => Some(ObjectEvent {
            kind: EventKind::Delete,
            bucket: body.bucket(),
            key: &body.key,
            version: body.version(),
        }),
        Body::UpdateObject(UpdateObject { target, update }) => match &update.tags {
            Some(set) => changed(if set.tags.is_empty() { EventKind::DeleteTags } else { EventKind::PutTags }, target),
            None if update.acl.is_some() => changed(EventKind::PutAcl, target),
            None => update.retention.and_then(|_| changed(EventKind::PutRetention, target)),
        },
        Body::Transition(body) => changed(EventKind::Transition, &body.target),
        _ => None,
    }
}
