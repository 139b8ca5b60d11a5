//! Writes back only what a program has stored to a mapping, so that the rest of a page keeps what other clients wrote there.
//!
//! Each run of changed bytes becomes a piece of the file, and ordinary data equals the old bytes here and there. So short gaps
//! are left out only within an allowance. Beyond it they are written too, with the file's latest content.

use std::cell::{Cell, RefCell, RefMut};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::file::dirty::Position;
use client::file::handle::Handle;
use client::file::mount::Mount;
use client::trees::Result;
use platform::clock::{Clock, Instant};

use super::page_twins::{PageTwins, Stores};
use super::page_watch::PageWatch;

/// A gap of this length is always left out.
const GAP_LEN_MIN: usize = 512;
/// So are all gaps in a request with this many runs.
const FREE_RUNS: usize = 4;
/// Short gaps in a larger request are not worth the allowance.
const EXACT_LEN_MAX: usize = 64 << 10;
/// The allowance grows by one run in this time, up to this many.
const RUN_PERIOD: Duration = Duration::from_millis(4);
const ALLOWED_RUNS_MAX: u32 = 8192;
/// When the kernel drops dirty pages, it writes them back one by one. One read serves this many bytes of them, for this long.
const PREVIEW_LEN: usize = 256 << 10;
const PREVIEW_LIFETIME: Duration = Duration::from_millis(100);

/// The content of a file behind the pages that were written back last. It only tells whether a merge is needed.
struct Preview {
    inode: u64,
    offset: u64,
    bytes: Bytes,
    until: Instant,
}

pub(super) struct MappedWrites {
    clock: Clock,
    mount: Rc<Mount>,
    watch: Rc<PageWatch>,
    preview: Cell<Option<Preview>>,
    twins: RefCell<PageTwins>,
    write_verifier: Cell<u64>,
    allowance_full_at: Cell<Instant>,
}

impl MappedWrites {
    pub fn new(clock: Clock, mount: Rc<Mount>, watch: Rc<PageWatch>) -> MappedWrites {
        let write_verifier = Cell::new(mount.write_verifier());
        MappedWrites {
            clock,
            mount,
            watch,
            preview: Cell::default(),
            twins: RefCell::new(PageTwins::new()),
            write_verifier,
            allowance_full_at: Cell::default(),
        }
    }

    /// The twins. After writes were lost there are none, since the files may lack their bytes.
    pub fn twins(&self) -> RefMut<'_, PageTwins> {
        if self.write_verifier.replace(self.mount.write_verifier()) != self.mount.write_verifier() {
            self.twins.replace(PageTwins::new());
        }
        self.twins.borrow_mut()
    }

    /// Takes pages that the kernel writes back.
    pub async fn write_back(&self, handle: &Handle, offset: u64, data: Bytes) -> Result<()> {
        let inode = handle.inode();
        let stores = self.twins().find_stores(inode, offset, &data);
        let version = stores.version.min(self.mount.foreign_version(inode));
        self.twins().record(inode, offset, data.clone(), data.len(), version);
        self.write_stores(handle, offset, data, stores).await.inspect_err(|_| self.twins().forget_file(inode))
    }

    async fn write_stores(&self, handle: &Handle, offset: u64, data: Bytes, stores: Stores) -> Result<()> {
        let joined = join(&stores.runs, if handle.buffers_writes() { GAP_LEN_MIN } else { usize::MAX });
        let previewed = self.take_preview(handle.inode(), offset, data.len());
        if stores.runs.len() <= joined.len().max(FREE_RUNS) {
            return write_runs(handle, offset, &data, stores.runs).await;
        }
        self.watch.wait_for_expected_change(handle.inode()).await;
        let is_worth_it = data.len() <= EXACT_LEN_MAX && !are_gaps_accidental(&stores.runs, &joined);
        if is_worth_it && handle.buffers_writes() && self.allows(stores.runs.len()) {
            return write_runs(handle, offset, &data, stores.runs).await;
        }
        let merged = match previewed {
            _ if self.watch.is_undisturbed(handle.inode()) => data.clone(),
            Some(content) if merge(&content, &data, &stores) == data => data.clone(),
            _ => self.merge_with_latest(handle, offset, &data, &stores).await?,
        };
        write_runs(handle, offset, &merged, joined).await?;
        // The longer another client's bytes stay buffered, the likelier they are to undo its next write.
        if merged == data { Ok(()) } else { self.mount.attributes(handle.inode()).await.map(drop) }
    }

    async fn merge_with_latest(&self, handle: &Handle, offset: u64, data: &Bytes, stores: &Stores) -> Result<Bytes> {
        let inode = handle.inode();
        self.mount.committed_attributes(inode).await?;
        if self.mount.foreign_version(inode) <= stores.version {
            return Ok(data.clone());
        }
        let mut content = handle.read(offset, data.len().max(PREVIEW_LEN)).await?;
        let bytes = content.split_off(content.len().min(data.len()));
        let until = self.clock.now() + PREVIEW_LIFETIME;
        self.preview.set(Some(Preview { inode, offset: offset + data.len() as u64, bytes, until }));
        Ok(merge(&content, data, stores))
    }

    /// The previewed content of pages, if they continue a write-back that is not committed yet.
    fn take_preview(&self, inode: u64, offset: u64, len: usize) -> Option<Bytes> {
        let mut preview =
            self.preview.take().filter(|preview| self.clock.now() < preview.until && !self.mount.is_settled())?;
        let continues = preview.inode == inode && preview.offset == offset && preview.bytes.len() >= len;
        let content = continues.then(|| preview.bytes.split_to(len))?;
        self.preview.set(Some(Preview { offset: offset + len as u64, ..preview }));
        Some(content)
    }

    fn allows(&self, run_count: usize) -> bool {
        let now = self.clock.now();
        let full_at = self.allowance_full_at.get().max(now) + RUN_PERIOD * run_count as u32;
        let is_allowed = full_at <= now + RUN_PERIOD * ALLOWED_RUNS_MAX;
        if is_allowed {
            self.allowance_full_at.set(full_at);
        }
        is_allowed
    }
}

/// The file's content with the stores in `data` on top.
fn merge(content: &[u8], data: &[u8], stores: &Stores) -> Bytes {
    let mut merged = content.to_vec();
    merged.resize(data.len(), 0);
    stores.runs.iter().for_each(|run| merged[run.clone()].copy_from_slice(&data[run.clone()]));
    merged.into()
}

/// Whether the short gaps are as short and rare as the bytes in which unrelated data agree.
fn are_gaps_accidental(runs: &[Range<usize>], joined: &[Range<usize>]) -> bool {
    let len = |runs: &[Range<usize>]| runs.iter().map(Range::len).sum::<usize>();
    let gaps_len = len(joined) - len(runs);
    gaps_len < 2 * (runs.len() - joined.len()) && gaps_len < len(joined) / 32
}

/// Joins the runs that are less than `gap_len` apart.
fn join(runs: &[Range<usize>], gap_len: usize) -> Vec<Range<usize>> {
    runs.chunk_by(|run, next| next.start - run.end < gap_len)
        .map(|near| near[0].start..near[near.len() - 1].end)
        .collect()
}

async fn write_runs(handle: &Handle, offset: u64, data: &Bytes, runs: Vec<Range<usize>>) -> Result<()> {
    for run in runs {
        let position = Position::At(offset + run.start as u64);
        // A slice would keep the whole request in memory, while only its own length counts as buffered.
        let bytes = if run.len() == data.len() { data.clone() } else { Bytes::copy_from_slice(&data[run]) };
        handle.write(position, bytes).await?;
    }
    Ok(())
}
