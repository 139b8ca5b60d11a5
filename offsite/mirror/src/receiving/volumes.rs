//! Receives an increment of a volume. The standby owns the volume meanwhile, and writes the bytes as they were stored.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use client::volume::{AttachOptions, MaintenanceConfig, Volume};
use futures_util::future::{OptionFuture, try_join, try_join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use platform::clock::Instant;
use proto::site::change::{Page, PageEnd, ReceiveStep};
use proto::site::content::Source;
use proto::site::link::{ChangedRange, HashRequest, PeerQuestion, RangePage};
use proto::site::query::DatasetView;
use proto::site::rows::{DatasetRow, Increment, Position};
use types::ids::DatasetId;
use types::volume::SIZE_MAX;

use super::fetching::{Fetcher, READS_AT_ONCE};
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::reading::hashes::{self, BLOCK_LEN};

/// A volume that has received nothing for this long is detached.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Extents of each index that are kept in memory.
const EXTENTS_MAX: usize = 1 << 18;
const CLEARS_AT_ONCE: usize = 256;

/// The volumes that stay attached between two transfers, by dataset.
#[derive(Default)]
pub(crate) struct Attachments(RefCell<BTreeMap<DatasetId, (Instant, Volume)>>);

impl Attachments {
    pub(super) async fn take(&self, context: &SiteContext, dataset: &DatasetView) -> Result<Volume> {
        if let Some(volume) = self.remove(dataset.row.id()).filter(|volume| volume.name() == dataset.name) {
            let row = client::volume::named(&context.meta.0, &dataset.name).await?;
            if volume.ended().is_none()
                && row.has_owner()
                && (row.id(), row.epoch) == (volume.ownership().volume, volume.epoch())
            {
                return Ok(volume);
            }
        }
        let config = MaintenanceConfig { extents_max: EXTENTS_MAX, ..MaintenanceConfig::default() };
        let options = AttachOptions { for_maintenance: true, for_mirror: true, config, ..AttachOptions::default() };
        let volume = Volume::attach_as(&context.volumes, &dataset.name, options).await?;
        if volume.ownership().volume == dataset.row.volume() { Ok(volume) } else { Err(SiteError::Outdated) }
    }

    pub(super) fn keep(&self, context: &SiteContext, dataset: DatasetId, volume: Volume) {
        self.0.borrow_mut().insert(dataset, (context.clock().now(), volume));
    }

    pub fn remove(&self, dataset: DatasetId) -> Option<Volume> {
        self.0.borrow_mut().remove(&dataset).map(|(_, volume)| volume)
    }

    /// Whether the dataset's volume is attached here, and has not received anything for a while.
    pub fn is_idle(&self, dataset: DatasetId, now: Instant) -> bool {
        self.0.borrow().get(&dataset).is_some_and(|(used, _)| *used + IDLE_MAX <= now)
    }

    /// Forgets the attached volumes that another owner has taken over.
    pub fn forget_ended(&self) {
        self.0.borrow_mut().retain(|_, (_, volume)| volume.ended().is_none());
    }
}

pub(super) async fn receive(
    fetcher: &Fetcher<'_>,
    row: &mut DatasetRow,
    volume: &Volume,
    increment: &Increment,
) -> Result<()> {
    let fetch = async |start: u64| {
        let page =
            if increment.compares { compared(fetcher, volume, start).await? } else { ranges(fetcher, start).await? };
        let is_inside = |range: &ChangedRange| {
            range
                .start
                .checked_add(range.len)
                .is_some_and(|end| end <= if range.has_data { increment.size } else { SIZE_MAX })
        };
        if page.ranges.iter().all(is_inside) && page.next.is_none_or(|next| next > start) {
            Ok(page)
        } else {
            Err(SiteError::malformed_answer())
        }
    };
    let mut page = fetch(proto::keys::last_u64(&increment.cursor).unwrap_or(0)).await?;
    loop {
        let ahead = async { OptionFuture::from(page.next.map(fetch)).await.transpose() };
        let (following, copied_bytes) = try_join(ahead, write(fetcher, volume, &page.ranges)).await?;
        let end = Some(PageEnd { next: page.next.map(cursor_at) });
        fetcher
            .context
            .meta
            .receive(row, volume.epoch(), ReceiveStep::Page(Page { end, copied_bytes, ..Page::default() }))
            .await?;
        let Some(following) = following else { return Ok(()) };
        page = following;
    }
}

fn cursor_at(start: u64) -> Bytes {
    Bytes::copy_from_slice(&start.to_be_bytes())
}

async fn ranges(fetcher: &Fetcher<'_>, start: u64) -> Result<RangePage> {
    fetcher.page(PeerQuestion::Ranges, cursor_at(start)).await?.ranges.ok_or_else(SiteError::malformed_answer)
}

/// Without a common snapshot: the blocks whose hashes differ, each cleared and then written as the primary has it.
async fn compared(fetcher: &Fetcher<'_>, volume: &Volume, start: u64) -> Result<RangePage> {
    let dataset = fetcher.diff.dataset;
    let snapshot = fetcher.diff.target;
    let request = HashRequest { dataset, snapshot, from: Position { key: Bytes::new(), offset: start } };
    let theirs =
        async { fetcher.link.ask(PeerQuestion::Hashes(request)).await?.hashes.ok_or_else(SiteError::malformed_answer) };
    // The volume may have been larger than it is to be.
    let present = volume.stored(SIZE_MAX);
    let (theirs, own, offered) =
        futures_util::future::try_join3(theirs, hashes::of_volume(&present, start), ranges(fetcher, start)).await?;
    let next = [theirs.next.map(|next| next.offset), own.next.map(|next| next.offset), offered.next]
        .into_iter()
        .flatten()
        .min();
    let [theirs, own] = [theirs.hashes, own.hashes]
        .map(|all| all.into_iter().map(|one| (one.position.offset, one.hash)).collect::<BTreeMap<_, _>>());
    let is_equal = |block: &u64| own.get(block).is_some_and(|hash| !hash.is_empty() && Some(hash) == theirs.get(block));
    let mut ranges = Vec::new();
    for block in theirs.keys().chain(own.keys().filter(|block| !theirs.contains_key(block))) {
        if next.is_none_or(|next| *block < next) && !is_equal(block) {
            ranges.extend(own.contains_key(block).then_some(ChangedRange {
                start: *block,
                len: BLOCK_LEN,
                has_data: false,
            }));
            ranges.extend(offered.ranges.iter().filter_map(|range| hashes::within_block(range, *block)));
        }
    }
    Ok(RangePage { ranges, next })
}

/// Applies changed ranges to the volume, clearing ranges before it writes any. Returns the number of bytes written.
async fn write(fetcher: &Fetcher<'_>, volume: &Volume, ranges: &[ChangedRange]) -> Result<u64> {
    let (written, cleared): (Vec<ChangedRange>, Vec<ChangedRange>) = ranges.iter().partition(|range| range.has_data);
    let clears = stream::iter(cleared).map(|range| volume.clear_stored(range.start, range.len));
    clears.buffer_unordered(CLEARS_AT_ONCE).try_collect::<()>().await?;
    let sources: Vec<Source> =
        written.iter().map(|range| Source { offset: range.start, len: range.len, ..Source::default() }).collect();
    fetcher.require_room(&sources).await?;
    let copy = async |parts| {
        let arrived = fetcher.read(parts).await?.into_iter();
        Ok::<(), SiteError>(
            try_join_all(arrived.map(|(part, bytes)| volume.write_stored(part.source.offset, bytes)))
                .await
                .map(drop)?,
        )
    };
    stream::iter(fetcher.plan(&sources)).map(copy).buffer_unordered(READS_AT_ONCE).try_collect::<()>().await?;
    Ok(sources.iter().map(|source| source.len).sum())
}
