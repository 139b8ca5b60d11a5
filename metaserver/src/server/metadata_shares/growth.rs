//! Tells whose rows a command adds to, and how much that is needed.

use proto::account::{ChangeAccount, DEACTIVATION_BYTES};
use proto::bucket::{ConfigureBucket, SettingKind};
use proto::effects::Changes;
use proto::keys;
use proto::meta::DeleteObject;
use proto::operations::Body;
use proto::rows::{Pair, Versioning};
use proto::snapshot_request::RequestStep;
use proto::tree::change::Action;
use proto::version::{NULL, UpdateObject};
use types::ids::{BucketId, VolumeId};
use types::volume::account_of;

use crate::apply::bucket_lookup::by_number;
use crate::apply::txn::Txn;
use crate::apply::versions;
use crate::store::StoreFault;

/// Up to this length, two settings are always taken: lifecycle rules, which delete many objects, and the block of public access.
const ALWAYS_TAKEN_BYTES: usize = 4096;

pub(super) enum Growth {
    /// It adds nothing, or it must not fail, like the checkpoint of a volume.
    None,
    /// It adds rows, but even a nearly full disk takes it.
    Minor,
    /// It is refused on a nearly full disk.
    Content,
}

pub(super) fn account_of_command(txn: &Txn<'_>, body: &Body) -> Result<Option<String>, StoreFault> {
    let owner_of = |bucket: BucketId| Ok(by_number(txn, bucket)?.map(|row| row.owner));
    match (body, body.rule().effects.changes) {
        // The second site and the backups work for the operator.
        (Body::ChangeSite(_) | Body::ChangeRemote(_), _) => Ok(None),
        (Body::CreateBucket(body), _) => Ok(Some(body.owner.clone())),
        (Body::CloneBucket(body), _) => owner_of(BucketId(body.source)),
        (Body::CreateVolume(body), _) => Ok(Some(account_of(&body.name).to_owned())),
        (Body::CloneVolume(body), _) => Ok(Some(account_of(&body.name).to_owned())),
        (Body::ChangeAccount(body), _) => Ok(Some(body.expected.name.clone())),
        (_, Changes::Bucket(bucket)) => owner_of(bucket),
        (_, Changes::VolumeNamed(name)) => Ok(Some(account_of(name).to_owned())),
        (_, Changes::Volumes(&[first, ..])) => {
            let name = txn.get_bytes(&keys::volume_number(keys::partition_of(first), VolumeId(first)))?;
            Ok(name.map(|name| account_of(&String::from_utf8_lossy(&name)).to_owned()))
        }
        _ => Ok(None),
    }
}

pub(super) fn of(txn: &Txn<'_>, body: &Body) -> Result<Growth, StoreFault> {
    let is_minor = match body {
        _ if body.rule().grows => return Ok(Growth::Content),
        Body::DeleteObject(body) if body.version.is_none() => adds_marker(txn, body)?,
        Body::UpdateObject(body) => enlarges_object(txn, body)?,
        Body::ConfigureBucket(body) => enlarges_settings(txn, body)?,
        Body::ChangeAccount(body) => enlarges_account(txn, body)?,
        Body::ManageTree(body) | Body::ManageFlatSnapshots(body) => {
            matches!(body.action, Some(Action::TakeSnapshot(_)))
        }
        Body::RequestSnapshots(body) => matches!(body.step, Some(RequestStep::Name(_))),
        Body::WantSnapshot(body) => !body.withdraw,
        // The owner of an attached volume only carries out what was wanted before.
        Body::TakeSnapshot(body) => body.epoch == 0 && body.request == 0,
        Body::CreateVolume(_) | Body::CloneVolume(_) => true,
        _ => false,
    };
    Ok(if is_minor { Growth::Minor } else { Growth::None })
}

fn adds_marker(txn: &Txn<'_>, body: &DeleteObject) -> Result<bool, StoreFault> {
    Ok(match by_number(txn, body.bucket())?.map_or(Versioning::Unversioned, |row| row.versioning()) {
        Versioning::Unversioned => false,
        Versioning::Enabled => true,
        // The marker replaces the null version.
        Versioning::Suspended => versions::find(txn, body.bucket(), &body.key, NULL)?.is_none(),
    })
}

fn enlarges_object(txn: &Txn<'_>, UpdateObject { target, update }: &UpdateObject) -> Result<bool, StoreFault> {
    let Some(old) = versions::find(txn, target.bucket(), &target.key, target.version)? else { return Ok(false) };
    let len_of = |tags: &[Pair]| tags.iter().map(|tag| tag.name.len() + tag.value.len()).sum::<usize>();
    Ok(update.tags.as_ref().is_some_and(|new| len_of(&new.tags) > len_of(&old.row.meta.tags))
        || update.acl.as_ref().is_some_and(|new| new.len() > old.row.meta.acl.len()))
}

fn enlarges_settings(txn: &Txn<'_>, body: &ConfigureBucket) -> Result<bool, StoreFault> {
    let mut old_bytes = 0;
    let mut new_bytes = 0;
    for entry in &body.settings {
        let len = entry.value.as_ref().map_or(0, |value| value.len());
        if !matches!(entry.kind(), SettingKind::Lifecycle | SettingKind::PublicAccessBlock) || len > ALWAYS_TAKEN_BYTES
        {
            old_bytes += stored_len(txn, &keys::setting(body.bucket(), entry.kind as u8))?;
            new_bytes += len;
        }
    }
    Ok(new_bytes > old_bytes)
}

fn enlarges_account(txn: &Txn<'_>, body: &ChangeAccount) -> Result<bool, StoreFault> {
    let old_lens = body.entities.iter().map(|entry| stored_len(txn, &keys::entity(body.account, &entry.name)));
    let new_bytes: usize = body.entities.iter().map(|entry| entry.document.len()).sum();
    Ok(new_bytes > old_lens.sum::<Result<usize, _>>()? + DEACTIVATION_BYTES)
}

fn stored_len(txn: &Txn<'_>, key: &[u8]) -> Result<usize, StoreFault> {
    Ok(txn.get_bytes(key)?.map_or(0, |value| value.len()))
}
