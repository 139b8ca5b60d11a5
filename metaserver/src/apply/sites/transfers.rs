//! A standby receives a transfer: increment by increment and page by page, and at last commits it.
//!
//! Each command names the dataset's step, so one that a replaced worker sends late is refused. The bytes of a volume are written by
//! its owner, and there the volume's epoch does the same.

use platform::injected::InjectedBug;
use proto::keys::{self, BlobHolder};
use proto::level;
use proto::refusal::Refusal;
use proto::site::change::{
    AtStep, BeginIncrement, Commit, DATASETS_MAX, EndIncrement, Page, Receive, ReceiveStep, Verify,
};
use proto::site::content::BlobUse;
use proto::site::rows::{
    DatasetKind, DatasetRow, HistoryPeriod, MirrorSnapshotRow, Role, RoleChange, Transfer, UNREADABLE_MAX,
    UnreadableRow, UserSnapshot, Verification,
};
use proto::volume::Pin;
use tree::mirror;
use types::ids::{DatasetId, Tick};

use super::{blobs, copies, datasets, mirror_snapshots, received_rows};
use crate::apply::context::{Applied, Env, Stop, refuse};
use crate::apply::txn::Txn;
use crate::apply::{snapshot_requests, snapshots, volume_rows};

/// The wall clocks of two sound machines differ by less.
const CLOCKS_DIFFER_MS: u64 = 3_600_000;

pub(super) fn receive(txn: &mut Txn<'_>, env: &Env, body: &Receive) -> Applied<DatasetRow> {
    let mut dataset = next_step(txn, body.at)?;
    let env = &env.in_partition_of(dataset.local);
    let writes_volume =
        matches!(body.step, Some(ReceiveStep::Begin(_) | ReceiveStep::Page(_) | ReceiveStep::EndIncrement(_)));
    if writes_volume && dataset.kind() == DatasetKind::Volume {
        volume_rows::owned(txn, env, dataset.volume(), body.at.volume_epoch)?;
    }
    match &body.step {
        Some(ReceiveStep::Describe(description)) => copies::describe(txn, env, &mut dataset, description)?,
        _ if dataset.retired.is_some() => return refuse(Refusal::SiteState, "the dataset is deleted"),
        Some(ReceiveStep::Begin(begin)) => begin_increment(txn, env, &mut dataset, begin)?,
        Some(ReceiveStep::Page(page)) => apply_page(txn, env, &mut dataset, page)?,
        Some(ReceiveStep::EndIncrement(end)) => end_increment(txn, env, &mut dataset, *end)?,
        Some(ReceiveStep::Undo(_)) => {
            dataset.role_change = Some(RoleChange { role: Role::Standby.into(), ..RoleChange::default() })
        }
        Some(ReceiveStep::Retire(_)) => copies::retire(txn, env, &mut dataset)?,
        Some(ReceiveStep::RetireAsHistory(_)) if env.level >= proto::level::STANDINGS => {
            copies::retire(txn, env, &mut dataset)?;
            copies::keep_only_as_history(txn, env, &dataset)?;
        }
        Some(ReceiveStep::RetireAsHistory(_)) | None => return refuse(Refusal::Malformed, "unknown operation"),
    }
    datasets::save(txn, &dataset);
    Ok(dataset)
}

pub(super) fn commit(txn: &mut Txn<'_>, env: &Env, body: &Commit) -> Applied {
    if body.members.len() > DATASETS_MAX {
        return refuse(Refusal::Malformed, "too many datasets");
    }
    for at in &body.members {
        let mut dataset = next_step(txn, *at)?;
        let Some(Transfer { goal, base, received: Some(received), unreadable, .. }) = dataset.transfer.take() else {
            return out_of_order();
        };
        let taken = match dataset.kind() {
            DatasetKind::Volume => MirrorSnapshotRow { local: received, ..MirrorSnapshotRow::default() },
            _ => {
                received_rows::install(txn, env, &dataset, true)?;
                set_reader_tick(txn, env, &dataset, None)?;
                mirror_snapshots::take_of_bucket(txn, env, &dataset)?
            }
        };
        let asked_before_ms = mirror_snapshots::at(txn, dataset.id(), dataset.newest)?.map_or(0, |row| row.asked_ms);
        // The time of a wall clock that was ahead is not passed on: it would hide every lag until that time has come.
        let was_ahead = env.level >= proto::level::BOUNDED_DAMAGE && asked_before_ms > env.now_ms + CLOCKS_DIFFER_MS;
        let snapshot = MirrorSnapshotRow {
            name: goal.name,
            is_final: goal.is_final,
            instant: goal.instant,
            asked_ms: if was_ahead { goal.asked_ms } else { goal.asked_ms.max(asked_before_ms) },
            taken_ms: goal.taken_ms,
            ..taken
        };
        dataset.verification.is_repairing &= base.is_some();
        dataset.unreadable = unreadable;
        make_newest(txn, env, &mut dataset, snapshot)?;
        datasets::save(txn, &dataset);
    }
    Ok(())
}

/// Makes a snapshot the one that a standby's readers see. The history period for which the previous snapshot is kept
/// begins now.
pub(super) fn make_newest(
    txn: &mut Txn<'_>,
    env: &Env,
    dataset: &mut DatasetRow,
    snapshot: MirrorSnapshotRow,
) -> Applied {
    end_period(txn, env, dataset)?;
    let arrived_clock_ms = snapshot.history.map_or(env.clock_ms, |period| period.arrived_clock_ms);
    let history = Some(HistoryPeriod { arrived_clock_ms, replaced_clock_ms: None });
    dataset.newest = snapshot.local;
    mirror_snapshots::put(txn, env, dataset, &MirrorSnapshotRow { history, promoted_ms: None, ..snapshot })
}

/// The newest snapshot is no longer what the dataset holds.
pub(super) fn end_period(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow) -> Applied {
    mirror_snapshots::edit(txn, env, dataset, dataset.newest, |row| {
        row.history.iter_mut().for_each(|period| _ = period.replaced_clock_ms.get_or_insert(env.clock_ms));
    })
}

pub(super) fn set_reader_tick(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, local: Option<u64>) -> Applied {
    if dataset.kind() == DatasetKind::Volume {
        return Ok(());
    }
    datasets::in_tree(txn, env, dataset, |tree| {
        mirror::set_reader_tick(tree, local.map(Tick::of_snapshot));
        Ok(())
    })
}

pub(super) fn verify(txn: &mut Txn<'_>, env: &Env, body: &Verify) -> Applied<DatasetRow> {
    let mut dataset = datasets::row(txn, body.dataset())?;
    let mut before = dataset.verification.clone();
    let has_clock = env.level >= proto::level::BOUNDED_DAMAGE;
    if has_clock && body.progress.is_none() && before.asked_ms.max(before.ended_ms) > env.now_ms + CLOCKS_DIFFER_MS {
        // These times are of a wall clock that was ahead. Every later verification would inherit them.
        before.asked_ms = 0;
        before.ended_ms = before.ended_ms.min(env.now_ms.saturating_sub(1));
    }
    dataset.verification = match &body.progress {
        _ if dataset.role() != Role::Standby => return refuse(Refusal::SiteState, "only a standby verifies"),
        None => {
            let asked_ms = env.now_ms.max(before.ended_ms.max(before.asked_ms) + 1);
            Verification { asked_ms, wants_repair: body.wants_repair, snapshot: 0, ..before }
        }
        Some(progress) if progress.asked_ms != before.asked_ms || !before.is_due() => return out_of_order(),
        Some(progress)
            if progress.snapshot != 0 && mirror_snapshots::at(txn, dataset.id(), progress.snapshot)?.is_none() =>
        {
            return out_of_order();
        }
        Some(progress) => {
            let has_ended = has_clock && !progress.is_due();
            Verification {
                ended_clock_ms: has_ended.then_some(env.clock_ms).or(before.ended_clock_ms),
                ..progress.clone()
            }
        }
    };
    mirror_snapshots::settle(txn, env, &mut dataset)?;
    Ok(dataset)
}

fn out_of_order<T>() -> Applied<T> {
    refuse(Refusal::Replaced, "the dataset has changed since the worker read it")
}

fn next_step(txn: &Txn<'_>, at: AtStep) -> Applied<DatasetRow> {
    let dataset = datasets::row(txn, at.dataset())?;
    let is_next = dataset.step == at.step || txn.injected(InjectedBug::StepNotChecked);
    if !is_next || dataset.role() != Role::Standby || dataset.role_change.is_some() {
        return out_of_order();
    }
    Ok(DatasetRow { step: dataset.step + 1, ..dataset })
}

fn begin_increment(
    txn: &mut Txn<'_>,
    env: &Env,
    dataset: &mut DatasetRow,
    BeginIncrement { goal, base, increment }: &BeginIncrement,
) -> Applied {
    let transfer = match dataset.transfer.take() {
        Some(transfer)
            if transfer.goal.name == goal.name && transfer.increment.is_none() && transfer.received.is_none() =>
        {
            transfer
        }
        Some(_) => return out_of_order(),
        None => {
            let newest = mirror_snapshots::at(txn, dataset.id(), dataset.newest)?.map(|row| row.name);
            if base.is_some() && *base != newest || newest.is_some_and(|newest| goal.name.precedes(newest)) {
                return out_of_order();
            }
            set_reader_tick(txn, env, dataset, Some(dataset.newest))?;
            Transfer {
                goal: *goal,
                reached: *base,
                base: *base,
                unreadable: dataset.unreadable.clone(),
                ..Transfer::default()
            }
        }
    };
    if dataset.kind() == DatasetKind::Volume {
        let mut volume = datasets::volume(txn, dataset)?;
        copies::set_size(txn, &mut volume, increment.size)?;
        volume_rows::save(txn, env, &mut volume);
    }
    dataset.transfer = Some(Transfer { increment: Some(increment.clone()), ..transfer });
    Ok(())
}

fn apply_page(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow, page: &Page) -> Applied {
    if dataset.kind() != DatasetKind::Volume {
        let is_counted = env.level >= level::PROVEN_MIRROR && !page.blobs.is_empty();
        let owner = if is_counted { keys::account_hash(&datasets::bucket(txn, dataset)?.owner) } else { 0 };
        page.blobs.iter().try_for_each(|new| blobs::create(txn, env, dataset.id(), owner, new))?;
        received_rows::apply_page(txn, env, dataset, page)?;
        note_unreadable(dataset, page)?;
    }
    let Some(Transfer { increment: Some(increment), copied_bytes, .. }) = &mut dataset.transfer else {
        return out_of_order();
    };
    if increment.is_sent {
        return out_of_order();
    }
    *copied_bytes = copied_bytes.saturating_add(page.copied_bytes);
    let Some(end) = &page.end else { return Ok(()) };
    (increment.is_sent, increment.cursor) = (end.next.is_none(), end.next.clone().unwrap_or_default());
    blobs::release_held(txn, env, BlobHolder::Mirror(dataset.id()))
}

/// Brings the transfer's list of the rows that lack their bytes up to date with a page.
fn note_unreadable(dataset: &mut DatasetRow, page: &Page) -> Applied {
    let Some(Transfer { unreadable, .. }) = &mut dataset.transfer else { return out_of_order() };
    unreadable.retain(|known| page.rows.iter().all(|row| row.key != known.key));
    for row in page.rows.iter().filter(|_| !page.unreadable.is_empty()) {
        let lost = page.unreadable.iter().find(|lost| row.blobs.iter().any(|used| used.range == lost.range));
        let noted = |lost: &BlobUse| UnreadableRow { key: row.key.clone(), source: lost.source.unwrap_or_default() };
        unreadable.extend(lost.map(noted));
    }
    if unreadable.len() > UNREADABLE_MAX {
        return refuse(Refusal::SiteState, format!("the primary cannot read more than {UNREADABLE_MAX} objects"));
    }
    Ok(())
}

pub(super) fn fetch_unreadable(txn: &mut Txn<'_>, id: DatasetId) -> Applied {
    let mut dataset = datasets::row(txn, id)?;
    if dataset.is_receiving() && dataset.transfer.is_none() && !dataset.unreadable.is_empty() {
        dataset.verification.is_repairing = true;
        datasets::save(txn, &dataset);
    }
    Ok(())
}

fn end_increment(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow, end: EndIncrement) -> Applied {
    let Some(mut transfer) = dataset.transfer.take() else { return out_of_order() };
    let Some(increment) = transfer.increment.take().filter(|increment| increment.is_sent) else {
        return out_of_order();
    };
    transfer.reached = Some(increment.target);
    match (dataset.kind(), &increment.user_snapshot) {
        (DatasetKind::Volume, user_snapshot) => {
            let number = keep_of_volume(txn, env, dataset, end.request, user_snapshot.as_ref())?;
            transfer.received = user_snapshot.is_none().then_some(number);
        }
        (_, Some(snapshot)) => {
            match datasets::in_tree(txn, env, dataset, |tree| mirror::take_user_snapshot(tree, snapshot)) {
                // A refusal is ignored. It means that a diverged snapshot at this site has the same name, or has used
                // up the limit on snapshots.
                Ok(_) | Err(Stop::Refused { .. }) => {}
                Err(fault) => return Err(fault),
            }
        }
        (_, None) => transfer.received = Some(0),
    }
    dataset.transfer = Some(transfer);
    Ok(())
}

/// Takes over the snapshot of a request, and returns its number.
fn keep_of_volume(
    txn: &mut Txn<'_>,
    env: &Env,
    dataset: &DatasetRow,
    request: u64,
    of_user: Option<&UserSnapshot>,
) -> Applied<u64> {
    let mut volume = datasets::volume(txn, dataset)?;
    let mut snapshot = snapshot_requests::finish(txn, &mut volume, request)?;
    snapshot.aliases = of_user.map(|user| proto::alias::bounded(&user.aliases)).unwrap_or_default();
    let number = snapshot.number;
    volume_rows::save(txn, env, &mut volume);
    match of_user.map(|user| snapshot_requests::give_name(txn, &volume, snapshot, &user.name, user.created_ms)) {
        // The name is taken by a snapshot that is exported or has diverged, so the received snapshot is released.
        Some(Err(Stop::Refused { .. })) => snapshots::set_pin(txn, env, volume.id(), number, Pin::Unpinned)?,
        named => named.transpose().map(drop)?,
    }
    Ok(number)
}
