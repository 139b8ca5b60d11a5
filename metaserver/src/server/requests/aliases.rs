//! Finds volumes by the ids that they have in other clusters. It reads the rows of all volumes of one account.

use proto::ask::AliasView;
use proto::keys::{self, table};
use proto::remote::rows::RestoreRow;
use proto::site::rows::{DatasetKind, Role};
use proto::trash::TrashedVolumeRow;
use proto::volume::{AskAlias, VolumeRow};
use types::volume::{account_of, in_account};

use crate::apply::sites::datasets;
use crate::apply::txn::{Row, Txn};
use crate::store::StoreFault;

const ROWS_AT_ONCE: usize = 256;

/// A standby's copy is not found, and nothing is then proved about the alias: a node that asked the wrong site would miss its
/// export there, and disconnect a volume that is in use. The same holds while a volume is being restored.
pub(super) fn find(txn: &Txn<'_>, ask: &AskAlias) -> Result<AliasView, StoreFault> {
    let mut view = AliasView::default();
    let mut is_unusable = false;
    let mut look_at = |row: VolumeRow| {
        let has_alias = row.aliases.contains(&ask.alias);
        let may_tell = !view.is_cluster_known && row.aliases.iter().any(|alias| alias.cluster == ask.alias.cluster);
        if (has_alias || may_tell) && account_of(&row.name) == ask.account {
            let dataset = datasets::by_index(txn, &keys::dataset_of_volume(row.id()))?;
            let is_usable =
                dataset.is_none_or(|dataset| dataset.role() == Role::Primary) && !is_being_restored(txn, &row)?;
            view.is_cluster_known |= is_usable;
            view.volume_numbers.extend((has_alias && is_usable).then_some(row.id));
            is_unusable |= has_alias && !is_usable;
        }
        Ok(())
    };
    let named = keys::volume(&in_account(&ask.account, ""));
    txn.for_each_value(&named, ROWS_AT_ONCE, |value| look_at(VolumeRow::from_bytes(value)?))?;
    txn.for_each_value(&[table::TRASHED_VOLUME], ROWS_AT_ONCE, |value| {
        look_at(TrashedVolumeRow::from_bytes(value)?.volume)
    })?;
    view.is_cluster_known &= !is_unusable;
    Ok(view)
}

fn is_being_restored(txn: &Txn<'_>, row: &VolumeRow) -> Result<bool, StoreFault> {
    let restores = txn.table::<RestoreRow>(table::RESTORE)?;
    Ok(restores.iter().any(|restore| restore.id.kind() == DatasetKind::Volume && restore.id.local == row.id))
}
