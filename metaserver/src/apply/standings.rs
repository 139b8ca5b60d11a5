//! Derives the [`Standing`] of a bucket or a volume from its row, from the table in which that lies, and from its dataset.

use proto::keys;
use proto::rows::BucketRow;
use proto::site::rows::{DatasetRow, Role};
use proto::standing::{Standing, is_ledger_bucket};
use proto::volume::VolumeRow;
use types::ids::DatasetId;

use super::txn::Txn;
use crate::store::StoreFault;

/// The table in which a row was found.
#[derive(Clone, Copy)]
pub(crate) enum FoundIn {
    Named,
    Filling,
    Trash,
}

pub(crate) fn of_bucket(txn: &Txn<'_>, row: &BucketRow, found_in: FoundIn) -> Result<Standing, StoreFault> {
    if row.is_only_history {
        return Ok(Standing::History);
    }
    if row.is_of_drill {
        return Ok(Standing::Drill);
    }
    let standing = derive(txn, &keys::dataset_of_bucket(row.id()), found_in)?;
    Ok(if standing == Standing::Live && is_ledger_bucket(&row.owner, &row.name) {
        Standing::OfLedger
    } else {
        standing
    })
}

pub(crate) fn of_volume(txn: &Txn<'_>, row: &VolumeRow, found_in: FoundIn) -> Result<Standing, StoreFault> {
    if row.is_only_history {
        return Ok(Standing::History);
    }
    if row.is_drill_clone() { Ok(Standing::Drill) } else { derive(txn, &keys::dataset_of_volume(row.id()), found_in) }
}

fn derive(txn: &Txn<'_>, index_key: &[u8], found_in: FoundIn) -> Result<Standing, StoreFault> {
    let id = txn.get_bytes(index_key)?.and_then(|id| keys::last_u64(&id));
    let dataset = id.map_or(Ok(None), |id| txn.get::<DatasetRow>(&keys::dataset(DatasetId(id))))?;
    Ok(match (dataset.filter(|dataset| dataset.role() != Role::Primary), found_in) {
        (Some(copy), _) if copy.role() == Role::Standby && copy.newest == 0 => Standing::Incomplete,
        (Some(_), _) => Standing::Standby,
        (None, FoundIn::Named) => Standing::Live,
        (None, FoundIn::Filling) => Standing::Filling,
        (None, FoundIn::Trash) => Standing::Trashed,
    })
}
