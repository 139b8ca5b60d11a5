//! Restores a volume: writes its blocks as they were stored, and leaves out their zeroes.

use std::cell::Cell;

use bytes::Bytes;
use client::volume::{AttachOptions, Volume};
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::remote::change::name_while_restored;
use restic::tree::{Node, NodeKind};
use types::ids::VolumeId;
use types::volume::{account_of, in_account};

use super::batches::{Batch, BatchEntry, Destination};
use crate::backup::layout::{self, BLOCK_LEN, FILE_BLOCKS};
use crate::error::{RemoteError, Result};
use crate::repository::blobs::ZEROES;

const WRITES_AT_ONCE: usize = 32;
/// Zeroes are left out in units of this length.
const PLAIN_UNIT: usize = 4096;
/// In an encrypted volume a block of the cipher that is all zeroes was never written, and would decrypt to noise.
const CIPHER_UNIT: usize = 16;

pub(super) async fn restore(destination: &Destination<'_>, directory: &Node) -> Result<()> {
    let Destination { job, name, local, manifest, .. } = destination;
    let described = manifest.description.volume.clone().unwrap_or_default();
    let name = in_account(account_of(name), &name_while_restored(job.remote.id()));
    let volume = Volume::attach_as(&job.site.volumes, &name, AttachOptions::default()).await?;
    if volume.ownership().volume != VolumeId(*local) {
        return Err(RemoteError::Conflict(format!("another volume is called {name} now")));
    }
    let unit = if described.is_encrypted { CIPHER_UNIT } else { PLAIN_UNIT };
    let met_count = Cell::new(0);
    let write = async |batch: Batch| {
        let begins_file = |entry: &&BatchEntry| match entry {
            BatchEntry::Part { found, blobs } => found.node.kind == NodeKind::File && blobs.start == 0,
            BatchEntry::LostDirectory(_) => true,
        };
        met_count.update(|count| count + batch.entries.iter().filter(begins_file).count() as u64);
        let blocks = blocks_of(destination, batch, described.size)?;
        job.reporter.add_done(blocks.iter().map(|(_, bytes)| bytes.len() as u64).sum());
        let runs: Vec<_> = job
            .files
            .compute(move || blocks.iter().flat_map(|(start, bytes)| without_zeroes(*start, bytes, unit)).collect())
            .await;
        let writes = stream::iter(runs).map(|(start, bytes)| volume.write_stored(start, bytes));
        Ok(writes.buffer_unordered(WRITES_AT_ONCE).try_collect().await?)
    };
    destination.for_each_batch(directory, write).await?;
    if met_count.get() < described.size.div_ceil(FILE_BLOCKS * BLOCK_LEN) {
        destination.note_lost("a file of its blocks", ", and that range reads as zeroes");
    }
    Ok(volume.detach().await?)
}

/// The blocks of a batch that hold data, each with its offset in the volume.
fn blocks_of(destination: &Destination<'_>, Batch { entries, blobs }: Batch, size: u64) -> Result<Vec<(u64, Bytes)>> {
    let first_block = |path: &str| {
        path.split('/').nth(1).and_then(|file| file.parse::<u16>().ok()).map(|file| u64::from(file) * FILE_BLOCKS)
    };
    let note_lost = |start: u64, len: u64| {
        destination
            .note_lost(&format!("the range from byte {start} to {}", size.min(start + len)), ", and reads as zeroes")
    };
    let mut blocks = Vec::new();
    for entry in entries {
        match entry {
            BatchEntry::Part { found, blobs: range } if found.node.kind == NodeKind::File => {
                let first = first_block(&found.path.text).ok_or_else(layout::malformed)?;
                // restic's repair removes lost blobs from a file, after which no block's place is known.
                if found.node.size != size.saturating_sub(first * BLOCK_LEN).min(FILE_BLOCKS * BLOCK_LEN) {
                    note_lost(first * BLOCK_LEN, FILE_BLOCKS * BLOCK_LEN);
                    continue;
                }
                for (index, id) in range.clone().zip(&found.node.blobs()[range]).filter(|(_, id)| **id != ZEROES.id) {
                    let start = (first + index as u64) * BLOCK_LEN;
                    match blobs.get(id) {
                        Some(bytes) if start + bytes.len() as u64 <= size => blocks.push((start, bytes.clone())),
                        Some(_) => return Err(layout::malformed()),
                        None => note_lost(start, BLOCK_LEN),
                    }
                }
            }
            BatchEntry::Part { .. } => {}
            BatchEntry::LostDirectory(path) => {
                let first = first_block(&path.text)
                    .ok_or_else(|| RemoteError::Damaged("the list of its files is lost in the backup".into()))?;
                note_lost(first * BLOCK_LEN, FILE_BLOCKS * BLOCK_LEN);
            }
        }
    }
    Ok(blocks)
}

/// The runs of units that are not all zeroes.
fn without_zeroes(start: u64, bytes: &Bytes, unit: usize) -> Vec<(u64, Bytes)> {
    let mut runs: Vec<std::ops::Range<usize>> = Vec::new();
    for (index, piece) in bytes.chunks(unit).enumerate().filter(|(_, piece)| **piece != ZEROES.bytes[..piece.len()]) {
        let from = index * unit;
        let to = index * unit + piece.len();
        match runs.last_mut() {
            Some(last) if last.end == from => last.end = to,
            _ => runs.push(from..to),
        }
    }
    runs.into_iter().map(|run| (start + run.start as u64, bytes.slice(run))).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_whole_units_of_zeroes_are_left_out() {
        let runs = super::without_zeroes(100, &vec![0, 0, 0, 1, 2, 0, 0, 0, 3].into(), 2);
        assert_eq!(runs, [(102, vec![0, 1, 2, 0].into()), (108, vec![3].into())]);
    }
}
