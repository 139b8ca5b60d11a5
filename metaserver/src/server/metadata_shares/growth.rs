//! Tells whose rows a command adds to, and how much that is needed.

use proto::account::{ChangeAccount, DEACTIVATION_BYTES};
use proto::bucket::{ConfigureBucket, SettingKind};
use proto::effects::Changes;
use proto::keys;
use proto::operations::Body;
use proto::rows::Versioning;
use proto::snapshot_request::RequestStep;
use proto::tree::change::Action;
use types::ids::{BucketId, VolumeId};
use types::volume::account_of;

use crate::apply::bucket_lookup::by_number;
use crate::apply::txn::Txn;
use crate::store::StoreFault;

/// Lifecycle rules up to this length count as a removal, since they are the way to delete many objects.
const TIDYING_RULES_BYTES: usize = 4096;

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
        Body::DeleteObject(body) if body.version.is_none() => {
            by_number(txn, body.bucket())?.is_some_and(|row| row.versioning() != Versioning::Unversioned)
        }
        Body::UpdateObject(body) => {
            let update = &body.update;
            update.tags.as_ref().is_some_and(|set| !set.tags.is_empty())
                || update.acl.as_ref().is_some_and(|acl| !acl.is_empty())
        }
        Body::ConfigureBucket(body) => enlarges_settings(txn, body)?,
        Body::ChangeAccount(body) => enlarges_account(txn, body)?,
        Body::ManageTree(body) | Body::ManageFlatSnapshots(body) => {
            matches!(body.action, Some(Action::TakeSnapshot(_)))
        }
        Body::RequestSnapshots(body) => matches!(body.step, Some(RequestStep::Name(_))),
        Body::CreateVolume(_) | Body::CloneVolume(_) | Body::WantSnapshot(_) => true,
        _ => false,
    };
    Ok(if is_minor { Growth::Minor } else { Growth::None })
}

fn enlarges_settings(txn: &Txn<'_>, body: &ConfigureBucket) -> Result<bool, StoreFault> {
    let mut old_bytes = 0;
    let mut new_bytes = 0;
    for entry in &body.settings {
        let len = entry.value.as_ref().map_or(0, |value| value.len());
        if entry.kind() != SettingKind::Lifecycle || len > TIDYING_RULES_BYTES {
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
