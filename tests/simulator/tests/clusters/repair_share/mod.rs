//! What repair takes from hard disks and their clients, how much it reads, and how well its rate is predicted.

mod site;

use std::collections::BTreeSet;
use std::time::Duration;

use platform::fault::DiskFault;
use platform::sim::HardDisk;
use proto::ask;
use proto::background::{PIECE_BYTES, SetRepairShare, Wait};
use proto::chunk::ShardName;
use proto::members::DrainDisks;
use proto::meta::{DiskShards, StartMove};
use proto::operations::{Body, Command};
use proto::rows::{ChunkRow, ShardRow};
use types::ids::PlacementId;
use types::redundancy::Redundancy;

use self::site::{MIB, SECOND, Site, with_reference_site, with_site};

const EC: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };

/// What the disks and clients have seen in some time.
#[derive(Debug)]
struct Observed {
    seconds: f64,
    /// For each disk, the part of that time in which it was busy.
    busy: Vec<f64>,
    read_bytes: u64,
    written_bytes: u64,
    /// The time of all disks together. Flushes count as writes.
    read_seconds: f64,
    write_seconds: f64,
    p99: Duration,
}

impl Observed {
    /// The percentage of its time that the busiest disk has given on top of its time `before`.
    fn share_since(&self, before: &Observed) -> f64 {
        self.busy.iter().zip(&before.busy).map(|(now, before)| (now - before) * 100.0).fold(0.0, f64::max)
    }
}

async fn observe(site: &Site, during: impl Future<Output = ()>) -> Observed {
    let meters = Vec::from_iter(site.drives.borrow().values().map(|drive| drive.store.clone()));
    let busy = || Vec::from_iter(meters.iter().map(|store| store.disk().activity().busy(site.clock.now())));
    let take_periods = || Vec::from_iter(meters.iter().map(|store| store.disk().activity().take_period()));
    let began = site.clock.now();
    let busy_before = busy();
    take_periods();
    site.latencies.take();
    during.await;
    let seconds = site.clock.now().saturating_since(began).as_secs_f64();
    let mut latencies = site.latencies.take();
    latencies.sort_unstable();
    let periods = take_periods();
    Observed {
        seconds,
        busy: busy().into_iter().zip(busy_before).map(|(now, before)| (now - before).as_secs_f64() / seconds).collect(),
        read_bytes: periods.iter().map(|period| period.reads.bytes).sum(),
        written_bytes: periods.iter().map(|period| period.flushes.bytes).sum(),
        read_seconds: periods.iter().map(|period| period.reads.busy.as_secs_f64()).sum(),
        write_seconds: periods.iter().map(|period| period.flushes.busy.as_secs_f64()).sum(),
        p99: latencies.get(latencies.len() * 99 / 100).copied().unwrap_or_default(),
    }
}

async fn until(site: &Site, is_so: impl Fn() -> bool) {
    while !is_so() {
        site.clock.sleep(SECOND / 20).await;
    }
}

fn missing_shards(site: &Site, row: &ChunkRow) -> usize {
    let is_good = |shard: &&ShardRow| !shard.bad && site.drives.borrow().contains_key(&shard.disk);
    site.cluster.shape.policy.shards() - row.shards.iter().filter(is_good).count()
}

fn missing_bytes(site: &Site) -> u64 {
    site.chunks().values().map(|row| row.sealed_len * missing_shards(site, row) as u64).sum()
}

/// Observes from the first job on, until no shard is missing.
async fn observe_repair(site: &Site) -> Observed {
    until(site, || site.chunks().values().any(|row| row.pending_move.is_some())).await;
    observe(site, until(site, || missing_bytes(site) == 0)).await
}

/// Observes without the start and the end of a rebuild, in which too few jobs run to keep the disks busy.
async fn observe_steady_repair(site: &Site) -> Observed {
    const WAITING_MIN: usize = 8;
    let waits = |row: &&ChunkRow| row.pending_move.is_none() && missing_shards(site, row) > 0;
    until(site, || site.chunks().values().any(|row| missing_shards(site, row) == 0)).await;
    observe(site, until(site, || site.chunks().values().filter(waits).count() <= WAITING_MIN)).await
}

/// Starts the clients, and observes them once they have settled.
async fn observe_clients(site: &std::rc::Rc<Site>) -> Observed {
    site.start_clients();
    site.clock.sleep(10 * SECOND).await;
    observe(site, site.clock.sleep(30 * SECOND)).await
}

async fn propose(site: &Site, body: Body) {
    let leader = site.cluster.leader().expect("a leader");
    let outcome = leader.replica().propose(&Command { body: Some(body), ..Command::default() }).await;
    assert!(outcome.expect("it is applied").refusal().is_none());
}

/// Marks the first `count` shards of every chunk as bad, all at once.
async fn mark_bad(site: &Site, count: usize) {
    mark_bad_in_first(site, usize::MAX, count).await;
}

async fn mark_bad_in_first(site: &Site, chunk_count: usize, count: usize) {
    let chunks = Vec::from_iter(site.chunks().into_iter().take(chunk_count));
    let shards = chunks.iter().flat_map(|(chunk, row)| row.shards[..count].iter().map(|shard| (*chunk, shard)));
    let marks = shards.map(|(chunk, &ShardRow { disk, placement, index, .. })| {
        propose(site, Body::MarkBad(DiskShards { disk, shards: vec![ShardName { placement, chunk, index }] }))
    });
    futures_util::future::join_all(marks).await;
}

async fn waits(site: &Site) -> BTreeSet<Wait> {
    let plan = site.layers.meta.query(ask::Plan).await.expect("a leader").expect("a plan");
    assert!(plan.moves.iter().all(|one| one.under_way || one.wait.is_some()), "{plan:?}");
    plan.waits.iter().map(|total| total.wait()).collect()
}

fn assert_rebuild_beside_clients(policy: Redundancy, chunks: u64) {
    with_site(policy, chunks, async |site| {
        site.clock.sleep(30 * SECOND).await;
        let predicted = site.status().await.rebuild_rate.expect("the disks are measured");
        site.break_disk(1);
        let before = observe_clients(&site).await;
        let bytes = missing_bytes(&site);
        site.give_up(1).await;
        let during = observe_repair(&site).await;
        let remembered = site.status().await.rebuild_rate.expect("the rebuild is measured");
        let share = during.share_since(&before);
        let rate = bytes as f64 / during.seconds;
        println!(
            "share {share:.1} %, {rate:.0} bytes a second\n{predicted:?}\n{remembered:?}\n{before:.2?}\n{during:.2?}"
        );

        assert!((25.0..=35.0).contains(&share));
        let HardDisk { seek, bytes_per_s } = HardDisk::default();
        let piece = seek + Duration::from_secs_f64(PIECE_BYTES as f64 / bytes_per_s as f64);
        assert!(during.p99 <= before.p99 + 2 * piece);
        assert!(!predicted.is_of_last_rebuild && remembered.is_of_last_rebuild);
        for stated in [predicted, remembered] {
            assert!((1.0 / 1.5..=1.5).contains(&(stated.bytes_per_s as f64 / rate)), "{stated:?}");
        }
    });
}

#[test]
fn rebuild_of_stripes_takes_its_share_spares_the_clients_and_has_the_predicted_rate() {
    assert_rebuild_beside_clients(EC, 48);
}

#[test]
fn rebuild_of_copies_takes_its_share_spares_the_clients_and_has_the_predicted_rate() {
    assert_rebuild_beside_clients(Redundancy::Copies(3), 32);
}

/// Takes 10 GB of memory. With fewer chunks, all jobs would begin at once.
#[test]
fn rebuild_on_32_disks_uses_most_of_the_share_and_flushes_each_piece_once() {
    with_reference_site(EC, 128, 1, async |site| {
        site.clock.sleep(30 * SECOND).await;
        let predicted = site.status().await.rebuild_rate.expect("the disks are measured").bytes_per_s as f64;
        site.break_disk(1);
        // Four times the disks have four times the clients.
        (1..4).for_each(|_| site.start_clients());
        let before = observe_clients(&site).await;
        site.give_up(1).await;
        let during = observe_steady_repair(&site).await;

        let added = |of: fn(&Observed) -> f64| of(&during) / during.seconds - of(&before) / before.seconds;
        let rate = added(|seen| seen.written_bytes as f64);
        let share = added(|seen| seen.read_seconds + seen.write_seconds) * 100.0 / during.busy.len() as f64;
        let for_piece_ms = |of: fn(&Observed) -> f64| added(of) * 1000.0 * PIECE_BYTES as f64 / rate;
        let read_ms = for_piece_ms(|seen| seen.read_seconds);
        let write_ms = for_piece_ms(|seen| seen.write_seconds);
        println!(
            "{:.0} MiB/s for {:.1} s, predicted {:.0}; mean share {share:.1} %; a piece takes {read_ms:.0} ms of reads and \
             {write_ms:.0} ms of writes; p99 {:.0?}, before {:.0?}",
            rate / MIB as f64,
            during.seconds,
            predicted / MIB as f64,
            during.p99,
            before.p99
        );
        let of_each = during.busy.iter().zip(&before.busy).map(|(now, before)| (now - before) * 100.0);
        println!("share of each disk: {:.0?}", Vec::from_iter(of_each));
        until(&site, || missing_bytes(&site) == 0).await;

        assert!((22.0..=30.0).contains(&share));
        assert!(write_ms < 55.0);
        assert!((1.0 / 1.5..=1.5).contains(&(predicted / rate)));
    });
}

#[test]
fn idle_disks_rebuild_without_a_limit_and_read_their_sources_once() {
    with_site(EC, 16, async |site| {
        site.clock.sleep(30 * SECOND).await;
        for (missing, reads_max) in [(1, 5.1), (2, 3.1)] {
            mark_bad(&site, missing).await;
            let bytes = missing_bytes(&site);
            let whole = observe(&site, until(&site, || missing_bytes(&site) == 0)).await;
            let reads = whole.read_bytes as f64 / bytes as f64;
            println!("{missing} missing: {reads:.3} bytes read for one");
            assert!((reads_max - 0.1..=reads_max).contains(&reads));
            site.check_all().await;
        }
        site.clock.sleep(2 * SECOND).await;
        mark_bad(&site, 1).await;
        let during = observe_repair(&site).await;
        assert!(during.busy.iter().any(|busy| *busy > 0.8), "{during:?}");
    });
}

#[test]
fn share_follows_the_setting_and_doubles_for_chunks_without_a_shard_to_spare() {
    // A delayed read of stripes is hedged by four more, whose time would count as that of the repair here.
    with_site(Redundancy::Copies(3), 20, async |site| {
        // The same holds for reads that move from a replaced shard to another disk, so the clients read other chunks.
        const REPAIRED: usize = 12;
        site.unread_chunks.set(REPAIRED as u64);
        site.start_steady_client();
        let before = observe_clients(&site).await;
        site.command(Body::SetRepairShare(SetRepairShare { percent: 15 })).await;
        for (missing, wanted) in [(1, 12.0..=18.0), (2, 25.0..=35.0)] {
            mark_bad_in_first(&site, REPAIRED, missing).await;
            let during = observe_repair(&site).await;
            let share = during.share_since(&before);
            assert!(wanted.contains(&share), "{missing} missing: {share}\n{before:.2?}\n{during:.2?}");
        }
    });
}

#[test]
fn waiting_for_admission_fails_no_job_and_plan_names_the_reason() {
    with_site(EC, 12, async |site| {
        site.command(Body::SetRepairShare(SetRepairShare { percent: 5 })).await;
        site.break_disk(1);
        observe_clients(&site).await;
        assert_eq!(waits(&site).await, [Wait::RebuildDelay].into());
        // A piece now takes so long that the turn of the next comes later than any request may take.
        for drive in site.drives.borrow().values() {
            let slow = HardDisk { bytes_per_s: 25_000_000, ..HardDisk::default() };
            site.cluster.simulation.make_hard_disk(&drive.machine, drive.store.disk().path(), slow);
        }
        site.give_up(1).await;
        let mut moves = std::collections::BTreeMap::new();
        let mut reasons = BTreeSet::new();
        while missing_bytes(&site) > 0 {
            for (chunk, pending) in
                site.chunks().into_iter().filter_map(|(chunk, row)| Some((chunk, row.pending_move?)))
            {
                assert_eq!(*moves.entry(chunk).or_insert(pending.id), pending.id, "a job was begun again");
            }
            reasons.extend(waits(&site).await);
            site.clock.sleep(SECOND).await;
        }
        assert!(
            reasons.contains(&Wait::Clients) && reasons.is_disjoint(&[Wait::Executor, Wait::Retry].into()),
            "{reasons:?}"
        );
    });
}

#[test]
fn executors_pause_for_the_clients_of_older_stores() {
    with_site(EC, 8, async |site| {
        site.has_older_stores.set(true);
        let before = observe_clients(&site).await;
        mark_bad(&site, 1).await;
        let share = observe_repair(&site).await.share_since(&before);
        assert!(share < 50.0, "{share}");
        site.check_all().await;
    });
}

#[test]
fn bad_shards_supply_the_ranges_that_good_ones_have_lost() {
    for policy in [Redundancy::Copies(3), EC] {
        with_site(policy, 1, async |site| {
            let (_, row) = site.chunks().pop_first().expect("a chunk");
            // One bad shard is unreachable. The other and a good one have rotted within the range of one request.
            site.break_disk(row.shards[0].disk);
            for (shard, at) in [(row.shards[1], MIB / 8), (row.shards[2], MIB / 16)] {
                let drives = site.drives.borrow();
                let drive = &drives[&shard.disk];
                let (position, _) = drive.store.records(PlacementId(shard.placement))[0];
                let rot = DiskFault::RotBit { file: "data".into(), offset: position + at, bit: 0 };
                site.cluster.simulation.disk_fault(&drive.machine, drive.store.disk().path(), rot);
            }
            mark_bad(&site, 2).await;
            let is_replaced =
                |old| site.chunks().values().all(|row| row.shards.iter().all(|shard| shard.placement != old));
            until(&site, || row.shards[..3].iter().all(|old| is_replaced(old.placement)) && missing_bytes(&site) == 0)
                .await;
            site.check_all().await;
        });
    }
}

#[test]
fn drain_does_not_wait_for_the_lease_of_a_move_that_no_executor_runs() {
    with_site(Redundancy::Copies(3), 1, async |site| {
        let (chunk, row) = site.chunks().pop_first().expect("a chunk");
        let leaving = row.shards[0];
        let free = (1..).find(|disk| row.shards.iter().all(|shard| shard.disk != *disk)).expect("a disk");
        // This is what a leader leaves behind if it dies between the command and its answer to the executor.
        let shards = vec![ShardRow { index: leaving.index, disk: free, ..ShardRow::default() }];
        propose(&site, Body::StartMove(StartMove { chunk, shards, target_redundancy: None, compresses: false })).await;
        site.command(Body::DrainDisks(DrainDisks { disks: vec![leaving.disk], draining: true })).await;
        assert!(waits(&site).await.contains(&Wait::FormerLeader));
        site.clock.sleep(20 * SECOND).await;
        assert!(site.chunks()[&chunk].shards.iter().all(|shard| shard.disk != leaving.disk));
    });
}
