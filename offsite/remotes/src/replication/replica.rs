//! The requests that write one version to the remote: its bytes in the clear, its headers, tags and lock.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo};
use client::object::version_id;
use futures_util::{StreamExt, TryStreamExt, stream};
use mirror::context::SiteContext;
use platform::clock::Instant;
use platform::fair_budget::{FairBudget, Holder};
use proto::encryption::{ObjectEncryption, SseKind};
use proto::lock::LockMode;
use proto::remote::replication::{REPLICA_FIELD, REPLICA_HEADER, REPLICATION_HEADER, ReplicationRule, replica_mark};
use s3_client::xml::read::{self, Limits};
use s3_client::xml::write::Writer;
use s3_client::{dates, metadata, uri};
use tokio::sync::Mutex;
use types::names::ObjectKey;

use crate::error::{RemoteError, Result};
use crate::remote::abilities::{OddPart, Versioning};
use crate::remote::store::{ObjectRequest, Received, Remote};
use crate::remote::times::RetryTimes;
use crate::remote_metadata::RemoteMetadata;

const MIB: u64 = 1 << 20;
/// Up to this length an object or a part goes as it was written, and keeps its ETag.
const REQUEST_LEN_MAX: u64 = 64 * MIB;
const PART_LEN: u64 = 16 * MIB;
const PART_LEN_MIN: u64 = 5 * MIB;
const PARTS_MAX: u64 = 10_000;
const PARTS_AT_ONCE: usize = 4;
/// The bodies of all requests to a remote, in MiB. Each request counts as 4 at least.
const MEMORY_MIB: u32 = 256;
const REQUEST_MIB_MIN: u32 = 4;
/// How old the knowledge of the remote's versioning may be before a page of versions, and before a delete marker.
pub(super) const VERSIONING_AGE: Duration = Duration::from_secs(10);
const VERSIONING_AGE_FOR_MARKER: Duration = Duration::from_secs(1);
const ANSWER: Limits = Limits { bytes: 64 << 10, elements: 64 };

/// What all streams to a remote share.
pub(super) struct Destination {
    pub site: Rc<SiteContext>,
    pub meta: RemoteMetadata,
    pub store: Rc<Remote>,
    pub times: RetryTimes,
    memory: FairBudget,
    /// When the remote's bucket was last seen to have versioning.
    versioning_seen: Mutex<Option<Instant>>,
    /// The odd parts of keys that the store has been seen to keep.
    kept_apart: Mutex<BTreeSet<OddPart>>,
}

/// A version that a rule selects.
pub(super) struct Version<'a> {
    pub number: u64,
    /// Its number, or that of the null version.
    pub id: u64,
    pub is_marker: bool,
    pub rule: &'a ReplicationRule,
}

/// The current version of a key at the remote.
pub(super) enum Current {
    Absent,
    Present {
        mark: String,
        version_id: Option<String>,
    },
    /// The current version is unknown, because the remote's access key has no right to read.
    Unknown,
}

/// A key at the remote.
pub(super) struct Replica<'a> {
    pub destination: &'a Destination,
    pub bucket: &'a BucketInfo,
    pub key: &'a str,
    /// Set when a request that writes has got no clear answer.
    pub has_doubt: &'a Cell<bool>,
}

impl Destination {
    pub fn new(site: Rc<SiteContext>, meta: RemoteMetadata, store: Rc<Remote>, times: RetryTimes) -> Destination {
        Destination {
            site,
            meta,
            store,
            times,
            memory: FairBudget::new(MEMORY_MIB as usize),
            versioning_seen: Mutex::default(),
            kept_apart: Mutex::default(),
        }
    }

    /// Fails unless the remote bucket is known to have had versioning within the last `age_max`. Without it a replica or a
    /// delete marker would destroy what is there.
    pub async fn require_versioning(&self, age_max: Duration) -> Result<()> {
        let mut seen = self.versioning_seen.lock().await;
        let now = self.site.clock().now();
        if seen.is_some_and(|seen| now < seen + age_max) {
            return Ok(());
        }
        *seen = None;
        if self.store.versioning().await? != Versioning::Enabled {
            return Err(RemoteError::Conflict(format!(
                "the bucket of the remote {} must have versioning enabled",
                self.store.name
            )));
        }
        *seen = Some(now);
        Ok(())
    }

    /// Fails if the store would take the key for another one, whose replica it would then overwrite.
    async fn require_distinct(&self, key: &str) -> Result<()> {
        for part in OddPart::all_in(key) {
            let mut known = self.kept_apart.lock().await;
            if !known.contains(&part) && !self.store.keeps_apart(part).await? {
                return Err(RemoteError::Invalid(format!("the remote does not keep keys that {}", part.description())));
            }
            known.insert(part);
        }
        Ok(())
    }
}

impl Replica<'_> {
    pub async fn current(&self) -> Result<Current> {
        Ok(match self.destination.store.head(self.key).await {
            Ok(None) => Current::Absent,
            Ok(Some(head)) => Current::Present {
                mark: head.header(REPLICA_HEADER).unwrap_or("").to_owned(),
                version_id: head.header("x-amz-version-id").map(str::to_owned),
            },
            Err(error @ RemoteError::Unreachable(_)) if self.destination.store.try_reading().await.is_err() => {
                return Err(error);
            }
            Err(_) => Current::Unknown,
        })
    }

    pub fn is(&self, current: &Current, version: &Version<'_>) -> bool {
        match current {
            Current::Absent => version.is_marker,
            Current::Present { mark, .. } => *mark == self.mark(version),
            Current::Unknown => false,
        }
    }

    /// Whether the bucket still has the version.
    pub async fn exists(&self, version: &Version<'_>) -> Result<bool> {
        Ok(version.is_marker || self.open(version).await?.is_some())
    }

    /// Returns `false` if the version was deleted meanwhile.
    ///
    /// # Errors
    /// `Invalid` or `Unreadable` if it cannot be sent at all, or cannot be read here.
    pub async fn send(&self, version: &Version<'_>) -> Result<bool> {
        // Refuse a key with a `..` segment, because a proxy could resolve it to a path outside the remote's prefix.
        if self.key.split('/').any(|part| part == "..") {
            return Err(RemoteError::Invalid("a key with the part .. is not replicated".into()));
        }
        self.destination.require_distinct(self.key).await?;
        if version.is_marker {
            self.destination.require_versioning(VERSIONING_AGE_FOR_MARKER).await?;
            let headers = vec![(REPLICA_HEADER.to_owned(), self.mark(version))];
            return self.write("DELETE", &[], headers, Bytes::new()).await.map(|_| true);
        }
        let Some(mut object) = self.open(version).await? else { return Ok(false) };
        let headers = self.headers(version, &object)?;
        let objects = &self.destination.site.objects;
        objects
            .unlock(self.bucket, &mut object)
            .await
            .map_err(|error| RemoteError::Unreadable(format!("its key cannot be opened: {error}")))?;
        match parts_of(object.size, &Vec::from_iter(object.parts.iter().map(|part| part.size))) {
            parts if parts.is_empty() => self.put(&object, 0..object.size, &[], headers).await.map(|_| true),
            parts => self.upload(&object, parts, headers).await.map(|()| true),
        }
    }

    /// Replicates a version's tags. The remote's ids of older versions are not known, so this is done only if it is the
    /// remote's current version.
    pub async fn set_tags(&self, version: &Version<'_>) -> Result<()> {
        let (current, Some(object)) = (self.current().await?, self.open(version).await?) else { return Ok(()) };
        let (true, Current::Present { version_id, .. }) = (self.is(&current, version), &current) else {
            return self.send(version).await.map(drop);
        };
        let mut document = Writer::with_root("Tagging", 256);
        document.open("TagSet");
        for (name, value) in &object.meta.tags {
            document.open("Tag").text("Key", name).text("Value", value).close("Tag");
        }
        document.close("TagSet");
        let query =
            Vec::from_iter([("tagging", "")].into_iter().chain(version_id.as_deref().map(|id| ("versionId", id))));
        self.write("PUT", &query, Vec::new(), document.finish("Tagging").into()).await.map(drop)
    }

    async fn open(&self, version: &Version<'_>) -> Result<Option<ObjectInfo>> {
        let key = ObjectKey::new(self.key).map_err(|error| RemoteError::Invalid(error.to_string()))?;
        match self.destination.site.objects.head_version(self.bucket, &key, Some(version.id)).await {
            Ok(object) => Ok(Some(object).filter(|object| object.number == version.number)),
            Err(ObjectError::NoSuchVersion | ObjectError::NoSuchKey | ObjectError::DeleteMarker { .. }) => Ok(None),
            Err(ObjectError::Damaged(why)) => Err(RemoteError::Unreadable(why)),
            Err(error) => Err(error.into()),
        }
    }

    fn headers(&self, version: &Version<'_>, ObjectInfo { meta, .. }: &ObjectInfo) -> Result<Vec<(String, String)>> {
        let mut headers = Vec::from_iter(meta.content.iter().map(|(name, value)| (name.clone(), value.clone())));
        let mut add =
            |name: &str, value: &str| headers.extend((!value.is_empty()).then(|| (name.to_owned(), value.to_owned())));
        add(REPLICA_HEADER, &self.mark(version));
        add(REPLICATION_HEADER, "true");
        add("x-amz-storage-class", &version.rule.storage_class);
        let tags = meta.tags.iter().map(|(name, value)| format!("{}={}", uri::encode(name), uri::encode(value)));
        add("x-amz-tagging", &Vec::from_iter(tags).join("&"));
        let encryption = Some(&meta.encryption).filter(|stored| !stored.is_empty());
        match encryption
            .and_then(|stored| proto::decode::<ObjectEncryption>(stored).ok())
            .map(|stored| stored.method.kind())
        {
            None => {}
            Some(SseKind::Customer) => {
                return Err(RemoteError::Invalid("it has SSE-C, and only its writer has the key".into()));
            }
            Some(SseKind::Kms) if !version.rule.kms_key.is_empty() => {
                add("x-amz-server-side-encryption", "aws:kms");
                add("x-amz-server-side-encryption-aws-kms-key-id", &version.rule.kms_key);
            }
            Some(SseKind::Kms | SseKind::S3) => add("x-amz-server-side-encryption", "AES256"),
        }
        if let Some(lock) = &meta.lock {
            let now_ms = self.destination.site.clock().unix_ms();
            let until_ms = lock.retention.earliest_end_ms(now_ms);
            if lock.retention.is_set() && until_ms > now_ms {
                add(
                    "x-amz-object-lock-mode",
                    if lock.retention.mode() == LockMode::Compliance { "COMPLIANCE" } else { "GOVERNANCE" },
                );
                add("x-amz-object-lock-retain-until-date", &dates::iso8601(until_ms));
            }
            add("x-amz-object-lock-legal-hold", if lock.legal_hold() { "ON" } else { "" });
        }
        let user = meta.user.iter().filter(|(name, _)| *name != REPLICA_FIELD);
        headers.extend(
            user.map(|(name, value)| (format!("x-amz-meta-{name}"), metadata::encoded_word(value).into_owned())),
        );
        Ok(headers)
    }

    async fn put(
        &self,
        object: &ObjectInfo,
        range: Range<u64>,
        query: &[(&str, &str)],
        headers: Vec<(String, String)>,
    ) -> Result<Received> {
        let len = range.end - range.start;
        let share = len.div_ceil(MIB).clamp(REQUEST_MIB_MIN.into(), MEMORY_MIB.into()) as usize;
        let _memory = self.destination.memory.take(Holder::of_account(&self.bucket.owner), share).await;
        let mut reader = self.destination.site.objects.open(object, range).without_filling_caches();
        let mut body = Vec::with_capacity(len as usize);
        while let Some(piece) =
            reader.next().await.map_err(|error| RemoteError::Unreadable(format!("it cannot be read: {error}")))?
        {
            body.extend_from_slice(&piece);
        }
        if body.len() as u64 != len {
            return Err(RemoteError::Unreadable("it is shorter than its size".into()));
        }
        self.request("PUT", query, headers, body.into()).await
    }

    async fn upload(&self, object: &ObjectInfo, parts: Vec<Range<u64>>, headers: Vec<(String, String)>) -> Result<()> {
        let created = self.request("POST", &[("uploads", "")], headers, Bytes::new()).await?;
        let id =
            read::parse(&created.body, &ANSWER).ok().and_then(|root| root.child_text("UploadId").map(str::to_owned));
        let id = id.ok_or_else(|| RemoteError::Conflict("the remote has begun an upload without an id".into()))?;
        let put_part = async |(range, number): (Range<u64>, u64)| {
            let answer =
                self.put(object, range, &[("partNumber", &number.to_string()), ("uploadId", &id)], Vec::new()).await?;
            Ok::<_, RemoteError>((number, answer.head.header("etag").unwrap_or("").to_owned()))
        };
        let complete = async {
            let sent: Vec<_> =
                stream::iter(parts.into_iter().zip(1..)).map(put_part).buffered(PARTS_AT_ONCE).try_collect().await?;
            let mut document = Writer::with_root("CompleteMultipartUpload", 96 * sent.len());
            for (number, etag) in &sent {
                document.open("Part").number("PartNumber", *number).text("ETag", etag).close("Part");
            }
            let answer = self
                .request("POST", &[("uploadId", &id)], Vec::new(), document.finish("CompleteMultipartUpload").into())
                .await?;
            // S3 can send an error document even with status 200, so check the body.
            if read::parse(&answer.body, &ANSWER).is_ok_and(|root| root.name != "Error") {
                return Ok(());
            }
            self.has_doubt.set(true);
            Err(RemoteError::Unreachable("the remote has not completed the upload".into()))
        };
        let result = complete.await;
        if result.is_err()
            && let Err(error) = self.write("DELETE", &[("uploadId", &id)], Vec::new(), Bytes::new()).await
        {
            tracing::debug!(%error, "an unfinished upload stays at the remote");
        }
        result
    }

    async fn request(
        &self,
        method: &str,
        query: &[(&str, &str)],
        headers: Vec<(String, String)>,
        body: Bytes,
    ) -> Result<Received> {
        let answer = self.write(method, query, headers, body).await?;
        Ok(answer.expect("only a request for tags or a delete can be left without an answer"))
    }

    async fn write(
        &self,
        method: &str,
        query: &[(&str, &str)],
        headers: Vec<(String, String)>,
        body: Bytes,
    ) -> Result<Option<Received>> {
        self.destination
            .store
            .write(ObjectRequest { method, name: self.key, query, headers, body }, self.has_doubt)
            .await
    }

    fn mark(&self, version: &Version<'_>) -> String {
        let (bucket, key) = self.destination.store.place_of(self.key);
        replica_mark(&version_id::format(self.bucket, version.id), bucket, &key)
    }
}

/// None if it goes in one request. `written` has the lengths of the parts that the object was made of.
fn parts_of(size: u64, written: &[u64]) -> Vec<Range<u64>> {
    let fits = written.iter().all(|len| *len <= REQUEST_LEN_MAX)
        && written.iter().rev().skip(1).all(|len| *len >= PART_LEN_MIN);
    if fits && !written.is_empty() {
        return written.iter().scan(0, |end, len| Some(std::mem::replace(end, *end + len)..*end)).collect();
    }
    let len = size.div_ceil(PARTS_MAX).max(PART_LEN);
    (0..size)
        .step_by(len as usize)
        .filter(|_| size > REQUEST_LEN_MAX)
        .map(|start| start..size.min(start + len))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{MIB, parts_of};

    #[test]
    fn an_object_keeps_its_parts_unless_one_is_too_large() {
        assert_eq!(parts_of(5 * MIB + 3, &[5 * MIB, 3]), [0..5 * MIB, 5 * MIB..5 * MIB + 3]);
        assert!(parts_of(64 * MIB, &[]).is_empty() && parts_of(0, &[]).is_empty());
        assert_eq!(
            [parts_of(65 * MIB, &[]).len(), parts_of(160 * MIB, &[80 * MIB; 2]).len(), parts_of(5 << 40, &[]).len()],
            [5, 10, 10_000]
        );
    }
}
