//! Files that a client has created and not closed yet. Hadoop's programs set the permissions of such a file, perhaps through another node.
//!
//! A writer that takes a while announces its file by an empty multipart upload. A request that changes the attributes of an announced file
//! first puts an empty *placeholder* there. The writer replaces that when it closes the file, which so inherits its permissions.

use std::collections::BTreeMap;
use std::time::Duration;

use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo, UploadInfo, WriteConditions};
use client::object::metadata::ObjectMeta;
use crypto::hash::{hex_encode, md5};
use platform::clock::Instant;
use proto::tree::change::SetAttributes;
use proto::tree::paths::PathChange;

use super::call::{HdfsCall, Looked};
use super::errors::HdfsResult;
use crate::protocol::operation::Operation;

/// A file that is closed sooner costs no further commit.
pub const ANNOUNCE_AFTER: Duration = Duration::from_millis(100);
/// How long a request waits for the announcement of a file that does not exist.
const WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// The user metadata that marks an announcement. Its value is empty, or the permissions that the writer has chosen.
const MARK: &str = "bixi-open-file";
/// A placeholder's ETag ends like that of an upload without parts, which no other file's does.
const PLACEHOLDER_SUFFIX: &str = "-0";
const UPLOADS_MAX: usize = 100;

#[derive(Default)]
pub enum Announcement {
    #[default]
    None,
    Due {
        at: Instant,
        meta: Box<ObjectMeta>,
    },
    Made {
        upload: String,
    },
}

pub struct Placeholder {
    /// The conditions under which a file replaces it.
    pub conditions: WriteConditions,
    /// It was made for this writer's file, and so has the permissions that were chosen last for that.
    pub is_own: bool,
}

impl Announcement {
    pub fn of_new_file(now: Instant, meta: &ObjectMeta, permissions: Option<u32>) -> Announcement {
        let user = BTreeMap::from([(MARK.to_owned(), permissions.map(|bits| bits.to_string()).unwrap_or_default())]);
        Announcement::Due { at: now + ANNOUNCE_AFTER, meta: Box::new(ObjectMeta { user, ..meta.clone() }) }
    }

    pub fn is_pending(&self) -> bool {
        matches!(self, Announcement::Due { .. })
    }

    /// A failure does not keep the file from being written.
    pub async fn make_if_due(&mut self, call: &HdfsCall, tree: &BucketInfo) {
        let Announcement::Due { at, meta } = self else { return };
        let Ok(key) = call.s3.key() else { return };
        if call.s3.gateway.platform.clock().now() >= *at {
            let made = call.objects().create_upload(tree, &key, std::mem::take(meta), "").await;
            *self = made
                .inspect_err(|error| tracing::debug!(%error, "an open file is not announced"))
                .map_or(Announcement::None, |upload| Announcement::Made { upload: upload.upload_id });
        }
    }

    /// The placeholder at the file's path, if there is one. It may be of another writer, which has perhaps died.
    pub async fn placeholder(&self, call: &HdfsCall, tree: &BucketInfo) -> HdfsResult<Option<Placeholder>> {
        let Announcement::Made { upload } = self else { return Ok(None) };
        let etag = match call.objects().head(tree, &call.s3.key()?).await {
            Err(ObjectError::NoSuchKey) => return Ok(None),
            found => found?.meta.etag,
        };
        Ok(etag.ends_with(PLACEHOLDER_SUFFIX).then(|| Placeholder {
            is_own: etag == placeholder_etag(upload),
            conditions: WriteConditions { etag: Some(etag), ..WriteConditions::default() },
        }))
    }

    pub async fn withdraw(self, call: &HdfsCall, tree: &BucketInfo) {
        if let Announcement::Made { upload } = self
            && let Ok(key) = call.s3.key()
            && let Err(error) = call.objects().abort_upload(tree, &key, &upload).await
        {
            tracing::debug!(%error, "the announcement of a closed file is left to expire");
        }
    }
}

/// What the request's path leads to, for a request that changes attributes. If a client has the file open, and the sender may
/// write it too, then it exists afterwards.
pub async fn look(call: &HdfsCall) -> HdfsResult<Looked> {
    let clock = call.s3.gateway.platform.clock();
    let deadline = clock.now() + WAIT_MAX;
    loop {
        let looked = call.look().await?;
        if looked.view.found.is_some() || looked.view.is_below_file || clock.now() >= deadline {
            return Ok(looked);
        }
        let tree = match call.authorize(&looked.tree, call.on_key(Operation::PutObject)).await {
            Err(error) if error.is_denial() => return Ok(looked),
            tree => tree?,
        };
        if put_placeholder(call, &tree).await? {
            return call.look().await;
        }
        clock.sleep(POLL_PAUSE).await;
    }
}

/// Whether this file is the placeholder of one that is still announced.
pub async fn is_open(call: &HdfsCall, tree: &BucketInfo, file: &ObjectInfo) -> HdfsResult<bool> {
    if !file.meta.etag.ends_with(PLACEHOLDER_SUFFIX) {
        return Ok(false);
    }
    Ok(!announcements(call, tree, &file.key).await?.is_empty())
}

fn placeholder_etag(upload: &str) -> String {
    format!("{}{PLACEHOLDER_SUFFIX}", hex_encode(&md5(upload.as_bytes())))
}

/// The oldest comes first.
async fn announcements(call: &HdfsCall, tree: &BucketInfo, key: &str) -> HdfsResult<Vec<UploadInfo>> {
    let mut uploads = call.objects().list_uploads(tree, key, "", ("", ""), UPLOADS_MAX).await?.uploads;
    uploads.retain(|upload| upload.key == key && upload.meta.user.contains_key(MARK));
    Ok(uploads)
}

/// Returns whether the file was announced.
async fn put_placeholder(call: &HdfsCall, tree: &BucketInfo) -> HdfsResult<bool> {
    let objects = call.objects();
    let key = call.s3.key()?;
    let Some(UploadInfo { upload_id, mut meta, .. }) = announcements(call, tree, key.as_str()).await?.pop() else {
        return Ok(false);
    };
    // The placeholder must not bring back a directory that was deleted while the file was open.
    let above = key.as_str().rsplit_once('/').map_or("", |(above, _)| above);
    if objects.stat_path(tree, above).await?.found.is_none() {
        return Ok(false);
    }
    let mode = meta.user.remove(MARK).and_then(|bits| bits.parse::<u32>().ok()).map(|bits| bits & 0o1777);
    meta.etag = placeholder_etag(&upload_id);
    let conditions = WriteConditions { absent: true, ..WriteConditions::default() };
    match objects.put(tree, &key, objects.writer(tree), meta, &conditions).await {
        Err(ObjectError::PreconditionFailed) => return Ok(true),
        put => put?,
    };
    if mode.is_some() {
        let set = Box::new(SetAttributes { mode, ..SetAttributes::default() });
        objects.change_path(tree, key.as_str(), None, PathChange::SetAttributes(set)).await?;
    }
    Ok(true)
}
