//! Links that clients keep full. Reads wait for them, and background work ends and leaves the clients their share.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use platform::fault::DiskFault;
use platform::sim::Link;
use proto::members::DrainDisks;
use proto::operations::Body;
use proto::rows::{ChunkRow, DiskState};
use simulator::content::content;
use simulator::inspect;
use types::ids::Partition;

use super::load::{get, put};
use super::rig::{
    REBUILD_DELAY, Rig, SECOND, SLOW_BYTES_PER_S, SLOW_IN_PARALLEL, STRIPES, Setup, THREE, THREE_STRIPED,
};

const LINK: Link = Link { bytes_per_s: 4_000_000, queue: Duration::from_millis(20) };
const UPLOAD_BYTES: usize = 1 << 20;
const UPLOADS_AT_ONCE: usize = 4;
/// Repair has 0.3 of a link by default, and clients use 0.8 of the rest.
const CLIENTS_SHARE_MIN: f64 = 0.56;

/// A connection stands still like this while it waits to send a lost packet again.
#[test]
fn reads_that_began_before_the_link_was_full_wait_for_a_connection_that_stands_still() {
    for setup in [THREE, THREE_STRIPED] {
        setup.run(async |rig| {
            let [writer, reader, stalled] = rig.voters().await;
            let keys = || (0..10).map(|number| number.to_string());
            for key in keys() {
                rig.on(writer, async move |server| put(&server, &key, content(8, UPLOAD_BYTES)).await).await;
            }
            set_links(&rig);
            let read = |key: String| rig.on(reader, async move |server| get(&server, &key).await);
            let counts = || rig.server(reader).stack.chunks.reader.counts();
            let stall = async {
                rig.sleep(3 * SECOND / 10).await;
                rig.simulation().stall_link(rig.name(stalled), SECOND / 5);
                counts()
            };
            let (bodies, before_stall) = join(join_all(keys().map(read)), stall).await;
            assert!(bodies.iter().all(|body| *body == content(8, UPLOAD_BYTES)));
            assert_eq!(counts(), before_stall, "reconstructed and hedged reads");
        });
    }
}

/// A connection stands still for this long if the same packet is lost several times, because TCP doubles its wait each time.
#[test]
fn write_that_times_out_once_on_a_full_link_goes_on_with_all_machines() {
    THREE_STRIPED.run(async |rig| {
        let [_, writer, stalled] = rig.voters().await;
        rig.on(writer, async |server| put(&server, "key", content(8, UPLOAD_BYTES)).await).await;
        set_links(&rig);
        // On so slow a link the other machines take too long for any to be a straggler.
        rig.simulation().set_link(rig.name(writer), Link { bytes_per_s: SLOW_BYTES_PER_S, ..LINK });
        let uploads = fill_links(&rig, &[writer]);
        rig.sleep(3 * SECOND).await;
        // The stall begins just after a heartbeat, so that it ends before the leader calls the machine silent.
        let last_heartbeat = || rig.server(stalled).stack.meta.trust().1;
        let earlier = last_heartbeat();
        while last_heartbeat() == earlier {
            rig.sleep(SECOND / 100).await;
        }
        rig.simulation().stall_link(rig.name(stalled), 28 * SECOND / 10);
        rig.sleep(4 * SECOND).await;
        uploads.set(0);
        rig.within(20 * SECOND, "uploads go on", async || uploads.get() > 0).await;

        let chunks = inspect::chunks(&rig.metadata().await);
        assert!(chunks.values().any(|row| row.sealed_len > 0), "the writer has left no chunk: {chunks:?}");
        assert!(chunks.values().all(|row| row.redundancy.policy() == Some(STRIPES)), "{chunks:?}");
    });
}

#[test]
fn read_waits_for_its_shards_while_more_are_late_than_the_parity_can_replace() {
    THREE_STRIPED.run(async |rig| {
        rig.on(0, async |server| put(&server, "key", content(8, UPLOAD_BYTES)).await).await;
        for (machine, dir) in (0..3).flat_map(|machine| [(machine, 0), (machine, 1)]) {
            rig.disk_fault(machine, dir, SLOW_IN_PARALLEL);
        }
        assert!(rig.on(1, async |server| get(&server, "key").await).await == content(8, UPLOAD_BYTES));
        assert_eq!(rig.server(1).stack.chunks.reader.counts(), (0, 0), "reconstructed and hedged reads");
    });
}

#[test]
fn clients_keep_their_share_of_a_full_link_beside_a_repair_which_ends() {
    Setup { disks_each: 2, ..THREE }.run(async |rig| {
        let [leader, other, repaired] = rig.voters().await;
        let stored = store_sealed_chunks(&rig, leader).await;
        let disk = rig.disk(repaired, 1).await;
        let is_whole = |row: &ChunkRow| row.shards.iter().filter(|shard| !shard.bad && shard.disk != disk).count() == 3;
        let is_repaired = async || {
            let chunks = inspect::chunks(&rig.metadata().await);
            stored.iter().filter_map(|chunk| chunks.get(chunk)).all(is_whole)
        };
        assert!(!is_repaired().await);
        set_links(&rig);
        rig.disk_fault(repaired, 1, DiskFault::Hangs);
        rig.sleep(REBUILD_DELAY - 15 * SECOND).await;

        // Each of two machines sends half of its bytes to the third, so all links that the repair needs are full.
        let uploads = fill_links(&rig, &[leader, other]);
        rig.sleep(3 * SECOND).await;
        uploads.set(0);
        let is_lost = async || inspect::disks(&rig.metadata().await)[&disk].state() != DiskState::In;
        let waited = rig.within(30 * SECOND, "the disk is given up", is_lost).await;
        let alone = f64::from(uploads.take()) / waited.as_secs_f64();
        let took = rig.within(120 * SECOND, "the repair ends", is_repaired).await;
        let beside = f64::from(uploads.take()) / took.as_secs_f64();
        println!("{alone:.2} uploads a second, and {beside:.2} beside a repair of {took:?}");
        assert!(beside >= CLIENTS_SHARE_MIN * alone);
    });
}

#[test]
fn refill_of_a_replica_over_a_full_link_ends() {
    Setup { machines: 4, ..THREE }.run(async |rig| {
        let voters = rig.voters().await;
        let [leader, leaving, _] = voters;
        let spare = (0..4).find(|machine| !voters.contains(machine)).expect("a machine without a replica");
        rig.on(leader, async |server| {
            // These bodies are part of the metadata.
            for number in 0..1000 {
                put(&server, &number.to_string(), content(8 * number, 8 << 10)).await;
            }
        })
        .await;
        set_links(&rig);
        let uploads = fill_links(&rig, &[leader]);
        let drain = DrainDisks { disks: vec![rig.disk(leaving, 0).await], draining: true };
        rig.server(leader).stack.meta.command(Partition(0), Body::DrainDisks(drain)).await.expect("a drain");
        let votes = async || {
            let voters = rig.metadata().await.replica().voters();
            rig.server(spare).storage.replicas.servers().iter().any(|new| voters.contains(&new.replica().raft_id()))
        };
        rig.within(90 * SECOND, "the new replica votes", votes).await;
        assert!(uploads.get() > 0);
        assert_eq!(rig.leader().await, leader);
    });
}

fn set_links(rig: &Rig) {
    (0..rig.setup.machines).for_each(|machine| rig.simulation().set_link(rig.name(machine), LINK));
}

/// Returns the numbers of the chunks.
async fn store_sealed_chunks(rig: &Rig, machine: usize) -> Vec<u64> {
    let mut used = Vec::new();
    for number in 0..16 {
        rig.on(machine, async move |server| put(&server, &format!("old-{number}"), content(8, 3 << 20)).await).await;
        let chunks = inspect::chunks(&rig.metadata().await).into_iter();
        used = chunks.filter(|(_, row)| row.live_bytes > 0).map(|(chunk, _)| chunk).collect();
        let meta = rig.server(machine).stack.meta.clone();
        for sealed in join_all(used.iter().map(|chunk| meta.seal(*chunk, false))).await {
            sealed.expect("a seal");
        }
    }
    used
}

/// Uploads without a pause from each of the machines. Returns a count of the uploads.
fn fill_links(rig: &Rig, machines: &[usize]) -> Rc<Cell<u32>> {
    let count = Rc::new(Cell::new(0));
    for machine in machines.repeat(UPLOADS_AT_ONCE) {
        let server = rig.server(machine);
        let count = count.clone();
        rig.server(machine).platform().tasks().spawn(async move {
            let platform = server.platform();
            let bytes = content(8, UPLOAD_BYTES);
            loop {
                let _timer = platform.meters().s3.start(platform.clock());
                put(&server, &platform.random().next_u64().to_string(), bytes.clone()).await;
                count.update(|count| count + 1);
            }
        });
    }
    count
}
