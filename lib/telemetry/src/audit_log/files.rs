//! The files in the audit log's directory.
//!
//! | name | content |
//! |---|---|
//! | `audit-<20 digits>.jsonl` | records, from the one with that number on |
//! | `head` | the number of the oldest record that is kept, a space, and the anchor of the newest |
//!
//! The chain shows changes in the middle of the log; the head shows that one of its ends was cut off.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::chain::Anchor;

/// The name of the head's file.
pub const HEAD: &str = "head";
/// The head is padded to this length and overwritten in place, within one sector.
const HEAD_LEN: usize = 127;
/// More than the longest record: 1,000 object keys, all of escaped characters.
pub const LINE_LEN_MAX: u64 = 16 << 20;

/// The two ends of the log. It is never ahead of the durable records.
#[derive(Clone, Copy)]
pub struct LogHead {
    /// The oldest record that is kept.
    pub first: u64,
    /// The newest.
    pub last: Anchor,
}

impl LogHead {
    /// Reads the head of a directory; `None` if it is absent or damaged.
    pub fn read(dir: &Path) -> io::Result<Option<LogHead>> {
        let line = match File::open(dir.join(HEAD)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            file => lines(file?).next().transpose()?,
        };
        Ok(line.and_then(|line| {
            let (first, last) = str::from_utf8(&line).ok()?.trim_start_matches('\u{feff}').split_once(' ')?;
            Some(LogHead { first: first.parse().ok()?, last: last.parse().ok()? })
        }))
    }

    /// Writes the head without flushing it.
    pub fn write(self, file: &File) -> io::Result<()> {
        let text = format!("{} {}", self.first, self.last);
        file.write_all_at(format!("{text:HEAD_LEN$}\n").as_bytes(), 0)
    }
}

/// The path of the file that begins with record `first`.
pub fn segment_path(dir: &Path, first: u64) -> PathBuf {
    dir.join(format!("audit-{first:020}.jsonl"))
}

/// The number of the first record of each file, ascending.
pub fn segments(dir: &Path) -> io::Result<Vec<u64>> {
    let number = |name: &str| name.strip_prefix("audit-")?.strip_suffix(".jsonl")?.parse::<u64>().ok();
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        found.extend(
            entry.file_name().to_str().and_then(number).filter(|first| segment_path(dir, *first) == entry.path()),
        );
    }
    found.sort_unstable();
    Ok(found)
}

/// The lines of a file, each with its line break. An overlong line comes in pieces.
pub fn lines(file: File) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    let mut reader = BufReader::with_capacity(64 << 10, file);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let len = reader.by_ref().take(LINE_LEN_MAX).read_until(b'\n', &mut line);
        len.map(|len| (len > 0).then_some(line)).transpose()
    })
}
