//! States that a rejoin or a failover to an earlier time has left. Each is a snapshot of the users' kind, so it can be read and
//! cloned as any other, but it is not mirrored and only an operator discards it.

use proto::bucket::UsageRow;
use proto::counter::StoredCounter;
use proto::keys;
use proto::refusal::Refusal;
use proto::rows::ObjectRow;
use proto::site::change::{MeasureDiverged, NamedDiverged};
use proto::site::rows::{DatasetKind, DatasetRow, Diverged};
use proto::tree::rows::Piece;
use tree::keys::{ACCOUNT_ROW, INODE, OBJECT, OLD_VERSION, PIECE};
use tree::row_diff::RowChange;
use tree::{mirror, store};
use types::ids::Tick;

use super::{datasets, mirror_snapshots};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::txn::Txn;
use crate::apply::{snapshots, volume_rows};

/// Takes the snapshot. What it holds beyond `base` is counted while the dataset goes back there.
pub(super) fn keep_present(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow, base: u64) -> Applied {
    let taken = datasets::user_snapshots(txn, env, dataset)?;
    let mut diverged =
        Diverged { number: dataset.diverged_made + 1, base, created_ms: env.now_ms, ..Diverged::default() };
    while taken.iter().any(|other| other.name == diverged.snapshot_name()) {
        diverged.number += 1;
    }
    let name = diverged.snapshot_name();
    if dataset.kind() == DatasetKind::Volume {
        let mut volume = datasets::volume(txn, dataset)?;
        let sequence = volume.sequence;
        diverged.local = snapshots::freeze(txn, env, &mut volume, sequence, &name)?.number;
        diverged.bytes = (base == 0).then_some(volume.used);
        volume_rows::save(txn, env, &mut volume);
    } else {
        diverged.local = datasets::in_tree(txn, env, dataset, |tree| mirror::take_diverged(tree, name))?.into();
        // Without a base everything in it counts.
        let whole: UsageRow = txn.get(&keys::usage(dataset.bucket()))?.filter(|_| base == 0).unwrap_or_default();
        (diverged.bytes, diverged.objects) = (Some(whole.usage.bytes), whole.usage.versions());
        (diverged.locked_until_clock_ms, diverged.holds) = (whole.locked_until_clock_ms, whole.holds);
    }
    dataset.diverged_made = diverged.number;
    dataset.diverged.push(diverged);
    Ok(())
}

/// Counts the rows that are given up while the dataset is rolled back to the base of its newest diverged state.
pub(super) fn count(
    txn: &mut Txn<'_>,
    env: &Env,
    dataset: &mut DatasetRow,
    base_tick: Tick,
    changes: &[RowChange],
) -> Applied {
    let Some(mut sum) = dataset.diverged.last().copied().filter(|last| last.base == u64::from(base_tick)) else {
        return Ok(());
    };
    let mut bytes = sum.bytes.unwrap_or(0);
    let mut held_count = 0;
    datasets::in_tree(txn, env, dataset, |tree| {
        for RowChange { key, before, after } in changes {
            sum.rows += 1;
            match (key[0], before) {
                (OBJECT | OLD_VERSION, Some(before)) => {
                    let version: ObjectRow = store::decode(before)?;
                    if !mirror::has_version(tree, base_tick, key, &version)? {
                        (sum.objects, bytes) = (sum.objects + 1, bytes + version.size);
                        let locked_until = version.meta.lock.map_or(0, |lock| lock.retention.until_clock_ms);
                        sum.locked_until_clock_ms = sum.locked_until_clock_ms.max(locked_until);
                        held_count += u64::from(version.meta.lock.is_some_and(|lock| lock.is_held()));
                    }
                }
                (PIECE, Some(before)) => bytes += store::decode::<Piece>(before)?.len,
                (INODE, Some(_)) if after.is_none() => sum.objects += 1,
                (ACCOUNT_ROW, _) => sum.objects += u64::from(mirror::describe_account_row(key).is_some()),
                _ => {}
            }
        }
        Ok(())
    })?;
    sum.holds = txn.counters.raised(StoredCounter::Holds, sum.holds, held_count);
    dataset.diverged.pop();
    dataset.diverged.push(Diverged { bytes: Some(bytes), ..sum });
    Ok(())
}

pub(super) fn note_measured(txn: &mut Txn<'_>, env: &Env, body: &MeasureDiverged) -> Applied<DatasetRow> {
    let mut dataset = datasets::row(txn, body.diverged.dataset())?;
    let number = body.diverged.number;
    let is_meant = |one: &&mut Diverged| (one.number, one.local) == (number, body.local) && one.bytes.is_none();
    if let Some(diverged) = dataset.diverged.iter_mut().find(is_meant) {
        (diverged.bytes, diverged.rows) = (Some(body.bytes), u64::from(body.bytes > 0));
        discard_if_empty(txn, env, &mut dataset, number)?;
    }
    mirror_snapshots::settle(txn, env, &mut dataset)?;
    Ok(dataset)
}

/// Nothing has diverged if the state equals its base, and no user has taken a snapshot between the two.
pub(super) fn discard_if_empty(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow, number: u32) -> Applied {
    let Some(diverged) =
        dataset.diverged.iter().copied().find(|one| one.number == number && one.rows == 0 && one.base != 0)
    else {
        return Ok(());
    };
    if datasets::user_snapshots(txn, env, dataset)?.iter().filter(|snapshot| diverged.covers(snapshot.local)).count()
        == 1
    {
        remove(txn, env, dataset, diverged)?;
        if dataset.diverged_made == number {
            dataset.diverged_made = number.saturating_sub(1);
        }
    }
    Ok(())
}

pub(super) fn discard(txn: &mut Txn<'_>, env: &Env, body: &NamedDiverged) -> Applied {
    let mut dataset = datasets::row(txn, body.dataset())?;
    let Some(diverged) = dataset.diverged.iter().copied().find(|one| one.number == body.number) else {
        return refuse(Refusal::NoDataset, format!("there is no diverged-{}", body.number));
    };
    if dataset.role_change.is_some() {
        return refuse(Refusal::SiteState, "the dataset's role is being changed");
    }
    if let Some(left_ms) = diverged.locked_until_clock_ms.checked_sub(env.clock_ms).filter(|left_ms| *left_ms > 0) {
        let text = format!(
            "{} has versions under object lock for {} more seconds",
            diverged.snapshot_name(),
            left_ms.div_ceil(1000)
        );
        return refuse(Refusal::Locked, text);
    }
    if diverged.holds > 0 && !body.releases_holds {
        let name = diverged.snapshot_name();
        let count = diverged.holds;
        return refuse(
            Refusal::Locked,
            format!("{name} has versions under the hold of an object lock ({count}); --release-holds ends that"),
        );
    }
    remove(txn, env, &mut dataset, diverged)?;
    // Forces the primary's description to be applied again, so that the users' snapshots which this state protected
    // match the primary's.
    dataset.description_hash = 0;
    mirror_snapshots::settle(txn, env, &mut dataset)
}

fn remove(txn: &mut Txn<'_>, env: &Env, dataset: &mut DatasetRow, diverged: Diverged) -> Applied {
    dataset.diverged.retain(|other| other.number != diverged.number);
    datasets::delete_user_snapshot(txn, env, dataset, &diverged.snapshot_name())
}
