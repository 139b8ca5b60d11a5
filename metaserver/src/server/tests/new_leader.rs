//! A new leader has no heartbeats, and must not take the first few for the whole cluster.

use super::*;
use crate::server::placement::new_chunks::Requirements;
use crate::server::placement::topology::distinct;

impl World {
    /// The number of different disks that a new chunk of copies gets; `None` if its writer has to ask again.
    fn disks_for_copies(&self, copies: u8, avoid: &[u64]) -> Option<usize> {
        let wanted = Requirements { avoid, ..Requirements::plain(Redundancy::Copies(copies)) };
        match self.server.parts.allocator.place_chunks(&wanted, 1) {
            Ok(chunks) => Some(distinct(&chunks[0].disks)),
            Err(error) => {
                let failure = error.failure();
                assert_eq!((failure.class, failure.code), (class::RETRY, code::OTHER));
                None
            }
        }
    }
}

#[test]
fn new_leader_waits_for_a_heartbeat_before_it_puts_copies_together() {
    story(|world| async move {
        world.silent_disk(3).await;
        assert_eq!(world.disks_for_copies(3, &[]), None);
        assert_eq!(world.disks_for_copies(2, &[]), Some(2), "the third disk would change nothing");
        assert_eq!(world.disks_for_copies(3, &[3]), Some(2), "the writer has found it dead");
        assert!(world.server.parts.allocator.awaits_heartbeats().expect("disks"));
        let report = DiskReport { disk: 3, total_bytes: 1 << 40, available_bytes: 1 << 40, ..DiskReport::default() };
        let beat = Heartbeat { disks: vec![report], ..Heartbeat::default() };
        heartbeat::receive(world.server.context(), beat).await.expect("heartbeat");
        assert_eq!(world.disks_for_copies(3, &[]), Some(3));
        assert!(!world.server.parts.allocator.awaits_heartbeats().expect("disks"));
    });
}

#[test]
fn new_leader_does_not_wait_long_for_a_dead_node() {
    story(|world| async move {
        world.silent_disk(3).await;
        world.wait(2).await;
        assert_eq!(world.disks_for_copies(3, &[]), Some(2));
    });
}
