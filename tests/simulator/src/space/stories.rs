//! The events of each `SpaceStory`, in their order.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use platform::fault::DiskFault;
use proto::members::SetRedundancy;
use proto::operations::Body;
use types::redundancy::Redundancy;

use super::holdings::{Holdings, ROOM_FOR_GRANTS};
use super::{checks, power_cuts};
use crate::checkers::Checker;
use crate::layout::Node;
use crate::nodes::chunk::DIR;

/// More new chunks than the compactions of a few chunks need.
const ABANDONED_MAX: u64 = 12;
/// A disk is this slow for one punch.
const SLOW_PUNCH: Duration = Duration::from_secs(12);

pub(super) async fn churn(holdings: &Holdings) {
    let cluster = &holdings.cluster;
    let draw = &cluster.draw;
    let volume = if draw.chance(0.5) { Some(holdings.write_volume().await) } else { None };
    holdings.put_new(draw.between(16, 28)).await;
    // The reader now knows the plain layouts.
    join_all(holdings.keys().map(|key| holdings.get(key))).await;
    let least = *draw.pick(&[1 << 20, 1 << 20, ROOM_FOR_GRANTS]);
    holdings.leave_room(|| least + draw.below(4 << 20)).await;
    cluster.simulation.set_faults(true);
    let is_over = Cell::new(false);
    let operator = async {
        operate(holdings).await;
        is_over.set(true);
    };
    join3(operator, use_objects(holdings, &is_over), cut_power(holdings, &is_over)).await;
    cluster.simulation.set_faults(false);
    if let Some(view) = holdings.reclaim().await {
        checks::all_is_reclaimed(holdings, view).await;
    }
    checks::frames_stay_hidden(holdings).await;
    if volume.is_some() {
        holdings.set_disks(&DiskFault::Healthy);
        holdings.wait_for_room().await;
        holdings.take_volume_over(|piece| vec![piece]).await;
    }
}

/// Deletes and turns compression on, in any order. Then it may change the redundancy.
async fn operate(holdings: &Holdings) {
    let draw = &holdings.cluster.draw;
    let pause = || holdings.sleep(draw.millis(0, 4000));
    let delete = async {
        for _ in 0..2 {
            pause().await;
            holdings.delete_some(draw.fraction() * 0.6).await;
            holdings.release_chunks();
        }
    };
    let compress = async {
        pause().await;
        holdings.compress_after(draw.below(3)).await;
    };
    join(delete, compress).await;
    holdings.sleep(draw.millis(3000, 6000)).await;
    if draw.chance(0.3) {
        let others = [Redundancy::Copies(2), Redundancy::Erasure { data: 2, parity: 1 }];
        let policy = if holdings.cluster.shape.parity() == 1 { Redundancy::Copies(3) } else { *draw.pick(&others) };
        // Full disks are refused another redundancy.
        holdings.set_disks(&DiskFault::Healthy);
        holdings.cluster.fault("redundancy is changed", &format!("redundancy becomes {policy}"));
        holdings.command(Body::SetRedundancy(SetRedundancy { redundancy: policy.into() })).await;
        pause().await;
    }
}

async fn use_objects(holdings: &Holdings, is_over: &Cell<bool>) {
    let draw = &holdings.cluster.draw;
    let any_key = || draw.between(holdings.keys().start.into(), u64::from(holdings.keys().end) - 1) as u32;
    let read = async {
        while !is_over.get() {
            holdings.get(any_key()).await;
            holdings.sleep(draw.wait(Duration::from_millis(80))).await;
        }
    };
    let write = async {
        while !is_over.get() {
            holdings.put(any_key()).await;
            holdings.sleep(draw.millis(500, 2000)).await;
        }
    };
    join(read, write).await;
}

async fn cut_power(holdings: &Holdings, is_over: &Cell<bool>) {
    let cluster = &holdings.cluster;
    let clock = holdings.layers.meta.platform().clock();
    while !is_over.get() {
        if let Ok(down) = clock.timeout(Duration::from_secs(2), power_cuts::cut_at_a_step(holdings)).await {
            holdings.sleep(cluster.draw.millis(1, 1500)).await;
            down.into_iter().for_each(|node| cluster.boot(node));
        }
    }
    // A trap may have sprung just as it was given up.
    (0..cluster.shape.layout.chunkservers()).for_each(|index| cluster.simulation.resume(&Node::Chunk(index).name()));
}

/// Compression must go on where new data is refused, because nothing else makes room there.
pub(super) async fn only_reserve(holdings: &Holdings) {
    holdings.put_new(20).await;
    holdings.leave_room(|| 3 << 20).await;
    holdings.compress_after(3600).await;
    if let Some(view) = holdings.reclaim().await {
        checks::all_is_reclaimed(holdings, view).await;
        if view.chunks_without_room > 0 {
            holdings.cluster.violated(Checker::Space, format!("reclaim does not use the reserve: {view:?}"));
        }
    }
}

/// A compaction that cannot end would use up the reserve, which those that can end need.
pub(super) async fn no_room(holdings: &Holdings) {
    holdings.put_new(30).await;
    holdings.release_chunks();
    holdings.sleep(Duration::from_secs(2)).await;
    holdings.leave_room(|| 0).await;
    let last_chunk = async || holdings.chunks().await.last().map_or(0, |(chunk, _)| *chunk);
    let before = last_chunk().await;
    holdings.delete_some(0.3).await;
    holdings.sleep(Duration::from_secs(8)).await;
    if last_chunk().await > before + ABANDONED_MAX {
        return holdings
            .cluster
            .violated(Checker::Space, "compactions abandon chunk after chunk for lack of room".to_owned());
    }
    if let Some(view) = holdings.reclaim().await {
        checks::all_is_reclaimed(holdings, view).await;
    }
}

pub(super) async fn slow_punch(holdings: &Holdings) {
    let simulation = &holdings.cluster.simulation;
    let clock = holdings.layers.meta.platform().clock();
    for _ in 0..6 {
        holdings.put_new(1).await;
        holdings.release_chunks();
    }
    // A trap springs when its punch has been sent, so it is the next punch of the same round that becomes slow.
    let delay_punch = async |name: String| {
        if clock.timeout(Duration::from_secs(2), simulation.trap(&name, "end of a slot is punched out")).await.is_ok() {
            holdings.cluster.fault("punch is slow", &format!("a punch of {name} is slow"));
            simulation.disk_fault(&name, DIR, DiskFault::SlowInParallel(SLOW_PUNCH));
        }
        simulation.resume(&name);
        _ = clock.timeout(Duration::from_micros(200), simulation.trap(&name, "end of a slot is punched out")).await;
        simulation.disk_fault(&name, DIR, DiskFault::Healthy);
        simulation.resume(&name);
    };
    join_all((0..holdings.cluster.shape.layout.chunkservers()).map(|index| delay_punch(Node::Chunk(index).name())))
        .await;
    holdings.delete_some(1.0).await;
    holdings.sleep(SLOW_PUNCH / 2).await;
    holdings.put_new(15).await;
    holdings.release_chunks();
    holdings.sleep(SLOW_PUNCH / 2).await;
    checks::every_shard_is_readable(holdings).await;
}
