//! Refuses the commands that would change a dataset at a site that is not its primary, or end what has diverged.
//!
//! Clones, exports, locks of files and the work on chunks change no dataset, and pass.

use proto::encryption::{DEFAULT_KEY, KmsAction};
use proto::keys;
use proto::operations::Body;
use proto::refusal::Refusal;
use proto::rows::{AccessKeyRow, BucketRow};
use proto::site::rows::{ACCOUNTS, DatasetRow, Role};
use proto::snapshot_request::RequestStep;
use proto::tree::change::{Action, Change};
use proto::volume::{AttachVolume, VolumeRow};

use super::datasets;
use crate::apply::context::{Applied, refuse};
use crate::apply::txn::Txn;

/// What a command changes.
enum ChangedDataset<'a> {
    Bucket(u64),
    BucketNamed(&'a str),
    Volume(u64),
    VolumeNamed(&'a str),
    Accounts,
}

pub(crate) fn admit(txn: &Txn<'_>, body: &Body) -> Applied {
    match body {
        Body::AttachVolume(attach) if attach.for_mirror || attach.for_maintenance => {
            admit_background_owner(txn, attach)
        }
        Body::RequestSnapshots(request) if matches!(request.step, Some(RequestStep::Name(_))) => {
            request.volumes.iter().try_for_each(|volume| admit_to(txn, body, &ChangedDataset::Volume(*volume)))
        }
        Body::SetVolumeGroup(set) => {
            let all: Vec<VolumeRow> = txn.table(keys::table::VOLUME)?;
            let mut members = all.iter().filter(|row| row.group == set.group || set.volumes.contains(&row.name));
            members.try_for_each(|row| admit_to(txn, body, &ChangedDataset::Volume(row.id)))
        }
        // A site's root keys are its own.
        Body::DeleteAccessKey(key)
            if txn.get::<AccessKeyRow>(&keys::access_key(&key.access_key))?.is_some_and(|row| row.is_root) =>
        {
            Ok(())
        }
        _ => target_of(body).map_or(Ok(()), |target| admit_to(txn, body, &target)),
    }
}

fn target_of(body: &Body) -> Option<ChangedDataset<'_>> {
    use ChangedDataset::{Accounts, Bucket, BucketNamed, Volume, VolumeNamed};
    Some(match body {
        Body::PutObject(body) => Bucket(body.bucket),
        Body::DeleteObject(body) => Bucket(body.bucket),
        Body::CopyObject(body) => Bucket(body.bucket),
        Body::UpdateObject(body) => Bucket(body.target.bucket),
        Body::Transition(body) => Bucket(body.target.bucket),
        Body::CreateUpload(body) => Bucket(body.bucket),
        Body::PutPart(body) => Bucket(body.bucket),
        Body::CompleteUpload(body) => Bucket(body.bucket),
        Body::AbortUpload(body) => Bucket(body.bucket),
        Body::ExpireUpload(body) => Bucket(body.bucket),
        Body::ConfigureBucket(body) => Bucket(body.bucket),
        Body::RunLifecycle(body) => Bucket(body.bucket),
        Body::RestoreBucket(body) => Bucket(body.bucket),
        Body::PurgeBucket(body) => Bucket(body.bucket),
        Body::ManageFlatSnapshots(body) | Body::ManageTree(body) => Bucket(body.bucket),
        Body::ApplyQueued(body) => Bucket(body.bucket),
        Body::ChangeTree(body) => match body.change {
            Some(Change::Report(_) | Change::SetLock(_) | Change::ReserveLocks(_) | Change::ReturnLocks(_)) => {
                return None;
            }
            _ => Bucket(body.bucket),
        },
        Body::SetQuota(body) if body.bucket != 0 => Bucket(body.bucket),
        Body::DeleteBucket(body) => BucketNamed(&body.name),
        Body::TrashBucket(body) => BucketNamed(&body.name),
        Body::AttachVolume(body) => VolumeNamed(&body.name),
        Body::DeleteVolume(body) => VolumeNamed(&body.name),
        Body::TrashVolume(body) => VolumeNamed(&body.name),
        Body::ResizeVolume(body) => VolumeNamed(&body.name),
        Body::WantSize(body) => VolumeNamed(&body.name),
        Body::WantSnapshot(body) => VolumeNamed(&body.name),
        Body::TakeSnapshot(body) if body.request == 0 => VolumeNamed(&body.name),
        Body::DeleteSnapshot(body) if body.trashed != 0 => Volume(body.trashed),
        Body::DeleteSnapshot(body) => VolumeNamed(&body.name),
        Body::SetQos(body) => VolumeNamed(&body.name),
        Body::RenameVolume(body) => VolumeNamed(&body.name),
        Body::FlattenVolume(body) => VolumeNamed(&body.name),
        Body::RollBack(body) => Volume(body.volume),
        Body::NoteFormat(body) => Volume(body.volume),
        Body::RestoreVolume(body) => Volume(body.volume),
        Body::GiveUpVolume(body) => Volume(body.volume),
        Body::ChangeAccount(_) | Body::SetQuota(_) | Body::DeleteAccessKey(_) => Accounts,
        Body::PutAccessKey(body) if !body.row.is_root => Accounts,
        // Buckets that are primary here need these two.
        Body::ChangeKmsKey(body) if body.action() == KmsAction::Use => return None,
        Body::ChangeKmsKey(body) if body.action() == KmsAction::Create && body.name == DEFAULT_KEY => return None,
        Body::ChangeKmsKey(_) => Accounts,
        _ => return None,
    })
}

fn dataset_of(txn: &Txn<'_>, target: &ChangedDataset<'_>) -> Applied<Option<DatasetRow>> {
    let key = match *target {
        ChangedDataset::Accounts => return Ok(txn.get(&keys::dataset(ACCOUNTS))?),
        ChangedDataset::Bucket(id) => Some(keys::dataset_of_bucket(id)),
        ChangedDataset::Volume(id) => Some(keys::dataset_of_volume(id)),
        ChangedDataset::BucketNamed(name) => {
            txn.get::<BucketRow>(&keys::bucket(name))?.map(|row| keys::dataset_of_bucket(row.id))
        }
        ChangedDataset::VolumeNamed(name) => {
            txn.get::<VolumeRow>(&keys::volume(name))?.map(|row| keys::dataset_of_volume(row.id))
        }
    };
    Ok(key.map(|key| datasets::by_index(txn, &key)).transpose()?.flatten())
}

fn admit_to(txn: &Txn<'_>, body: &Body, target: &ChangedDataset<'_>) -> Applied {
    let Some(dataset) = dataset_of(txn, target)? else { return Ok(()) };
    if dataset.role() == Role::Primary && dataset.diverged.is_empty() {
        return Ok(());
    }
    let (site, name) =
        (datasets::site(txn)?, datasets::locate(txn, &dataset)?.map(|found| found.row).unwrap_or_default());
    let deletes =
        matches!(body, Body::DeleteBucket(_) | Body::TrashBucket(_) | Body::DeleteVolume(_) | Body::TrashVolume(_));
    if dataset.role() == Role::Primary {
        let is_diverged = |snapshot: &str| dataset.diverged.iter().any(|one| one.snapshot_name() == snapshot);
        if deletes || deleted_snapshot(body).is_some_and(is_diverged) {
            let text = format!(
                "{name} keeps writes that have diverged. An operator ends that: bixi site diverged {name} --discard"
            );
            return refuse(Refusal::NotPrimary, text);
        }
        return Ok(());
    }
    let is_abandoned_copy = site.peer.is_none() && dataset.newest == 0 && dataset.role() == Role::Standby;
    let purges = matches!(body, Body::PurgeBucket(_) | Body::GiveUpVolume(_)) && dataset.retired.is_none();
    if deletes && is_abandoned_copy || purges {
        return Ok(());
    }
    let text = match (dataset.role(), site.peer.map(|peer| peer.name)) {
        (_, None) => {
            format!("{name} is read-only, and this site is unpaired. An operator makes it writable: bixi site failover")
        }
        (_, Some(peer)) if dataset.awaits_handover() => {
            format!("{name} is read-only while it is switched over from site {peer}.")
        }
        (Role::Demoted, Some(peer)) => format!("{name} is read-only while it is switched over to site {peer}."),
        (Role::Fenced, Some(peer)) => format!("{name} is fenced at this site. Its primary is site {peer}."),
        (_, Some(peer)) => format!("{name} is a standby at this site. Its primary is site {peer}."),
    };
    refuse(Refusal::NotPrimary, text)
}

fn deleted_snapshot(body: &Body) -> Option<&str> {
    match body {
        Body::DeleteSnapshot(body) => Some(&body.snapshot),
        Body::ManageFlatSnapshots(body) | Body::ManageTree(body) => match &body.action {
            Some(Action::DeleteSnapshot(snapshot)) => Some(&snapshot.name),
            _ => None,
        },
        _ => None,
    }
}

/// A mirror never takes a primary's volume, and maintenance never takes a mirror's.
fn admit_background_owner(txn: &Txn<'_>, attach: &AttachVolume) -> Applied {
    let is_primary = dataset_of(txn, &ChangedDataset::VolumeNamed(&attach.name))?
        .is_none_or(|dataset| dataset.role() == Role::Primary);
    let has_owner = txn.get::<VolumeRow>(&keys::volume(&attach.name))?.is_some_and(|row| row.has_owner());
    match attach.for_mirror {
        true if is_primary => refuse(Refusal::SiteState, format!("this site is the primary of {}", attach.name)),
        false if !is_primary && has_owner => refuse(Refusal::VolumeBusy, format!("{} is being received", attach.name)),
        _ => Ok(()),
    }
}
