//! The index of a volume: maps its bytes to locations in chunks. No IO, no clock.
//!
//! Extents have any length, so an unaligned write needs no read. Unmapped bytes read as zeroes. Extents are grouped
//! into pages that each cover 4 MiB of the volume. A page is either in memory or must be fetched from the journal
//! before use ([`Index::absent`]). Clean pages can be evicted ([`Index::shrink`]) unless they are pinned.
//!
//! Moved bytes remember where they were first written, so that a comparison of two indexes recognises them as unchanged
//! ([`Index::origins`]).
//!
//! The index can be frozen any number of times ([`Index::freeze`]): a checkpoint stores it as it was at the
//! first of these moments, then at the next, whatever changes meanwhile.
//!
//! Ranges that a lost record may have changed are *doubtful* ([`Index::doubt`]). They keep their older extents, but must not be read
//! until they are written again.
//!
//! Invariants: extents of a page are in order and do not overlap; the live bytes of each chunk are the sum of the
//! extents that name it, whether their pages are in memory or not.

pub(super) mod mapped;
pub(super) mod read_plan;
pub(super) mod stored;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use std::cell::Cell;
use std::ops::Range;

use proto::damage::Ranges;
use proto::volume_index::{IndexPage, IndexRoot, LiveRow, PageRow};
use thiserror::Error;
use types::range_set::RangeSet;

/// Bytes of the volume that a page maps.
pub const PAGE_SPAN: u64 = 4 << 20;

/// Extents per page above which tiny writes are refused. It leaves room for sector-sized writes: a page has 8,192
/// sectors, and 1 MiB holds some 60,000 extents.
const PAGE_EXTENTS_MAX: usize = 30_000;

/// A page with more extents is stored without origins, which would not fit into a record.
const PAGE_ORIGINS_MAX: usize = 12_000;

/// With this many doubtful ranges, a write no longer splits one. It stays doubtful as a whole, so that the root stays small.
const DOUBTFUL_RANGES_MAX: usize = 1 << 16;

/// A range of a volume and its location.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MappedRange {
    /// First byte of the volume.
    pub start: u64,
    pub len: u64,
    /// The chunk and the logical offset in it, or `None` if the range reads as zeroes.
    pub at: Option<(u64, u64)>,
}

/// An invalid page or root; none of it is used.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
#[error("index page {page}: {why}")]
pub struct BadPage {
    page: u64,
    why: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Extent {
    /// Counted from the page's first byte.
    start: u32,
    len: u32,
    chunk: u64,
    offset: u32,
    /// Where the bytes were first written, if they have been moved since. An origin chunk of 0 means that they were
    /// never moved.
    origin_offset: u32,
    origin_chunk: u64,
}

impl Extent {
    /// An extent for freshly written bytes, which have not been moved.
    fn new(start: u32, len: u32, chunk: u64, offset: u32) -> Extent {
        Extent { start, len, chunk, offset, origin_offset: 0, origin_chunk: 0 }
    }

    fn end(&self) -> u32 {
        self.start + self.len
    }

    fn place(&self) -> (u64, u32) {
        (self.chunk, self.offset)
    }

    fn origin(&self) -> (u64, u32) {
        if self.origin_chunk == 0 { self.place() } else { (self.origin_chunk, self.origin_offset) }
    }

    /// The part of it inside `from..upto`.
    fn cut(&self, from: u32, upto: u32) -> Option<Extent> {
        let start = self.start.max(from);
        let end = self.end().min(upto);
        (start < end).then(|| {
            let skipped = start - self.start;
            let origin_offset = if self.origin_chunk == 0 { 0 } else { self.origin_offset + skipped };
            Extent { start, len: end - start, offset: self.offset + skipped, origin_offset, ..*self }
        })
    }
}

#[derive(Default)]
struct Page {
    /// The page's extents, or `None` if the page is not in memory and must be fetched from the journal.
    extents: Option<Vec<Extent>>,
    stored: Option<PageRow>,
    /// Accessed since [`Index::shrink`] last visited it.
    used: Cell<bool>,
}

#[derive(Default)]
pub struct Index {
    pages: BTreeMap<u64, Page>,
    dirty: BTreeSet<u64>,
    live: BTreeMap<u64, u64>,
    /// Bytes of encoded pages, by the chunk that stores them.
    page_bytes: BTreeMap<u64, u64>,
    /// The frozen versions of the index that are not stored yet, oldest first. A page that must be stored is in `left`
    /// of at most one of them: the last one before which it changed.
    frozen: VecDeque<Frozen>,
    /// Pages of the first frozen moment whose write is in flight. Their stored version is still the older one.
    storing: BTreeMap<u64, Option<IndexPage>>,
    /// Pin counts of the pages that changes in flight need in memory, loaded yet or not.
    pins: BTreeMap<u64, u32>,
    /// Number of extents in memory.
    extents_here: usize,
    /// The clock hand of [`Index::shrink`].
    hand: u64,
    doubtful: RangeSet,
    is_doubtful_changed: bool,
}

/// The state of the index at one frozen moment, kept until a checkpoint has stored it.
#[derive(Default)]
struct Frozen {
    moment: Moment,
    /// Pages to store that have not changed since.
    left: BTreeSet<u64>,
    /// Copies, as of that moment, of the pages to store that have changed since.
    early: BTreeMap<u64, Option<IndexPage>>,
    live: BTreeMap<u64, u64>,
    doubtful: RangeSet,
}

/// A point in a volume's history, just after a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Moment {
    pub sequence: u64,
    pub replay_start: ReplayStart,
}

/// For each kind of chunk, an order below which none holds a record after a moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplayStart {
    /// It also counts for chunks of moved data.
    pub copies: u64,
    /// For the chunks that take changes as stripes.
    pub stripes: u64,
}

impl Page {
    fn encoded(&self) -> Option<IndexPage> {
        encoded(self.extents.as_ref().expect("a page that was changed is here"))
    }
}

fn encoded(extents: &[Extent]) -> Option<IndexPage> {
    let was_moved = extents.iter().any(|extent| extent.origin_chunk > 0) && extents.len() <= PAGE_ORIGINS_MAX;
    let with_origin = if was_moved { extents } else { &[] };
    let page = IndexPage {
        starts: extents.iter().map(|extent| extent.start).collect(),
        lens: extents.iter().map(|extent| extent.len).collect(),
        chunks: extents.iter().map(|extent| extent.chunk).collect(),
        offsets: extents.iter().map(|extent| extent.offset).collect(),
        origin_chunks: with_origin.iter().map(|extent| extent.origin_chunk).collect(),
        origin_offsets: with_origin.iter().map(|extent| extent.origin_offset).collect(),
    };
    (!extents.is_empty()).then_some(page)
}

fn add(sums: &mut BTreeMap<u64, u64>, chunk: u64, bytes: u64) {
    *sums.entry(chunk).or_insert(0) += bytes;
}

fn take(sums: &mut BTreeMap<u64, u64>, chunk: u64, bytes: u64) {
    if let Some(sum) = sums.get_mut(&chunk) {
        assert!(*sum >= bytes, "more is taken from a chunk than was alive there");
        *sum -= bytes;
        if *sum == 0 {
            sums.remove(&chunk);
        }
    }
}

/// The pages that a range touches, with the part in each.
fn parts(start: u64, len: u64) -> impl Iterator<Item = (u64, u32, u32)> {
    let end = start + len;
    let pages = if len == 0 { 0..0 } else { start / PAGE_SPAN..(end - 1) / PAGE_SPAN + 1 };
    pages.map(move |page| {
        let base = page * PAGE_SPAN;
        (page, (start.max(base) - base) as u32, (end.min(base + PAGE_SPAN) - base) as u32)
    })
}

impl Index {
    /// Builds the index from a root that was read back from the journal. Its pages are not loaded yet.
    ///
    /// Fails if the root is invalid.
    pub fn from_root(root: &IndexRoot) -> Result<Index, BadPage> {
        let mut index = Index::default();
        for row in &root.pages {
            add(&mut index.page_bytes, row.chunk, row.len.into());
            let page = Page { stored: Some(*row), ..Page::default() };
            if index.pages.insert(row.page, page).is_some() {
                return Err(BadPage { page: row.page, why: "named twice" });
            }
        }
        index.live = root.live.iter().map(|row| (row.chunk, row.bytes)).collect();
        index.doubtful = root.doubtful.as_ref().map(Ranges::set).unwrap_or_default();
        Ok(index)
    }

    pub fn doubtful(&self) -> &RangeSet {
        &self.doubtful
    }

    pub fn doubt(&mut self, range: Range<u64>) {
        self.doubtful.insert(range);
        self.is_doubtful_changed = true;
    }

    /// Ends all doubt, and returns the ranges that it was about.
    pub fn take_doubtful(&mut self) -> RangeSet {
        self.is_doubtful_changed = true;
        std::mem::take(&mut self.doubtful)
    }

    fn end_doubt(&mut self, start: u64, len: u64) {
        if self.doubtful.is_empty() || !self.doubtful.overlaps(start..start + len) {
            return;
        }
        let splits = start > 0 && self.doubtful.covers(start - 1..start + len + 1);
        if !splits || self.doubtful.range_count() < DOUBTFUL_RANGES_MAX {
            self.doubtful.remove(start..start + len);
            self.is_doubtful_changed = true;
        }
    }

    /// Replaces a page that is lost by an empty one, whose range is doubtful. The bytes that it has named stay counted as live.
    pub fn lose_page(&mut self, from: &PageRow) {
        if let Some(page) =
            self.pages.get_mut(&from.page).filter(|page| page.extents.is_none() && page.stored.as_ref() == Some(from))
        {
            page.extents = Some(Vec::new());
            self.touch(from.page);
            self.doubt(from.page * PAGE_SPAN..(from.page + 1) * PAGE_SPAN);
        }
    }

    /// Remembers the index as it is now, to be stored.
    pub fn freeze(&mut self, moment: Moment) {
        let left = std::mem::take(&mut self.dirty);
        let doubtful = self.doubtful.clone();
        self.is_doubtful_changed = false;
        self.frozen.push_back(Frozen { moment, left, early: BTreeMap::new(), live: self.live.clone(), doubtful });
    }

    /// The first moment that is not stored yet: pages to store follow by [`Index::next_page`], then comes
    /// [`Index::root`].
    pub fn first_frozen(&self) -> Option<Moment> {
        self.frozen.front().map(|frozen| frozen.moment)
    }

    /// The last moment that is not stored yet.
    pub fn last_frozen(&self) -> Option<Moment> {
        self.frozen.back().map(|frozen| frozen.moment)
    }

    /// The next page to store; [`Index::stored`] or [`Index::put_back`] follows. An empty page has no bytes
    /// to store.
    pub fn next_page(&mut self) -> Option<(u64, Option<IndexPage>)> {
        let frozen = self.frozen.front_mut()?;
        let (number, page) = match frozen.early.pop_first() {
            Some(early) => early,
            None => {
                let number = frozen.left.pop_first()?;
                (number, self.pages.get(&number).and_then(Page::encoded))
            }
        };
        self.storing.insert(number, page.clone());
        Some((number, page))
    }

    /// Requeues the pages whose write failed or was cancelled.
    pub fn put_back(&mut self) {
        if let Some(frozen) = self.frozen.front_mut() {
            frozen.early.append(&mut self.storing);
        }
    }

    /// Whether a page has changes that are not stored yet.
    fn waits(&self, number: u64) -> bool {
        let is_of = |frozen: &Frozen| frozen.left.contains(&number) || frozen.early.contains_key(&number);
        self.dirty.contains(&number) || self.storing.contains_key(&number) || self.frozen.iter().any(is_of)
    }

    /// The root of the index as it was at the first moment, all of whose pages are stored, and how many
    /// bytes it maps.
    pub fn root(&self) -> (IndexRoot, u64) {
        let live = self.frozen.front().map_or(&self.live, |frozen| &frozen.live);
        let doubtful = self.frozen.front().map_or(&self.doubtful, |frozen| &frozen.doubtful);
        let root = IndexRoot {
            doubtful: (!doubtful.is_empty()).then(|| doubtful.into()),
            pages: self.pages.values().filter_map(|page| page.stored).collect(),
            live: live.iter().map(|(chunk, bytes)| LiveRow { chunk: *chunk, bytes: *bytes }).collect(),
        };
        (root, live.values().sum())
    }

    /// Discards the first frozen moment, once its pages and root are stored.
    pub fn thaw(&mut self) {
        self.frozen.pop_front();
    }

    /// Whether the index needs a chunk now, or did at a moment that is not stored yet.
    pub fn needs(&self, chunk: u64) -> bool {
        self.live_of(chunk) > 0 || self.frozen.iter().any(|frozen| frozen.live.contains_key(&chunk))
    }

    /// Whether all chunks that the first frozen moment needs satisfy `is_own`.
    pub fn all_in(&self, is_own: impl Fn(u64) -> bool) -> bool {
        let live = self.frozen.front().map_or(&self.live, |frozen| &frozen.live);
        self.page_bytes.keys().chain(live.keys()).all(|chunk| is_own(*chunk))
    }

    /// Bytes that the first frozen moment maps to chunks that do not satisfy `is_own`.
    pub fn mapped_outside(&self, is_own: impl Fn(u64) -> bool) -> u64 {
        let live = self.frozen.front().map_or(&self.live, |frozen| &frozen.live);
        live.iter().filter(|(chunk, _)| !is_own(**chunk)).map(|(_, bytes)| bytes).sum()
    }

    /// Protects the pages of a range from eviction until [`Index::unpin`].
    pub fn pin(&mut self, start: u64, len: u64) {
        for (number, ..) in parts(start, len) {
            *self.pins.entry(number).or_insert(0) += 1;
        }
    }

    /// Whether a page of the range, counting changes in flight, is close to having too many extents to be stored.
    pub fn is_fragmented(&self, start: u64, len: u64) -> bool {
        parts(start, len).any(|(number, ..)| {
            let extents = self.pages.get(&number).and_then(|page| page.extents.as_ref()).map_or(0, Vec::len);
            // Each change adds at most two extents.
            extents + 2 * self.pins.get(&number).map_or(0, |pins| *pins as usize) > PAGE_EXTENTS_MAX
        })
    }

    /// See [`Index::pin`].
    pub fn unpin(&mut self, start: u64, len: u64) {
        for (number, ..) in parts(start, len) {
            let Some(pins) = self.pins.get_mut(&number) else { continue };
            *pins -= 1;
            if *pins == 0 {
                self.pins.remove(&number);
            }
        }
    }

    /// Evicts clean pages by the CLOCK algorithm until at most `extents_max` extents are in memory or every page was
    /// visited twice.
    pub fn shrink(&mut self, extents_max: usize) {
        let mut looks = self.pages.len() * 2;
        while self.extents_here > extents_max && looks > 0 {
            looks -= 1;
            let next = self.pages.range(self.hand..).next().or_else(|| self.pages.iter().next());
            let Some(number) = next.map(|(number, _)| *number) else { return };
            self.hand = number + 1;
            let is_kept = self.waits(number);
            let Some(page) = self.pages.get_mut(&number) else { return };
            if is_kept || self.pins.contains_key(&number) || page.stored.is_none() || page.used.replace(false) {
                continue;
            }
            if let Some(extents) = page.extents.take() {
                self.extents_here -= extents.len();
            }
        }
    }

    pub fn page_numbers(&self) -> impl Iterator<Item = u64> {
        self.pages.keys().copied()
    }

    /// Where a page is stored; `None` if it has changed since.
    pub fn stored_at(&self, number: u64) -> Option<PageRow> {
        if self.waits(number) { None } else { self.pages.get(&number)?.stored }
    }

    /// The first offset at or after `start` whose page may map data.
    pub fn next_mapped(&self, start: u64) -> Option<u64> {
        let (number, _) = self.pages.range(start / PAGE_SPAN..).next()?;
        Some(start.max(number * PAGE_SPAN))
    }

    /// Length of the longest prefix of the range that touches at most `pages` non-empty pages.
    pub fn reach(&self, start: u64, len: u64, pages: usize) -> u64 {
        let next = self.pages.range(start / PAGE_SPAN..).nth(pages.max(1));
        next.map_or(len, |(number, _)| len.min(number * PAGE_SPAN - start))
    }

    /// Pages of the range that must be fetched and [`Index::install`]ed before the range is looked up or changed.
    pub fn absent(&self, start: u64, len: u64) -> Vec<PageRow> {
        let Some((first, ..)) = parts(start, len).next() else { return Vec::new() };
        let last = (start + len - 1) / PAGE_SPAN;
        let pages = self.pages.range(first..=last);
        pages.filter(|(_, page)| page.extents.is_none()).filter_map(|(_, page)| page.stored).collect()
    }

    /// Installs a page that was fetched from `from`, unless it was loaded or rewritten meanwhile.
    ///
    /// # Errors The page is invalid.
    pub fn install(&mut self, from: &PageRow, bytes: &IndexPage) -> Result<(), BadPage> {
        let bad = |why| BadPage { page: from.page, why };
        let count = bytes.starts.len();
        if bytes.lens.len() != count || bytes.chunks.len() != count || bytes.offsets.len() != count {
            return Err(bad("its lists are not equally long"));
        }
        let origins = bytes.origin_chunks.len();
        if origins != bytes.origin_offsets.len() || origins != 0 && origins != count {
            return Err(bad("its lists of origins are not as long as the others"));
        }
        let mut extents = Vec::with_capacity(count);
        let mut upto = 0u64;
        for at in 0..count {
            let start = bytes.starts[at];
            let len = bytes.lens[at];
            let offset = bytes.offsets[at];
            if u64::from(start) < upto || len == 0 || u64::from(start) + u64::from(len) > PAGE_SPAN {
                return Err(bad("its extents overlap or lie outside"));
            }
            let origin_chunk = bytes.origin_chunks.get(at).copied().unwrap_or(0);
            let origin_offset = bytes.origin_offsets.get(at).copied().unwrap_or(0);
            if offset.checked_add(len).is_none() || origin_offset.checked_add(len).is_none() {
                return Err(bad("an extent lies beyond any chunk"));
            }
            upto = u64::from(start) + u64::from(len);
            extents.push(Extent { origin_chunk, origin_offset, ..Extent::new(start, len, bytes.chunks[at], offset) });
        }
        if let Some(page) = self.pages.get_mut(&from.page)
            && page.extents.is_none()
            && page.stored.as_ref() == Some(from)
        {
            self.extents_here += extents.len();
            page.used.set(true);
            page.extents = Some(extents);
        }
        Ok(())
    }

    /// Maps the range to `offset` of `chunk`.
    pub fn set(&mut self, start: u64, len: u64, chunk: u64, offset: u64) {
        let mut offset = u32::try_from(offset).expect("a chunk has less than 4 GiB");
        self.end_doubt(start, len);
        for (number, from, upto) in parts(start, len) {
            let new = Extent::new(from, upto - from, chunk, offset);
            self.exchange(number, from, upto, &[new]);
            offset += upto - from;
        }
    }

    /// The range reads as zeroes now.
    pub fn clear(&mut self, start: u64, len: u64) {
        self.end_doubt(start, len);
        let Some((first, ..)) = parts(start, len).next() else { return };
        let last = (start + len - 1) / PAGE_SPAN;
        let there: Vec<u64> = self.pages.range(first..=last).map(|(number, _)| *number).collect();
        for number in there {
            let base = number * PAGE_SPAN;
            let from = start.max(base) - base;
            let upto = (start + len).min(base + PAGE_SPAN) - base;
            self.exchange(number, from as u32, upto as u32, &[]);
        }
    }

    /// Remaps the parts of the range that are still in chunk `from` to the copy that starts at `offset` of `chunk`.
    /// Returns the number of bytes remapped.
    pub fn set_moved(&mut self, from: u64, start: u64, len: u64, chunk: u64, offset: u64) -> u64 {
        let mut moved = 0;
        for (number, first, upto) in parts(start, len) {
            let Some(page) = self.pages.get(&number) else { continue };
            let extents = page.extents.as_ref().expect("a page is fetched before it is changed");
            let behind = extents.partition_point(|extent| extent.end() <= first);
            let there = extents[behind..].iter().map_while(|extent| extent.cut(first, upto));
            let still: Vec<Extent> = there.filter(|extent| extent.chunk == from).collect();
            for extent in still {
                let at = offset + (number * PAGE_SPAN + u64::from(extent.start) - start);
                let at = u32::try_from(at).expect("a chunk has less than 4 GiB");
                let (origin_chunk, origin_offset) = extent.origin();
                let new = Extent { chunk, offset: at, origin_chunk, origin_offset, ..extent };
                self.exchange(number, extent.start, extent.end(), &[new]);
                moved += u64::from(extent.len);
            }
        }
        moved
    }

    /// The locations of the range, in order and without gaps. Neighbours that are contiguous in a chunk are merged.
    pub fn lookup(&self, start: u64, len: u64) -> Vec<MappedRange> {
        self.pieces(start, len, Extent::place)
    }

    /// Like [`Index::lookup`], but returns where the bytes were first written; they may have moved since.
    pub fn origins(&self, start: u64, len: u64) -> Vec<MappedRange> {
        self.pieces(start, len, Extent::origin)
    }

    fn pieces(&self, start: u64, len: u64, place_of: impl Fn(&Extent) -> (u64, u32)) -> Vec<MappedRange> {
        let mut pieces: Vec<MappedRange> = Vec::new();
        let mut push = |piece: MappedRange| {
            if let Some(last) = pieces.last_mut() {
                let goes_on = match (last.at, piece.at) {
                    (None, None) => true,
                    (Some((chunk, offset)), Some(next)) => (chunk, offset + last.len) == next,
                    _ => false,
                };
                if goes_on {
                    last.len += piece.len;
                    return;
                }
            }
            pieces.push(piece);
        };
        for (number, from, upto) in parts(start, len) {
            let base = number * PAGE_SPAN;
            let mut at = from;
            if let Some(page) = self.pages.get(&number) {
                let extents = page.extents.as_ref().expect("a page is fetched before it is asked");
                page.used.set(true);
                let first = extents.partition_point(|extent| extent.end() <= from);
                for extent in extents[first..].iter().map_while(|extent| extent.cut(from, upto)) {
                    if extent.start > at {
                        push(MappedRange { start: base + u64::from(at), len: u64::from(extent.start - at), at: None });
                    }
                    let (chunk, offset) = place_of(&extent);
                    let place = Some((chunk, offset.into()));
                    push(MappedRange { start: base + u64::from(extent.start), len: extent.len.into(), at: place });
                    at = extent.end();
                }
            }
            if at < upto {
                push(MappedRange { start: base + u64::from(at), len: u64::from(upto - at), at: None });
            }
        }
        pieces
    }

    /// Replaces what a page maps in `from..upto` by `new`, which is either empty or one extent that fills the range.
    fn exchange(&mut self, number: u64, from: u32, upto: u32, new: &[Extent]) {
        let page = self.pages.entry(number).or_insert_with(|| Page { extents: Some(Vec::new()), ..Page::default() });
        let extents = page.extents.as_mut().expect("a page is fetched before it is changed");
        let first = extents.partition_point(|extent| extent.end() <= from);
        let last = first + extents[first..].partition_point(|extent| extent.start < upto);
        let old: Vec<Extent> = extents[first..last].to_vec();
        if old.is_empty() && new.is_empty() {
            return;
        }
        if let Some(frozen) = self.frozen.iter_mut().rev().find(|frozen| frozen.left.contains(&number)) {
            frozen.left.remove(&number);
            frozen.early.insert(number, encoded(extents));
        }
        let before = extents.len();
        let left = old.first().and_then(|extent| extent.cut(0, from));
        let right = old.last().and_then(|extent| extent.cut(upto, u32::MAX));
        let gone = old.iter().filter_map(|extent| extent.cut(from, upto));
        for extent in gone {
            take(&mut self.live, extent.chunk, extent.len.into());
        }
        for extent in new {
            add(&mut self.live, extent.chunk, extent.len.into());
        }
        extents.splice(first..last, left.into_iter().chain(new.iter().copied()).chain(right));
        self.extents_here = self.extents_here + extents.len() - before;
        self.dirty.insert(number);
    }

    /// Bytes that the index maps.
    pub fn used(&self) -> u64 {
        self.live.values().sum()
    }

    /// Bytes of volume data mapped to a chunk.
    pub fn mapped_in(&self, chunk: u64) -> u64 {
        self.live.get(&chunk).copied().unwrap_or(0)
    }

    /// Bytes of a chunk that are alive: extents of the volume and pages of this index.
    pub fn live_of(&self, chunk: u64) -> u64 {
        self.mapped_in(chunk) + self.page_bytes.get(&chunk).copied().unwrap_or(0)
    }

    pub fn is_stored(&self) -> bool {
        self.dirty.is_empty() && self.frozen.is_empty() && !self.is_doubtful_changed
    }

    /// Records where a page was stored; `None` if it was empty.
    pub fn stored(&mut self, number: u64, row: Option<PageRow>) {
        self.storing.remove(&number);
        let waits = self.waits(number);
        let Some(page) = self.pages.get_mut(&number) else { return };
        if let Some(old) = std::mem::replace(&mut page.stored, row) {
            take(&mut self.page_bytes, old.chunk, old.len.into());
        }
        if let Some(new) = row {
            add(&mut self.page_bytes, new.chunk, new.len.into());
        } else if page.extents.as_ref().is_some_and(Vec::is_empty) && !waits {
            self.pages.remove(&number);
        }
    }

    /// The pages stored in a chunk. They must be loaded and rewritten before the chunk can be dropped.
    pub fn pages_in(&self, chunk: u64) -> Vec<PageRow> {
        if !self.page_bytes.contains_key(&chunk) {
            return Vec::new();
        }
        self.pages.values().filter_map(|page| page.stored).filter(|row| row.chunk == chunk).collect()
    }

    /// Marks a page to be rewritten.
    pub fn touch(&mut self, number: u64) {
        // A page that a frozen moment has yet to store is rewritten anyway, and must not belong to a later moment too.
        let waits = self.frozen.iter().any(|frozen| frozen.left.contains(&number));
        if !waits && self.pages.get(&number).is_some_and(|page| page.extents.is_some()) {
            self.dirty.insert(number);
        }
    }
}

#[cfg(test)]
mod tests;
