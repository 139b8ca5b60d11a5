//! CREATE and APPEND. Hadoop keeps one request open for as long as a program has its file open, and declares no length.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use client::blob::writer::BlobWriter;
use client::object::api::{BucketInfo, CompletePart, WriteConditions};
use client::object::metadata::ObjectMeta;
use crypto::hash::{hex_decode, hex_encode, md5};
use http::StatusCode;
use proto::tree::change::SetAttributes;
use proto::tree::paths::{MakeDirectories, PathChange, PathEntry};
use types::names::ObjectKey;

use super::call::{EditableFile, HdfsCall, SECOND_STEP};
use super::errors::{Exception, HdfsResult, not_a_file};
use super::memory::FileMemory;
use super::open_file::{ANNOUNCE_AFTER, Announcement};
use crate::authorization::snapshot_path;
use crate::body::payload::Payload;
use crate::body::receive::{Expected, Received, Receiver};
use crate::errors::Code;
use crate::operations::object::acl;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;

/// A longer file is stored as a multipart upload, so that no command grows with it.
const PART_LEN: u64 = 512 << 20;
/// How long a writer may send nothing. A job may compute for long between two row groups of a file.
const IDLE_MAX: Duration = Duration::from_secs(3600);
/// A file that has received nothing for this long gives its memory back.
const IDLE_AFTER: Duration = Duration::from_millis(500);
/// Hadoop sends these unless a program has chosen others. They leave the choice to the file's directory, as S3 does.
const USUAL_PERMISSIONS: u32 = 0o644;

/// Stored bytes of the body, which are not committed yet.
struct Part {
    writer: BlobWriter,
    received: Received,
    is_last: bool,
}

/// A body on its way into a file.
struct Transfer<'a> {
    call: &'a HdfsCall,
    tree: &'a BucketInfo,
    key: ObjectKey,
    payload: Payload,
    memory: FileMemory,
    /// The inode of a new file's directory, unless that is the top of the tree.
    directory: Option<u64>,
    announcement: Announcement,
    /// The permissions that a new file still has to get.
    permissions: Option<u32>,
}

/// The file appears whole when the body ends. Without `overwrite`, exactly one of racing writers succeeds.
pub async fn create(call: &mut HdfsCall) -> HdfsResult<Reply> {
    let permissions = call.request.permissions()?.filter(|bits| *bits != USUAL_PERMISSIONS);
    let flags = call.request.value::<String>("createflag")?.unwrap_or_default();
    let has_flag = |name: &str| flags.split(',').any(|flag| flag.trim() == name);
    if has_flag("append") {
        return Err(call.request.invalid("createflag"));
    }
    let replaces = call.request.flag("overwrite")? || has_flag("overwrite");
    let conditions = WriteConditions { absent: !replaces, ..WriteConditions::default() };
    if conditions.absent {
        call.state_exclusive();
    }
    let tree = authorize_new_file(call, &conditions, permissions).await?;
    if !call.request.flag(SECOND_STEP)? {
        return call.redirect();
    }
    let mut meta = ObjectMeta { owner: tree.owner.clone(), ..ObjectMeta::default() };
    acl::for_new_object(&call.s3, &tree, &mut meta).await?;
    let announcement = Announcement::of_new_file(call.s3.gateway.platform.clock().now(), &meta, permissions);
    let mut transfer = Transfer { announcement, permissions, ..Transfer::begin(call, &tree)? };
    let created = transfer.create(meta, &conditions).await;
    transfer.announcement.withdraw(transfer.call, &tree).await;
    created?;
    Ok(Reply::empty(StatusCode::CREATED))
}

/// Fails if another client changes the file meanwhile, as a second writer does in HDFS.
pub async fn append(call: &mut HdfsCall) -> HdfsResult<Reply> {
    let editable = call.editable_file(&call.tree().await?).await?;
    call.s3.key().map_err(|_| Code::NoSuchKey)?;
    refuse_in_snapshot(call)?;
    let Some(EditableFile { tree, mut file }) = editable else {
        return Err(if call.look().await?.is_directory() { not_a_file() } else { Code::NoSuchKey.into() });
    };
    if !call.request.flag(SECOND_STEP)? {
        return call.redirect();
    }
    let mut transfer = Transfer::begin(call, &tree)?;
    loop {
        let mut writer = transfer.call.objects().writer(&tree);
        // Only the beginning of a file may lie in the metadata.
        if file.size > 0 {
            writer.forbid_inline();
        }
        let Part { writer, is_last, .. } = transfer.receive(writer).await?;
        if writer.written() > 0 {
            file = transfer.call.objects().append(&tree, &file, writer, String::new(), &BTreeMap::new()).await?;
        }
        if is_last {
            return Ok(Reply::ok());
        }
    }
}

/// Refuses early what the commit would refuse, because Hadoop sees a refusal of the second step only when it closes the file.
async fn authorize_new_file(
    call: &mut HdfsCall,
    conditions: &WriteConditions,
    permissions: Option<u32>,
) -> HdfsResult<BucketInfo> {
    let looked = call.look().await?;
    let tree = call.authorize(&looked.tree, call.on_key(Operation::PutObject)).await?;
    call.s3.need = call.on_key(Operation::PutObject).into();
    refuse_in_snapshot(call)?;
    looked.require_directories_above()?;
    if looked.is_directory() {
        return Err(Exception::Exists.because("It is a directory."));
    }
    if conditions.absent && looked.view.found.is_some() {
        return Err(Code::PreconditionFailed.into());
    }
    // A file passes its permissions on to the one that replaces it, so choosing others is a change of them.
    if looked.view.found.zip(permissions).is_some_and(|(old, chosen)| old.attributes.mode & 0o1777 != chosen) {
        call.authorize(&tree, call.on_key(Operation::PutAcl)).await?;
    }
    if call.request.value("createparent")? == Some(false)
        && let Some((above, _)) = call.path().key.rsplit_once('/')
        && call.objects().stat_path(&tree, above).await?.found.is_none()
    {
        return Err(Exception::NotFound.because("Parent directory doesn't exist."));
    }
    Ok(tree)
}

fn refuse_in_snapshot(call: &HdfsCall) -> HdfsResult<()> {
    match snapshot_path::live_path(&call.path().prefix()) {
        Some(_) => Err(Exception::AccessControl.because("A snapshot cannot be changed.")),
        None => Ok(()),
    }
}

impl<'a> Transfer<'a> {
    fn begin(call: &'a mut HdfsCall, tree: &'a BucketInfo) -> HdfsResult<Transfer<'a>> {
        let gateway = &call.s3.gateway;
        let memory = FileMemory::new(gateway, call.s3.meter.holder());
        let incoming = call.s3.incoming.take().ok_or(Code::InternalError)?;
        let payload = Payload::of_any_length(&gateway.platform, incoming, IDLE_MAX);
        let key = call.s3.key()?;
        let announcement = Announcement::None;
        Ok(Transfer { key, call, tree, payload, memory, directory: None, announcement, permissions: None })
    }

    async fn create(&mut self, meta: ObjectMeta, conditions: &WriteConditions) -> HdfsResult<()> {
        self.store(meta, conditions).await?;
        if self.permissions.is_some() {
            let set = Box::new(SetAttributes { mode: self.permissions, ..SetAttributes::default() });
            self.call.objects().change_path(self.tree, self.key.as_str(), None, PathChange::SetAttributes(set)).await?;
        }
        Ok(())
    }

    /// The conditions of the commit. The file inherits the permissions of its own placeholder.
    async fn conditions_at_close(&mut self, asked: &WriteConditions) -> HdfsResult<WriteConditions> {
        let Some(placeholder) = self.announcement.placeholder(self.call, self.tree).await? else {
            return Ok(asked.clone());
        };
        if placeholder.is_own {
            self.permissions = None;
        }
        Ok(if asked.absent { placeholder.conditions } else { asked.clone() })
    }

    async fn store(&mut self, mut meta: ObjectMeta, conditions: &WriteConditions) -> HdfsResult<()> {
        let objects = self.call.objects();
        self.directory = Box::pin(self.make_directory()).await?;
        let first = self.receive(objects.writer(self.tree)).await?;
        if first.is_last {
            first.received.store_in(&mut meta);
            let conditions = Box::pin(self.conditions_at_close(conditions)).await?;
            return Ok(objects.put(self.tree, &self.key, first.writer, meta, &conditions).await.map(drop)?);
        }
        let upload = objects.create_upload(self.tree, &self.key, meta, "").await?.upload_id;
        let completed = Box::pin(self.upload(&upload, first, conditions)).await;
        if completed.is_err()
            && let Err(error) = objects.abort_upload(self.tree, &self.key, &upload).await
        {
            tracing::debug!(%error, "the upload of a failed CREATE is left to expire");
        }
        completed
    }

    /// As in HDFS, the directories of a file exist from the moment at which it is opened.
    async fn make_directory(&self) -> HdfsResult<Option<u64>> {
        let Some((above, _)) = self.call.path().key.rsplit_once('/') else { return Ok(None) };
        let mut found = self.find_directory().await?;
        if found.as_ref().and_then(|entry| entry.directory).is_none_or(|own| own.is_implicit) {
            let make = PathChange::MakeDirectories(MakeDirectories::default());
            self.call.objects().change_path(self.tree, above, None, make).await?;
            found = self.find_directory().await?;
        }
        Ok(Some(found.ok_or(Code::OperationAborted)?.attributes.inode))
    }

    async fn find_directory(&self) -> HdfsResult<Option<PathEntry>> {
        let above = self.call.path().key.rsplit_once('/').map_or("", |(above, _)| above);
        Ok(self.call.objects().stat_path(self.tree, above).await?.found)
    }

    /// A task that has outlived its job must not bring back a directory that the job has removed.
    async fn require_same_directory(&self) -> HdfsResult<()> {
        if self.directory.is_some()
            && self.find_directory().await?.map(|entry| entry.attributes.inode) != self.directory
        {
            return Err(Exception::NotFound.because("Its directory was deleted or renamed while it was being written."));
        }
        Ok(())
    }

    async fn upload(&mut self, upload: &str, first: Part, conditions: &WriteConditions) -> HdfsResult<()> {
        let objects = self.call.objects();
        let mut parts = Vec::new();
        let mut part = first;
        while part.writer.written() > 0 {
            let number = parts.len() as u32 + 1;
            let etag = part.received.etag;
            objects.put_part(self.tree, &self.key, upload, number, part.writer, etag.clone(), BTreeMap::new()).await?;
            parts.push(CompletePart { number, etag, checksums: BTreeMap::new() });
            if part.is_last {
                break;
            }
            part = self.receive(objects.writer(self.tree)).await?;
        }
        let digests = Vec::from_iter(parts.iter().filter_map(|part| hex_decode(&part.etag)).flatten());
        let meta =
            ObjectMeta { etag: format!("{}-{}", hex_encode(&md5(&digests)), parts.len()), ..ObjectMeta::default() };
        let conditions = self.conditions_at_close(conditions).await?;
        Ok(objects.complete_upload(self.tree, &self.key, upload, &parts, meta, &conditions).await.map(drop)?)
    }

    async fn receive(&mut self, mut writer: BlobWriter) -> HdfsResult<Part> {
        let gateway = &self.call.s3.gateway;
        let mut receiver = Receiver::new(&gateway.platform, &gateway.md5_queue, Expected::default());
        while receiver.received_len() < PART_LEN {
            let mut arriving = pin!(self.payload.next());
            let piece = loop {
                if self.announcement.is_pending() {
                    Box::pin(self.announcement.make_if_due(self.call, self.tree)).await;
                }
                let patience = if self.announcement.is_pending() { ANNOUNCE_AFTER / 4 } else { IDLE_AFTER };
                match gateway.platform.clock().timeout(patience, &mut arriving).await {
                    Ok(piece) => break piece?,
                    Err(_) if self.announcement.is_pending() => {}
                    Err(_) => self.memory.give_back(&mut receiver, &mut writer).await?,
                }
            };
            let Some(piece) = piece else { break };
            self.memory.admit(piece.len(), &mut receiver, &mut writer).await?;
            receiver.push(piece, &mut writer).await?;
        }
        let len = receiver.received_len();
        gateway.metrics.lock().received_bytes += len;
        Box::pin(self.require_same_directory()).await?;
        Ok(Part { writer, received: receiver.finish().await?, is_last: len < PART_LEN })
    }
}
