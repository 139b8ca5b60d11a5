//! Refuses the commands that would change a dataset at a site that is not its primary, or delete writes that have diverged.
//!
//! What a command changes is a column of its row in `proto::operations`.

use std::collections::BTreeSet;

use proto::effects::{Changes, Effects, Removal};
use proto::keys;
use proto::refusal::Refusal;
use proto::rows::{AccessKeyRow, BucketRow};
use proto::site::rows::{ACCOUNTS, DatasetRow, Role};
use proto::volume::{AttachVolume, VolumeRow};
use types::ids::{BucketId, VolumeId};

use super::datasets;
use crate::apply::context::{Applied, refuse};
use crate::apply::indexes;
use crate::apply::txn::Txn;

pub(crate) fn admit(txn: &Txn<'_>, effects: &Effects<'_>) -> Applied {
    let admit =
        |dataset: Option<DatasetRow>| dataset.map_or(Ok(()), |dataset| admit_to(txn, &dataset, effects.removal));
    let admit_to_bucket = |id: BucketId| admit(datasets::by_index(txn, &keys::dataset_of_bucket(id))?);
    let admit_to_volume = |id: VolumeId| admit(datasets::by_index(txn, &keys::dataset_of_volume(id))?);
    match effects.changes {
        Changes::NoDataset | Changes::ByOwnRules => Ok(()),
        Changes::Bucket(id) => admit_to_bucket(id),
        Changes::BucketNamed(name) => {
            txn.get::<BucketRow>(&keys::bucket(name))?.map_or(Ok(()), |row| admit_to_bucket(row.id()))
        }
        Changes::Volume(id) => admit_to_volume(id),
        Changes::VolumeNamed(name) => admit(dataset_of_volume(txn, name)?),
        Changes::Volumes(ids) => ids.iter().copied().map(VolumeId).try_for_each(admit_to_volume),
        Changes::Group(set) => {
            let mut changed = indexes::VOLUMES_OF_GROUP.find(txn, &set.group)?;
            for name in BTreeSet::from_iter(&set.volumes) {
                changed.extend(txn.get::<VolumeRow>(&keys::volume(name))?);
            }
            // Replicas of every release must give the same refusal, which names the first of them.
            changed.sort_by(|one, other| one.name.cmp(&other.name));
            changed.iter().try_for_each(|row| admit_to_volume(row.id()))
        }
        Changes::BackgroundOwner(attach) => admit_background_owner(txn, attach),
        Changes::AccountsUnlessRootKey(key)
            if txn.get::<AccessKeyRow>(&keys::access_key(key))?.is_some_and(|row| row.is_root) =>
        {
            Ok(())
        }
        Changes::Accounts | Changes::AccountsUnlessRootKey(_) => admit(txn.get(&keys::dataset(ACCOUNTS))?),
    }
}

fn dataset_of_volume(txn: &Txn<'_>, name: &str) -> Applied<Option<DatasetRow>> {
    let Some(volume) = txn.get::<VolumeRow>(&keys::volume(name))? else { return Ok(None) };
    Ok(datasets::by_index(txn, &keys::dataset_of_volume(volume.id()))?)
}

fn admit_to(txn: &Txn<'_>, dataset: &DatasetRow, removal: Option<Removal<'_>>) -> Applied {
    if dataset.role() == Role::Primary && dataset.diverged.is_empty() {
        return Ok(());
    }
    let site = datasets::site(txn)?;
    let name = datasets::locate(txn, dataset)?.map(|found| found.row).unwrap_or_default();
    let deletes = removal == Some(Removal::Dataset);
    if dataset.role() == Role::Primary {
        let is_diverged = |snapshot: &str| dataset.diverged.iter().any(|one| one.snapshot_name() == snapshot);
        if deletes || matches!(removal, Some(Removal::Snapshot(snapshot)) if is_diverged(snapshot)) {
            let text = format!(
                "{name} keeps writes that have diverged. An operator ends that: bixi site diverged {name} --discard"
            );
            return refuse(Refusal::NotPrimary, text);
        }
        return Ok(());
    }
    let is_abandoned_copy = site.peer.is_none() && dataset.newest == 0 && dataset.role() == Role::Standby;
    let purges = removal == Some(Removal::FromTrash) && dataset.retired.is_none();
    if deletes && is_abandoned_copy || purges {
        return Ok(());
    }
    if dataset.retired.is_some() && is_in_charge(txn)? {
        // A retired copy lies in the trash, where a restore and a purge are the only commands that reach it.
        let why = match removal {
            None if dataset.newest != 0 => return Ok(()),
            None => "was deleted before its first copy was complete, so it cannot be restored here",
            Some(_) => "stays in the trash until this site's history ends; bixi site set --history shortens that",
        };
        return refuse(Refusal::NotPrimary, format!("{name} {why}."));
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

/// Whether this site is the primary of the accounts, at a feature level at which it then restores retired copies.
fn is_in_charge(txn: &Txn<'_>) -> Applied<bool> {
    let has_level = datasets::cluster(txn)?.feature_level >= proto::level::PROVEN_MIRROR;
    Ok(has_level && datasets::row(txn, ACCOUNTS)?.role() == Role::Primary)
}

/// A mirror never takes a primary's volume, and maintenance never takes a mirror's.
fn admit_background_owner(txn: &Txn<'_>, attach: &AttachVolume) -> Applied {
    let is_primary = dataset_of_volume(txn, &attach.name)?.is_none_or(|dataset| dataset.role() == Role::Primary);
    let has_owner = txn.get::<VolumeRow>(&keys::volume(&attach.name))?.is_some_and(|row| row.has_owner());
    match attach.for_mirror {
        true if is_primary => refuse(Refusal::SiteState, format!("this site is the primary of {}", attach.name)),
        false if !is_primary && has_owner => refuse(Refusal::VolumeBusy, format!("{} is being received", attach.name)),
        _ => Ok(()),
    }
}
