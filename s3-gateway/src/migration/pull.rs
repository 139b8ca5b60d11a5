//! Copies one version. The source's response becomes the body of an ordinary PUT or part, so it is checked, encrypted
//! and counted like any other.
//!
//! Invariant: nothing is committed unless its MD5s give the source's ETag or, where they cannot, equal those of a second
//! reading.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use client::error::ObjectError;
use client::object::api::{BucketInfo, CompletePart, ObjectInfo, ObjectSummary, WriteConditions};
use client::object::versions::Deletion;
use crypto::hash::{Md5, base64_encode, hex_encode};
use http::HeaderMap;
use proto::level;
use proto::migration::is_imported;
use proto::remote::replication::REPLICA_HEADER;
use proto::rows::Versioning;
use proto::version::NULL;
use s3_client::connection::{ClientResponse, Connection};
use s3_client::dates;
use s3_client::uri::{self, Query};
use s3_client::xml::read::{self, Limits};
use types::names::ObjectKey;

use super::layout::{self, Layout};
use super::source::{Source, failed, moved_from};
use super::walk::SourceVersion;
use crate::body::payload::BODY_MAX;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::meter::RequestMeter;
use crate::operations::call::Call;
use crate::operations::multipart::complete::{self, KeptEtag};
use crate::operations::multipart::{self, parts};
use crate::operations::object::put;
use crate::protocol::conditions::bare_tag;
use crate::protocol::headers;
use crate::protocol::reply::{Reply, ReplyBody};
use crate::protocol::tags::{self, Tags};

pub(super) const ENCRYPTION: &str = "x-amz-server-side-encryption";
pub(super) const RETAIN_UNTIL: &str = "x-amz-object-lock-retain-until-date";
/// The pauses before an object or a part that broke off is fetched again.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];

/// A response whose body is not read yet.
type Download = (ClientResponse, Connection);

#[derive(Clone, Copy)]
pub(super) enum Pulled {
    Copied,
    /// An earlier run has copied it.
    Present,
    /// A client has replaced or deleted it here.
    Superseded,
}

/// The copy of one object version from the source.
pub(super) struct Pull<'a> {
    pub gateway: &'a Rc<Gateway>,
    pub source: &'a Source,
    pub bucket: &'a BucketInfo,
    pub version: &'a SourceVersion,
    /// Counts the bytes that were transferred.
    pub transferred: &'a Cell<u64>,
    /// That of the request which has caused the copy, whose account's share of the memory it takes.
    pub meter: RequestMeter,
}

/// The tags of an object in the source, whose response to a GET has the headers `head`.
pub(super) async fn tags(source: &Source, key: &str, query: &[(&str, &str)], head: &HeaderMap) -> S3Result<Tags> {
    if head.get("x-amz-tagging-count").is_none_or(|count| count == "0") {
        return Ok(Tags::new());
    }
    let document = source.document(key, &[query, &[("tagging", "")]].concat()).await?;
    document.required("TagSet")?.children.iter().map(tags::pair).collect()
}

/// Whether an imported version is the copy of this one. An ETag that is no MD5 is not always kept.
pub(super) fn is_copy(source: &Source, own: &ObjectInfo, object: &ObjectSummary) -> bool {
    let is_kept = own.meta.encryption.is_empty()
        && layout::is_usual(&object.etag)
        && !layout::may_be_random(source, &object.etag);
    let etag_fits = !is_kept || own.meta.etag.eq_ignore_ascii_case(&object.etag);
    own.size == object.size && own.modified_ms == object.modified_ms && etag_fits
}

impl Pull<'_> {
    pub async fn run(&self) -> S3Result<Pulled> {
        let SourceVersion { object, is_marker, .. } = self.version;
        let key = ObjectKey::new(&object.key)?;
        if let Some(settled) = self.settled(&key).await? {
            return Ok(settled);
        }
        self.check_level(&key).await?;
        let copied = if *is_marker {
            self.copy_marker(&key).await
        } else if layout::parts_count(&object.etag).is_some() || object.size > BODY_MAX {
            Box::pin(self.copy_in_parts()).await
        } else {
            Box::pin(self.copy_whole()).await
        };
        match copied {
            Err(error) if error.code == Code::PreconditionFailed => Ok(Pulled::Superseded),
            copied => copied.map(|()| Pulled::Copied),
        }
    }

    /// Returns the outcome of the copy if it is known without fetching the version. The metaserver checks again when a
    /// fetched version is committed.
    async fn settled(&self, key: &ObjectKey) -> S3Result<Option<Pulled>> {
        let SourceVersion { object, imported, is_marker, .. } = self.version;
        let has_versions = self.bucket.versioning != Versioning::Unversioned;
        if !has_versions && (*is_marker || !imported.is_null) {
            return Err(S3Error::new(Code::InvalidBucketState, "It has versions, and the bucket here keeps none."));
        }
        Ok(match self.gateway.objects.head_version(self.bucket, key, self.version.own_id(self.bucket)).await {
            Ok(own) if !is_imported(own.number) => Some(Pulled::Superseded),
            Ok(own) if !is_marker && is_copy(self.source, &own, object) => Some(Pulled::Present),
            Ok(_) if !imported.is_null => return Err(failed("another version of the same moment was copied before")),
            Ok(_) if let Some(url) = moved_from(self.bucket).urls.iter().find(|url| **url != self.source.url) => {
                let why = format!(
                    "Its key has another object here, which may have been moved from {url} and have no other copy. \
                     Give it another key in the old store."
                );
                return Err(S3Error::new(Code::OperationAborted, why));
            }
            Err(ObjectError::DeleteMarker { .. }) if !has_versions => Some(Pulled::Superseded),
            Err(ObjectError::DeleteMarker { modified_ms, .. }) if *is_marker && modified_ms == object.modified_ms => {
                Some(Pulled::Present)
            }
            Ok(_) | Err(ObjectError::DeleteMarker { .. } | ObjectError::NoSuchKey | ObjectError::NoSuchVersion) => None,
            Err(error) => return Err(error.into()),
        })
    }

    /// Below feature level 13, an imported version would hide an object that was written here without versioning, so
    /// that case is refused. This bucket has versioning, so no such object can appear after the check.
    async fn check_level(&self, key: &ObjectKey) -> S3Result<()> {
        let objects = &self.gateway.objects;
        if self.version.imported.is_null || objects.has_level(level::SAFE_IMPORTS).await? {
            return Ok(());
        }
        match objects.head_version(self.bucket, key, Some(NULL)).await {
            Ok(own) if own.number == 0 => Err(S3Error::new(
                Code::InvalidBucketState,
                "Its old versions would hide the object that was written here; run `bixi cluster finalize` first.",
            )),
            Ok(_) | Err(ObjectError::DeleteMarker { .. } | ObjectError::NoSuchVersion) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn copy_marker(&self, key: &ObjectKey) -> S3Result<()> {
        let conditions = WriteConditions { imported: Some(self.version.imported), ..WriteConditions::default() };
        self.gateway.objects.delete(self.bucket, key, &Deletion { conditions, ..Deletion::default() }).await?;
        Ok(())
    }

    async fn copy_whole(&self) -> S3Result<()> {
        let object = &self.version.object;
        let whole = 0..object.size;
        let mut md5 = layout::md5_of(&object.etag);
        let mut pauses = PAUSES.iter();
        loop {
            let (mut response, mut connection) = self.get(&whole).await?;
            let method = response.header(ENCRYPTION).map(str::to_owned);
            // With a KMS key an ETag only looks like an MD5. With SSE-S3 that depends on the store.
            let is_first = pauses.len() == PAUSES.len();
            let may_be_random = layout::may_be_random(self.source, &object.etag);
            if md5.is_none() || may_be_random || is_first && method.as_ref().is_some_and(|method| method != "AES256") {
                md5 = Some(self.read_md5(&whole, Some((response, connection))).await?);
                (response, connection) = self.get(&whole).await?;
            }
            let mut call = self.call(self.requested(&response.headers).await?, "");
            let announced = base64_encode(md5.as_deref().unwrap_or_default());
            headers::set(&mut Rc::make_mut(&mut call.parts).headers, "content-md5", &announced);
            let Err(error) = self.store(call, &whole, (response, connection)).await else { return Ok(()) };
            if error.code == Code::BadDigest && method.is_some() {
                md5 = None;
            }
            self.pause(error, pauses.next()).await?;
        }
    }

    async fn copy_in_parts(&self) -> S3Result<()> {
        let layout = Layout::of(self.source, &self.version.object, &self.version.query()).await?;
        // Some stores count an object's tags only in the response to a GET.
        let first = self.get(&layout.parts[0]).await?;
        let requested = self.requested(&first.0.headers).await?;
        let created = multipart::create(&self.call(requested, "")).await?;
        let upload = format!("uploadId={}", upload_id(created).ok_or(Code::InternalError)?);
        let copied = self.copy_parts(&upload, &layout, first).await;
        if copied.is_err() {
            // If this fails too, the upload expires.
            let _ = multipart::abort(&self.call(HeaderMap::new(), &upload)).await;
        }
        copied
    }

    async fn copy_parts(&self, upload: &str, layout: &Layout, first: Download) -> S3Result<()> {
        // Nothing shows whether MinIO gave the parts random ETags.
        let has_md5s = !first.0.headers.contains_key(ENCRYPTION) && !self.source.is_minio();
        let mut begun = Some(first);
        let object = &self.version.object;
        let mut named = Vec::new();
        for (number, range) in (1..).zip(&layout.parts) {
            let etag = self.copy_part(&format!("{upload}&partNumber={number}"), range, begun.take()).await?;
            named.push(CompletePart { number, etag, checksums: Default::default() });
        }
        if !layout::explains(&named, &object.etag) {
            if layout.is_original && has_md5s {
                return Err(mismatch());
            }
            for (part, range) in named.iter().zip(&layout.parts) {
                if hex_encode(&self.read_md5(range, None).await?) != part.etag {
                    return Err(mismatch());
                }
            }
        }
        let mut call = self.call(HeaderMap::new(), upload);
        if layout::is_usual(&object.etag) {
            Rc::make_mut(&mut call.parts).extensions.insert(KeptEtag(object.etag.clone()));
        }
        complete::finish(&call, self.bucket.clone(), named).await.map(drop)
    }

    /// Returns the part's MD5, in hex.
    async fn copy_part(&self, query: &str, range: &Range<u64>, mut begun: Option<Download>) -> S3Result<String> {
        let mut pauses = PAUSES.iter();
        loop {
            let download = self.take_or_get(&mut begun, range).await?;
            match self.store(self.call(HeaderMap::new(), query), range, download).await {
                Ok(etag) => return Ok(etag),
                Err(error) => self.pause(error, pauses.next()).await?,
            }
        }
    }

    /// Waits before a retry, or returns the error if no attempt is left or none could succeed.
    async fn pause(&self, error: S3Error, pause: Option<&Duration>) -> S3Result<()> {
        let broke_off = matches!(error.code, Code::IncompleteBody | Code::RequestTimeout | Code::BadDigest);
        let is_busy = matches!(error.code, Code::SlowDown | Code::ServiceUnavailable | Code::InternalError);
        let Some(pause) = pause.filter(|_| broke_off || is_busy) else {
            return Err(if error.code == Code::BadDigest { mismatch() } else { error });
        };
        self.gateway.platform.clock().sleep(*pause).await;
        Ok(())
    }

    async fn take_or_get(&self, begun: &mut Option<Download>, range: &Range<u64>) -> S3Result<Download> {
        match begun.take() {
            Some(download) => Ok(download),
            None => self.get(range).await,
        }
    }

    /// Asks for these bytes of the version, and checks that the response is about them.
    async fn get(&self, range: &Range<u64>) -> S3Result<Download> {
        let object = &self.version.object;
        let is_part = *range != (0..object.size);
        let header = is_part.then(|| ("range".to_owned(), format!("bytes={}-{}", range.start, range.end - 1)));
        let (response, connection) =
            self.source.expect("GET", &object.key, &self.version.query(), header.as_slice()).await?;
        let is_as_listed = match layout::content_range(&response) {
            Some(sent) => sent == (range.clone(), object.size),
            None => !is_part && layout::content_length(&response).is_none_or(|len| len == object.size),
        };
        if is_as_listed {
            Ok((response, connection))
        } else {
            Err(failed("the object has changed since it was listed"))
        }
    }

    /// Streams a response into a PUT or a part; returns the ETag that it got here.
    async fn store(&self, mut call: Call, range: &Range<u64>, (response, connection): Download) -> S3Result<String> {
        let len = range.end - range.start;
        Rc::make_mut(&mut call.parts).headers.insert("content-length", len.into());
        call.incoming = Some(response.body.into());
        let is_part = call.target.query.has("partNumber");
        let reply = if is_part { parts::upload(&mut call).await } else { put::object(&mut call).await }?;
        self.source.give_back(connection);
        self.transferred.set(self.transferred.get() + len);
        Ok(bare_tag(headers::text(&reply.headers, "etag")?.unwrap_or("")).to_owned())
    }

    async fn read_md5(&self, range: &Range<u64>, mut begun: Option<Download>) -> S3Result<Vec<u8>> {
        let mut pauses = PAUSES.iter();
        loop {
            match self.md5_of_body(self.take_or_get(&mut begun, range).await?).await {
                Ok(md5) => return Ok(md5),
                Err(error) => self.pause(error, pauses.next()).await?,
            }
        }
    }

    async fn md5_of_body(&self, (mut response, connection): Download) -> S3Result<Vec<u8>> {
        let mut md5 = Md5::new();
        while let Some(piece) = self.source.next(&mut response).await? {
            md5.update(&piece);
        }
        self.source.give_back(connection);
        Ok(md5.finish().to_vec())
    }

    /// The headers of a PUT that makes an object like the one that `head` describes.
    async fn requested(&self, head: &HeaderMap) -> S3Result<HeaderMap> {
        let until_ms = headers::parsed(head, RETAIN_UNTIL, dates::parse_rfc3339)?;
        let lock = if until_ms > Some(self.gateway.platform.clock().unix_ms()) {
            "x-amz-object-lock-"
        } else {
            "x-amz-object-lock-legal-hold"
        };
        let is_kept = |name: &str| is_descriptive(name) || name.starts_with(lock);
        let mut out: HeaderMap = head
            .iter()
            .filter(|(name, _)| is_kept(name.as_str()))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        out.extend(head.get(ENCRYPTION).map(|method| (http::HeaderName::from_static(ENCRYPTION), method.clone())));
        let class = headers::text(head, "x-amz-storage-class")?;
        if let Some(class) =
            class.filter(|name| proto::class::number(name).is_some_and(|class| !proto::class::is_archive(class)))
        {
            headers::set(&mut out, "x-amz-storage-class", class);
        }
        let tags = tags(self.source, &self.version.object.key, &self.version.query(), head).await?;
        headers::set(&mut out, "x-amz-tagging", &tags::header(&tags));
        Ok(out)
    }

    fn call(&self, headers: HeaderMap, query: &str) -> Call {
        let mut call = Call::internal(self.gateway, self.bucket, &self.version.object.key, headers);
        call.meter = self.meter.clone();
        call.target.query = Query::parse(query).unwrap_or_default();
        Rc::make_mut(&mut call.parts).extensions.insert(self.version.imported);
        call
    }
}

fn mismatch() -> S3Error {
    S3Error::new(Code::BadDigest, "Its bytes do not match its ETag: it is damaged, or has changed since it was listed.")
}

fn upload_id(created: Reply) -> Option<String> {
    let ReplyBody::Whole(body) = created.body else { return None };
    read::parse(&body, &Limits { bytes: body.len(), elements: 8 }).ok()?.child_text("UploadId").map(uri::encode)
}

/// Whether a header describes an object.
pub(super) fn is_descriptive(name: &str) -> bool {
    name.starts_with("x-amz-meta-") && name != REPLICA_HEADER
        || headers::STORED.iter().any(|beginning| name.starts_with(beginning))
}
