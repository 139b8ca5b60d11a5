//! When the faults have stopped: every volume is attached, read and detached, every snapshot is read; and what is
//! deleted gives its space back.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use client::volume::{self, Volume, VolumeError};
use proto::keys::table;
use types::ids::VolumeId;

use super::VolumeActor;
use crate::cluster::Cluster;
use crate::history::volumes::{AREA, AREA_COUNT, SIZE};
use crate::inspect;
use crate::workloads::layers::Layers;

/// Without faults, every operation must succeed within this time.
const PATIENCE: Duration = Duration::from_secs(60);
/// The space of deleted volumes must be freed within this time.
const GONE: Duration = Duration::from_secs(90);

/// Creates the volumes that exist from the beginning. Fails if a call to the metaserver fails.
pub async fn found(cluster: &Rc<Cluster>, layers: &Layers) -> Result<(), VolumeError> {
    let Some(work) = &cluster.shape.work.volumes else { return Ok(()) };
    for number in 0..work.volumes {
        let name = format!("v{number}");
        let partition = types::ids::Partition(0);
        let cipher = work.ciphers[number % work.ciphers.len()];
        volume::create(
            &layers.meta,
            &name,
            SIZE,
            cluster.shape.policy,
            partition,
            volume::VolumeOptions { cipher, ..Default::default() },
        )
        .await?;
        if cipher.is_some() {
            cluster.situation("volume is encrypted");
        }
        cluster.volumes.add(name, None);
    }
    Ok(())
}

/// Reads all volumes and snapshots once more.
pub async fn run(cluster: &Rc<Cluster>, layers: &Layers) {
    if cluster.shape.work.volumes.is_none() {
        return;
    }
    let worker = VolumeActor::new(cluster.clone(), layers, "driver".into());
    let histories = cluster.volumes.histories.borrow().len();
    for volume_index in 0..histories {
        let (name, may_be_deleted) = {
            let histories = cluster.volumes.histories.borrow();
            (histories[volume_index].name.clone(), histories[volume_index].may_be_deleted)
        };
        if may_be_deleted {
            continue;
        }
        if let Err(error) = worker.patient(async || worker.read_all(volume_index, &name).await).await {
            worker.wrong(format!("volume {name} cannot be read without faults: {error}"));
        }
        let snaps = cluster.volumes.histories.borrow()[volume_index].snaps.len();
        for snap in 0..snaps {
            let (at, is_there) = {
                let histories = cluster.volumes.histories.borrow();
                let snap = &histories[volume_index].snaps[snap];
                (snap.name.clone(), snap.end.is_some() && !snap.may_be_deleted)
            };
            if !is_there {
                continue;
            }
            if let Err(error) = worker.patient(async || worker.read_snap(volume_index, snap, true).await).await {
                worker.wrong(format!("snapshot {name}@{at} cannot be read without faults: {error}"));
            }
        }
    }
    let Some(leader) = cluster.leader() else { return };
    if inspect::volume_chunks(&leader).iter().any(|(_, row)| row.dropped > 0) {
        cluster.situation("chunk of a volume is kept for a snapshot");
    }
    if worker.draw.chance(0.5) {
        worker.discard_and_restore().await;
        worker.cut().await;
        worker.delete_all().await;
    }
}

impl VolumeActor {
    /// Retries transient errors for up to `PATIENCE`.
    async fn patient(&self, what: impl AsyncFn() -> Result<(), VolumeError>) -> Result<(), VolumeError> {
        let deadline = self.later(PATIENCE);
        loop {
            match what().await {
                Err(VolumeError::Unavailable(_) | VolumeError::Busy(_) | VolumeError::Fenced(_))
                    if self.platform.clock().now() < deadline =>
                {
                    self.sleep(Duration::from_millis(300)).await;
                }
                other => return other,
            }
        }
    }

    async fn read_all(&self, volume_index: usize, name: &str) -> Result<(), VolumeError> {
        let Some(volume) = self.attach(volume_index, name, true).await else {
            return Err(VolumeError::Unavailable("it cannot be attached".into()));
        };
        for area in 0..AREA_COUNT {
            self.read_these(volume_index, &volume, area * AREA, AREA).await?;
        }
        volume.detach().await
    }

    async fn take_away(&self, name: &str) -> Result<(), VolumeError> {
        Volume::attach(&self.context(), name, true, None).await?.detach().await
    }

    /// A volume goes to the trash, and comes back as it was.
    async fn discard_and_restore(&self) {
        let (volume_index, name) = self.some_volume();
        let meta = &self.layers.meta;
        let number = Cell::new(0);
        let gone = self.patient(async || {
            self.take_away(&name).await?;
            number.set(volume::discard(meta, &name, GONE).await?.volume.id);
            Ok(())
        });
        let gone = gone.await;
        let back = self.patient(async || volume::restore(meta, VolumeId(number.get()), None).await.map(|_| ())).await;
        let read = self.patient(async || self.read_all(volume_index, &name).await).await;
        match gone.and(back).and(read) {
            Ok(()) => self.cluster.situation("volume comes back from the trash"),
            Err(error) => self.wrong(format!("volume {name} does not come back from the trash: {error}")),
        }
    }

    /// A volume becomes smaller by force, and larger again: what was cut off reads as zeroes.
    async fn cut(&self) {
        let (volume_index, name) = self.some_volume();
        let last = (AREA_COUNT - 1) * AREA;
        let done = self.patient(async || {
            self.take_away(&name).await?;
            volume::resize(&self.context(), &name, self.geometry().place(last), true).await?;
            volume::resize(&self.context(), &name, SIZE, false).await?;
            let Some(volume) = self.attach(volume_index, &name, true).await else {
                return Err(VolumeError::Unavailable("it cannot be attached".into()));
            };
            let bytes = volume.read(self.geometry().place(last), SIZE - self.geometry().place(last)).await?;
            if bytes.iter().any(|byte| *byte != 0) {
                self.wrong(format!("volume {name} shows what was cut off"));
            }
            volume.detach().await
        });
        match done.await {
            Ok(()) => self.cluster.situation("volume is cut and grows again"),
            Err(error) => self.wrong(format!("volume {name} cannot be made smaller without faults: {error}")),
        }
    }

    /// Deletes everything: nothing may be left of it.
    async fn delete_all(&self) {
        let deleted = self
            .patient(async || {
                for row in volume::list(&self.layers.meta).await? {
                    if row.session != 0 {
                        // Its owner stopped without detaching it.
                        self.take_away(&row.name).await?;
                    }
                    volume::delete(&self.layers.meta, &row.name).await?;
                }
                for row in volume::discarded(&self.layers.meta).await? {
                    volume::purge(&self.layers.meta, row.volume.id()).await?;
                }
                Ok(())
            })
            .await;
        if let Err(error) = deleted {
            return self.wrong(format!("volumes cannot be deleted without faults: {error}"));
        }
        let deadline = self.later(GONE);
        let left = || {
            let leader = self.cluster.leader()?;
            let tables = [table::VOLUME, table::VOLUME_NUMBER, table::VOLUME_CHUNK, table::DELETED_VOLUME]
                .into_iter()
                .chain([table::SNAPSHOT, table::SWEEP, table::TRASHED_VOLUME]);
            let rows: Vec<usize> = tables.map(|table| inspect::rows(&leader, table).len()).collect();
            rows.iter().any(|rows| *rows > 0).then_some(rows)
        };
        while let Some(rows) = left() {
            if self.platform.clock().now() >= deadline {
                return self.wrong(format!(
                    "of deleted volumes these are left (names, numbers, chunks, deleted, snapshots, sweeps, \
                     trash): {rows:?}"
                ));
            }
            self.sleep(Duration::from_millis(500)).await;
        }
        self.cluster.situation("deleted volumes are gone");
    }
}
