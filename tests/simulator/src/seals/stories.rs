//! The faults of each `SealStory`, in their order.

use std::time::Duration;

use std::rc::Rc;

use client::volume::{self, Volume, VolumeContext};
use futures_util::future::join;
use types::ids::Partition;
use types::redundancy::Redundancy;

use super::copies::Copies;
use super::holder::Holder;
use crate::checkers::Checker;
use crate::cluster::Cluster;
use crate::content::{content, difference};
use crate::inspect;
use crate::workloads::layers::Layers;

const BLOCK: u64 = 4096;

pub(super) async fn older_tail(copies: &Copies) {
    copies.append_some().await;
    let image = copies.witness().image();
    copies.append_some().await;
    copies.others().for_each(Holder::cut_off_from_metaservers);
    copies.witness().restart_with(&image);
    // The others return before the leader gives up waiting for them.
    copies.seal_within(copies.cluster.shape.times.disk_silent).await;
}

pub(super) async fn forgotten(copies: &Copies) {
    let draw = &copies.cluster.draw;
    let image = copies.witness().image();
    copies.append_some().await;
    copies.witness().crash();
    copies.others().for_each(Holder::hang);
    // A disk is seen to hang when an operation waits for it.
    copies.append_some().await;
    copies.sleep(draw.millis(0, 8000)).await;
    copies.witness().restart_with(&image);
    copies.seal_within(draw.millis(3000, 30_000)).await;
}

pub(super) async fn never_written(copies: &Copies) {
    let simulation = &copies.cluster.simulation;
    let leader = copies.cluster.leader().expect("a leader").replica().address().trim_end_matches(":7000").to_owned();
    copies.others().for_each(Holder::cut_off_from_metaservers);
    // The leader stands still before it tells the shards of the seal, so only the fence keeps the writer out.
    let write = async {
        simulation.trap(&leader, "seal is committed").await;
        copies.append_some().await;
        simulation.resume(&leader);
    };
    join(write, copies.seal_at_once()).await;
}

pub(super) async fn rotten(copies: &Copies) {
    copies.append_some().await;
    copies.witness().rot();
    copies.others().for_each(Holder::crash);
    copies.seal_at_once().await;
    copies.sleep(copies.cluster.draw.millis(0, 10_000)).await;
    copies.others().for_each(Holder::recover);
    // Whatever the leader deletes after their return is gone before the records are read.
    copies.sleep(copies.cluster.draw.millis(0, 10_000)).await;
}

pub(super) async fn rotten_beside_late_copy(copies: &Copies) {
    copies.append_some().await;
    let mut early = Vec::from_iter(copies.others().chain([copies.witness()]));
    early.iter().for_each(|holder| holder.crash());
    let late = early.remove(0);
    early.iter().for_each(|holder| holder.recover());
    // The records must rot before the leader seals the chunk by itself, and repairs it from them.
    while !early.iter().all(|holder| holder.is_running()) {
        copies.sleep(Duration::from_millis(1)).await;
    }
    early.iter().for_each(|holder| holder.rot_payload());
    copies.seal_within(copies.cluster.shape.times.disk_silent * 5).await;
    late.recover();
    copies.sleep(copies.cluster.draw.millis(0, 10_000)).await;
}

pub(super) async fn rotten_at_start(copies: &Copies) {
    copies.append_some().await;
    copies.witness().rot();
    copies.append_some().await;
    copies.others().for_each(Holder::rot);
    // Later records show that the rotten ones were acknowledged.
    copies.append_some().await;
    copies.witness().crash();
    copies.others().for_each(Holder::crash);
}

pub(super) async fn misdirected(copies: &Copies) {
    copies.append_some().await;
    copies.append_some().await;
    copies.witness().write_last_record_over_first();
    copies.check_no_wrong_bytes(copies.witness()).await;
}

pub(super) async fn ahead(copies: &Copies) {
    copies.append_some().await;
    copies.append_to(copies.witness()).await;
    copies.others().for_each(Holder::cut_off_from_metaservers);
    seal_and_check_short_copies(copies).await;
}

pub(super) async fn ahead_of_answers(copies: &Copies) {
    copies.append_some().await;
    copies.append_to(copies.witness()).await;
    seal_and_check_short_copies(copies).await;
}

/// It looks right after the seal, because a repair would soon hide the mistake.
async fn seal_and_check_short_copies(copies: &Copies) {
    let Some(row) = copies.seal_at_once().await else { return };
    for holder in copies.others().filter(|holder| holder.stored_len() < row.sealed_len) {
        if row.shards.iter().any(|shard| shard.placement == holder.shard.placement && !shard.bad) {
            let what = format!("a shard with {} of {} bytes counts as good", holder.stored_len(), row.sealed_len);
            copies.cluster.violated(Checker::Seals, what);
        }
    }
}

pub(super) async fn ahead_and_lost(copies: &Copies) {
    copies.append_some().await;
    copies.append_to(copies.witness()).await;
    copies.others().for_each(Holder::crash);
    copies.seal_at_once().await;
    copies.witness().crash();
    copies.others().for_each(Holder::recover);
    copies.sleep(copies.cluster.shape.times.disk_silent * 2).await;
    copies.give_up_witness().await;
    copies.check_repaired(|shard| shard.disk != copies.witness().shard.disk).await;
}

pub(super) async fn ahead_and_rotten(copies: &Copies) {
    copies.append_some().await;
    copies.append_to(copies.witness()).await;
    copies.others().for_each(Holder::crash);
    copies.seal_at_once().await;
    copies.witness().rot();
    copies.others().for_each(Holder::recover);
    copies.check_repaired(|_| true).await;
}

pub(super) async fn returned(copies: &Copies) {
    let draw = &copies.cluster.draw;
    if draw.chance(0.7) {
        copies.append_some().await;
    }
    copies.witness().crash();
    copies.sleep(draw.millis(0, 6000)).await;
    copies.witness().recover();
    copies.sleep(draw.millis(4000, 8000)).await;
    copies.others().for_each(Holder::crash);
    copies.seal_at_once().await;
}

/// Three copies answer ten writes from memory, five from a disk, and nothing. The next owner must find all ten.
pub(super) async fn older_tail_of_volume(cluster: &Rc<Cluster>, layers: &Layers) {
    let Layers { meta, shards, reader, .. } = layers.clone();
    volume::create(&meta, "vm", 1 << 20, Redundancy::Copies(3), Partition(0), volume::VolumeOptions::default())
        .await
        .expect("a volume");
    let context = VolumeContext { meta, shards, reader, owner: "first".to_owned() };
    let first = Volume::attach(&context, "vm", false, None).await.expect("it is free");
    let write = async |blocks| {
        for block in blocks {
            first.write(block * BLOCK, content(block, BLOCK as usize)).await.expect("a write without faults");
        }
    };
    write(0..5).await;
    let (chunk, _) = first.filled().into_iter().find(|(_, len)| *len > 0).expect("a journal");
    let holders = Holder::all_of(cluster, &inspect::chunks(&cluster.leader().expect("a leader"))[&chunk]);
    let image = holders[0].image();
    write(5..10).await;
    holders[1].crash();
    holders[0].restart_with(&image);
    context.meta.platform().clock().sleep(cluster.draw.millis(0, 1000)).await;
    let next = match Volume::attach(&VolumeContext { owner: "next".to_owned(), ..context }, "vm", true, None).await {
        Ok(next) => next,
        Err(error) => return cluster.violated(Checker::Volumes, format!("the volume is not taken over: {error}")),
    };
    for block in 0..10 {
        if !next.read(block * BLOCK, BLOCK).await.is_ok_and(|bytes| difference(block, 0, &bytes).is_none()) {
            return cluster.violated(Checker::Volumes, format!("the acknowledged write of block {block} is lost"));
        }
    }
}
