//! Counts the bytes of each tenant's rows, for its share of the metadata's disk. No row keeps these sums, so it reads the rows, off
//! the reactor. It does so only while the state is so large beside the free space that a tenant can be near its share.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use platform::clock::Instant;
use proto::account::AccountRow;
use proto::keys::{self, table};
use types::ids::Partition;
use types::names::ROOT_ACCOUNT;
use types::volume::account_of;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::apply::account_storage;
use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::metadata_shares::MetadataShares;
use crate::store::{FrozenState, StoreFault};

const PAGE_ROWS: usize = 20_000;
/// After a pass the worker rests for this many times as long as the pass took, unless a quarter of the free space goes meanwhile.
const REST_FACTOR: u32 = 10;
const ROW_OVERHEAD_BYTES: u64 = 12;
/// About what a bucket or a volume takes with its index entries while it is empty.
const EMPTY_RESOURCE_BYTES: u64 = 256;

/// The tables that a tenant can fill. The rows of blobs and chunks name no owner, but they grow only together with these.
const TABLES: [CountedTable; 8] = [
    CountedTable { table: table::SETTING, owner: OwnerKind::Bucket, id_offset: 3 },
    CountedTable { table: table::OBJECT, owner: OwnerKind::Bucket, id_offset: 3 },
    CountedTable { table: table::OLD_VERSION, owner: OwnerKind::Bucket, id_offset: 3 },
    CountedTable { table: table::UPLOAD, owner: OwnerKind::Bucket, id_offset: 3 },
    CountedTable { table: table::TOMBSTONE, owner: OwnerKind::Bucket, id_offset: 3 },
    CountedTable { table: table::TREE_ROW, owner: OwnerKind::Bucket, id_offset: 1 },
    CountedTable { table: table::SNAPSHOT, owner: OwnerKind::Volume, id_offset: 1 },
    CountedTable { table: table::ENTITY, owner: OwnerKind::Account, id_offset: 1 },
];

#[derive(Clone, Copy)]
struct CountedTable {
    table: u8,
    owner: OwnerKind,
    /// Where its keys have the number of their owner.
    id_offset: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum OwnerKind {
    Bucket,
    Volume,
    Account,
}

/// The tenant of each number that is in a key.
type Tenants = BTreeMap<(OwnerKind, u64), String>;
type BytesOfTenants = BTreeMap<String, u64>;

pub(super) struct MetadataCount {
    shares: Rc<MetadataShares>,
    rest: Option<Rest>,
    /// The accounts of which the log has warned.
    beyond: Vec<String>,
}

#[derive(Clone, Copy)]
struct Rest {
    until: Instant,
    free_bytes_min: u64,
}

impl MetadataCount {
    pub(super) fn new(shares: &Rc<MetadataShares>) -> MetadataCount {
        MetadataCount { shares: Rc::clone(shares), rest: None, beyond: Vec::new() }
    }

    fn note_accounts_beyond(&mut self) {
        let beyond = self.shares.accounts_beyond();
        for account in beyond.iter().filter(|account| !self.beyond.contains(account)) {
            tracing::warn!(account, "an account has used up its share of the metadata's disk; add space there");
        }
        self.beyond = beyond;
    }
}

impl Periodic for MetadataCount {
    const NAME: &str = "metadata-shares";
    /// A new leader must know the shares from its first command.
    const RUNS_ON: RunsOn = RunsOn::EveryReplica;

    fn state(&self) -> String {
        match &self.shares.accounts_beyond()[..] {
            [] => "no account is beyond its share".to_owned(),
            accounts => format!("beyond their shares of the metadata's disk: {}", accounts.join(", ")),
        }
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let clock = context.platform.clock();
        let began = clock.now();
        let free_bytes = self.shares.free_bytes.get().unwrap_or(u64::MAX);
        let state_bytes = context.replica.store().size_bytes();
        if state_bytes <= free_bytes / 2 {
            self.shares.set_held_bytes(BTreeMap::new());
            self.rest = None;
        } else if self.rest.is_none_or(|rest| began >= rest.until || free_bytes < rest.free_bytes_min) {
            let mut held_bytes = count(context).await?;
            // The rows are compressed on the disk.
            held_bytes.values_mut().for_each(|bytes| *bytes = state_bytes.min(*bytes));
            self.shares.set_held_bytes(held_bytes);
            let until = clock.now() + clock.now().saturating_since(began) * REST_FACTOR;
            self.rest = Some(Rest { until, free_bytes_min: free_bytes / 4 * 3 });
        }
        self.note_accounts_beyond();
        Ok(())
    }
}

async fn count(context: &Context) -> Result<BytesOfTenants, StoreFault> {
    let tenants = Arc::new(context.read_tables(find_tenants).await?);
    let mut sums = BytesOfTenants::new();
    tenants.values().for_each(|tenant| add(&mut sums, tenant, EMPTY_RESOURCE_BYTES));
    for counted in TABLES.into_iter().filter(|_| !tenants.is_empty()) {
        let mut next = Some(vec![counted.table]);
        while let Some(from) = next {
            let began = context.platform.clock().now();
            let tenants = Arc::clone(&tenants);
            let read = move |state: &dyn FrozenState| Ok((add_page(state, counted, from, &tenants, &mut sums)?, sums));
            (next, sums) = context.replica.store().read_page_in_background(&context.platform, read).await?;
            yield_to_clients(context, began).await;
        }
    }
    Ok(sums)
}

/// The trash counts too, and so does a clone that is being filled.
fn find_tenants(txn: &Txn<'_>) -> Result<Tenants, StoreFault> {
    let mut tenants = Tenants::new();
    account_storage::for_each_bucket(txn, &mut |entry| {
        tenants.insert((OwnerKind::Bucket, entry.bucket.id), entry.bucket.owner);
        Ok(())
    })?;
    account_storage::for_each_charged_volume(txn, None, |row, _| {
        tenants.insert((OwnerKind::Volume, row.id), account_of(&row.name).to_owned());
    })?;
    for (key, value) in txn.scan_prefix(&[table::ACCOUNT], usize::MAX)? {
        tenants.insert((OwnerKind::Account, keys::last_u64(&key).unwrap_or(0)), AccountRow::from_bytes(&value)?.name);
    }
    tenants.retain(|_, account| account != ROOT_ACCOUNT);
    Ok(tenants)
}

/// Returns the key at which the next page begins. It jumps over the rows of the operator.
fn add_page(
    state: &dyn FrozenState,
    counted: CountedTable,
    from: Vec<u8>,
    tenants: &Tenants,
    sums: &mut BytesOfTenants,
) -> Result<Option<Vec<u8>>, StoreFault> {
    let mut next = Some(from);
    let mut row_count = 0;
    let mut last_key = Vec::new();
    while let Some(from) = next.take_if(|_| row_count < PAGE_ROWS) {
        let mut fault = Ok(());
        state.scan(&from, Some(&[counted.table + 1]), &mut |key, value| {
            row_count += 1;
            let prefix = &key[..key.len().min(counted.id_offset + size_of::<u64>())];
            let Some(tenant) = keys::last_u64(prefix).and_then(|id| tenants.get(&(counted.owner, id))) else {
                next = keys::after_prefix(prefix);
                return false;
            };
            // The store does not repeat the start that a key shares with the one before.
            let shared_len = key.iter().zip(&last_key).take_while(|(own, other)| own == other).count();
            key.clone_into(&mut last_key);
            add(sums, tenant, (key.len() - shared_len + value.len()) as u64 + ROW_OVERHEAD_BYTES);
            if counted.table == table::UPLOAD {
                let parts = parts_of(key);
                fault = state.scan(&parts, keys::after_prefix(&parts).as_deref(), &mut |_, value| {
                    row_count += 1;
                    add(sums, tenant, value.len() as u64 + ROW_OVERHEAD_BYTES);
                    true
                });
            }
            next = (row_count >= PAGE_ROWS).then(|| keys::after(key));
            next.is_none() && fault.is_ok()
        })?;
        fault?;
    }
    Ok(next)
}

/// The prefix of the parts of the upload with this key.
fn parts_of(upload_key: &[u8]) -> Vec<u8> {
    let partition = Partition(u16::from_be_bytes([upload_key[1], upload_key[2]]));
    keys::parts(partition, keys::upload_of(upload_key).unwrap_or(0))
}

fn add(sums: &mut BytesOfTenants, tenant: &str, bytes: u64) {
    match sums.get_mut(tenant) {
        Some(sum) => *sum += bytes,
        None => _ = sums.insert(tenant.to_owned(), bytes),
    }
}

#[cfg(test)]
mod tests {
    use types::ids::{BucketId, VolumeId};

    use super::{BytesOfTenants, OwnerKind, PAGE_ROWS, Partition, TABLES, Tenants, add_page, keys};
    use crate::store::StateStore;
    use crate::store::memory::MemoryStore;

    #[test]
    fn each_row_of_a_tenant_counts_once_and_those_of_the_operator_are_jumped_over() {
        let keys_of = |id: u64, object_count: usize| {
            let bucket = BucketId(id);
            let mut all = vec![
                keys::setting(bucket, 2),
                keys::old_version(bucket, "key", 1),
                keys::upload(Partition(0), bucket, "key", 10 + id),
                keys::part(Partition(0), 10 + id, 1),
                keys::tombstone(bucket, "key", 1),
                keys::tree_row(bucket, b"row"),
                keys::snapshot(VolumeId(id), 1),
                keys::entity(id, "user/ann"),
            ];
            all.extend((0..object_count).map(|number| keys::object(Partition(0), bucket, &format!("{number:0900}"))));
            all
        };
        let rows = [keys_of(1, 3), keys_of(2, 3 * PAGE_ROWS), keys_of(3, PAGE_ROWS + 1)];
        let store = StateStore::in_memory(MemoryStore::default());
        store.write(&rows.concat().into_iter().map(|key| (key, Some(vec![0; 100]))).collect()).expect("write");
        let mut tenants = Tenants::new();
        for kind in [OwnerKind::Bucket, OwnerKind::Volume, OwnerKind::Account] {
            tenants.extend([((kind, 1), "anna".to_owned()), ((kind, 3), "bob".to_owned())]);
        }
        let mut sums = BytesOfTenants::new();
        for counted in TABLES {
            let mut next = Some(vec![counted.table]);
            while let Some(from) = next {
                next = add_page(&store, counted, from, &tenants, &mut sums).expect("read");
            }
        }
        assert_eq!(Vec::from_iter(sums.keys()), ["anna", "bob"]);
        // Each has a value of 100 bytes, and only the first object's long key counts in full.
        assert!((11 * 112 + 900..12 * 112 + 1000).contains(&sums["anna"]), "{sums:?}");
        assert_eq!(sums["bob"] / rows[2].len() as u64, 113);
        assert!(store.rows_read() < 2 * PAGE_ROWS as u64);
    }
}
