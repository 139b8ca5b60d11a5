//! The files of one backup: which there are, and reading them in order with all checks.

use bytes::Bytes;
use platform::disk::{Disk, DiskError, Open};
use proto::backup::{BackupLabel, BackupPage, BackupSnapshot, LogBatch};
use proto::disk::backup_frame;
use proto::operations::Command;

use super::BackupError;
use super::frames::{FrameReader, FrameWriter};
use crate::consensus::bad_sectors::read_small_file;
use crate::consensus::salvage::LogPosition;
use crate::store::page::rows_of;
use crate::store::row_hash::RowHash;

const LABEL: &str = "label";
const PARTIAL: &str = "snapshot.partial";
const SNAPSHOT: &str = "snapshot-";
const ENTRIES: &str = "entries-";

#[derive(Clone)]
pub struct BackupDirectory {
    disk: Disk,
    pub label: BackupLabel,
}

/// The last log entry that a backup or a stopped replica holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Reach {
    pub position: LogPosition,
    /// The wall clock of the last change that it holds, if known.
    pub changed_ms: Option<u64>,
}

/// What a check of a backup has found.
pub struct Contents {
    pub snapshot: BackupSnapshot,
    pub snapshot_bytes: u64,
    pub entries_bytes: u64,
    pub reach: Reach,
    /// The damage that ends the readable entries early, if later entries exist beyond it.
    pub damage: Option<BackupError>,
}

impl Reach {
    pub(super) fn of_snapshot(snapshot: &BackupSnapshot) -> Reach {
        Reach {
            position: LogPosition { term: snapshot.term, index: snapshot.index },
            changed_ms: Some(snapshot.taken_ms),
        }
    }

    pub(super) fn extend(&mut self, batch: &LogBatch) {
        self.position = LogPosition { term: batch.last_term, index: batch.last_index };
        let last = batch.commands.last().and_then(|last| proto::decode::<Command>(&last.command).ok());
        self.changed_ms = last.map(|command| command.now_ms).or(self.changed_ms);
    }
}

impl BackupDirectory {
    /// `None` if the directory has no label.
    pub async fn open(disk: &Disk) -> Result<Option<BackupDirectory>, BackupError> {
        let Some(bytes) = read_small_file(disk, LABEL).await? else { return Ok(None) };
        let file = disk.path().join(LABEL).display().to_string();
        let label =
            backup_frame::decode(0, &bytes).map_err(|error| BackupError::Damaged { file, why: error.to_string() })?;
        Ok(Some(BackupDirectory { disk: disk.clone(), label }))
    }

    pub async fn create(disk: &Disk, label: BackupLabel) -> Result<BackupDirectory, DiskError> {
        disk.write_file(LABEL, &backup_frame::encode(0, &label)).await?;
        Ok(BackupDirectory { disk: disk.clone(), label })
    }

    /// The file for the frames of a new snapshot.
    pub async fn begin_snapshot(&self) -> Result<FrameWriter, DiskError> {
        FrameWriter::create(&self.disk, PARTIAL, self.label.backup).await
    }

    /// Makes that file the backup's snapshot, and removes what it replaces.
    pub async fn finish_snapshot(&self, file: FrameWriter, index: u64) -> Result<(), DiskError> {
        file.flush().await?;
        self.disk.rename(PARTIAL, &name(SNAPSHOT, index)).await?;
        for older in self.numbers(SNAPSHOT).await?.into_iter().filter(|other| *other != index) {
            self.disk.remove(&name(SNAPSHOT, older)).await?;
        }
        for pair in self.numbers(ENTRIES).await?.windows(2).filter(|pair| pair[1] <= index) {
            self.disk.remove(&name(ENTRIES, pair[0])).await?;
        }
        Ok(())
    }

    /// Gives the room of an unfinished snapshot back.
    pub async fn discard_snapshot(&self) {
        if let Err(error) = self.disk.remove(PARTIAL).await {
            tracing::debug!(%error, "no unfinished snapshot is removed");
        }
    }

    /// Makes the last file of entries durable.
    pub async fn flush_entries(&self) -> Result<(), DiskError> {
        let Some(last) = self.numbers(ENTRIES).await?.pop() else { return Ok(()) };
        self.disk.open(&name(ENTRIES, last), Open::Existing).await?.flush().await
    }

    /// Removes all entries, which do not lead up to the snapshot that was just finished.
    pub async fn discard_entries(&self) -> Result<(), DiskError> {
        for number in self.numbers(ENTRIES).await? {
            self.disk.remove(&name(ENTRIES, number)).await?;
        }
        Ok(())
    }

    /// Creates the file for the batches after `index`. An existing file of that name can be overwritten: if it held a
    /// valid batch, the backup would reach further.
    pub async fn begin_entries(&self, index: u64) -> Result<FrameWriter, DiskError> {
        FrameWriter::create(&self.disk, &name(ENTRIES, index), self.label.backup).await
    }

    /// The files that make the backup, each with the length that counts if it may still grow. `last` is the number and the flushed
    /// length of the file of entries that is being written, or was last.
    pub async fn whole_files(&self, last: (u64, u64)) -> Result<Vec<(String, Option<u64>)>, DiskError> {
        // The entry files are listed before the snapshot, so that they reach back to it even if a new snapshot is
        // finished in between.
        let entries = self.numbers(ENTRIES).await?;
        let snapshot = self.numbers(SNAPSHOT).await?.pop();
        let entries = entries
            .into_iter()
            .filter(|number| *number <= last.0)
            .map(|number| (name(ENTRIES, number), (number == last.0).then_some(last.1)));
        Ok([(LABEL.to_owned(), None)]
            .into_iter()
            .chain(snapshot.map(|index| (name(SNAPSHOT, index), None)))
            .chain(entries)
            .collect())
    }

    /// Reads and verifies the whole backup. Returns `None` if it has no snapshot yet. Fails if the snapshot is damaged
    /// or the disk cannot be read.
    pub async fn check(&self) -> Result<Option<Contents>, BackupError> {
        self.read(async |_| Ok(()), async |_| Ok(())).await
    }

    /// Hands the snapshot's pages and then the later commands over, each after its checks.
    pub(super) async fn read(
        &self,
        take_page: impl AsyncFnMut(&BackupPage) -> Result<(), BackupError>,
        mut take_batch: impl AsyncFnMut(LogBatch) -> Result<(), BackupError>,
    ) -> Result<Option<Contents>, BackupError> {
        let Some(index) = self.numbers(SNAPSHOT).await?.pop() else { return Ok(None) };
        let mut file = FrameReader::open(&self.disk, &name(SNAPSHOT, index), self.label.backup).await?;
        let snapshot = read_snapshot(&mut file, take_page).await?;
        let reach = Reach::of_snapshot(&snapshot);
        let mut contents = Contents { snapshot, snapshot_bytes: file.len, entries_bytes: 0, reach, damage: None };
        let numbers = self.numbers(ENTRIES).await?;
        let first = numbers.iter().rposition(|number| *number <= snapshot.index).unwrap_or(0);
        for number in &numbers[first..] {
            let mut file = FrameReader::open(&self.disk, &name(ENTRIES, *number), self.label.backup).await?;
            contents.entries_bytes += file.len;
            match read_entries(&mut file, *number, &mut contents.reach, &mut take_batch).await {
                Ok(()) => {}
                Err(damage @ BackupError::Damaged { .. }) => {
                    return Ok(Some(Contents { damage: Some(damage), ..contents }));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Some(contents))
    }

    /// The numbers in the names of one kind of file, in order.
    async fn numbers(&self, kind: &str) -> Result<Vec<u64>, DiskError> {
        let number_of = |file: &String| {
            let number = u64::from_str_radix(file.strip_prefix(kind)?, 16).ok()?;
            (name(kind, number) == *file).then_some(number)
        };
        Ok(self.disk.list().await?.iter().filter_map(number_of).collect())
    }
}

fn name(kind: &str, index: u64) -> String {
    format!("{kind}{index:016x}")
}

/// The hash after a page, given the one before it; `None` if the page is malformed.
pub fn hash_after(hash: u64, rows: &Bytes) -> Option<u64> {
    let mut hash = RowHash::after(hash);
    rows_of(rows)?.iter().for_each(|(key, value)| hash.add(key, value));
    Some(hash.finish())
}

async fn read_snapshot(
    file: &mut FrameReader,
    mut take_page: impl AsyncFnMut(&BackupPage) -> Result<(), BackupError>,
) -> Result<BackupSnapshot, BackupError> {
    let snapshot: BackupSnapshot = file.next().await?.ok_or_else(|| file.damaged("it is empty"))?;
    let mut hash = 0;
    loop {
        let page: BackupPage = file.next().await?.ok_or_else(|| file.damaged("it is cut short"))?;
        if hash_after(hash, &page.rows) != Some(page.hash) {
            return Err(file.damaged("its rows do not have the leader's hash"));
        }
        take_page(&page).await?;
        if page.is_last {
            return Ok(snapshot);
        }
        hash = page.hash;
    }
}

/// Reads the file that follows entry `after_index`. A damaged last frame is a torn write, which was never reported.
async fn read_entries(
    file: &mut FrameReader,
    after_index: u64,
    reach: &mut Reach,
    take_batch: &mut impl AsyncFnMut(LogBatch) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let missing =
        |file: &FrameReader, last: u64| file.damaged(format!("the entries between {last} and it are missing"));
    if after_index > reach.position.index {
        return Err(missing(file, reach.position.index));
    }
    loop {
        let mut batch: LogBatch = match file.next().await {
            Ok(Some(batch)) => batch,
            Ok(None) => return Ok(()),
            Err(damage @ BackupError::Damaged { .. }) => {
                return if file.has_later_frame::<LogBatch>().await? { Err(damage) } else { Ok(()) };
            }
            Err(error) => return Err(error),
        };
        let held = reach.position.index;
        if batch.after_index > held {
            return Err(missing(file, held));
        }
        if batch.last_index > held {
            batch.commands.retain(|command| command.index > held);
            reach.extend(&batch);
            take_batch(batch).await?;
        }
    }
}
