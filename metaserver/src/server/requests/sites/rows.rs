//! Reads the rows of a dataset's snapshots as they travel: without ticks, and with the names of their blobs.

use proto::bucket_snapshot::{AskDiff, DiffPage};
use proto::keys;
use proto::rows::{BlobRow, BodyRow, ClusterRow, ObjectRow, PartRow};
use proto::site::content::{BlobUse, RowChange, RowPage, Source};
use proto::site::query::{AskBlobs, AskDiverged, AskMaps, AskRows};
use proto::site::questions::{DivergedRows, FoundMaps, FoundRows, PresentBlobs};
use proto::site::rows::{DatasetKind, DatasetRow};
use proto::tree::errno::Errno;
use proto::tree::query::{FileMap, Span};
use proto::tree::rows::Piece;
use tree::keys::{OBJECT, OLD_VERSION, PIECE, UPLOAD_PART};
use tree::mirror_pages::{self, Increment};
use tree::rows::{Result, TreeError};
use tree::{row_diff, store};
use types::ids::{BlobId, BucketId, DatasetId, Partition, Tick};

use crate::apply::bucket_lookup;
use crate::apply::sites::blobs::{self, LocalBytes};
use crate::apply::sites::{datasets, mirror_snapshots};
use crate::apply::trees::inspect;
use crate::apply::txn::Txn;
use crate::server::requests::lookups;
use crate::store::FrozenState;

/// Rows or index entries that a page reads. The receiver applies it by one command.
const PAGE_ROWS: usize = 512;
const DIFF_PAGE_ENTRIES: usize = 1000;
/// Pieces of one map, and about as many spans and extents as one answer has.
const PIECES_MAX: usize = 256;
const EXTENTS_MAX: usize = 8192;

pub(super) fn page(state: &dyn FrozenState, ask: &AskRows, clock_ms: u64) -> Result<FoundRows> {
    let txn = &Txn::new(state);
    let Some(dataset) = with_snapshots(txn, ask.dataset(), &[ask.from, ask.base, ask.to])? else {
        return Ok(FoundRows::default());
    };
    let tick = |local: u64| (local != 0).then_some(Tick::of_snapshot(local));
    let found = inspect(state, dataset.bucket(), 0, |tree| {
        let to = tick(ask.to).unwrap_or(tree.head().tick());
        let increment =
            Increment { from: tick(ask.from), base: tick(ask.base), to, has_side_tables: !ask.is_to_user_snapshot };
        mirror_pages::page(tree, &increment, &ask.cursor, PAGE_ROWS)
    })?;
    let cluster = txn.get::<ClusterRow>(&keys::cluster())?.unwrap_or_default().cluster;
    let namer = Namer { txn, cluster, partition: keys::partition_of(dataset.local) };
    let rows = found.changes.into_iter().map(|change| namer.travelling(change)).collect::<Result<_>>()?;
    let page = RowPage { rows, next: found.next.map(Into::into), is_whole: found.is_whole, clock_ms };
    Ok(FoundRows { rows: Some(page) })
}

pub(super) fn maps(state: &dyn FrozenState, ask: &AskMaps) -> Result<FoundMaps> {
    let txn = &Txn::new(state);
    let mut maps = Vec::new();
    let mut extent_count = 0;
    let Some(bucket) = bucket_with_snapshot(state, ask)? else { return Ok(FoundMaps::default()) };
    for Source { blob, inode, offset, len, .. } in &ask.sources {
        let range = *offset..offset.saturating_add(*len);
        let map = if *blob == 0 {
            inspect(state, BucketId(bucket), 0, |tree| {
                mirror_pages::map_at(tree, Tick::of_snapshot(ask.snapshot), *inode, range, PIECES_MAX)
            })?
        } else {
            let row = txn.get::<BlobRow>(&keys::blob(keys::partition_of(bucket), BlobId(*blob)))?.unwrap_or_default();
            let extents: Vec<_> = row.extents.iter().filter_map(|extent| extent.slice(range.clone())).collect();
            let inline = row
                .inline
                .slice((range.start as usize).min(row.inline.len())..(range.end as usize).min(row.inline.len()));
            let len = inline.len() as u64 + extents.iter().map(|extent| extent.len).sum::<u64>();
            let span =
                Span { piece: Piece { start: range.start, len, inline, ..Piece::default() }, extents, remote: None };
            FileMap { spans: vec![span], end: range.end, fingerprint: 0 }
        };
        extent_count +=
            map.spans.iter().map(|span| 1 + span.extents.len() + span.piece.inline.len() / 256).sum::<usize>();
        maps.push(map);
        if extent_count >= EXTENTS_MAX {
            break;
        }
    }
    let named = maps.iter().flat_map(|map| &map.spans).flat_map(|span| &span.extents).map(|extent| extent.chunk);
    let chunks = lookups::chunks(txn, named.collect::<std::collections::BTreeSet<u64>>())?;
    Ok(FoundMaps { maps, chunks, partition: keys::partition_of(bucket).0.into() })
}

pub(super) fn present_blobs(state: &dyn FrozenState, ask: &AskBlobs) -> Result<PresentBlobs> {
    let txn = &Txn::new(state);
    let partition = keys::partition_of(txn.get::<DatasetRow>(&keys::dataset(ask.dataset()))?.unwrap_or_default().local);
    let is_present =
        ask.wanted.iter().map(|wanted| Ok(blobs::find(txn, partition, *wanted)?.is_some())).collect::<Result<_>>()?;
    Ok(PresentBlobs { is_present })
}

pub(super) fn diverged(state: &dyn FrozenState, ask: &AskDiverged) -> Result<DivergedRows> {
    let dataset = with_snapshots(&Txn::new(state), ask.dataset(), &[])?.unwrap_or_default();
    let page = dataset.diverged.iter().find(|one| one.number == ask.number).ok_or(Errno::NotFound.into()).and_then(
        |diverged| {
            let between = AskDiff {
                to: Some(diverged.snapshot_name()),
                by_version: true,
                cursor: ask.cursor.clone(),
                ..AskDiff::default()
            };
            inspect(state, dataset.bucket(), 0, |tree| {
                tree::diff::page_from_internal(tree, Tick::of_snapshot(diverged.base), &between, DIFF_PAGE_ENTRIES)
            })
        },
    );
    let diff = match page {
        Err(TreeError::Errno(errno)) => DiffPage { errno: Some(errno.into()), ..DiffPage::default() },
        page => page?,
    };
    Ok(DivergedRows { diff: Some(diff) })
}

/// The number of the bucket, if it still has the snapshot.
fn bucket_with_snapshot(state: &dyn FrozenState, ask: &AskMaps) -> Result<Option<u64>> {
    let txn = &Txn::new(state);
    if ask.bucket == 0 {
        return Ok(with_snapshots(txn, ask.dataset(), &[ask.snapshot])?
            .filter(|_| ask.snapshot != 0)
            .map(|row| row.local));
    }
    let has_snapshot = bucket_lookup::by_number(txn, ask.bucket())?.is_some()
        && inspect(state, ask.bucket(), 0, |tree| tree::internal_snapshots::at(tree, Tick::of_snapshot(ask.snapshot)))
            .is_ok();
    Ok(has_snapshot.then_some(ask.bucket))
}

/// The dataset, if it has rows and these snapshots. 0 stands for none.
fn with_snapshots(txn: &Txn<'_>, id: DatasetId, locals: &[u64]) -> Result<Option<DatasetRow>> {
    let Some(dataset) = txn.get::<DatasetRow>(&keys::dataset(id))?.filter(|row| row.kind() != DatasetKind::Volume)
    else {
        return Ok(None);
    };
    for local in locals.iter().filter(|local| **local != 0) {
        if mirror_snapshots::at(txn, id, *local)?.is_none() {
            return Ok(None);
        }
    }
    Ok(datasets::find_bucket(txn, &dataset)?.map(|_| dataset))
}

struct Namer<'a, 'store> {
    txn: &'a Txn<'store>,
    cluster: u64,
    partition: Partition,
}

impl Namer<'_, '_> {
    fn travelling(&self, row_diff::RowChange { key, before, after }: row_diff::RowChange) -> Result<RowChange> {
        let mut blobs = Vec::new();
        let is_removal = after.is_none();
        let value = match (key[0], after) {
            (PIECE, None) => {
                let Piece { start, len, .. } = store::decode(&before.unwrap_or_default())?;
                proto::encode(&Piece { start, len, ..Piece::default() })
            }
            (_, None) => Vec::new(),
            (PIECE, Some(value)) => {
                let piece: Piece = store::decode(&value)?;
                if piece.blob != 0 {
                    let bytes = LocalBytes { blob: BlobId(piece.blob), offset: piece.blob_offset };
                    let source = Source {
                        inode: tree::keys::number(&key, 0),
                        offset: piece.start,
                        len: piece.len,
                        ..Source::default()
                    };
                    blobs.push(self.blob_use(bytes, source)?);
                }
                proto::encode(&Piece { blob: 0, blob_offset: 0, ..piece })
            }
            (OBJECT | OLD_VERSION, Some(value)) => {
                let mut row: ObjectRow = store::decode(&value)?;
                blobs = self.take_blobs(&mut row.body)?;
                proto::encode(&row)
            }
            (UPLOAD_PART, Some(value)) => {
                let mut row: PartRow = store::decode(&value)?;
                blobs = self.take_blobs(&mut row.body)?;
                proto::encode(&row)
            }
            (_, Some(value)) => store::unstamped(&value).to_vec(),
        };
        Ok(RowChange { key: key.into(), value: value.into(), is_removal, blobs })
    }

    fn take_blobs(&self, body: &mut BodyRow) -> Result<Vec<BlobUse>> {
        let uses = body.blobs.iter_mut().map(|part| {
            let blob = std::mem::take(&mut part.blob);
            self.blob_use(
                LocalBytes { blob: BlobId(blob), offset: 0 },
                Source { blob, len: part.len, ..Source::default() },
            )
        });
        uses.collect()
    }

    fn blob_use(&self, bytes: LocalBytes, source: Source) -> Result<BlobUse> {
        Ok(BlobUse {
            range: blobs::range_of(self.txn, self.cluster, self.partition, bytes, source.len)?,
            source: Some(source),
        })
    }
}
