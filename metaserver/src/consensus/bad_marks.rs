//! Remembers which chunks have recently had shards marked bad, so that a long-running count of good shards can read
//! those chunks again.

use std::collections::{BTreeSet, VecDeque};

use proto::operations::Body;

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

    /// Records the chunks whose shards a command marks bad. Shards that are marked absent are not recorded: no count
    /// relies on a disk that was given up, and a full disk has more shards than can be remembered. Taking a disk back
    /// invalidates all earlier counts.
    pub(super) fn note(&mut self, command: &Body) {
        match command {
            Body::MarkBad(body) => body.shards.iter().for_each(|shard| self.add(shard.chunk)),
            Body::TakeBackDisk(_) => *self = BadMarks { count: self.count + 1, chunks: VecDeque::new() },
            _ => {}
        }
    }

    fn add(&mut self, chunk: u64) {
        if self.chunks.len() == REMEMBERED_MAX {
            self.chunks.pop_front();
        }
        self.chunks.push_back(chunk);
        self.count += 1;
    }
}

#[cfg(test)]
mod tests {
    use proto::chunk::ShardName;
    use proto::meta::DiskShards;

    use super::{BadMarks, Body, REMEMBERED_MAX};

    #[test]
    fn a_count_outlasts_the_marking_of_a_full_disk_but_not_its_return() {
        let mut marks = BadMarks::default();
        let shards =
            |count| DiskShards { disk: 1, shards: vec![ShardName { placement: 1, chunk: 7, index: 0 }; count] };
        marks.note(&Body::MarkBad(shards(1)));
        marks.note(&Body::MarkAbsent(shards(2 * REMEMBERED_MAX)));
        assert_eq!(marks.since(0), Some([7].into()));
        let before = marks.count();
        marks.note(&Body::TakeBackDisk(Default::default()));
        assert_eq!((marks.since(before), marks.since(marks.count())), (None, Some([].into())));
    }

    #[test]
    fn it_names_all_chunks_since_a_moment_or_none() {
        let mut marks = BadMarks::default();
        [7, 8, 9, 8].into_iter().for_each(|chunk| marks.add(chunk));
        assert_eq!((marks.since(1), marks.since(4)), (Some([8, 9].into()), Some([].into())));
        (0..REMEMBERED_MAX).for_each(|_| marks.add(1));
        assert_eq!((marks.since(3), marks.since(4)), (None, Some([1].into())));
    }
}
