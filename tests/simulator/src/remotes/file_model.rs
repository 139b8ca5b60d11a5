//! What the files of a tree, and of its snapshots and clones, must hold. There is one writer, and each of its steps may be repeated.

use std::ops::Range;

use bytes::Bytes;

use crate::content::content;
use crate::draw::Draw;

pub const FILES: usize = 4;
const COPIES_MAX: usize = 3;

/// A missing file counts as an empty one.
pub type FileContents = [Bytes; FILES];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrozenCopy {
    Snapshot(u64),
    Clone(u64),
}

#[derive(Clone, Debug)]
pub enum FileStep {
    Write { file: usize, range: Range<usize>, value: u64 },
    Punch { file: usize, range: Range<usize> },
    Truncate { file: usize, size: usize },
    Copy { from: usize, range: Range<usize>, file: usize, offset: usize },
    Delete { file: usize },
    Freeze(FrozenCopy),
    Discard(FrozenCopy),
}

pub struct FileModel {
    /// The largest offset and length that a step has.
    scale: u64,
    step_count: u64,
    /// The step that has begun and is not acknowledged. The contents below include it.
    pub open_step: Option<FileStep>,
    pub live: FileContents,
    pub copies: Vec<(FrozenCopy, FileContents)>,
}

impl FileModel {
    /// In some seeds a blob has several blocks, and the cache is too small for all.
    pub fn draw(draw: &Draw) -> FileModel {
        let scale = if draw.chance(0.1) { 1_500_000 } else { 80_000 };
        FileModel { scale, step_count: 0, open_step: None, live: FileContents::default(), copies: Vec::new() }
    }

    pub fn draw_step(&self, draw: &Draw) -> FileStep {
        let file = draw.below(FILES as u64) as usize;
        let [start, len, offset] = [(); 3].map(|()| draw.below(self.scale) as usize);
        let range = start..start + len + 1;
        let from = (file + 1) % FILES;
        match draw.below(20) {
            0 | 1 => FileStep::Punch { file, range },
            2 | 3 => FileStep::Truncate { file, size: range.end },
            4..=6 if start < self.live[from].len() => {
                FileStep::Copy { from, range: start..range.end.min(self.live[from].len()), file, offset }
            }
            7 => FileStep::Delete { file },
            8 | 9 if self.copies.len() == COPIES_MAX => FileStep::Discard(draw.pick(&self.copies).0),
            8 => FileStep::Freeze(FrozenCopy::Snapshot(self.step_count)),
            9 => FileStep::Freeze(FrozenCopy::Clone(self.step_count)),
            _ => FileStep::Write { file, range, value: self.step_count },
        }
    }

    pub fn begin(&mut self, step: FileStep) {
        self.step_count += 1;
        match self.open_step.insert(step).clone() {
            FileStep::Write { file, range, value } => self.write(file, range.start, &content(value, range.len())),
            FileStep::Copy { from, range, file, offset } => self.write(file, offset, &self.live[from].slice(range)),
            FileStep::Punch { file, range } => {
                self.edit(file, |bytes| bytes.iter_mut().take(range.end).skip(range.start).for_each(|byte| *byte = 0))
            }
            FileStep::Truncate { file, size } => self.edit(file, |bytes| bytes.resize(size, 0)),
            FileStep::Delete { file } => self.live[file].clear(),
            FileStep::Freeze(copy) => self.copies.push((copy, self.live.clone())),
            FileStep::Discard(copy) => self.copies.retain(|(other, _)| *other != copy),
        }
    }

    fn write(&mut self, file: usize, offset: usize, new: &[u8]) {
        self.edit(file, |bytes| {
            bytes.resize(bytes.len().max(offset + new.len()), 0);
            bytes[offset..][..new.len()].copy_from_slice(new);
        });
    }

    fn edit(&mut self, file: usize, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.live[file].to_vec();
        change(&mut bytes);
        self.live[file] = bytes.into();
    }
}
