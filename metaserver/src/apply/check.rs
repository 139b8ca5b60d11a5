//! Recounts what apply keeps up to date: the reference counts of blobs, the usage of buckets and accounts, and the indexes.
//!
//! Each row adds a hash of every blob that it names, and each blob subtracts its hash once per reference. So the check
//! needs memory for each bucket, but not for each blob.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use proto::bucket::{AccountStorage, Usage, UsageRow};
use proto::bucket_snapshot::CloneRow;
use proto::keys::{self, table};
use proto::rows::{BlobRow, BodyRow, BucketKind, BucketRow, ObjectRow, PartRow, QueuedBlobRow, TrashRow};
use proto::tree::query::CheckReport;
use proto::tree::rows::{OldRow, TreeRow};
use tree::rows::TreeError;
use types::ids::BlobId;

use super::account_storage::Counted;
use super::bucket_rows::StoredVersion;
use super::standings::{self, FoundIn};
use super::txn::{Row, Txn};
use super::{account_storage, indexes, tier_rows, trees};
use crate::store::{FrozenState, StoreFault};
use proto::rows::ClusterRow;
use proto::standing::Standing;

const PROBLEMS_MAX: usize = 100;

type Checked = Result<(), StoreFault>;

/// Checks all buckets, those in the trash too.
pub fn run(state: &dyn FrozenState) -> CheckReport {
    let pass = |looks_up_blobs| {
        let (accounts, report) = Default::default();
        let mut recount = Recount {
            state,
            looks_up_blobs,
            balance: 0,
            has_half_received: false,
            has_empty_blobs: false,
            accounts,
            report,
        };
        if let Err(error) = recount.all() {
            recount.problem(format!("the metadata cannot be read: {error}"));
        }
        recount
    };
    let first = pass(false);
    if first.balance == 0 && !first.has_empty_blobs { first.report } else { pass(true).report }
}

struct Recount<'a> {
    state: &'a dyn FrozenState,
    /// Names the objects whose blobs are missing or lack their bytes. That takes a random read for each, so only a second pass does it.
    looks_up_blobs: bool,
    /// The hashes of all references to blobs, minus those that the blobs' counts account for. It is 0 at the end if the
    /// counts are right.
    balance: u64,
    /// A standby has a diff half applied, in which parts may lack their upload.
    has_half_received: bool,
    /// Some blob lacks its bytes. It may be one that only a snapshot keeps.
    has_empty_blobs: bool,
    accounts: BTreeMap<String, BTreeMap<Standing, Usage>>,
    report: CheckReport,
}

impl Recount<'_> {
    fn all(&mut self) -> Checked {
        self.scan(&[table::BUCKET], |this, _, value| this.bucket(&BucketRow::from_bytes(value)?))?;
        self.scan(&[table::TRASH], |this, _, value| this.bucket(&TrashRow::from_bytes(value)?.bucket))?;
        self.scan(&[table::CLONE], |this, _, value| this.bucket(&CloneRow::from_bytes(value)?.bucket))?;
        super::bucket_lookup::being_restored(&Txn::new(self.state))?
            .iter()
            .try_for_each(|bucket| self.bucket(bucket))?;
        self.scan(&[table::BLOB], |this, key, value| {
            let blob = BlobRow::from_bytes(value)?;
            let references = blob.shares.wrapping_add(1);
            this.has_empty_blobs |= this.lacks_bytes(&blob)?;
            this.balance = this.balance.wrapping_sub(hash(key).wrapping_mul(references));
            Ok(())
        })?;
        self.scan(&[table::QUEUED_BLOB], |this, key, value| {
            let blob =
                keys::queued_blob_of(key).map(|(partition, blob)| keys::blob(partition, blob)).unwrap_or_default();
            let references = QueuedBlobRow::from_bytes(value)?.references;
            this.balance = this.balance.wrapping_add(hash(&blob).wrapping_mul(references));
            Ok(())
        })?;
        self.scan(&[table::HELD_BLOB], |this, key, _| {
            let blob = keys::held_blob_of(key).map(|(partition, blob)| keys::blob(partition, blob)).unwrap_or_default();
            this.balance = this.balance.wrapping_add(hash(&blob));
            Ok(())
        })?;
        if self.balance != 0 && !self.has_half_received {
            self.problem("the reference counts of blobs differ from the rows that name them".into());
        }
        if let Some(problem) = indexes::problem(&Txn::new(self.state))? {
            self.problem(problem);
        }
        let txn = &Txn::new(self.state);
        let feature_level = txn.get::<ClusterRow>(&keys::cluster())?.unwrap_or_default().feature_level;
        self.accounts(Counted::at_level(feature_level), Some)?;
        self.accounts(Counted::InDrill, |row| row.in_drill.map(|part| *part))
    }

    /// Compares one count of each account's row, which `part` picks, with what the account holds.
    fn accounts(&mut self, counted: Counted, part: fn(UsageRow) -> Option<UsageRow>) -> Checked {
        let storage = account_storage::count(&Txn::new(self.state), counted)?;
        self.scan(&[table::ACCOUNT_USAGE], |this, key, value| {
            let name = String::from_utf8_lossy(&key[1..]);
            let Some(UsageRow { usage: stored, other_bytes, .. }) = part(UsageRow::from_bytes(value)?) else {
                return Ok(());
            };
            let held = storage.get(&*name).map_or(0, AccountStorage::bytes);
            if let Some(counted) = other_bytes.filter(|counted| *counted != held) {
                this.problem(format!("account {name} counts {counted} bytes in trees and volumes, but holds {held}"));
            }
            let covered =
                this.accounts.get(&*name).into_iter().flatten().filter(|(standing, _)| counted.covers(**standing));
            let found = covered.fold(Usage::default(), |sum, (_, usage)| sum.plus(*usage));
            if found != stored {
                this.problem(format!("account {name} counts {stored:?}, but holds {found:?}"));
            }
            Ok(())
        })
    }

    fn bucket(&mut self, bucket: &BucketRow) -> Checked {
        let stored = UsageRow::from_bytes(&self.state.get(&keys::usage(bucket.id()))?.unwrap_or_default())?;
        let mut found = UsageRow { usage: Usage::default(), holds: 0, ..stored.clone() };
        for table in keys::CONTENT_TABLES {
            self.scan(&keys::content(table, bucket.id(), ""), |this, place, value| {
                let usage = match table {
                    table::UPLOAD => this.upload(bucket, place)?,
                    _ => this.version(bucket, place, ObjectRow::from_bytes(value)?, &mut found)?,
                };
                if stored.is_counted || place < &stored.counted_upto[..] {
                    found.usage = found.usage.plus(usage);
                }
                Ok(())
            })?;
        }
        if found.usage.bytes < stored.usage.bytes && trees::reader_tick(self.state, bucket.id())?.is_some() {
            (self.has_half_received, found.usage.bytes) = (true, stored.usage.bytes);
        }
        if found != stored {
            self.problem(format!("bucket {} counts {stored:?}, but holds {found:?}", bucket.name));
        }
        self.pieces_and_kept_rows(bucket)?;
        if bucket.kind() == BucketKind::Tree {
            return Ok(());
        }
        let standing = standings::of_bucket(&Txn::new(self.state), bucket, FoundIn::Named)?;
        let account = self.accounts.entry(bucket.owner.clone()).or_default().entry(standing).or_default();
        *account = account.plus(found.usage);
        Ok(())
    }

    fn version(
        &mut self,
        bucket: &BucketRow,
        place: &[u8],
        row: ObjectRow,
        found: &mut UsageRow,
    ) -> Result<Usage, StoreFault> {
        self.body(bucket, place, &row.body)?;
        if let Some(lock) = &row.meta.lock {
            found.holds += u64::from(lock.is_held());
            found.locked_until_clock_ms = found.locked_until_clock_ms.max(lock.retention.until_clock_ms);
        }
        Ok(StoredVersion { place: place.to_vec(), row }.usage())
    }

    fn upload(&mut self, bucket: &BucketRow, place: &[u8]) -> Result<Usage, StoreFault> {
        let mut usage = Usage::default();
        self.scan(
            &keys::parts(keys::partition_of(bucket.id), keys::upload_of(place).unwrap_or(0)),
            |this, _, value| {
                let part = PartRow::from_bytes(value)?;
                usage.bytes += part.size;
                this.body(bucket, place, &part.body)
            },
        )?;
        Ok(usage)
    }

    fn pieces_and_kept_rows(&mut self, bucket: &BucketRow) -> Checked {
        let damaged = |error: TreeError| StoreFault(error.to_string());
        let mut stored_bytes = None;
        let mut counted_bytes = 0_u64;
        let mut last_lost = None;
        let mut has_lost_history = false;
        self.scan(&keys::tree_row(bucket.id(), &[]), |this, key, value| {
            let key = &key[keys::TREE_PREFIX_LEN..];
            if let Some(piece) = tree::content::blob_holder(key, value).map_err(damaged)? {
                let blob = this.add_reference(bucket, piece.blob);
                has_lost_history |= key[0] == tree::keys::OLD && this.is_given_up(&blob)?;
                let file = (key[0] == tree::keys::PIECE && this.looks_up_blobs).then(|| tree::keys::number(key, 0));
                if let Some(inode) = file.filter(|inode| last_lost != Some(*inode))
                    && this.lacks_bytes(&Txn::new(this.state).get(&blob)?.unwrap_or_default())?
                {
                    last_lost = file;
                    let path_of = |tree: &mut tree::store::Tree<'_>| tree::inode::path_for_display(tree, inode);
                    if let Some(path) = trees::inspect(this.state, bucket.id(), 0, path_of).map_err(damaged)? {
                        this.lost(format!("{}{}", bucket.name, String::from_utf8_lossy(&path)));
                    }
                }
            }
            for part in tree::s3_rows::kept_body(key, value).map_err(damaged)?.blobs {
                let blob = this.add_reference(bucket, part.blob);
                has_lost_history |= this.is_given_up(&blob)?;
            }
            match key {
                [tree::keys::HEAD] => {
                    stored_bytes = Some(tree::store::decode::<TreeRow>(value).map_err(damaged)?.snapshot_bytes)
                }
                [tree::keys::OLD_BY_TICK, ..] => {
                    let old: OldRow = tree::store::decode(value).map_err(damaged)?;
                    counted_bytes = counted_bytes.saturating_add(old.snapshot_bytes);
                }
                _ => {}
            }
            Ok(())
        })?;
        if has_lost_history {
            self.lost(format!("{} (in its snapshots)", bucket.name));
        }
        // Only flat buckets are compared here. A tree's stored count includes its orphans, and is verified by the
        // tree's own check.
        if let Some(stored) = stored_bytes.filter(|stored| bucket.has_history && *stored != counted_bytes) {
            self.problem(format!(
                "bucket {} counts {stored} bytes in snapshots, but they hold {counted_bytes}",
                bucket.name
            ));
        }
        Ok(())
    }

    fn body(&mut self, bucket: &BucketRow, place: &[u8], body: &BodyRow) -> Checked {
        let name = || format!("{}/{}", bucket.name, keys::object_key_of(place).unwrap_or_default());
        let mut is_lost = false;
        for part in &body.blobs {
            let blob = self.add_reference(bucket, part.blob);
            if !self.looks_up_blobs {
                continue;
            }
            match self.state.get(&blob)? {
                Some(stored) => is_lost |= self.lacks_bytes(&BlobRow::from_bytes(&stored)?)?,
                None => self.problem(format!("{} names blob {}, which does not exist", name(), part.blob)),
            }
        }
        if is_lost {
            self.lost(name());
        }
        Ok(())
    }

    fn lost(&mut self, name: String) {
        self.report.lost_count += 1;
        if self.report.lost.len() < PROBLEMS_MAX {
            self.report.lost.push(name);
        }
    }

    /// Whether the blob lay only in a remote that was given up. It takes the key of the blob's row.
    fn is_given_up(&self, blob: &[u8]) -> Result<bool, StoreFault> {
        if !self.looks_up_blobs {
            return Ok(false);
        }
        let row: BlobRow = Txn::new(self.state).get(blob)?.unwrap_or_default();
        Ok(row.remote.is_some() && self.lacks_bytes(&row)?)
    }

    /// Whether the blob's remote was given up, or it stands for bytes that a primary could not read.
    fn lacks_bytes(&self, blob: &BlobRow) -> Result<bool, StoreFault> {
        match blob.remote {
            _ if !blob.extents.is_empty() || !blob.inline.is_empty() => Ok(false),
            Some(place) => tier_rows::is_given_up(&Txn::new(self.state), place),
            None => Ok(blob.origin.is_some()),
        }
    }

    /// Returns the key of the blob's row.
    fn add_reference(&mut self, bucket: &BucketRow, blob: u64) -> Vec<u8> {
        let key = keys::blob(keys::partition_of(bucket.id), BlobId(blob));
        self.balance = self.balance.wrapping_add(hash(&key));
        key
    }

    fn scan(&mut self, prefix: &[u8], mut visit: impl FnMut(&mut Self, &[u8], &[u8]) -> Checked) -> Checked {
        let state = self.state;
        let mut visited = Ok(());
        state.scan(prefix, keys::after_prefix(prefix).as_deref(), &mut |key, value| {
            visited = visit(self, key, value);
            visited.is_ok()
        })?;
        visited
    }

    fn problem(&mut self, what: String) {
        self.report.problem_count += 1;
        if self.report.problems.len() < PROBLEMS_MAX {
            self.report.problems.push(what);
        }
    }
}

fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}
