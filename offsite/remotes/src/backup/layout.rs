//! Where the parts of a dataset lie in its backup. Pure; docs/internals/formats.md has the layout.

use std::ops::Range;

use proto::remote::archive::{ByteRange, NodeRows};
use proto::site::rows::DatasetKind;
use proto::tree::rows::Attributes;
use restic::id::Id;
use restic::tree::Node;

use crate::error::{RemoteError, Result};

/// Beside the directory of its kind, a bucket's backup has its old versions here.
pub(super) const VERSIONS: &str = "versions";
/// The directory of a tree's backup that holds the directories that were removed and are still being emptied.
pub(super) const REMOVED: &str = "removed";
/// A volume is cut into blobs of this length, and into files of so many blobs.
pub(super) const BLOCK_LEN: u64 = 1 << 20;
pub(super) const FILE_BLOCKS: u64 = 16 << 10;

/// Marks an encoded node name. A name that is stored unchanged never contains it.
const MARK: &str = "%%";
const BESIDE_DIRECTORY: &str = "%%file";
const NAME_LEN_MAX: usize = 255;
/// A shorter hole is read as zeroes with the data around it.
const HOLE_LEN_MIN: u64 = 1 << 20;
/// A file with more in holes has only its data in its content, or the list of its blobs would be too long.
const HOLES_LEN_MAX: u64 = 256 << 30;

pub(super) const KINDS: [DatasetKind; 4] =
    [DatasetKind::Accounts, DatasetKind::Bucket, DatasetKind::Tree, DatasetKind::Volume];

/// A dataset's name, or the text between two slashes of a key, as the name of a node. No two texts give the same.
pub(super) fn node_name(text: &str) -> Vec<u8> {
    let is_plain = !["", ".", ".."].contains(&text) && !text.contains(['/', '\0']) && !text.contains(MARK);
    let escaped = || text.replace('%', "%25").replace('/', "%2F").replace('\0', "%00") + MARK;
    shortened(if is_plain { text.to_owned() } else { escaped() }, NAME_LEN_MAX).into()
}

/// The name of an object that has the key of a directory, as `a` has beside `a/b`.
pub(super) fn beside_directory(name: &[u8]) -> Vec<u8> {
    (shortened(String::from_utf8_lossy(name).into_owned(), NAME_LEN_MAX - BESIDE_DIRECTORY.len()) + BESIDE_DIRECTORY)
        .into()
}

fn shortened(name: String, len_max: usize) -> String {
    if name.len() <= len_max {
        name
    } else {
        format!("{}{MARK}{}", &name[..name.floor_char_boundary(160)], Id::of(name.as_bytes()))
    }
}

pub(super) fn rows_of(node: &Node) -> Result<NodeRows> {
    proto::decode(&node.bixi).map_err(|_| malformed())
}

pub(super) fn malformed() -> RemoteError {
    RemoteError::Invalid("the backup is malformed".into())
}

/// Where a file has data.
pub(super) struct FileLayout {
    pub size: u64,
    /// In order, and apart.
    pub data: Vec<Range<u64>>,
}

impl FileLayout {
    /// Builds the layout from a file's attributes. `listed` has its data ranges, and is used only if the file has
    /// holes.
    pub fn new(attributes: &Attributes, listed: &[ByteRange]) -> FileLayout {
        let size = attributes.size;
        let mut data = Vec::<Range<u64>>::new();
        let whole = [ByteRange { start: 0, end: size }];
        for range in if attributes.stored_bytes == size { &whole } else { listed } {
            let start = range.start.max(data.last().map_or(0, |last| last.end));
            let end = range.end.min(size);
            match data.last_mut() {
                _ if start >= end => {}
                Some(last) if last.end == start => last.end = end,
                _ => data.push(start..end),
            }
        }
        FileLayout { size, data }
    }

    /// The data ranges to store for [`FileLayout::new`]; empty if the file has no holes.
    pub fn listed(&self) -> Vec<ByteRange> {
        let has_holes = self.data_len(0..self.size) != self.size;
        self.data.iter().filter(|_| has_holes).map(|range| ByteRange { start: range.start, end: range.end }).collect()
    }

    /// The parts of a range that have data.
    pub fn data_in(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let from = self.data.partition_point(|data| data.end <= range.start);
        self.data[from..]
            .iter()
            .take_while(move |data| data.start < range.end)
            .map(move |data| data.start.max(range.start)..data.end.min(range.end))
    }

    pub fn data_len(&self, range: Range<u64>) -> u64 {
        self.data_in(range).map(|data| data.end - data.start).sum()
    }

    /// Like `data_in`, but ranges that only a short hole separates are joined.
    pub fn runs_in(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut runs: Vec<Range<u64>> = Vec::new();
        for data in self.data_in(range) {
            match runs.last_mut() {
                Some(last) if data.start - last.end < HOLE_LEN_MIN => last.end = data.end,
                _ => runs.push(data),
            }
        }
        runs
    }

    /// Whether its content lacks the long holes.
    pub fn is_compact(&self) -> bool {
        self.size - self.data_len(0..self.size) > HOLES_LEN_MAX
    }

    /// The ranges of the file that its content has, in order. No blob lies in two of them.
    pub fn content(&self) -> Vec<Range<u64>> {
        if self.is_compact() {
            self.runs_in(0..self.size)
        } else {
            Vec::from_iter((self.size > 0).then_some(0..self.size))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Attributes, ByteRange, FileLayout, beside_directory, node_name};

    #[test]
    fn keys_that_are_paths_keep_their_names_and_no_two_keys_share_one() {
        for plain in ["a.jpg", "50% off", "...", "照片", &"x".repeat(255)] {
            assert_eq!(node_name(plain), plain.as_bytes());
        }
        let long = "长".repeat(100);
        let longer = "长".repeat(101);
        let texts = [
            "",
            ".",
            "..",
            "%%",
            ".%%",
            "a",
            "a%%file",
            "a%",
            "a\0",
            "a%00",
            "a%00%%",
            "a/b",
            &long,
            &longer,
            &"x".repeat(255),
        ];
        let names: BTreeSet<Vec<u8>> =
            texts.map(node_name).into_iter().flat_map(|name| [beside_directory(&name), name]).collect();
        assert_eq!(names.len(), 2 * texts.len());
        assert!(
            names.iter().all(|name| (1..=255).contains(&name.len()) && !name.contains(&0) && !name.contains(&b'/'))
        );
    }

    #[test]
    fn only_a_file_with_huge_holes_leaves_them_out_of_its_content() {
        let listed = [(0, 10), (10, 20), (100, 200), (5 << 20, 6 << 20)].map(|(start, end)| ByteRange { start, end });
        let layout =
            |size: u64| FileLayout::new(&Attributes { size, stored_bytes: 1, ..Attributes::default() }, &listed);
        assert_eq!(layout(1 << 30).data, [0..20, 100..200, 5 << 20..6 << 20]);
        assert_eq!(layout(1 << 30).content().first(), Some(&(0..1 << 30)));
        assert_eq!(layout(1 << 50).content(), [0..200, 5 << 20..6 << 20]);
        assert_eq!(layout(1 << 30).data_len(15..150), 55);
    }
}
