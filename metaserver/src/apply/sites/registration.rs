//! Makes datasets of buckets and volumes. The site that is the primary of the accounts mirrors all that it has and does not exclude.

use proto::keys::{self, table};
use proto::operations::Body;
use proto::outcome::{Outcome, Progress};
use proto::rows::{BucketKind, BucketRow};
use proto::site::rows::{ACCOUNTS, DatasetKind, DatasetRow, Role, SiteRow};
use proto::volume::VolumeRow;
use types::checksum::crc64;

use super::{accounts, datasets};
use crate::apply::buckets;
use crate::apply::context::{Applied, Env};
use crate::apply::txn::Txn;

/// Datasets that one command makes.
const PAGE: usize = 256;

/// Follows a command that may have made a bucket or volume, or changed the accounts.
pub(crate) fn follow(txn: &mut Txn<'_>, env: &Env, body: &Body, outcome: &Outcome) -> Applied {
    let (bucket, volume) = match body {
        _ if outcome.refusal().is_some() => return Ok(()),
        Body::CreateBucket(_) | Body::RestoreBucket(_) => (outcome.bucket.clone(), None),
        Body::FillClone(fill) => (txn.get(&keys::bucket(&fill.name))?, None),
        Body::CreateVolume(_) | Body::CloneVolume(_) | Body::RestoreVolume(_) | Body::RenameVolume(_) => {
            (None, outcome.volume.as_ref())
        }
        _ => return accounts::follow(txn, env, body),
    };
    let Some(registrar) = Registrar::load(txn)? else { return Ok(()) };
    bucket.map(|bucket| registrar.add_bucket(txn, env, bucket)).transpose()?;
    volume.map(|volume| registrar.add_volume(txn, volume)).transpose()?;
    Ok(())
}

pub(super) fn register_page(txn: &mut Txn<'_>, env: &Env) -> Applied<Progress> {
    let mut count = 0;
    if let Some(registrar) = Registrar::load(txn)? {
        for bucket in txn.table(table::BUCKET)? {
            count += usize::from(count < PAGE && registrar.add_bucket(txn, env, bucket)?);
        }
        for volume in txn.table(table::VOLUME)? {
            count += usize::from(count < PAGE && registrar.add_volume(txn, &volume)?);
        }
    }
    let has_more = count == PAGE;
    txn.put(keys::site(), &SiteRow { needs_registration: has_more, ..datasets::site(txn)? });
    Ok(Progress { has_more })
}

struct Registrar {
    site: SiteRow,
    peer: u64,
}

impl Registrar {
    /// `None` if this site makes no datasets.
    fn load(txn: &Txn<'_>) -> Applied<Option<Registrar>> {
        let (site, is_primary) = (datasets::site(txn)?, datasets::row(txn, ACCOUNTS)?.role() == Role::Primary);
        let peer = site.peer.as_ref().filter(|_| is_primary).map(|peer| peer.cluster);
        Ok(peer.map(|peer| Registrar { site, peer }))
    }

    /// Returns whether it has become a dataset.
    fn add_bucket(&self, txn: &mut Txn<'_>, env: &Env, mut bucket: BucketRow) -> Applied<bool> {
        if !self.wants(txn, &bucket.name, &keys::dataset_of_bucket(bucket.id))? {
            return Ok(false);
        }
        let kind = if bucket.kind() == BucketKind::Tree { DatasetKind::Tree } else { DatasetKind::Bucket };
        bucket.epoch = self.insert(txn, kind, bucket.id, bucket.epoch)?;
        buckets::begin_history(txn, &env.in_partition_of(bucket.id), &mut bucket);
        txn.put(keys::bucket(&bucket.name), &bucket);
        Ok(true)
    }

    fn add_volume(&self, txn: &mut Txn<'_>, volume: &VolumeRow) -> Applied<bool> {
        let is_wanted = self.wants(txn, &volume.name, &keys::dataset_of_volume(volume.id))?;
        Ok(is_wanted && self.insert(txn, DatasetKind::Volume, volume.id, 0).map(|_| true)?)
    }

    fn wants(&self, txn: &Txn<'_>, name: &str, index_key: &[u8]) -> Applied<bool> {
        Ok(!self.site.settings.excludes(name) && txn.get_bytes(index_key)?.is_none())
    }

    /// Returns the dataset's epoch.
    fn insert(&self, txn: &mut Txn<'_>, kind: DatasetKind, local: u64, above_epoch: u64) -> Applied<u64> {
        let epoch = datasets::next_epoch(txn, self.peer, above_epoch)?;
        // With the time a bucket that was mirrored before, and forgotten, becomes another dataset.
        let clock = txn.get_bytes(&keys::clock())?.map_or(0, |row| crc64(&row));
        let id =
            crc64([datasets::cluster(txn)?.cluster, kind as u64, local, clock].map(u64::to_be_bytes).as_flattened());
        let (kind, role) = (kind.into(), Role::Primary.into());
        datasets::insert(
            txn,
            &DatasetRow {
                id: id.max(ACCOUNTS + 1),
                kind,
                local,
                role,
                epoch,
                peer: self.peer,
                ..DatasetRow::default()
            },
        );
        Ok(epoch)
    }
}
