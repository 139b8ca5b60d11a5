//! Writes to one file that have not been sent yet.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Position {
    At(u64),
    /// An append: the bytes go in one piece to wherever the end of the file is when the write is committed.
    End,
}

/// Bytes that follow each other in the file.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct DirtyRun {
    pub position: Position,
    pub len: u64,
    pub parts: Vec<Bytes>,
}

/// Writes at offsets, followed by appends.
#[derive(Default)]
pub(super) struct Dirty {
    /// The buffered writes by file offset. They do not overlap.
    placed: BTreeMap<u64, Bytes>,
    appended: Vec<Bytes>,
    last_end: Option<u64>,
    seek_count: usize,
}

impl Dirty {
    /// Whether a write can join these without overtaking an append.
    pub fn accepts(&self, position: Position) -> bool {
        position == Position::End || self.appended.is_empty()
    }

    /// An upper bound on the number of contiguous runs among the writes at explicit offsets.
    pub fn seek_count(&self) -> usize {
        self.seek_count
    }

    pub fn add(&mut self, position: Position, data: Bytes) {
        let Position::At(start) = position else { return self.appended.push(data) };
        let end = start + data.len() as u64;
        self.seek_count += usize::from(self.last_end.replace(end) != Some(start));
        self.split_at(start);
        self.split_at(end);
        self.placed.extract_if(start..end, |_, _| true).for_each(drop);
        self.placed.insert(start, data);
    }

    pub fn into_runs(self) -> Vec<DirtyRun> {
        let mut runs = Vec::<DirtyRun>::new();
        let mut end = 0;
        for (offset, data) in self.placed {
            let len = data.len() as u64;
            match runs.last_mut().filter(|_| offset == end) {
                Some(run) => {
                    run.len += len;
                    run.parts.push(data);
                }
                None => runs.push(DirtyRun { position: Position::At(offset), len, parts: vec![data] }),
            }
            end = offset + len;
        }
        let len = self.appended.iter().map(|data| data.len() as u64).sum();
        runs.extend((len > 0).then_some(DirtyRun { position: Position::End, len, parts: self.appended }));
        runs
    }

    fn split_at(&mut self, offset: u64) {
        if let Some((start, data)) = self.placed.range_mut(..offset).next_back()
            && start + data.len() as u64 > offset
        {
            let tail = data.split_off((offset - start) as usize);
            self.placed.insert(offset, tail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Dirty;
    use super::Position::{At, End};

    #[test]
    fn later_writes_win_and_appends_come_last() {
        let mut dirty = Dirty::default();
        for (position, data) in [(At(0), "aaaaaa"), (At(2), "b"), (At(9), "c"), (At(5), "dd"), (End, "e"), (End, "f")] {
            assert!(dirty.accepts(position));
            dirty.add(position, data.into());
        }
        assert!(!dirty.accepts(At(0)));
        let runs: Vec<_> = dirty.into_runs().into_iter().map(|run| (run.position, run.parts.concat())).collect();
        assert_eq!(runs, [(At(0), b"aabaadd".to_vec()), (At(9), b"c".to_vec()), (End, b"ef".to_vec())]);
    }
}
