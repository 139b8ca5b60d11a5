//! An owner: attaches one volume after the other, and runs clients on it.

use std::time::Duration;

use bytes::Bytes;
use client::volume::{AttachOptions, Snapshot, Volume, VolumeError};
use futures_util::future::join_all;
use platform::clock::Instant;

use super::VolumeActor;
use crate::checkers::Checker;
use crate::cluster::Running;
use crate::history::volumes::{AREA, AREA_COUNT, GRANULES, SIZE, Snap};

/// The most requests per volume, to bound the cost of the check.
const REQUESTS_MAX: usize = 5000;
/// Clients of a volume that also write; more only read.
const WRITERS: usize = 3;
/// Requests that an owner still sends after losing the volume.
const STALE_REQUESTS: u64 = 3;

impl VolumeActor {
    /// One volume after the other until the cluster says stop.
    pub async fn own(self) {
        let _running = Running::new(&self.cluster);
        let Some(work) = self.cluster.shape.work.volumes.clone() else { return };
        while !self.is_over() {
            self.sleep(self.draw.wait(Duration::from_millis(400))).await;
            if self.is_over() || self.cluster.volumes.count() > REQUESTS_MAX {
                break;
            }
            let (volume_index, name) = self.some_volume();
            let Some(volume) = self.attach(volume_index, &name, self.draw.chance(work.force)).await else { continue };
            let upto = self.later(self.draw.wait(work.hold).min(work.hold * 3));
            let clients = (0..work.clients).map(|client| self.ask(volume_index, &volume, upto, client >= WRITERS));
            join_all(clients).await;
            self.leave(volume_index, &volume).await;
        }
    }

    /// Attaches a volume and records that in the history.
    pub async fn attach(&self, volume_index: usize, name: &str, force: bool) -> Option<Volume> {
        let pace = self.cluster.shape.work.volumes.as_ref().map(|work| work.pace).unwrap_or_default();
        let claim = AttachOptions { force, config: pace, ..AttachOptions::default() };
        let start = self.now();
        match Volume::attach_as(&self.context(), name, claim).await {
            Ok(volume) => {
                self.cluster.counts.operations.set(self.cluster.counts.operations.get() + 1);
                let under_way = self.cluster.volumes.owned(volume_index, volume.epoch(), start, self.now());
                self.cluster.situation("volume is attached");
                if under_way > 0 {
                    self.cluster.situation("volume is taken over with writes under way");
                }
                Some(volume)
            }
            Err(error) => {
                self.judge(&format!("attach of {name}"), &error, self.may_be_deleted(volume_index));
                None
            }
        }
    }

    fn may_be_deleted(&self, volume_index: usize) -> bool {
        self.cluster.volumes.histories.borrow()[volume_index].may_be_deleted
    }

    /// Ends the ownership: by detaching, by just stopping, or because it was fenced.
    async fn leave(&self, volume_index: usize, volume: &Volume) {
        if volume.ended().is_some() {
            self.cluster.situation("volume's owner was fenced");
            return self.send_stale_requests(volume_index, volume).await;
        }
        if self.draw.chance(0.25) {
            return;
        }
        if let Err(error) = volume.detach().await {
            self.judge(&format!("detach of {}", volume.name()), &error, self.may_be_deleted(volume_index));
            self.cluster.situation("volume could not be detached");
            self.send_stale_requests(volume_index, volume).await;
        }
    }

    /// Sends requests as a stale owner that does not know whether it has lost the volume.
    async fn send_stale_requests(&self, volume_index: usize, volume: &Volume) {
        for _ in 0..STALE_REQUESTS {
            self.sleep(self.draw.millis(1, 900)).await;
            if self.draw.chance(0.3) {
                self.write(volume_index, volume).await;
            }
            self.read(volume_index, volume).await;
        }
    }

    /// One client of a volume.
    async fn ask(&self, volume_index: usize, volume: &Volume, upto: Instant, only_reads: bool) {
        let think = self.cluster.shape.work.volumes.as_ref().map_or(Duration::ZERO, |work| work.think);
        while !self.is_over() && volume.ended().is_none() && self.platform.clock().now() < upto {
            self.sleep(self.draw.wait(think)).await;
            if only_reads {
                self.read(volume_index, volume).await;
                continue;
            }
            // The writes of a burst end up in one journal record, or in records that are in flight together.
            let burst = if self.draw.chance(0.3) { self.draw.between(2, 8) } else { 1 };
            join_all((0..burst).map(|_| self.one(volume_index, volume))).await;
        }
    }

    async fn one(&self, volume_index: usize, volume: &Volume) {
        self.cluster.counts.operations.set(self.cluster.counts.operations.get() + 1);
        match self.draw.below(100) {
            0..45 => self.write(volume_index, volume).await,
            45..85 => self.read(volume_index, volume).await,
            85..93 => self.clear(volume_index, volume).await,
            93..96 => {
                if let Err(error) = volume.flush() {
                    self.judge("flush", &error, false);
                }
            }
            96..98 => self.snapshot(volume_index, volume).await,
            _ => self.status(volume_index, volume).await,
        }
    }

    /// Draws a range of granules in one area, most often among the area's first granules.
    fn some_granules(&self) -> (usize, usize) {
        let draw = &self.draw;
        let area = self.draw.below(AREA_COUNT as u64);
        let count = draw.between(1, *draw.pick(&[2, 6, self.geometry().request_max]));
        let first = draw.below(*draw.pick(&[12, AREA as u64]));
        let first = first.min(AREA as u64 - count);
        ((area * AREA as u64 + first) as usize, count as usize)
    }

    async fn write(&self, volume_index: usize, volume: &Volume) {
        let (first, count) = self.some_granules();
        let volumes = &self.cluster.volumes;
        let value = volumes.number();
        let handle = volumes.begin(volume_index, volume.epoch(), first, count, value, self.now());
        let written = volume.write(self.geometry().place(first), self.geometry().bytes_of(value, first, count)).await;
        volumes.end(handle, written.is_ok(), self.now());
        if let Err(error) = written {
            self.judge("write", &error, false);
        }
    }

    /// Clears some granules, sometimes across areas and including the gaps between them.
    async fn clear(&self, volume_index: usize, volume: &Volume) {
        let (mut first, mut count) = self.some_granules();
        if self.draw.chance(0.1) {
            count = GRANULES - first;
        }
        let mut start = self.geometry().place(first);
        let mut upto = self.geometry().place(first + count - 1) + self.geometry().granule;
        if self.draw.chance(0.06) {
            (first, count, start, upto) = (0, GRANULES, 0, SIZE);
        }
        let volumes = &self.cluster.volumes;
        let handle = volumes.begin(volume_index, volume.epoch(), first, count, 0, self.now());
        let cleared = volume.clear(start, upto - start).await;
        volumes.end(handle, cleared.is_ok(), self.now());
        if let Err(error) = cleared {
            self.judge("clear", &error, false);
        }
    }

    async fn read(&self, volume_index: usize, volume: &Volume) {
        let (first, count) = self.some_granules();
        if let Err(error) = self.read_these(volume_index, volume, first, count).await {
            self.judge("read", &error, false);
        }
    }

    /// Reads granules of one area, and records their values in the history. Fails if reading the volume fails.
    pub async fn read_these(
        &self,
        volume_index: usize,
        volume: &Volume,
        first: usize,
        count: usize,
    ) -> Result<(), VolumeError> {
        let start = self.now();
        let bytes = volume.read(self.geometry().place(first), count as u64 * self.geometry().granule).await?;
        if let Some(values) = self.values(volume.name(), &bytes, first, count) {
            self.cluster.volumes.read(volume_index, first, values, start, self.now());
        }
        Ok(())
    }

    /// The values that were read; bytes that were never written are a violation.
    fn values(&self, name: &str, bytes: &Bytes, first: usize, count: usize) -> Option<Vec<u64>> {
        if bytes.len() as u64 != count as u64 * self.geometry().granule {
            self.wrong(format!("{name}: {} bytes came for {count} granules", bytes.len()));
            return None;
        }
        match self.geometry().values_of(bytes, first) {
            Ok(values) => Some(values),
            Err(granule) => {
                let what = format!(
                    "{name}: granule {granule} at {} holds bytes that were never written",
                    self.geometry().place(granule)
                );
                self.cluster.violated(Checker::Bytes, what);
                None
            }
        }
    }

    async fn status(&self, _line: usize, volume: &Volume) {
        match volume.status(0, SIZE, usize::MAX).await {
            Ok(pieces) => {
                let mut at = 0;
                let is_whole = pieces.iter().all(|piece| {
                    let fits = piece.start == at && piece.len > 0;
                    at += piece.len;
                    fits
                });
                if !is_whole || at != SIZE {
                    self.wrong(format!("status of {} has gaps", volume.name()));
                }
            }
            Err(error) => self.judge("status", &error, false),
        }
    }

    async fn snapshot(&self, volume_index: usize, volume: &Volume) {
        let snap = self.new_snap(volume_index);
        let name = self.cluster.volumes.histories.borrow()[volume_index].snaps[snap].name.clone();
        match volume.take_snapshot(&name).await {
            Ok(_) => self.snap_is_there(volume_index, snap),
            Err(error) => self.judge("snapshot", &error, self.may_be_deleted(volume_index)),
        }
    }

    /// Records the request for a snapshot.
    pub fn new_snap(&self, volume_index: usize) -> usize {
        let name = format!("s{}", self.cluster.volumes.number());
        let content = vec![None; GRANULES];
        let snap = Snap { name, start: self.now(), end: None, content, may_be_deleted: false };
        let snaps = &mut self.cluster.volumes.histories.borrow_mut()[volume_index].snaps;
        snaps.push(snap);
        snaps.len() - 1
    }

    pub fn snap_is_there(&self, volume_index: usize, snap: usize) {
        let now = self.now();
        self.cluster.volumes.histories.borrow_mut()[volume_index].snaps[snap].end.get_or_insert(now);
    }

    /// Reads all or a part of a snapshot. Fails if reading the volume fails.
    pub async fn read_snap(&self, volume_index: usize, snap: usize, whole: bool) -> Result<(), VolumeError> {
        let (name, at) = {
            let histories = self.cluster.volumes.histories.borrow();
            (histories[volume_index].name.clone(), histories[volume_index].snaps[snap].name.clone())
        };
        let opened = Snapshot::open(&self.context(), &name, &at).await?;
        self.snap_is_there(volume_index, snap);
        if opened.size() != SIZE {
            self.wrong(format!("{name}@{at} has {} bytes", opened.size()));
        }
        let parts: Vec<(usize, usize)> = if whole {
            (0..AREA_COUNT).map(|area| (area * AREA, AREA)).collect()
        } else {
            (0..4).map(|_| self.some_granules()).collect()
        };
        for (first, count) in parts {
            let bytes = opened.read(self.geometry().place(first), count as u64 * self.geometry().granule).await?;
            let Some(values) = self.values(&format!("{name}@{at}"), &bytes, first, count) else { continue };
            if let Some((granule, was, is)) = self.cluster.volumes.read_snapshot(volume_index, snap, first, &values) {
                self.wrong(format!("{name}@{at}: granule {granule} was {was} and is {is}"));
            }
        }
        Ok(())
    }
}
