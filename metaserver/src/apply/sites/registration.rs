//! Makes datasets of buckets and volumes. The site that is the primary of the accounts mirrors all that it has and does not exclude.

use proto::effects::Mirrored;
use proto::keys::{self, table};
use proto::outcome::{Outcome, Progress};
use proto::rows::{BucketKind, BucketRow};
use proto::site::rows::{ACCOUNTS, DatasetKind, DatasetRow, Role, SiteRow};
use proto::volume::VolumeRow;
use proto::{drill_names, level};
use types::checksum::crc64;

use super::{accounts, datasets, roles};
use crate::apply::buckets;
use crate::apply::context::{Applied, Env};
use crate::apply::txn::{Row, Txn};

/// Buckets, and volumes, that one command looks at.
const PAGE: usize = 256;

/// Begins to mirror what a command has made or changed.
pub(crate) fn follow(txn: &mut Txn<'_>, env: &Env, mirrored: Mirrored<'_>, outcome: &Outcome) -> Applied {
    match mirrored {
        _ if outcome.refusal().is_some() => Ok(()),
        Mirrored::Outcome => register(txn, env, outcome.bucket.as_deref().cloned(), outcome.volume.as_deref()),
        Mirrored::Clone(name) => register(txn, env, txn.get(&keys::bucket(name))?, None),
        Mirrored::Account(change) => {
            let entities = change.entities.iter().map(|entity| keys::entity(change.account, &entity.name));
            let access_keys = change.added_keys.iter().chain(&change.removed_keys).map(|id| keys::iam_key(id));
            accounts::follow(txn, env, entities.chain(access_keys).chain([keys::account(change.account)]).collect())
        }
        Mirrored::AccountQuota(account) => accounts::follow(txn, env, vec![keys::account_usage(account)]),
        Mirrored::AccessKey(id) => accounts::follow(txn, env, vec![keys::access_key(id)]),
        Mirrored::KmsKey(name) => accounts::follow(txn, env, vec![keys::kms_key(name)]),
    }
}

fn register(txn: &mut Txn<'_>, env: &Env, bucket: Option<BucketRow>, volume: Option<&VolumeRow>) -> Applied {
    let of_bucket = bucket.as_ref().map(|bucket| keys::dataset_of_bucket(bucket.id()));
    if let Some(index_key) = of_bucket.or(volume.map(|volume| keys::dataset_of_volume(volume.id())))
        && let Some(restored) = datasets::by_index(txn, &index_key)?.filter(|row| row.retired.is_some())
        && env.level >= level::PROVEN_MIRROR
    {
        return roles::promote_restored(txn, env, restored);
    }
    let Some(registrar) = Registrar::load(txn, env)? else { return Ok(()) };
    bucket.map(|bucket| registrar.add_bucket(txn, env, bucket)).transpose()?;
    volume.map(|volume| registrar.add_volume(txn, volume)).transpose()?;
    Ok(())
}

/// Goes through the buckets, and then the volumes.
pub(super) fn register_page(txn: &mut Txn<'_>, env: &Env) -> Applied<Progress> {
    let site = datasets::site(txn)?;
    let mut next = None;
    if let Some(registrar) = Registrar::load(txn, env)?.filter(|_| site.needs_registration) {
        let is_at_volumes = site.registers_from.first() == Some(&table::VOLUME);
        let buckets = if is_at_volumes {
            Vec::new()
        } else {
            txn.scan_prefix_from(&[table::BUCKET], &site.registers_from, PAGE)?
        };
        for (_, value) in &buckets {
            registrar.add_bucket(txn, env, BucketRow::from_bytes(value)?)?;
        }
        let from = if is_at_volumes { &site.registers_from[..] } else { &[] };
        let volumes =
            if buckets.len() < PAGE { txn.scan_prefix_from(&[table::VOLUME], from, PAGE)? } else { Vec::new() };
        for (_, value) in &volumes {
            registrar.add_volume(txn, &VolumeRow::from_bytes(value)?)?;
        }
        next = buckets.get(PAGE - 1).or(volumes.get(PAGE - 1)).map(|(last, _)| keys::after(last));
    }
    let has_more = next.is_some();
    let registers_from = next.unwrap_or_default().into();
    txn.put(keys::site(), &SiteRow { needs_registration: has_more, registers_from, ..site });
    Ok(Progress { has_more })
}

struct Registrar {
    site: SiteRow,
    peer: u64,
    level: u64,
    now_ms: u64,
}

impl Registrar {
    /// `None` if this site makes no datasets.
    fn load(txn: &Txn<'_>, env: &Env) -> Applied<Option<Registrar>> {
        let site = datasets::site(txn)?;
        let is_primary = datasets::row(txn, ACCOUNTS)?.role() == Role::Primary;
        let peer = site.peer.as_ref().filter(|_| is_primary).map(|peer| peer.cluster);
        Ok(peer.map(|peer| Registrar { site, peer, level: env.level, now_ms: env.now_ms }))
    }

    fn add_bucket(&self, txn: &mut Txn<'_>, env: &Env, mut bucket: BucketRow) -> Applied {
        if !self.wants(txn, &bucket.name, bucket.is_of_drill, &keys::dataset_of_bucket(bucket.id()))? {
            return Ok(());
        }
        let kind = if bucket.kind() == BucketKind::Tree { DatasetKind::Tree } else { DatasetKind::Bucket };
        bucket.epoch = self.insert(txn, kind, bucket.id, bucket.epoch)?;
        buckets::begin_history(txn, &env.in_partition_of(bucket.id), &mut bucket);
        txn.put(keys::bucket(&bucket.name), &bucket);
        Ok(())
    }

    fn add_volume(&self, txn: &mut Txn<'_>, volume: &VolumeRow) -> Applied {
        if self.wants(txn, &volume.name, volume.is_drill_clone(), &keys::dataset_of_volume(volume.id()))? {
            self.insert(txn, DatasetKind::Volume, volume.id, 0)?;
        }
        Ok(())
    }

    fn wants(&self, txn: &Txn<'_>, name: &str, is_of_drill: bool, index_key: &[u8]) -> Applied<bool> {
        let is_of_drill =
            if self.level >= level::DRILL_NAMES { is_of_drill } else { name.ends_with(drill_names::SUFFIX) };
        Ok(!is_of_drill && !self.site.settings.excludes(name) && txn.get_bytes(index_key)?.is_none())
    }

    /// Returns the dataset's epoch.
    fn insert(&self, txn: &mut Txn<'_>, kind: DatasetKind, local: u64, above_epoch: u64) -> Applied<u64> {
        let epoch = datasets::next_epoch(txn, self.peer, above_epoch)?;
        // The id also depends on the cluster clock, so a bucket that was mirrored and then forgotten gets a new dataset
        // id. A site that is restored from an image repeats both its numbers and its cluster clock, but not the wall clock.
        let clock = txn.get_bytes(&keys::clock())?.map_or(0, |row| crc64(&row));
        let clock = if self.level >= level::PROVEN_MIRROR { clock ^ self.now_ms } else { clock };
        let id =
            crc64([datasets::cluster(txn)?.cluster, kind as u64, local, clock].map(u64::to_be_bytes).as_flattened());
        let kind = kind.into();
        let role = Role::Primary.into();
        datasets::insert(
            txn,
            &DatasetRow {
                id: id.max(ACCOUNTS.0 + 1),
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
