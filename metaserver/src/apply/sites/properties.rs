//! The name, quota, limits and group of a copy. No snapshot holds them, so a standby keeps a short history of its own for them.

use proto::bucket::UsageRow;
use proto::keys;
use proto::site::rows::{DatasetKind, DatasetRow, FormerProperties, Properties};
use proto::volume::VolumeRow;

use super::datasets;
use crate::apply::context::{Applied, Env};
use crate::apply::txn::Txn;
use crate::apply::{volume_groups, volume_rows};

const FORMER_MAX: usize = 16;

/// The current properties of a dataset's copy, even if it is in the trash.
pub(super) fn present(txn: &Txn<'_>, dataset: &DatasetRow) -> Applied<Properties> {
    if dataset.kind() == DatasetKind::Volume {
        let found = datasets::find_volume(txn, dataset.volume())?;
        let VolumeRow { name, qos, group, .. } = found.map(|found| found.row).unwrap_or_default();
        return Ok(Properties { name, qos, group, ..Properties::default() });
    }
    let name = datasets::locate(txn, dataset)?.map(|found| found.row).unwrap_or_default();
    let quota = txn.get::<UsageRow>(&keys::usage(dataset.bucket()))?.unwrap_or_default().quota;
    Ok(Properties { name, quota, ..Properties::default() })
}

/// Sets all but the name.
pub(super) fn set(txn: &mut Txn<'_>, env: &Env, dataset: &DatasetRow, properties: Properties) -> Applied {
    let Properties { quota, qos, group, .. } = properties;
    if dataset.kind() == DatasetKind::Volume {
        let mut row = VolumeRow { qos, group, ..datasets::volume(txn, dataset)? };
        volume_groups::leave_if_foreign(env, &mut row);
        volume_rows::save(txn, env, &mut row);
    } else {
        let key = keys::usage(dataset.bucket());
        txn.put(key.clone(), &UsageRow { quota, ..txn.get(&key)?.unwrap_or_default() });
    }
    Ok(())
}

/// Keeps what the copy had before a change, if that differs. The caller saves the dataset's row.
pub(super) fn remember(txn: &Txn<'_>, env: &Env, dataset: &mut DatasetRow, before: Properties) -> Applied {
    if dataset.newest != 0 && before != present(txn, dataset)? {
        // The cluster clock is behind a sound wall clock, and does not jump ahead with it.
        let now_ms = if env.level >= proto::level::BOUNDED_DAMAGE { env.now_ms.min(env.clock_ms) } else { env.now_ms };
        let oldest_ms = now_ms.saturating_sub(datasets::site(txn)?.settings.history_ms);
        dataset.former.retain(|former| former.until_ms >= oldest_ms);
        push(&mut dataset.former, FormerProperties { properties: before, until_ms: env.now_ms });
    }
    Ok(())
}

/// Appends an entry to the history of properties. If the list is full, the entry that was in force for the shortest
/// time is dropped, so a burst of changes evicts only its own entries.
fn push(all: &mut Vec<FormerProperties>, former: FormerProperties) {
    all.push(former);
    let shortest = (1..all.len()).min_by_key(|index| all[*index].until_ms.saturating_sub(all[index - 1].until_ms));
    if let Some(index) = shortest.filter(|_| all.len() > FORMER_MAX) {
        all.remove(index);
    }
}

#[cfg(test)]
mod tests {
    use super::{DatasetRow, FORMER_MAX, FormerProperties, Properties, push};

    #[test]
    fn a_flood_of_changes_leaves_the_long_periods_before_it() {
        let mut dataset = DatasetRow::default();
        for until_ms in [1000, 5000].into_iter().chain(5001..6000) {
            let properties = Properties { name: format!("until {until_ms}"), ..Properties::default() };
            push(&mut dataset.former, FormerProperties { properties, until_ms });
        }
        let names = [999, 1000, 4999, 6000]
            .map(|at_ms| dataset.properties_at(at_ms).map(|found| found.name.clone()).unwrap_or_default());
        assert_eq!(names, ["until 1000", "until 5000", "until 5000", ""]);
        assert_eq!(dataset.former.len(), FORMER_MAX);
    }
}
