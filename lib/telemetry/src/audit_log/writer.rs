//! Appends to the audit log, rotates its files, and continues the chain after a crash.
//!
//! Invariant: opening a log never hides damage. The chain goes on from the head, so records that were cut off
//! while the server was down remain a gap.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::audit::AuditRecord;

use super::chain::{Anchor, ChainLink};
use super::files::{HEAD, LogHead, lines, segment_path, segments};
use super::older::OlderRecords;
use crate::audit::config::AuditConfig;

/// The one writer of a directory. All its calls block.
pub struct LogWriter {
    dir: PathBuf,
    config: AuditConfig,
    pub(super) older: Arc<OlderRecords>,
    head: LogHead,
    /// Locked as long as the writer lives.
    head_file: File,
    /// The file that is appended to.
    file: File,
    /// The length that the file had before a batch that failed.
    undo_len: Option<u64>,
}

impl LogWriter {
    /// Opens or creates the log in `dir`.
    pub fn open(dir: &Path, config: &AuditConfig) -> io::Result<LogWriter> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let head_file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(dir.join(HEAD))?;
        head_file
            .try_lock()
            .map_err(|_| io::Error::other("another server writes there; give each its own directory"))?;
        let newest = segments(dir)?.pop();
        let mut head = match (LogHead::read(dir)?, newest) {
            (Some(head), _) => head,
            (None, None) => LogHead { first: 1, last: Anchor::default() },
            (None, Some(_)) => {
                return Err(io::Error::other(
                    "its file `head` is missing or damaged; move the directory aside to begin a new log",
                ));
            }
        };
        let continued = match newest {
            Some(first) => recover(&segment_path(dir, first), &mut head)?.then_some(first),
            None => None,
        };
        head.write(&head_file)?;
        head_file.sync_all()?;
        let file = open_segment(dir, continued.unwrap_or(head.last.sequence + 1))?;
        let older = Arc::new(OlderRecords::new(dir, config.older_bytes()));
        Ok(LogWriter { dir: dir.to_owned(), config: config.clone(), older, head, head_file, file, undo_len: None })
    }

    /// Numbers the records and makes them durable. After an error, call it again with the same records.
    pub fn append(&mut self, records: &mut [AuditRecord]) -> io::Result<()> {
        if let Some(len) = self.undo_len {
            self.file.set_len(len)?;
            self.undo_len = None;
        }
        let metadata = self.file.metadata()?;
        // Records must not vanish into a file that was deleted or replaced.
        if metadata.len() >= self.config.file_bytes || metadata.nlink() == 0 {
            self.rotate()?;
        }
        let mut text = String::new();
        let last = records.iter_mut().fold(self.head.last, |last, record| last.append(record, &mut text));
        let head = LogHead { last, ..self.head };
        self.undo_len = Some(self.file.metadata()?.len());
        self.file.write_all(text.as_bytes())?;
        self.file.sync_data()?;
        head.write(&self.head_file)?;
        (self.head, self.undo_len) = (head, None);
        Ok(())
    }

    /// Retires the oldest files and begins a new one. The head is flushed first, so recovery reads one file only.
    fn rotate(&mut self) -> io::Result<()> {
        let next = self.head.last.sequence + 1;
        let mut all = segments(&self.dir)?;
        all.retain(|first| *first < next);
        all.push(next);
        let excess = if self.config.files_max == 0 { 0 } else { all.len().saturating_sub(self.config.files_max) };
        if excess > 0 {
            self.head.first = all[excess];
        }
        self.head.write(&self.head_file)?;
        self.head_file.sync_data()?;
        all[..excess].iter().try_for_each(|first| self.older.retire(*first))?;
        self.file = open_segment(&self.dir, next)?;
        Ok(())
    }
}

fn open_segment(dir: &Path, first: u64) -> io::Result<File> {
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(segment_path(dir, first))?;
    File::open(dir)?.sync_all()?;
    Ok(file)
}

/// Advances the head over the records that were written after it, and removes a line that a crash left unfinished.
/// Returns whether the file now ends with the newest record.
fn recover(path: &Path, head: &mut LogHead) -> io::Result<bool> {
    let file = OpenOptions::new().read(true).append(true).open(path)?;
    let file_len = file.metadata()?.len();
    let mut offset = 0;
    let mut is_at_head = path == segment_path(path.parent().unwrap_or(path), head.last.sequence + 1);
    for line in lines(file.try_clone()?) {
        let line = line?;
        if is_at_head && !line.ends_with(b"\n") && offset + line.len() as u64 == file_len {
            file.set_len(offset)?;
            break;
        }
        offset += line.len() as u64;
        let link = ChainLink::read(&line).filter(|link| link.previous == head.last || link.own == head.last);
        is_at_head = link.is_some();
        head.last = link.map_or(head.last, |link| link.own);
    }
    file.sync_data()?;
    Ok(is_at_head)
}
