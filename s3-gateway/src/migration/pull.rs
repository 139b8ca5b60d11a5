//! Copies one version. The source's response becomes the body of an ordinary PUT or part, so it is checked, encrypted
//! and counted like any other.
//!
//! Invariant: nothing is committed unless its MD5 equals the source's ETag or, where that is no MD5, a second reading.

use std::cell::Cell;
use std::rc::Rc;

use client::object::api::{BucketInfo, CompletePart, ObjectError, WriteConditions};
use client::object::versions::Deletion;
use crypto::hash::{Md5, base64_encode, hex_decode};
use http::HeaderMap;
use proto::version::NULL;
use types::names::ObjectKey;

use super::listing::SourceVersion;
use super::source::{Source, failed};
use crate::conditions::bare_tag;
use crate::errors::{Code, S3Result};
use crate::gateway::{Call, Gateway};
use crate::http::reply::{Reply, ReplyBody};
use crate::operations::tagging::{self, Tags};
use crate::operations::{complete, multipart, parts, put};
use crate::uri::{self, Query};
use crate::xml::read::{self, Limits};
use crate::{dates, headers};

/// Beginnings of the names of the headers that describe an object.
pub(super) const DESCRIPTIVE: [&str; 7] = [
    "content-type",
    "content-disposition",
    "content-encoding",
    "content-language",
    "cache-control",
    "expires",
    "x-amz-meta-",
];
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const RETAIN_UNTIL: &str = "x-amz-object-lock-retain-until-date";

/// What became of a version.
#[derive(Clone, Copy)]
pub(super) enum Pulled {
    Copied,
    /// An earlier run has copied it.
    Present,
    /// A client has replaced or deleted it here.
    Superseded,
}

/// One version on its way in.
pub(super) struct Pull<'a> {
    pub gateway: &'a Rc<Gateway>,
    pub source: &'a Source,
    pub bucket: &'a BucketInfo,
    pub version: &'a SourceVersion,
    /// Counts the bytes that were transferred.
    pub transferred: &'a Cell<u64>,
}

/// The tags of an object in the source, whose response headers are `head`.
pub(super) async fn tags(source: &Source, key: &str, query: &[(&str, &str)], head: &HeaderMap) -> S3Result<Tags> {
    if !head.contains_key("x-amz-tagging-count") {
        return Ok(Tags::new());
    }
    let document = source.document(key, &[query, &[("tagging", "")]].concat()).await?;
    document.required("TagSet")?.children.iter().map(tagging::pair).collect()
}

impl Pull<'_> {
    pub async fn run(&self) -> S3Result<Pulled> {
        let SourceVersion { object, imported, is_marker, .. } = self.version;
        let (key, id) = (ObjectKey::new(&object.key)?, if imported.is_null { NULL } else { imported.number });
        match self.gateway.objects.head_version(self.bucket, &key, Some(id)).await {
            Ok(own) if own.meta.etag == object.etag && own.modified_ms == object.modified_ms => {
                return Ok(Pulled::Present);
            }
            Ok(own) if !imported.is_null && own.size == object.size && !own.meta.encryption.is_empty() => {
                return Ok(Pulled::Present);
            }
            Ok(_) if !imported.is_null => return Err(failed("another version of the same moment was copied before")),
            Err(ObjectError::DeleteMarker { .. }) if *is_marker => return Ok(Pulled::Present),
            _ => {}
        }
        match if *is_marker { self.copy_marker(&key).await } else { Box::pin(self.copy_object()).await } {
            Err(error) if error.code == Code::PreconditionFailed => Ok(Pulled::Superseded),
            copied => copied.map(|()| Pulled::Copied),
        }
    }

    async fn copy_marker(&self, key: &ObjectKey) -> S3Result<()> {
        let conditions = WriteConditions { imported: Some(self.version.imported), ..WriteConditions::default() };
        self.gateway.objects.delete(self.bucket, key, &Deletion { conditions, ..Deletion::default() }).await?;
        Ok(())
    }

    async fn copy_object(&self) -> S3Result<()> {
        let object = &self.version.object;
        let (head, connection) = self.source.expect("HEAD", &object.key, &self.query(None)).await?;
        self.source.give_back(connection);
        let (digest, count) = object
            .etag
            .split_once('-')
            .map_or((object.etag.as_str(), None), |(digest, count)| (digest, count.parse().ok()));
        let digest = hex_decode(digest).filter(|digest| digest.len() == 16);
        let (count, md5) =
            (count.filter(|_| digest.is_some()), digest.filter(|_| !head.headers.contains_key(ENCRYPTION)));
        let mut call = self.call(self.requested(&head.headers).await?, "");
        let Some(count) = count else {
            let md5 = match md5 {
                Some(md5) => md5,
                None => self.read_md5(None).await?,
            };
            return self.transfer(&mut call, None, Some(md5)).await.map(drop);
        };
        let upload = format!("uploadId={}", upload_id(multipart::create(&call).await?).ok_or(Code::InternalError)?);
        let copied = self.copy_parts(&upload, count, md5.is_some()).await;
        if copied.is_err() {
            // If this fails too, the upload expires.
            let _ = multipart::abort(&self.call(HeaderMap::new(), &upload)).await;
        }
        copied
    }

    /// Keeps the source's parts, and so its ETag.
    async fn copy_parts(&self, upload: &str, count: u32, etag_is_md5: bool) -> S3Result<()> {
        let mut named = Vec::new();
        for number in 1..=count {
            let part = number.to_string();
            let md5 = if etag_is_md5 { None } else { Some(self.read_md5(Some(&part)).await?) };
            let mut call = self.call(HeaderMap::new(), &format!("{upload}&partNumber={part}"));
            named.push(CompletePart {
                number,
                etag: self.transfer(&mut call, Some(&part), md5).await?,
                checksums: Default::default(),
            });
        }
        let object = &self.version.object;
        if etag_is_md5
            && complete::whole_etag(named.iter().map(|part| part.etag.as_str())).as_ref() != Some(&object.etag)
        {
            return Err(Code::BadDigest.into());
        }
        let mut expected = HeaderMap::new();
        expected.insert("x-amz-mp-object-size", object.size.into());
        complete::finish(&self.call(expected, upload), self.bucket.clone(), named).await.map(drop)
    }

    /// Streams the object or one part; returns the ETag that it got here.
    async fn transfer(&self, call: &mut Call, part: Option<&str>, md5: Option<Vec<u8>>) -> S3Result<String> {
        let (response, connection) = self.source.expect("GET", &self.version.object.key, &self.query(part)).await?;
        let len: u64 =
            response.header("content-length").and_then(|text| text.parse().ok()).ok_or_else(|| failed("no length"))?;
        let request = &mut Rc::make_mut(&mut call.parts).headers;
        request.insert("content-length", len.into());
        if let Some(md5) = md5 {
            headers::set(request, "content-md5", &base64_encode(&md5));
        }
        call.incoming = Some(response.body.into());
        let reply = if part.is_some() { parts::upload(call).await } else { put::object(call).await }?;
        self.source.give_back(connection);
        self.transferred.set(self.transferred.get() + len);
        Ok(bare_tag(headers::text(&reply.headers, "etag")?.unwrap_or("")).to_owned())
    }

    async fn read_md5(&self, part: Option<&str>) -> S3Result<Vec<u8>> {
        let (mut response, connection) = self.source.expect("GET", &self.version.object.key, &self.query(part)).await?;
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
        let is_kept = |name: &str| DESCRIPTIVE.iter().chain([&lock]).any(|beginning| name.starts_with(beginning));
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
        let tags = tags(self.source, &self.version.object.key, &self.query(None), head).await?;
        headers::set(&mut out, "x-amz-tagging", &tagging::header(&tags));
        Ok(out)
    }

    fn query<'a>(&'a self, part: Option<&'a str>) -> Vec<(&'a str, &'a str)> {
        part.map(|number| ("partNumber", number)).into_iter().chain([("versionId", self.version.id.as_str())]).collect()
    }

    fn call(&self, headers: HeaderMap, query: &str) -> Call {
        let mut call = Call::internal(self.gateway, self.bucket, &self.version.object.key, headers);
        call.target.query = Query::parse(query).unwrap_or_default();
        Rc::make_mut(&mut call.parts).extensions.insert(self.version.imported);
        call
    }
}

fn upload_id(created: Reply) -> Option<String> {
    let ReplyBody::Whole(body) = created.body else { return None };
    read::parse(&body, &Limits { bytes: body.len(), elements: 8 }).ok()?.child_text("UploadId").map(uri::encode)
}
