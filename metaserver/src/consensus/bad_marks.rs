//! Which chunks have had shards marked bad lately. A long count of sound shards reads those again.

use std::collections::{BTreeSet, VecDeque};

/// Marks that are remembered.
const REMEMBERED_MAX: usize = 1 << 16;

#[derive(Default)]
pub(crate) struct BadMarks {
    count: u64,
    /// The chunks of the last marks, oldest first.
    chunks: VecDeque<u64>,
}

impl BadMarks {
    /// How many marks this replica has applied since its start.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn remembers(&self, count: u64) -> bool {
        self.count - count <= self.chunks.len() as u64
    }

    /// The chunks that were marked since there were `count` marks; `None` if some are forgotten.
    pub(crate) fn since(&self, count: u64) -> Option<BTreeSet<u64>> {
        self.remembers(count).then(|| self.chunks.iter().rev().take((self.count - count) as usize).copied().collect())
    }

    pub(super) fn add(&mut self, chunk: u64) {
        if self.chunks.len() == REMEMBERED_MAX {
            self.chunks.pop_front();
        }
        self.chunks.push_back(chunk);
        self.count += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::{BadMarks, REMEMBERED_MAX};

    #[test]
    fn it_names_all_chunks_since_a_moment_or_none() {
        let mut marks = BadMarks::default();
        [7, 8, 9, 8].into_iter().for_each(|chunk| marks.add(chunk));
        assert_eq!((marks.since(1), marks.since(4)), (Some([8, 9].into()), Some([].into())));
        (0..REMEMBERED_MAX).for_each(|_| marks.add(1));
        assert_eq!((marks.since(3), marks.since(4)), (None, Some([1].into())));
    }
}
