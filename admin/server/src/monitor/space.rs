//! Accounts for every raw byte of the working disks. Nodes measure their directories, and the leader knows what the chunks hold.
//!
//! The two are counted at different moments. The measurements bound the leader's figures, so the parts always add up.

use admin_api::space::Space;
use proto::space::{DirectorySpace, SpaceView};

use super::survey::Survey;

/// `None` while a node or the leader has not counted yet, or is too old for it.
pub fn account(survey: &Survey) -> Option<Space> {
    let view = survey.status.space.as_deref().filter(|_| survey.knows_disks())?;
    let mut space = Space::default();
    let mut chunk_bytes = 0;
    let mut open_bytes = 0;
    for disks in survey.filesystems().into_values() {
        let measured = disks.iter().map(|entry| survey.store(entry)?.space);
        let directories: Vec<DirectorySpace> = measured.collect::<Option<_>>()?;
        chunk_bytes += add_filesystem(&mut space, &directories);
        open_bytes += directories.iter().map(|directory| directory.open_bytes).sum::<u64>();
    }
    divide_chunks(&mut space, view, chunk_bytes, open_bytes);
    space.saved_bytes = view.saved_bytes;
    space.waiting_bytes = if survey.cluster.compression().is_on { view.untried_bytes } else { 0 };
    (space.total_bytes > 0).then_some(space)
}

/// Gives out bytes of a total until none is left.
struct Budget(u64);

impl Budget {
    fn take(&mut self, bytes: u64) -> u64 {
        let taken = bytes.min(self.0);
        self.0 -= taken;
        taken
    }
}

/// Adds all parts but those in chunks, and returns the bytes of these.
fn add_filesystem(space: &mut Space, directories: &[DirectorySpace]) -> u64 {
    let sum = |bytes: fn(&DirectorySpace) -> u64| directories.iter().map(bytes).sum::<u64>();
    let DirectorySpace { total_bytes, occupied_bytes, available_bytes, .. } = directories[0];
    let mut unused = Budget(total_bytes);
    let mut used = Budget(unused.take(occupied_bytes));
    space.total_bytes += total_bytes;
    space.used_bytes += used.0;
    let mut data = Budget(used.take(sum(|directory| directory.data_bytes)));
    space.metadata_bytes += used.take(sum(|directory| directory.metadata_bytes));
    space.reserve_bytes += used.take(sum(|directory| directory.reserve_file_bytes));
    space.other_bytes += used.0;
    let unallocated =
        directories.iter().map(|directory| directory.reserve_bytes.saturating_sub(directory.reserve_file_bytes));
    space.free_bytes += unused.take(available_bytes.saturating_sub(unallocated.min().unwrap_or(0)));
    space.free_bytes += data.take(sum(|directory| directory.free_slot_bytes));
    space.reserve_bytes += unused.0;
    data.0
}

fn divide_chunks(space: &mut Space, view: &SpaceView, chunk_bytes: u64, open_bytes: u64) {
    let mut chunks = Budget(chunk_bytes);
    space.live_bytes = chunks.take(view.live.stored);
    space.redundancy_bytes = chunks.take(view.live.raw.saturating_sub(view.live.stored));
    space.snapshot_bytes = chunks.take(view.snapshot_bytes);
    space.trash_bytes = chunks.take(view.trash_bytes);
    space.dead_bytes = chunks.take(view.dead_bytes);
    space.open_bytes = chunks.take(open_bytes.saturating_sub(view.live_in_open_bytes));
    space.overhead_bytes = chunks.0;
    space.reclaimable_bytes = view.reclaimable_bytes.min(space.dead_bytes);
}

#[cfg(test)]
mod tests {
    use proto::space::DataSize;

    use super::*;

    fn parts(directories: &[DirectorySpace], view: &SpaceView) -> [u64; 11] {
        let mut space = Space::default();
        let chunk_bytes = add_filesystem(&mut space, directories);
        divide_chunks(&mut space, view, chunk_bytes, 30);
        assert_eq!(space.parts().iter().map(|(_, bytes)| bytes).sum::<u64>(), space.total_bytes);
        space.parts().map(|(_, bytes)| bytes)
    }

    #[test]
    fn parts_add_up_even_if_the_counts_are_of_different_moments() {
        let directory = DirectorySpace {
            total_bytes: 1000,
            occupied_bytes: 700,
            available_bytes: 250,
            data_bytes: 250,
            free_slot_bytes: 20,
            open_bytes: 15,
            reserve_file_bytes: 40,
            reserve_bytes: 60,
            metadata_bytes: 10,
        };
        let live = DataSize { logical: 400, stored: 200, raw: 300 };
        let view = SpaceView {
            live,
            live_in_open_bytes: 25,
            snapshot_bytes: 7,
            trash_bytes: 8,
            dead_bytes: 100,
            ..SpaceView::default()
        };
        assert_eq!(parts(&[directory; 2], &view), [200, 100, 100, 5, 7, 8, 40, 20, 150, 100, 270]);
        parts(&[directory], &view);
        parts(&[DirectorySpace { occupied_bytes: 2000, available_bytes: 2000, ..directory }; 9], &view);
    }
}
