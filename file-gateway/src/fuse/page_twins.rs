//! Twins: copies of what the kernel's pages held before any store to a mapping, by which the stores can be found.
//!
//! A byte without a twin counts as changed, so forgetting a twin never loses a store. Keeping a wrong one could, so the caller
//! records or forgets every range whose pages change in another way.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use lru::LruCache;

/// The most memory for all files, and for one.
const BYTES_MAX: usize = 64 << 20;
pub(super) const FILE_BYTES_MAX: usize = 32 << 20;
/// What a twin and a file cost besides their bytes.
const TWIN_OVERHEAD: usize = 256;
const FILE_OVERHEAD: usize = 1024;
/// Twins of zeros share this, so that a new file of many gigabytes has all of its twins.
static ZEROS: [u8; 1 << 16] = [0; 1 << 16];

#[derive(Clone)]
struct Twin {
    bytes: Bytes,
    /// The number of the charge that pays for it.
    charge: u64,
    /// The bytes include other clients' changes up to this version of the file.
    version: u64,
}

/// The memory of one recorded range. It is freed only as a whole, since the parts of a twin share one buffer.
struct Charge {
    number: u64,
    range: Range<u64>,
    cost: usize,
}

#[derive(Default)]
struct FileTwins {
    /// By offset. They do not overlap.
    twins: BTreeMap<u64, Twin>,
    charges: VecDeque<Charge>,
    cost: usize,
}

impl FileTwins {
    fn cut_out(&mut self, range: Range<u64>) {
        for offset in [range.start, range.end] {
            if let Some((start, twin)) = self.twins.range_mut(..offset).next_back()
                && start + twin.bytes.len() as u64 > offset
            {
                let tail = Twin { bytes: twin.bytes.split_off((offset - start) as usize), ..*twin };
                self.twins.insert(offset, tail);
            }
        }
        self.twins.extract_if(range, |_, _| true).for_each(drop);
    }

    fn add(&mut self, charge: Charge) {
        self.cost += charge.cost;
        self.charges.push_back(charge);
        while self.cost > FILE_BYTES_MAX
            && let Some(oldest) = self.charges.pop_front()
        {
            self.twins.extract_if(oldest.range, |_, twin| twin.charge == oldest.number).for_each(drop);
            self.cost -= oldest.cost;
        }
    }
}

/// What the stores to some pages have changed.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Stores {
    /// Ranges of the compared bytes, in order and apart from each other.
    pub runs: Vec<Range<usize>>,
    /// The other bytes include other clients' changes up to this version of the file.
    pub version: u64,
}

impl Stores {
    fn add(&mut self, run: Range<usize>) {
        match self.runs.last_mut() {
            _ if run.is_empty() => {}
            Some(last) if last.end == run.start => last.end = run.end,
            _ => self.runs.push(run),
        }
    }

    fn add_differences(&mut self, start: usize, old: &[u8], new: &[u8]) {
        let len_while = |from: usize, are_equal: bool| prefix_len(&old[from..], &new[from..], are_equal);
        let mut at = len_while(0, true);
        while at < new.len() {
            let end = at + len_while(at, false);
            self.add(start + at..start + end);
            at = end + len_while(end, true);
        }
    }
}

/// How many bytes at the start are all equal, or all different.
fn prefix_len(old: &[u8], new: &[u8], are_equal: bool) -> usize {
    const BLOCK: usize = 16;
    let fits = |(old, new): &(&u8, &u8)| (old == new) == are_equal;
    // A block is compared without an early exit, so that the compiler can use vector instructions.
    let blocks = old.as_chunks::<BLOCK>().0.iter().zip(new.as_chunks::<BLOCK>().0);
    let len =
        BLOCK * blocks.take_while(|(old, new)| old.iter().zip(*new).fold(true, |all, pair| all & fits(&pair))).count();
    len + old[len..].iter().zip(&new[len..]).take_while(fits).count()
}

pub(super) struct PageTwins {
    files: LruCache<u64, FileTwins>,
    cost: usize,
    last_charge: u64,
}

impl PageTwins {
    pub fn new() -> PageTwins {
        PageTwins { files: LruCache::unbounded(), cost: 0, last_charge: 0 }
    }

    pub fn has_file(&self, inode: u64) -> bool {
        self.files.contains(&inode)
    }

    /// Notes that the kernel's pages hold `data` at `offset`, followed by zeros up to `len`.
    pub fn record(&mut self, inode: u64, offset: u64, data: Bytes, len: usize, version: u64) {
        let is_zeros = data.chunks(ZEROS.len()).all(|part| *part == ZEROS[..part.len()]);
        let kept_len = if is_zeros { 0 } else { data.len() };
        let mut parts = Vec::from_iter((!is_zeros).then_some(data));
        let zeros = |start: usize| Bytes::from_static(&ZEROS[..ZEROS.len().min(len - start)]);
        parts.extend((kept_len..len).step_by(ZEROS.len()).map(zeros));
        let cost = kept_len + parts.len() * TWIN_OVERHEAD;
        self.replace(inode, offset..offset + len as u64, parts, cost, version);
    }

    pub fn forget(&mut self, inode: u64, range: Range<u64>) {
        if self.has_file(inode) {
            self.replace(inode, range, Vec::new(), 0, 0);
        }
    }

    pub fn forget_file(&mut self, inode: u64) {
        if let Some(file) = self.files.pop(&inode) {
            self.cost -= FILE_OVERHEAD + file.cost;
        }
    }

    /// Makes the twins of a file that cannot be mapped at present the first to go.
    pub fn demote(&mut self, inode: u64) {
        self.files.demote(&inode);
    }

    /// Compares pages that the kernel writes back with their twins.
    pub fn find_stores(&self, inode: u64, offset: u64, data: &[u8]) -> Stores {
        let mut stores = Stores { runs: Vec::new(), version: u64::MAX };
        let mut compared = 0;
        if let Some(FileTwins { twins, .. }) = self.files.peek(&inode) {
            let before = twins.range(..offset).next_back();
            for (start, twin) in before.into_iter().chain(twins.range(offset..offset + data.len() as u64)) {
                let old = twin.bytes.get(offset.saturating_sub(*start) as usize..).unwrap_or_default();
                let from = start.saturating_sub(offset) as usize;
                stores.add(compared..from);
                compared = data.len().min(from + old.len());
                stores.add_differences(from, old, &data[from..compared]);
                stores.version = if old.is_empty() { stores.version } else { stores.version.min(twin.version) };
            }
        }
        stores.add(compared..data.len());
        stores
    }

    fn replace(&mut self, inode: u64, range: Range<u64>, parts: Vec<Bytes>, cost: usize, version: u64) {
        self.last_charge += 1;
        self.cost += if self.has_file(inode) { 0 } else { FILE_OVERHEAD };
        let file = self.files.get_or_insert_mut(inode, FileTwins::default);
        file.cut_out(range.clone());
        let mut offset = range.start;
        for bytes in parts {
            let start = offset;
            offset += bytes.len() as u64;
            file.twins.insert(start, Twin { bytes, charge: self.last_charge, version });
        }
        self.cost -= file.cost;
        file.add(Charge { number: self.last_charge, range: range.start..offset, cost: cost + TWIN_OVERHEAD });
        self.cost += file.cost;
        while self.cost > BYTES_MAX
            && let Some((&oldest, _)) = self.files.peek_lru()
        {
            self.forget_file(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, PageTwins, Stores};

    #[test]
    fn bytes_that_differ_or_have_no_twin_are_stores() {
        let mut twins = PageTwins::new();
        twins.record(7, 100, "abcdef".into(), 8, 3);
        twins.record(7, 102, "C".into(), 1, 4);
        twins.forget(7, 104..105);
        assert_eq!(twins.find_stores(7, 101, b"bcdef\0x\0"), Stores { runs: vec![1..2, 3..4, 6..8], version: 3 });
        assert_eq!(twins.find_stores(7, 102, b"C"), Stores { runs: vec![], version: 4 });
    }

    #[test]
    fn memory_is_bounded_and_one_large_file_leaves_room_for_others() {
        let mut twins = PageTwins::new();
        let block = bytes::Bytes::from(vec![1; 1 << 20]);
        twins.record(7, 0, "small".into(), 5, 0);
        (0..100).for_each(|index| twins.record(8, index << 20, block.clone(), block.len(), 0));
        assert!(twins.find_stores(7, 0, b"small").runs.is_empty());
        (10..110).for_each(|inode| twins.record(inode, 0, block.clone(), block.len(), 0));
        let held = twins.files.iter().flat_map(|(_, file)| file.twins.values()).map(|twin| twin.bytes.len());
        assert!(held.sum::<usize>() <= BYTES_MAX);
    }
}
