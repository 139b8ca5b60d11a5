//! The queues and names of blobs in remotes, as far as any command that writes or removes an object touches them.

use std::ops::Range;

use proto::class;
use proto::counter::StoredCounter;
use proto::keys::{self, table};
use proto::remote::tiering::{Amount, FreedName, TierEntry, TierRow};
use proto::remote_place::RemotePlace;
use proto::rows::{BlobRow, ClusterRow, ObjectRow};
use types::ids::{BlobId, Partition, RemoteId};

use super::counters::Counters;
use super::txn::Txn;
use crate::store::StoreFault;

#[derive(Clone, Copy)]
pub(crate) enum Queue {
    /// Blobs that are to go to the remote.
    Move,
    /// Blobs that are to come back for good.
    Fetch,
    /// Blobs that RestoreObject wants here for a while. A client waits for them, so they do not queue behind a whole class.
    Restore,
}

impl Queue {
    pub fn table(self) -> u8 {
        match self {
            Queue::Move => table::TIER_MOVE,
            Queue::Fetch => table::TIER_FETCH,
            Queue::Restore => table::TIER_RESTORE,
        }
    }

    pub fn add(self, txn: &mut Txn<'_>, entry: TierEntry) -> Result<(), StoreFault> {
        let key = self.key(entry);
        // A tree may have split the blob since it was queued.
        let queued_len = txn.get::<TierEntry>(&key)?.map(|queued| queued.place.len);
        if queued_len != Some(entry.place.len) {
            update_counters(txn, entry.place.remote(), |tier, counters| {
                queued_len.into_iter().for_each(|len| counters.remove_blob(self.amount(tier), len));
                counters.add_blob(self.amount(tier), entry.place.len)
            })?;
        }
        txn.put(key, &entry);
        Ok(())
    }

    pub fn remove(self, txn: &mut Txn<'_>, entry: TierEntry) -> Result<(), StoreFault> {
        let Some(found) = txn.get::<TierEntry>(&self.key(entry))? else { return Ok(()) };
        txn.delete(self.key(entry));
        update_counters(txn, entry.place.remote(), |tier, counters| {
            counters.remove_blob(self.amount(tier), found.place.len);
            if !matches!(self, Queue::Move) {
                tier.fetched_bytes = if tier.to_fetch.count == 0 {
                    0
                } else {
                    counters.raised(StoredCounter::ColdData, tier.fetched_bytes, found.place.len)
                };
            }
        })
    }

    pub fn key(self, entry: TierEntry) -> Vec<u8> {
        let numbers = [entry.account, entry.partition.into(), entry.blob];
        let has_account = matches!(self, Queue::Restore) && entry.account != 0;
        keys::remotes::of_tier(self.table(), entry.place.remote(), if has_account { &numbers } else { &numbers[1..] })
    }

    fn amount(self, tier: &mut TierRow) -> &mut Amount {
        match self {
            Queue::Move => &mut tier.to_move,
            Queue::Fetch | Queue::Restore => &mut tier.to_fetch,
        }
    }
}

pub(crate) fn update(txn: &mut Txn<'_>, remote: RemoteId, change: impl FnOnce(&mut TierRow)) -> Result<(), StoreFault> {
    update_counters(txn, remote, |tier, _| change(tier))
}

/// Like [`update`], for a change of the tier's counters.
pub(super) fn update_counters(
    txn: &mut Txn<'_>,
    remote: RemoteId,
    change: impl FnOnce(&mut TierRow, &Counters),
) -> Result<(), StoreFault> {
    let key = keys::remotes::of_remote(table::TIER, remote);
    if let Some(mut tier) = txn.get::<TierRow>(&key)? {
        change(&mut tier, &txn.counters);
        txn.put(key, &tier);
    }
    Ok(())
}

/// Queues the blobs of a version that do not lie where its class says. Bytes inside the metadata stay there.
pub(super) fn place(txn: &mut Txn<'_>, partition: Partition, row: &ObjectRow) -> Result<(), StoreFault> {
    let Some(class @ 1..) = class::number(&row.meta.storage_class) else { return Ok(()) };
    let cluster: ClusterRow = txn.get(&keys::cluster())?.unwrap_or_default();
    row.body.blobs.iter().try_for_each(|part| place_blob(txn, &cluster, partition, BlobId(part.blob), class))
}

/// Queues a blob unless it lies where this class, or a colder one, says.
pub(super) fn place_blob(
    txn: &mut Txn<'_>,
    cluster: &ClusterRow,
    partition: Partition,
    id: BlobId,
    class: u32,
) -> Result<(), StoreFault> {
    if cluster.remote_classes.is_empty() {
        return Ok(());
    }
    let wanted = class::remote(cluster, class);
    let key = keys::blob(partition, id);
    let Some(blob) = txn.get::<BlobRow>(&key)? else { return Ok(()) };
    let entry = |place| TierEntry { partition: partition.0.into(), blob: id.0, place, account: 0 };
    // It may still wait for the remote of a warmer class.
    for other in cluster.remote_classes.iter().filter(|other| other.class < class && Some(other.remote) != wanted) {
        Queue::Move.remove(txn, entry(RemotePlace { remote: other.remote, ..RemotePlace::default() }))?;
    }
    match (blob.remote, wanted.zip(blob.local_range())) {
        (None, Some((remote, Range { start, end }))) => {
            Queue::Move.add(txn, entry(RemotePlace { remote, name: 0, start, len: end - start, class }))?
        }
        (Some(place), _) if place.class < class && !is_given_up(txn, place)? => {
            let place = RemotePlace { class, ..place };
            txn.put(key, &BlobRow { remote: Some(place), ..blob });
            txn.put(keys::remotes::of_tier(table::TIER_NAME, place.remote(), &[place.name]), &entry(place));
            if wanted != Some(place.remote) {
                Queue::Fetch.add(txn, entry(place))?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// A blob has lost its last reference, or has come back for good.
pub(super) fn release(txn: &mut Txn<'_>, place: RemotePlace) -> Result<(), StoreFault> {
    if is_given_up(txn, place)? {
        return Ok(());
    }
    txn.delete(keys::remotes::of_tier(table::TIER_NAME, place.remote(), &[place.name]));
    free(txn, place.remote(), FreedName { name: place.name, piece_count: place.piece_count() });
    update_counters(txn, place.remote(), |tier, counters| counters.remove_blob(&mut tier.stored, place.len))
}

/// Whether an operator has given up the remote in which a blob lies.
pub(super) fn is_given_up(txn: &Txn<'_>, place: RemotePlace) -> Result<bool, StoreFault> {
    Ok(txn.get_bytes(&keys::remotes::of_remote(table::TIER, place.remote()))?.is_none())
}

pub(super) fn free(txn: &mut Txn<'_>, remote: RemoteId, freed: FreedName) {
    txn.put(keys::remotes::of_tier(table::TIER_FREED, remote, &[freed.name]), &freed);
}
