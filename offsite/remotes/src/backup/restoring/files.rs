//! Restores a tree with the rows that it had, so inode numbers, times, links, holes and quotas stay as they were.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use client::blob::writer::BlobWriter;
use proto::level;
use proto::remote::archive::ArchivedRow;
use proto::remote::change::RestoreAction;
use proto::tree::rows::Piece;
use restic::tree::{Node, NodeKind};
use tree::archive::ArchivedFile;
use tree::inode::ROOT;
use tree::keys;

use super::batches::{Batch, BatchEntry, Destination};
use super::lacking_entries::EntryCounter;
use super::rows::RowSender;
use crate::backup::archive;
use crate::backup::layout::{self, FileLayout};
use crate::error::{RemoteError, Result};
use crate::repository::walk::{Visit, Walk};
use proto::site::rows::DatasetKind;

const PIECE_LEN_MAX: u64 = 16 << 20;
/// Removals in one command.
const OMITTED_AT_ONCE: usize = 128;

pub(super) async fn restore(destination: &Destination<'_>, root: Node, removed: Option<Node>) -> Result<()> {
    let mut writer = FileWriter {
        destination,
        sender: RowSender::new(destination).await?,
        open: None,
        lost: Vec::new(),
        has_lost_names: false,
        entries: EntryCounter::default(),
    };
    writer.begin(&root)?;
    writer.sender.send().await?;
    let tops = Vec::from_iter([root].into_iter().chain(removed));
    for directory in &tops {
        destination.for_each_batch(directory, async |batch| writer.write(batch).await).await?;
        // A removed directory is emptied whatever it counts.
        if directory.inode == ROOT {
            writer.discount_lacking().await?;
        }
    }
    let linked = if writer.has_lost_names { files_with_lost_names(destination, &tops).await? } else { Vec::new() };
    // Files that could not be restored are removed like any other file, so that the totals of the directories above
    // them are right.
    for (inodes, action) in [(&linked, RestoreAction::CountNames as fn(u64) -> _), (&writer.lost, RestoreAction::Omit)]
    {
        for some in inodes.chunks(OMITTED_AT_ONCE) {
            some.iter().for_each(|inode| writer.sender.push(action(*inode)));
            writer.sender.send().await?;
        }
    }
    Ok(())
}

/// The files that have a name in a lost directory, and another elsewhere.
async fn files_with_lost_names(destination: &Destination<'_>, tops: &[Node]) -> Result<Vec<u64>> {
    // The count of names that were found, and one of them unless the main name is among them.
    let mut incomplete: BTreeMap<u64, (u32, Option<String>)> = BTreeMap::new();
    for top in tops {
        let mut walk = Walk::new(destination.repository, top.subtree.ok_or_else(layout::malformed)?, top.inode);
        while let Some(visit) = walk.next().await? {
            let Visit::Node(path, node) = visit else { continue };
            let file = ArchivedFile::of(&layout::rows_of(&node)?.rows).ok_or_else(layout::malformed)?;
            if node.kind != NodeKind::Dir && file.node.attributes.links > 1 {
                let (count, without_main) = incomplete.remove(&node.inode).unwrap_or((0, Some(path.text)));
                let found = (count + 1, without_main.filter(|_| !file.is_main_name));
                incomplete.extend((found.0 < file.node.attributes.links).then_some((node.inode, found)));
            }
        }
    }
    for path in incomplete.values().filter_map(|(_, without_main)| without_main.as_ref()) {
        destination.note_lost(path, " with the directory of its first name, and is left out");
    }
    Ok(incomplete.into_keys().collect())
}

struct FileWriter<'a> {
    destination: &'a Destination<'a>,
    sender: RowSender<'a>,
    /// The file whose content comes next; `None` if that is not needed.
    open: Option<OpenFile>,
    /// The inodes that are not whole.
    lost: Vec<u64>,
    has_lost_names: bool,
    entries: EntryCounter,
}

struct OpenFile {
    inode: u64,
    layout: FileLayout,
    /// The ranges of the file that the rest of its content fills, in reverse order, so that the next range is last.
    unwritten: Vec<Range<u64>>,
    piece: Option<(BlobWriter, Range<u64>)>,
}

impl FileWriter<'_> {
    async fn write(&mut self, Batch { entries, blobs }: Batch) -> Result<()> {
        for entry in entries {
            let (found, range) = match entry {
                BatchEntry::Part { found, blobs } => (found, blobs),
                BatchEntry::LostDirectory(path) if path.inode == ROOT => {
                    return Err(RemoteError::Damaged("its top directory is lost in the backup".into()));
                }
                BatchEntry::LostDirectory(path) => {
                    self.omit(path.inode, &format!("{}/", path.text));
                    self.has_lost_names = true;
                    self.entries.forget(path.inode);
                    continue;
                }
            };
            if range.start == 0 {
                self.begin(&found.node)?;
                if self.open.take_if(|_| !archive::has_all_bytes(DatasetKind::Tree, &found.node)).is_some() {
                    self.omit(found.node.inode, &found.path.text);
                }
            }
            for id in &found.node.blobs()[range.clone()] {
                match blobs.get(id) {
                    Some(bytes) => self.append(bytes).await?,
                    None if self.open.take().is_some() => self.omit(found.node.inode, &found.path.text),
                    None => {}
                }
            }
            if range.end == found.node.blobs().len()
                && let Some(mut file) = self.open.take()
            {
                file.end_piece(&mut self.sender);
                file.unwritten.is_empty().then_some(()).ok_or_else(layout::malformed)?;
            }
        }
        self.sender.send().await
    }

    async fn discount_lacking(&mut self) -> Result<()> {
        let lacking = self.entries.take();
        if !lacking.is_empty() && self.destination.job.site.meta.feature_level().await? < level::PROVEN_BACKUPS {
            return Err(RemoteError::Conflict(
                "its backup lacks some files. Run bixi cluster finalize, and restore it again".into(),
            ));
        }
        for some in lacking.chunks(OMITTED_AT_ONCE) {
            self.has_lost_names = true;
            some.iter().for_each(|entries| self.sender.push(RestoreAction::Discount(*entries)));
            self.sender.send().await?;
        }
        Ok(())
    }

    fn omit(&mut self, inode: u64, path: &str) {
        self.destination.note_lost(path, ", and is left out");
        self.lost.push(inode);
    }

    fn begin(&mut self, node: &Node) -> Result<()> {
        let rows = layout::rows_of(node)?;
        let file = ArchivedFile::of(&rows.rows).ok_or_else(layout::malformed)?;
        self.entries.add(node.inode, &file);
        self.open = (file.is_main_name && node.kind == NodeKind::File).then(|| {
            let layout = FileLayout::new(&file.node.attributes, &rows.data);
            OpenFile { inode: node.inode, unwritten: layout.content().into_iter().rev().collect(), layout, piece: None }
        });
        file.rows_to_restore(node.inode, rows.rows)
            .into_iter()
            .for_each(|row| self.sender.push(RestoreAction::Write(row)));
        Ok(())
    }

    /// Writes those bytes of a blob that are not in a hole.
    async fn append(&mut self, bytes: &Bytes) -> Result<()> {
        let Some(file) = &mut self.open else { return Ok(()) };
        let rest = file
            .unwritten
            .pop()
            .filter(|rest| rest.end - rest.start >= bytes.len() as u64)
            .ok_or_else(layout::malformed)?;
        let start = rest.start;
        let end = rest.start + bytes.len() as u64;
        file.unwritten.extend((end < rest.end).then_some(end..rest.end));
        self.destination.job.reporter.add_done(bytes.len() as u64);
        for data in Vec::from_iter(file.layout.data_in(start..end)) {
            if file
                .piece
                .as_ref()
                .is_some_and(|(_, piece)| piece.end != data.start || piece.end - piece.start >= PIECE_LEN_MAX)
            {
                file.end_piece(&mut self.sender);
            }
            let (writer, piece) = file.piece.get_or_insert_with(|| {
                let mut writer = self.sender.blob_writer("");
                // Only the beginning of a file lies in its row.
                if data.start != 0 {
                    writer.forbid_inline();
                }
                (writer, data.clone())
            });
            piece.end = data.end;
            writer.write(bytes.slice((data.start - start) as usize..(data.end - start) as usize)).await?;
        }
        Ok(())
    }
}

impl OpenFile {
    fn end_piece(&mut self, sender: &mut RowSender<'_>) {
        let Some((writer, range)) = self.piece.take() else { return };
        let key = keys::of(keys::PIECE, &[self.inode, range.end]).into();
        sender.push_blob(writer, move |body| {
            let piece = Piece {
                start: range.start,
                len: range.end - range.start,
                inline: body.inline.clone(),
                ..Piece::default()
            };
            let write = RestoreAction::Write(ArchivedRow { key, value: proto::encode(&piece).into() });
            if body.extents.is_empty() { vec![write] } else { vec![RestoreAction::Store(body), write] }
        });
    }
}
