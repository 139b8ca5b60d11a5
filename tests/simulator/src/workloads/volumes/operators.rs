//! Operators: snapshots, clones, rollbacks and deletions, from a process that does not own the volume.

use std::time::Duration;

use client::volume::{self, Snapshot, VolumeError};

use super::VolumeActor;
use crate::cluster::Running;
use crate::draw::Draw;
use crate::history::volumes::{GRANULES, SIZE};

/// Snapshots of a volume, and clones, at most.
const SNAPS_MAX: usize = 12;
const CLONES_MAX: usize = 4;
/// How long a clone is kept in the trash.
const KEEP: Duration = Duration::from_secs(3);

impl VolumeActor {
    /// Runs one operation after another until the cluster stops.
    pub async fn administer(self) {
        let _running = Running::new(&self.cluster);
        let Some(work) = self.cluster.shape.work.volumes.clone() else { return };
        while !self.is_over() {
            self.sleep(self.draw.wait(work.operator_pause)).await;
            if self.is_over() {
                break;
            }
            self.cluster.counts.operations.set(self.cluster.counts.operations.get() + 1);
            let (volume_index, name) = self.some_volume();
            match self.draw.below(12) {
                0..3 => self.take(volume_index, &name).await,
                3..6 => self.look(volume_index).await,
                6..8 => self.clone_it(volume_index, &name).await,
                8..10 => self.go_back(volume_index, &name).await,
                10 => self.delete_snap(volume_index, &name).await,
                _ => self.delete_clone().await,
            }
        }
    }

    async fn take(&self, volume_index: usize, name: &str) {
        if self.cluster.volumes.histories.borrow()[volume_index].snaps.len() >= SNAPS_MAX {
            return;
        }
        let snap = self.new_snap(volume_index);
        let at = self.cluster.volumes.histories.borrow()[volume_index].snaps[snap].name.clone();
        match volume::take_snapshot(&self.context(), name, &at).await {
            Ok(_) => self.snap_is_there(volume_index, snap),
            Err(VolumeError::Refused(why)) => tracing::debug!(why, "snapshot is refused"),
            Err(error) => self.judge("snapshot", &error, true),
        }
    }

    /// A snapshot that is known to be there.
    fn some_snap(&self, volume_index: usize) -> Option<usize> {
        let histories = self.cluster.volumes.histories.borrow();
        let snaps = &histories[volume_index].snaps;
        let there: Vec<usize> =
            (0..snaps.len()).filter(|snap| snaps[*snap].end.is_some() && !snaps[*snap].may_be_deleted).collect();
        if there.is_empty() { None } else { Some(*self.draw.pick(&there)) }
    }

    fn may_be_gone(&self, volume_index: usize, snap: usize) -> bool {
        let histories = self.cluster.volumes.histories.borrow();
        histories[volume_index].may_be_deleted || histories[volume_index].snaps[snap].may_be_deleted
    }

    async fn look(&self, volume_index: usize) {
        let Some(snap) = self.some_snap(volume_index) else { return };
        if let Err(error) = self.read_snap(volume_index, snap, self.draw.chance(0.6)).await {
            return self.judge("read of a snapshot", &error, self.may_be_gone(volume_index, snap));
        }
        // A separate stream, so that this draw does not change later ones.
        if Draw::new(self.now()).chance(0.4)
            && let Some(other) = self.some_snap(volume_index)
            && let Err(error) = self.compare(volume_index, [snap, other]).await
        {
            let may_be_gone = self.may_be_gone(volume_index, snap) || self.may_be_gone(volume_index, other);
            self.judge("comparison of snapshots", &error, may_be_gone);
        }
    }

    /// Checks that ranges reported as unchanged between two snapshots are equal in both.
    async fn compare(&self, volume_index: usize, snaps: [usize; 2]) -> Result<(), VolumeError> {
        let mut opened = Vec::new();
        for snap in snaps {
            self.read_snap(volume_index, snap, true).await?;
            let (name, at) = {
                let histories = self.cluster.volumes.histories.borrow();
                (histories[volume_index].name.clone(), histories[volume_index].snaps[snap].name.clone())
            };
            opened.push((Snapshot::open(&self.context(), &name, &at).await?, format!("{name}@{at}")));
        }
        let [(older, one), (newer, other)] = &opened[..] else { return Ok(()) };
        let known = snaps.map(|snap| self.cluster.volumes.histories.borrow()[volume_index].known(snap));
        let [Some(before), Some(now)] = known else { return Ok(()) };
        let mut at = 0;
        while at < SIZE {
            for change in newer.changed_since(older, at, SIZE - at, 3).await? {
                at += change.len;
                let is_inside = |granule: &usize| {
                    self.geometry().place(*granule) >= change.start
                        && self.geometry().place(*granule) + self.geometry().granule <= at
                };
                let differs = |granule: &usize| before[*granule] != now[*granule];
                if let Some(granule) = (0..GRANULES).filter(is_inside).find(differs).filter(|_| !change.is_changed) {
                    self.wrong(format!("granule {granule} differs in {one} and {other}, and is reported as unchanged"));
                }
            }
        }
        self.cluster.situation("volume snapshots are compared");
        Ok(())
    }

    async fn clone_it(&self, volume_index: usize, name: &str) {
        let Some(snap) = self.some_snap(volume_index) else { return };
        let (at, clones) = {
            let histories = self.cluster.volumes.histories.borrow();
            let clones = histories
                .iter()
                .filter(|volume_index| volume_index.origin.is_some() && !volume_index.may_be_deleted)
                .count();
            (histories[volume_index].snaps[snap].name.clone(), clones)
        };
        if clones >= CLONES_MAX {
            return;
        }
        let new = format!("c{}", self.cluster.volumes.number());
        match volume::clone(&self.layers.meta, name, &at, &new, 0, None).await {
            Ok(_) => {
                self.cluster.situation("volume is cloned");
                // A separate stream, so that this draw does not change later ones.
                if Draw::new(self.now()).chance(0.5) {
                    self.flatten(&new).await;
                }
                self.cluster.volumes.add(new, Some((volume_index, snap)));
            }
            Err(error) => self.judge("clone", &error, self.may_be_gone(volume_index, snap)),
        }
    }

    async fn go_back(&self, volume_index: usize, name: &str) {
        let Some(snap) = self.some_snap(volume_index) else { return };
        let is_known = self.cluster.volumes.histories.borrow()[volume_index].known(snap).is_some();
        if !is_known && let Err(error) = self.read_snap(volume_index, snap, true).await {
            return self.judge("read of a snapshot", &error, self.may_be_gone(volume_index, snap));
        }
        let (at, known) = {
            let histories = self.cluster.volumes.histories.borrow();
            (histories[volume_index].snaps[snap].name.clone(), histories[volume_index].known(snap))
        };
        let Some(values) = known.filter(|values| values.len() == GRANULES) else { return };
        let handle = self.cluster.volumes.begin_rollback(volume_index, values, self.now());
        let done = volume::roll_back(&self.context(), name, &at).await;
        self.cluster.volumes.end(handle, done.is_ok(), self.now());
        match done {
            Ok(()) => self.cluster.situation("volume goes back to a snapshot"),
            Err(error) => self.judge("rollback", &error, self.may_be_gone(volume_index, snap)),
        }
    }

    async fn delete_snap(&self, volume_index: usize, name: &str) {
        let Some(snap) = self.some_snap(volume_index) else { return };
        let at = {
            let mut histories = self.cluster.volumes.histories.borrow_mut();
            histories[volume_index].snaps[snap].may_be_deleted = true;
            histories[volume_index].snaps[snap].name.clone()
        };
        if let Err(error) = volume::delete_snapshot(&self.layers.meta, name, &at).await {
            self.judge("deletion of a snapshot", &error, true);
        }
    }

    /// Marks a clone for flattening: its current or next owner copies the data that it shares with its origin.
    async fn flatten(&self, name: &str) {
        match volume::flatten(&self.layers.meta, name, false).await {
            Ok(_) => self.cluster.situation("clone is to be flattened"),
            Err(error) => self.judge("flattening", &error, true),
        }
    }

    async fn delete_clone(&self) {
        let chosen = {
            let mut histories = self.cluster.volumes.histories.borrow_mut();
            let clones: Vec<usize> = (0..histories.len())
                .filter(|volume_index| {
                    histories[*volume_index].origin.is_some() && !histories[*volume_index].may_be_deleted
                })
                .collect();
            if clones.is_empty() {
                return;
            }
            let chosen = *self.draw.pick(&clones);
            histories[chosen].may_be_deleted = true;
            histories[chosen].name.clone()
        };
        // Some go through the trash, with a short retention. A separate stream keeps later draws unchanged.
        let by_trash = Draw::new(self.now()).chance(0.5);
        let deleted = match by_trash {
            true => volume::discard(&self.layers.meta, &chosen, KEEP).await.map(|_| ()),
            false => volume::delete(&self.layers.meta, &chosen).await,
        };
        match deleted {
            Ok(()) => self.cluster.situation("clone is deleted"),
            Err(error) => self.judge("deletion of a clone", &error, true),
        }
    }
}
