//! Restores a flat bucket: its current objects, and then its old versions. Each keeps its id, its times, its lock and its parts.

use bytes::Bytes;
use client::blob::writer::BlobWriter;
use proto::encryption::{DEFAULT_KEY, ObjectEncryption, SseKind};
use proto::remote::archive::ArchivedRow;
use proto::remote::change::RestoreAction;
use proto::rows::ObjectRow;
use proto::site::change::Nothing;
use proto::site::rows::DatasetKind;
use restic::tree::{Node, NodeKind};

use super::batches::{Batch, BatchEntry, Destination, FoundNode};
use super::rows::{KeyImporter, RowSender};
use crate::backup::{archive, layout};
use crate::error::Result;

pub(super) async fn restore(
    destination: &Destination<'_>,
    directories: [Option<Node>; 2],
    keys: KeyImporter,
) -> Result<()> {
    let sender = RowSender::new(destination).await?;
    let mut writer = VersionWriter { destination, sender, keys, open: None };
    for directory in directories.iter().flatten() {
        destination.for_each_batch(directory, async |batch| writer.write(batch).await).await?;
    }
    Ok(())
}

struct VersionWriter<'a> {
    destination: &'a Destination<'a>,
    sender: RowSender<'a>,
    keys: KeyImporter,
    /// `None` between two versions, and for the rest of one that is lost.
    open: Option<OpenVersion>,
}

struct OpenVersion {
    archived: ArchivedRow,
    row: ObjectRow,
    /// How many of its blobs are complete.
    done_count: usize,
    /// The writer of the blob that is being filled, and the number of bytes that it still needs.
    blob: Option<(BlobWriter, u64)>,
}

impl VersionWriter<'_> {
    async fn write(&mut self, Batch { entries, blobs }: Batch) -> Result<()> {
        for entry in entries {
            let (found, range) = match entry {
                BatchEntry::Part { found, .. } if found.node.kind != NodeKind::File => continue,
                BatchEntry::Part { found, blobs } => (found, blobs),
                BatchEntry::LostDirectory(path) => {
                    self.destination.note_lost(&format!("{}/", path.text), ", whole or in part");
                    continue;
                }
            };
            if range.start == 0 {
                self.begin(&found).await?;
            }
            for id in &found.node.blobs()[range.clone()] {
                match blobs.get(id) {
                    Some(bytes) => self.append(bytes.clone()).await?,
                    None => self.give_up(&found)?,
                }
            }
            if range.end == found.node.blobs().len()
                && let Some(version) = self.open.take()
            {
                self.sender.push(RestoreAction::Write(version.archived));
            }
        }
        self.sender.send().await
    }

    async fn begin(&mut self, found: &FoundNode) -> Result<()> {
        if !archive::has_all_bytes(DatasetKind::Bucket, &found.node) {
            self.destination.note_lost(found.path.text.trim_start_matches('/'), ", and is left out");
            return Ok(());
        }
        let mut archived = layout::rows_of(&found.node)?.rows.pop().ok_or_else(layout::malformed)?;
        let mut row: ObjectRow = proto::decode(&archived.value).map_err(|_| layout::malformed())?;
        // The bucket is restored under another name, and at this feature level the metaserver cannot withhold its
        // objects. Drop the ACL, so that rights revoked since the backup do not come back.
        if self.destination.strips_acls && !std::mem::take(&mut row.meta.acl).is_empty() {
            archived.value = proto::encode(&row).into();
        }
        if !row.meta.encryption.is_empty() {
            let method = proto::decode::<ObjectEncryption>(&row.meta.encryption).unwrap_or_default().method;
            let named = method.key_id.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or(DEFAULT_KEY);
            if method.kind() == SseKind::Kms && self.keys.deleted().contains(named) {
                let text = format!(
                    "the objects under the deleted KMS key {named} are left out. With --with-deleted-keys the key comes back, for all buckets"
                );
                self.destination.job.reporter.note_problem(self.destination.name, &text);
                return Ok(());
            }
            self.keys.import(self.destination, |name| method.kind() != SseKind::Customer && name == named).await?;
        }
        self.open = Some(OpenVersion { archived, row, done_count: 0, blob: None });
        Ok(())
    }

    /// Appends bytes to the open version. The repository's blobs do not end where the object's parts do, so the bytes
    /// may span parts.
    async fn append(&mut self, mut bytes: Bytes) -> Result<()> {
        let Some(version) = &mut self.open else { return Ok(()) };
        self.destination.job.reporter.add_done(bytes.len() as u64);
        while !bytes.is_empty() {
            let (mut writer, left) = match version.blob.take() {
                Some(blob) => blob,
                None => {
                    let part = version.row.body.blobs.get(version.done_count).ok_or_else(layout::malformed)?;
                    (self.sender.blob_writer(&version.row.meta.storage_class), part.len)
                }
            };
            let len = left.min(bytes.len() as u64);
            writer.write(bytes.split_to(len as usize)).await?;
            if len < left {
                version.blob = Some((writer, left - len));
            } else {
                version.done_count += 1;
                self.sender.push_blob(writer, |body| vec![RestoreAction::Store(body)]);
            }
        }
        Ok(())
    }

    fn give_up(&mut self, found: &FoundNode) -> Result<()> {
        if let Some(version) = self.open.take() {
            let key = tree::s3_rows::object_key(&version.archived.key).map_err(|_| layout::malformed())?;
            let is_current = version.archived.key[0] == tree::keys::OBJECT;
            let what = if is_current { key } else { format!("the version of {key} from {}", found.node.mtime) };
            self.destination.note_lost(&what, ", and is left out");
            self.sender.push(RestoreAction::Release(Nothing {}));
        }
        Ok(())
    }
}
