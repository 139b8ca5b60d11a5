//! Switchover, failover, fencing and rejoin: the commands that give a dataset another role or epoch.
//!
//! ```text
//! Primary -demote-> Demoted -hears that the peer has its final snapshot-> Standby -promote-> Primary
//!    `--------hears a higher epoch--------> Fenced -rejoin--------------------^
//! ```
//!
//! What takes more than one command is left to [`super::role_changes`].

use platform::injected::InjectedBug;
use proto::refusal::Refusal;
use proto::site::change::{
    DATASETS_MAX, Demote, ExpectHandover, Hear, PeersEpoch, Promote, Promotion, Rejoin, Rejoining,
};
use proto::site::rows::{DatasetKind, DatasetRow, EPOCH_MAX, Role, RoleChange, Verification};
use proto::{keys, level};
use types::ids::DatasetId;

use super::role_changes::set_role;
use super::{copies, datasets, mirror_snapshots, role_changes, transfers};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::txn::Txn;
use crate::apply::volumes;

pub(super) fn flush(txn: &mut Txn<'_>, env: &Env, id: DatasetId) -> Applied {
    let dataset = datasets::row(txn, id)?;
    if dataset.kind() != DatasetKind::Tree || dataset.role() != Role::Primary {
        return Ok(());
    }
    datasets::in_tree(txn, env, &dataset, tree::snapshots::request_flush)
}

/// A command recalls the leases of one tree, so it must not name several.
pub(super) fn demote(txn: &mut Txn<'_>, env: &Env, body: &Demote) -> Applied {
    require_few(body.datasets.len())?;
    for at in &body.datasets {
        let mut dataset = at_epoch(txn, at.dataset(), at.epoch)?;
        match dataset.role() {
            Role::Demoted => continue,
            Role::Primary => {}
            _ => return refuse(Refusal::SiteState, "the other site is not the primary"),
        }
        if dataset.kind() == DatasetKind::Volume && !body.detaches {
            let volume = datasets::volume(txn, &dataset)?;
            if volumes::is_attached(txn, &volume)? {
                return refuse(Refusal::VolumeBusy, format!("volume {} is attached by {}", volume.name, volume.owner));
            }
        }
        set_role(txn, env, &mut dataset, Role::Demoted)?;
        datasets::save(txn, &dataset);
    }
    Ok(())
}

/// Records that the peer has stopped writes for a switchover. From then on this site reports that neither site takes
/// writes.
pub(super) fn expect_handover(txn: &mut Txn<'_>, body: &ExpectHandover) -> Applied {
    require_few(body.datasets.len())?;
    for at in &body.datasets {
        if let Some(dataset) = txn.get::<DatasetRow>(&keys::dataset(at.dataset()))?.filter(|row| row.epoch == at.epoch)
        {
            datasets::save(txn, &DatasetRow { handover_epoch: at.epoch, ..dataset });
        }
    }
    Ok(())
}

pub(super) fn hear(txn: &mut Txn<'_>, env: &Env, body: &Hear) -> Applied {
    require_few(body.members.len())?;
    body.members.iter().try_for_each(|member| hear_one(txn, env, member))
}

fn hear_one(txn: &mut Txn<'_>, env: &Env, body: &PeersEpoch) -> Applied {
    if body.epoch > EPOCH_MAX {
        return refuse(Refusal::SiteState, "the epoch is too high");
    }
    // Nothing is done if the epoch is already known, since another worker may have reported it first.
    let known = txn.get::<DatasetRow>(&keys::dataset(body.dataset()))?;
    let Some(mut dataset) = known.filter(|known| known.epoch < body.epoch) else { return Ok(()) };
    if dataset.retired.is_none() && datasets::is_deleted(txn, &dataset)? {
        // The dataset is deleted here but the peer still has it. It is forgotten, so that it is copied again from the
        // peer.
        return copies::forget(txn, env, dataset.id()).map(drop);
    }
    // A late request may have taken another snapshot after the one that the peer has. Nothing was written between them.
    let handed_over = mirror_snapshots::all(txn, dataset.id())?
        .into_iter()
        .find(|row| row.is_final && row.name.epoch == dataset.epoch && Some(row.name) == body.began_with);
    dataset.epoch = body.epoch;
    match (dataset.role(), handed_over) {
        (Role::Primary, _) if txn.injected(InjectedBug::HigherEpochIgnored) => {}
        (Role::Standby, _) => {
            let promotion = dataset.role_change.as_mut().filter(|change| change.role() == Role::Primary);
            promotion.into_iter().for_each(|change| change.set_role(Role::Fenced));
        }
        (Role::Demoted, Some(last)) => {
            transfers::make_newest(txn, env, &mut dataset, last)?;
            role_changes::become_standby(txn, env, &mut dataset)?;
        }
        _ => set_role(txn, env, &mut dataset, Role::Fenced)?,
    }
    mirror_snapshots::settle(txn, env, &mut dataset)
}

pub(super) fn promote(txn: &mut Txn<'_>, env: &Env, body: &Promote) -> Applied {
    require_few(body.members.len())?;
    body.members.iter().try_for_each(|promotion| promote_one(txn, env, promotion))
}

pub(super) fn rejoin(txn: &mut Txn<'_>, env: &Env, body: &Rejoin) -> Applied {
    require_few(body.members.len())?;
    body.members.iter().try_for_each(|member| rejoin_one(txn, env, member))
}

/// A fenced dataset rejoins, and so does a standby's copy that is ahead of a primary which has gone back in time.
fn rejoin_one(txn: &mut Txn<'_>, env: &Env, body: &Rejoining) -> Applied {
    let mut dataset = at_epoch(txn, body.dataset(), body.epoch)?;
    let is_complete_copy = env.level >= level::PROVEN_MIRROR && dataset.is_receiving() && dataset.newest != 0;
    if dataset.role() != Role::Fenced && !is_complete_copy
        || body.common != 0 && mirror_snapshots::at(txn, dataset.id(), body.common)?.is_none()
    {
        return refuse(Refusal::SiteState, "the dataset is not fenced, or lacks the snapshot");
    }
    let keeps_present = !txn.injected(InjectedBug::RejoinKeepsNothing) || body.common == 0;
    dataset.set_role(Role::Standby);
    dataset.unreadable.clear();
    dataset.role_change =
        Some(RoleChange { role: Role::Standby.into(), keeps_present, back_to: body.common, ..RoleChange::default() });
    datasets::save(txn, &dataset);
    Ok(())
}

fn promote_one(txn: &mut Txn<'_>, env: &Env, promotion: &Promotion) -> Applied {
    let Promotion { dataset, epoch, handover, back_to, at_ms } = *promotion;
    let mut dataset = at_epoch(txn, DatasetId(dataset), epoch)?;
    let newest = mirror_snapshots::at(txn, dataset.id(), dataset.newest)?;
    let was_standby = dataset.role() == Role::Standby;
    let has_final =
        dataset.transfer.is_none() && newest.as_ref().is_some_and(|row| row.is_final && Some(row.name) == handover);
    let is_in_history = mirror_snapshots::at(txn, dataset.id(), back_to)?.is_some_and(|row| row.history.is_some());
    // A role change that only undoes a half-received diff is no obstacle, because the promotion would do that anyway.
    let is_changing = dataset
        .role_change
        .as_ref()
        .is_some_and(|change| change.role() != Role::Standby || change.keeps_present || change.back_to != 0);
    let obstacle = [
        (is_changing, "its role is being changed"),
        (was_standby && newest.is_none(), "its first copy is not complete"),
        (
            handover.is_some() && !(was_standby && has_final) && !txn.injected(InjectedBug::TakeOverBeforeFinal),
            "it lacks the final snapshot",
        ),
        (back_to != 0 && !is_in_history, "the snapshot is not in its history"),
        (back_to == 0 && dataset.role() == Role::Primary, "it is primary"),
        (back_to == 0 && dataset.retired.is_some(), "it is deleted"),
    ];
    if let Some((_, why)) = obstacle.into_iter().find(|(holds, _)| *holds) {
        return refuse(Refusal::SiteState, format!("the dataset is not promoted: {why}"));
    }
    if dataset.retired.is_some() {
        copies::revive(txn, &env.in_partition_of(dataset.local), &mut dataset)?;
    }
    dataset.began_with = newest.filter(|_| was_standby).map(|row| row.name);
    dataset.unreadable.clear();
    if let Some(first) = dataset.began_with.filter(|_| env.level >= level::PROVEN_MIRROR) {
        dataset.note_offered(first);
    }
    if was_standby {
        mirror_snapshots::edit(txn, env, &dataset, dataset.newest, |row| {
            (row.is_offered, row.is_final, row.promoted_ms) = (true, false, Some(env.now_ms))
        })?;
    } else {
        mirror_snapshots::edit(txn, env, &dataset, dataset.newest, |row| row.is_final = false)?;
    }
    let back_to = if was_standby && back_to == dataset.newest { 0 } else { back_to };
    let cursor = dataset.role_change.take().map(|undo| undo.cursor).unwrap_or_default();
    dataset.role_change = Some(RoleChange { role: Role::Primary.into(), keeps_present: back_to != 0, back_to, cursor });
    dataset.epoch = datasets::next_epoch(txn, dataset.peer, dataset.epoch)?;
    dataset.verification = Verification { ended_ms: env.now_ms, ..Verification::default() };
    set_role(txn, env, &mut dataset, Role::Standby)?;
    if let Some(at_ms) = at_ms {
        copies::restore_properties(txn, &env.in_partition_of(dataset.local), &mut dataset, at_ms)?;
    }
    datasets::save(txn, &dataset);
    Ok(())
}

/// Makes this site the primary of a retired copy that an operator has just taken out of the trash.
pub(super) fn promote_restored(txn: &mut Txn<'_>, env: &Env, dataset: DatasetRow) -> Applied {
    let promotion = Promotion { dataset: dataset.id, epoch: dataset.epoch, ..Promotion::default() };
    datasets::save(txn, &DatasetRow { retired: None, ..dataset });
    promote_one(txn, env, &promotion)?;
    role_changes::advance(txn, env, promotion.dataset()).map(drop)
}

fn at_epoch(txn: &Txn<'_>, id: DatasetId, epoch: u64) -> Applied<DatasetRow> {
    let dataset = datasets::row(txn, id)?;
    if dataset.epoch == epoch {
        Ok(dataset)
    } else {
        refuse(Refusal::SiteState, "the dataset's role has changed meanwhile")
    }
}

fn require_few(count: usize) -> Applied {
    if count > DATASETS_MAX { refuse(Refusal::Malformed, "too many datasets") } else { Ok(()) }
}
