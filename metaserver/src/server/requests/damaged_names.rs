//! Names the objects and files that need lost bytes, and the backups and replicas that have them.
//!
//! No row leads from a blob to its names, so this reads all objects and files. It runs as one of the `checks`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use proto::damage::{AskDamagedNames, DamagedEntry, DamagedKind, DamagedNames, LastBackup};
use proto::keys::{self, table};
use proto::remote::replication::{AskStatus, ReplicationStatus};
use proto::remote::rows::{ChainId, ChainRow, RemoteRow};
use proto::rows::{BodyRow, BucketRow, ObjectRow, PartRow, TrashRow};
use proto::site::rows::DatasetKind;
use tree::rows::{Result, TreeError};
use types::ids::{BlobId, ChunkId, Partition};
use types::range_set::RangeSet;

use crate::apply::remotes::version_status;
use crate::apply::txn::{Row, Txn};
use crate::apply::{losses, trees};
use crate::store::FrozenState;

const LISTED_MAX: usize = 2000;
/// Further blobs with lost bytes are only counted.
const BLOBS_MAX: usize = 1 << 18;
const RANGES_MAX: usize = 16;

pub(super) fn find(state: &dyn FrozenState, ask: &AskDamagedNames) -> Result<DamagedNames> {
    let txn = Txn::new(state);
    let names = DamagedNames { entries: Vec::new(), unlisted_count: 0 };
    let mut search = Search { state, remotes: txn.table(table::REMOTE)?, blobs: BTreeMap::new(), names };
    for volume in &ask.volumes {
        let backups = search.backups_since(DatasetKind::Volume, *volume, 0)?;
        let kind = DamagedKind::Volume.into();
        search.names.entries.push(DamagedEntry { kind, dataset: *volume, backups, ..DamagedEntry::default() });
    }
    for loss in &ask.losses {
        _ = losses::visit_blobs(&txn, loss, |blob, lost| {
            search.add_blob(ChunkId(loss.chunk).partition(), blob, &lost);
            ControlFlow::Continue(())
        })?;
    }
    if !search.blobs.is_empty() {
        search.scan(&[table::BUCKET], |this, _, value| this.bucket(&BucketRow::from_bytes(value)?, false))?;
        search.scan(&[table::TRASH], |this, _, value| this.bucket(&TrashRow::from_bytes(value)?.bucket, true))?;
    }
    Ok(search.names)
}

struct Search<'a> {
    state: &'a dyn FrozenState,
    remotes: Vec<RemoteRow>,
    /// The lost logical bytes of blobs.
    blobs: BTreeMap<(Partition, BlobId), RangeSet>,
    names: DamagedNames,
}

impl Search<'_> {
    fn add_blob(&mut self, partition: Partition, blob: BlobId, lost: &RangeSet) {
        if self.blobs.len() < BLOBS_MAX {
            self.blobs.entry((partition, blob)).or_default().extend(lost.iter());
        } else {
            self.names.unlisted_count += 1;
        }
    }

    fn bucket(&mut self, bucket: &BucketRow, is_trashed: bool) -> Result<()> {
        let base =
            DamagedEntry { dataset: bucket.id, bucket: bucket.name.clone(), is_trashed, ..DamagedEntry::default() };
        for table in keys::CONTENT_TABLES {
            self.scan(&keys::content(table, bucket.id(), ""), |this, place, value| match table {
                table::UPLOAD => this.upload(bucket, &base, place),
                _ => this.version(bucket, &base, place, &ObjectRow::from_bytes(value)?),
            })?;
        }
        self.pieces_and_kept_rows(bucket, &base)
    }

    fn version(&mut self, bucket: &BucketRow, base: &DamagedEntry, place: &[u8], row: &ObjectRow) -> Result<()> {
        let Some(ranges) = self.lost_of_body(bucket, &row.body) else { return Ok(()) };
        let key = keys::object_key_of(place).unwrap_or_default();
        let ask = AskStatus { bucket: bucket.id, key: key.clone(), number: row.version };
        let mut statuses = version_status::by_remote(self.state, &ask)?;
        statuses.retain(|(_, status)| *status == ReplicationStatus::Completed);
        let replicas = self.remotes.iter().filter(|remote| statuses.iter().any(|(id, _)| *id == remote.id()));
        let entry = DamagedEntry {
            key,
            version: Some(row.id()).filter(|id| *id != 0 || place[0] != table::OBJECT),
            modified_ms: row.modified_ms,
            backups: self.backups_since(DatasetKind::Bucket, bucket.id, row.modified_ms)?,
            replicas: replicas.map(|remote| remote.name.clone()).collect(),
            ..base.clone()
        };
        self.list(if place[0] == table::OBJECT { DamagedKind::Object } else { DamagedKind::OldVersion }, entry, ranges);
        Ok(())
    }

    fn upload(&mut self, bucket: &BucketRow, base: &DamagedEntry, place: &[u8]) -> Result<()> {
        let mut is_damaged = false;
        let parts = keys::parts(keys::partition_of(bucket.id), keys::upload_of(place).unwrap_or(0));
        self.scan(&parts, |this, _, value| {
            is_damaged |= this.lost_of_body(bucket, &PartRow::from_bytes(value)?.body).is_some();
            Ok(())
        })?;
        if is_damaged {
            let key = keys::object_key_of(place).unwrap_or_default();
            self.list(DamagedKind::Upload, DamagedEntry { key, ..base.clone() }, RangeSet::default());
        }
        Ok(())
    }

    fn pieces_and_kept_rows(&mut self, bucket: &BucketRow, base: &DamagedEntry) -> Result<()> {
        let partition = keys::partition_of(bucket.id);
        let mut file: Option<(u64, RangeSet)> = None;
        let mut kept_ticks = RangeSet::default();
        self.scan(&keys::tree_row(bucket.id(), &[]), |this, key, value| {
            let key = &key[keys::TREE_PREFIX_LEN..];
            if this.lost_of_body(bucket, &tree::s3_rows::kept_body(key, value)?).is_some() {
                kept_ticks.insert(tree::snapshots::ticks_seeing(key, value));
            }
            let Some(piece) = tree::content::blob_holder(key, value)? else { return Ok(()) };
            let Some(lost) = this.blobs.get(&(partition, BlobId(piece.blob))) else { return Ok(()) };
            let in_file = |offset: u64| piece.start + (offset - piece.blob_offset);
            let lost = Vec::from_iter(lost.within(piece.in_blob()).map(|one| in_file(one.start)..in_file(one.end)));
            if lost.is_empty() || key[0] != tree::keys::PIECE {
                // A blob that is shared stays whole, also where no piece has its bytes any more.
                kept_ticks.extend((!lost.is_empty()).then(|| tree::snapshots::ticks_seeing(key, value)));
                return Ok(());
            }
            let inode = tree::keys::number(key, 0);
            if let Some((inode, ranges)) = file.take_if(|(last, _)| *last != inode) {
                this.file(bucket, base, inode, ranges)?;
            }
            file.get_or_insert((inode, RangeSet::default())).1.extend(lost);
            Ok(())
        })?;
        if let Some((inode, ranges)) = file {
            self.file(bucket, base, inode, ranges)?;
        }
        if kept_ticks.is_empty() {
            return Ok(());
        }
        let mut snapshots = trees::inspect(self.state, bucket.id(), 0, |tree| tree::snapshots::all(tree))?;
        snapshots.retain(|one| kept_ticks.covers(one.tick.into()..u64::from(one.tick) + 1));
        let unnamed = snapshots.is_empty().then(String::new);
        for snapshot in snapshots.into_iter().map(|one| one.name).chain(unnamed) {
            self.list(DamagedKind::Kept, DamagedEntry { snapshot, ..base.clone() }, RangeSet::default());
        }
        Ok(())
    }

    fn file(&mut self, bucket: &BucketRow, base: &DamagedEntry, inode: u64, ranges: RangeSet) -> Result<()> {
        match trees::inspect(self.state, bucket.id(), 0, |tree| tree::inode::path_for_display(tree, inode))? {
            Some(path) => {
                let key = String::from_utf8_lossy(&path[1..]).into_owned();
                let backups = self.backups_since(DatasetKind::Tree, bucket.id, 0)?;
                self.list(DamagedKind::File, DamagedEntry { key, backups, ..base.clone() }, ranges);
            }
            None => self.list(DamagedKind::Kept, base.clone(), RangeSet::default()),
        }
        Ok(())
    }

    /// `None` if the body is sound. The ranges are empty for an encrypted one, whose stored bytes have other offsets.
    fn lost_of_body(&self, bucket: &BucketRow, body: &BodyRow) -> Option<RangeSet> {
        let mut ranges = None;
        let mut start = 0;
        for part in &body.blobs {
            if let Some(lost) = self.blobs.get(&(keys::partition_of(bucket.id), BlobId(part.blob))) {
                let known = lost.iter().filter(|_| part.encryption.is_none());
                ranges
                    .get_or_insert_with(RangeSet::default)
                    .extend(known.map(|one| start + one.start..start + one.end));
            }
            start += part.len;
        }
        ranges
    }

    fn backups_since(&self, kind: DatasetKind, local: u64, since_ms: u64) -> Result<Vec<LastBackup>> {
        let mut found = Vec::new();
        for remote in &self.remotes {
            let key = keys::remotes::chain(remote.id(), ChainId { kind: kind.into(), local });
            let last = Txn::new(self.state).get::<ChainRow>(&key)?.and_then(|chain| chain.last);
            found.extend(last.filter(|last| last.taken.unix_ms >= since_ms).map(|last| LastBackup {
                remote: remote.name.clone(),
                taken_ms: last.taken.unix_ms,
                is_incomplete: last.is_incomplete,
            }));
        }
        Ok(found)
    }

    fn list(&mut self, kind: DamagedKind, entry: DamagedEntry, mut ranges: RangeSet) {
        ranges.coarsen(RANGES_MAX);
        if self.names.entries.len() < LISTED_MAX {
            self.names.entries.push(DamagedEntry { kind: kind.into(), ranges: (&ranges).into(), ..entry });
        } else {
            self.names.unlisted_count += 1;
        }
    }

    fn scan(&mut self, prefix: &[u8], mut visit: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<()>) -> Result<()> {
        let state = self.state;
        let mut visited: std::result::Result<(), TreeError> = Ok(());
        state.scan(prefix, keys::after_prefix(prefix).as_deref(), &mut |key, value| {
            visited = visit(self, key, value);
            visited.is_ok()
        })?;
        visited
    }
}
