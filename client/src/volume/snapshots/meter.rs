//! Measures the bytes that only snapshots hold, for the quotas of tenants.
//!
//! Nothing is overwritten in place, so each such byte has one last snapshot that shows it. The sum over what each snapshot has
//! and its successor lacks therefore counts it once. A measurement stays in the snapshot's row until the successor changes, so
//! for a volume in use only the newest snapshot is measured again, and only pages that differ are read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::keys::partition_of;
use proto::operations::Body;
use proto::rows::ExtentRow;
use proto::volume::{AskVolumes, Held, NoteHeldBytes, SnapshotRow, VolumeFilter, VolumeRow};
use types::checksum::crc64;

use super::read_root;
use super::unique::only_in;
use crate::chunk::reader::ChunkReader;
use crate::meta::MetaClient;
use crate::volume::admin::pages::list_only;
use crate::volume::admin::{chunks, named, snapshots};
use crate::volume::convert::meta_error;
use crate::volume::error::VolumeError;
use crate::volume::index::mapped::Mapped;

const PERIOD: Duration = Duration::from_secs(5);
/// After a volume the worker pauses so many times as long as it took (a duty cycle of 5 %).
const PAUSE_FACTOR: u32 = 19;
/// Extents of an index that are kept in memory. Each page is read once.
const EXTENTS_MAX: usize = 1 << 16;

/// Starts a worker that keeps the measurements current for as long as the process lives.
pub fn start_snapshot_meter(meta: MetaClient, reader: ChunkReader) {
    let platform = meta.platform().clone();
    platform.spawn_worker(SnapshotMeter { meta, reader, measured: BTreeMap::new() }).detach();
}

/// Brings the measurements of a tenant's volume up to its last checkpoint. Those of the root account count toward no quota.
///
/// # Errors
/// An index cannot be read, or the volume or a snapshot has gone meanwhile.
#[boxed(?Send)]
pub async fn measure_snapshots(meta: &MetaClient, reader: &ChunkReader, row: &VolumeRow) -> Result<(), VolumeError> {
    if !VolumeFilter::Metered.accepts(row) {
        return Ok(());
    }
    let mut all = snapshots(meta, row.id()).await?;
    all.retain(|snapshot| snapshot.ready && !snapshot.is_internal());
    for (index, snapshot) in all.iter().enumerate() {
        let next_root = match all.get(index + 1) {
            Some(next) => &next.root,
            // Compare the snapshot with itself in two cases: a clone without an index of its own has the same contents
            // as its snapshots, and a volume index older than the snapshot says nothing about it.
            None if row.base_to_read().is_some() || row.sequence < snapshot.sequence => &snapshot.root,
            None => &row.root,
        };
        let successor = crc64(&next_root.iter().flat_map(proto::encode).collect::<Vec<u8>>());
        if snapshot.held.is_none_or(|held| held.successor != successor) {
            let held = Held { bytes: lacking_in(meta, reader, row, snapshot, next_root).await?, successor };
            let body = Body::NoteHeldBytes(NoteHeldBytes { volume: row.id, snapshot: snapshot.number, held });
            meta.command(partition_of(row.id), body).await.map_err(meta_error)?;
        }
    }
    Ok(())
}

/// Counts the bytes of a snapshot that the index at `root` does not have. Data that a clone reads from its base is
/// counted at the base.
async fn lacking_in(
    meta: &MetaClient,
    reader: &ChunkReader,
    row: &VolumeRow,
    snapshot: &SnapshotRow,
    root: &[ExtentRow],
) -> Result<u64, VolumeError> {
    if root == snapshot.root {
        return Ok(0);
    }
    let own: Option<BTreeSet<u64>> = match row.base {
        Some(_) => Some(chunks(meta, row.id()).await?.into_iter().map(|chunk| chunk.chunk).collect()),
        None => None,
    };
    let older = Mapped::new(reader.clone(), read_root(reader, &snapshot.root).await?, EXTENTS_MAX, None);
    let newer = Mapped::new(reader.clone(), read_root(reader, root).await?, EXTENTS_MAX, None);
    let mut pages_max = usize::MAX;
    Ok(only_in(&older, [Some(&newer), None], snapshot.size, own.as_ref(), &mut pages_max).await?.unwrap_or(0))
}

struct SnapshotMeter {
    meta: MetaClient,
    reader: ChunkReader,
    /// By volume, the revision of its row at which this process has found or made its measurements current.
    measured: BTreeMap<u64, u64>,
}

impl Worker for SnapshotMeter {
    fn name(&self) -> String {
        "snapshot-meter".into()
    }

    fn state(&self) -> String {
        format!("{} volumes measured", self.measured.len())
    }

    async fn step(&mut self) -> StepResult {
        let rows = list_only(&self.meta, AskVolumes::only(VolumeFilter::Metered))
            .await
            .map_err(|error| Problem::new("volumes could not be listed", error, PERIOD))?;
        let mut problem = None;
        let before = std::mem::take(&mut self.measured);
        let clock = self.meta.platform().clock().clone();
        for listed in &rows {
            if before.get(&listed.id) == Some(&listed.revision) {
                self.measured.insert(listed.id, listed.revision);
                continue;
            }
            let began = clock.now();
            match self.measure(&listed.name).await {
                Ok(row) => _ = self.measured.insert(row.id, row.revision),
                Err(error) => {
                    problem = Some(Problem::new(
                        &format!("the snapshots of {} were not measured", listed.name),
                        error,
                        PERIOD,
                    ))
                }
            }
            clock.sleep(clock.now().saturating_since(began) * PAUSE_FACTOR).await;
        }
        problem.map_or(Ok(Next::After(PERIOD)), Err)
    }
}

impl SnapshotMeter {
    /// Measures one volume. It reads the volume's row again, because the list has aged during the pauses between
    /// volumes.
    async fn measure(&self, name: &str) -> Result<VolumeRow, VolumeError> {
        let row = named(&self.meta, name).await?;
        measure_snapshots(&self.meta, &self.reader, &row).await.map(|()| row)
    }
}
