//! Shows that the source's original of a version is no longer needed. Nothing here changes either store.

use std::rc::Rc;

use bytes::{Buf, Bytes};
use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo};
use http::HeaderMap;
use proto::migration::is_imported;
use s3_client::dates;
use s3_client::xml::read::Element;
use types::names::ObjectKey;

use super::pull::{self, ENCRYPTION, RETAIN_UNTIL};
use super::source::{Source, followed};
use super::walk::SourceVersion;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::operations::call::Call;
use crate::operations::encryption;
use crate::protocol::conditions::bare_tag;
use crate::protocol::headers::{self, IMPORTED_METADATA_MAX, MetadataRules};
use crate::protocol::tags::{self, Tags};

/// One version in both stores, after it was pulled.
pub(super) struct Proof<'a> {
    pub gateway: &'a Rc<Gateway>,
    pub source: &'a Source,
    pub bucket: &'a BucketInfo,
    pub version: &'a SourceVersion,
    /// When the bucket began to follow the source.
    pub since_ms: u64,
}

pub(super) enum Verdict {
    Safe,
    /// The source does not have it any more.
    Gone,
    /// It must stay there, for this reason.
    Kept(String),
    /// The source has another object in its place.
    Replaced,
}

/// What stands for a version here.
enum Counterpart {
    Copy(Box<ObjectInfo>),
    /// A delete marker like it, or what a client has done to it here.
    NeedsNoCopy,
    Other(&'static str),
}

impl Proof<'_> {
    /// Compares bytes and metadata. It fails if they differ.
    pub async fn read_back(&self) -> S3Result<Verdict> {
        let mut own = match self.counterpart().await? {
            Counterpart::Copy(own) => own,
            Counterpart::NeedsNoCopy => return Ok(Verdict::Safe),
            Counterpart::Other(why) => return Ok(Verdict::Kept(why.into())),
        };
        let SourceVersion { object, .. } = self.version;
        let (mut response, connection) = match self.source.expect("GET", &object.key, &self.version.query(), &[]).await
        {
            Err(error) if error.status == Some(404) => return Ok(Verdict::Gone),
            answer => answer?,
        };
        if !self.is_as_listed(&response.headers) {
            return Ok(Verdict::Replaced);
        }
        let call = Call::internal(self.gateway, self.bucket, &object.key, HeaderMap::new());
        if !has_metadata_of(&call, &own, &response.headers)? {
            return Ok(Verdict::Kept("its metadata or its encryption differs here".into()));
        }
        encryption::unlock(&call, self.bucket, &mut own, &encryption::request::OWN).await?;
        let mut reader = self.gateway.objects.open(&own, 0..own.size).without_filling_caches();
        let mut here = Bytes::new();
        let mut compared_len = 0;
        while let Some(mut there) = self.source.next(&mut response).await? {
            while !there.is_empty() {
                if here.is_empty() {
                    here = match reader.next().await {
                        // A client has replaced it during the comparison.
                        Err(_) if matches!(self.counterpart().await?, Counterpart::NeedsNoCopy) => {
                            return Ok(Verdict::Safe);
                        }
                        piece => piece?.ok_or_else(differs)?,
                    };
                }
                let len = here.len().min(there.len());
                if here[..len] != there[..len] {
                    return Err(differs());
                }
                here.advance(len);
                there.advance(len);
                compared_len += len as u64;
            }
        }
        self.source.give_back(connection);
        if compared_len == own.size { Ok(Verdict::Safe) } else { Err(differs()) }
    }

    /// Compares what can change after the copy: locks, tags and grants. Call it just before the deletion.
    pub async fn recheck(&self) -> S3Result<Verdict> {
        let SourceVersion { object, is_marker, imported, .. } = self.version;
        if *is_marker && !imported.is_null {
            return Ok(Verdict::Safe);
        }
        let head = match self.source.head(&object.key, &self.version.query()).await {
            // While versioning is suspended, a write takes the place and the id of a null marker.
            Ok(_) if *is_marker => return Ok(Verdict::Replaced),
            Err(error) if *is_marker && matches!(error.status, Some(404 | 405)) => return Ok(Verdict::Safe),
            Err(error) if error.status == Some(404) => return Ok(Verdict::Gone),
            answer => answer?.headers,
        };
        if !self.is_as_listed(&head) {
            return Ok(Verdict::Replaced);
        }
        if let Some(why) = lock_in(&head, self.gateway.platform.clock().unix_ms()) {
            return Ok(Verdict::Kept(why));
        }
        let own = match self.counterpart().await? {
            Counterpart::Copy(own) => own,
            Counterpart::NeedsNoCopy => return Ok(Verdict::Safe),
            Counterpart::Other(why) => return Ok(Verdict::Kept(why.into())),
        };
        if !self.tags(&head).await?.iter().all(|(key, value)| own.meta.tags.get(key) == Some(value)) {
            return Ok(Verdict::Kept("it has tags that its copy lacks; make them equal in either store".into()));
        }
        let grants = if self.source.is_minio() { None } else { self.subresource("acl").await? };
        Ok(match grants.as_ref().and_then(foreign_grantee) {
            Some(other) => Verdict::Kept(format!("its ACL has a grant to {other}, which is not copied")),
            None => Verdict::Safe,
        })
    }

    async fn counterpart(&self) -> S3Result<Counterpart> {
        let SourceVersion { object, is_marker, imported, .. } = self.version;
        let found = self
            .gateway
            .objects
            .head_version(self.bucket, &ObjectKey::new(&object.key)?, self.version.own_id(self.bucket))
            .await;
        // A client has given the original up only by what it did here after the original was written, and while it could see that.
        let unless_unseen = |changed_ms: u64| match changed_ms >= self.since_ms.max(object.modified_ms) {
            true => Counterpart::NeedsNoCopy,
            false => Counterpart::Other("it was never copied, because its key was written or deleted here first"),
        };
        let of_tombstone = || match followed(self.bucket).is_some_and(|row| row.began_without_tombstones) {
            true => unless_unseen(self.since_ms),
            false => Counterpart::Other("it is not here, because it was deleted here, perhaps in an earlier migration"),
        };
        Ok(match found {
            Ok(own) if !is_imported(own.number) => unless_unseen(own.modified_ms),
            Ok(own) if !is_marker && pull::is_copy(self.source, &own, object) => Counterpart::Copy(Box::new(own)),
            Err(ObjectError::DeleteMarker { modified_ms, .. }) if *is_marker && modified_ms == object.modified_ms => {
                Counterpart::NeedsNoCopy
            }
            // A tombstone looks like a delete marker without a time.
            Err(ObjectError::DeleteMarker { modified_ms: 0, .. }) if imported.is_null => of_tombstone(),
            Err(ObjectError::DeleteMarker { modified_ms, .. }) if imported.is_null => unless_unseen(modified_ms),
            Ok(_) | Err(ObjectError::DeleteMarker { .. }) => Counterpart::Other("another version is here in its place"),
            // The pull has stored it, or was refused for a client's deletion, whose time is not recorded.
            Err(ObjectError::NoSuchKey | ObjectError::NoSuchVersion) => of_tombstone(),
            Err(error) => return Err(error.into()),
        })
    }

    fn is_as_listed(&self, head: &HeaderMap) -> bool {
        let object = &self.version.object;
        let text = |name| head.get(name).and_then(|value| value.to_str().ok());
        // An id names the same bytes for ever. Some stores give another ETag in a listing than in a response.
        !self.version.imported.is_null
            || text("etag")
                .is_none_or(|etag| head.contains_key(ENCRYPTION) || bare_tag(etag).eq_ignore_ascii_case(&object.etag))
                && text("last-modified")
                    .and_then(dates::parse_http_date)
                    .is_none_or(|ms| ms / 1000 <= object.modified_ms.div_ceil(1000))
    }

    /// Only MinIO is known to count an object's tags in the response to a HEAD.
    async fn tags(&self, head: &HeaderMap) -> S3Result<Tags> {
        if self.source.is_minio() {
            return pull::tags(self.source, &self.version.object.key, &self.version.query(), head).await;
        }
        let document = self.subresource("tagging").await?;
        document
            .iter()
            .flat_map(|document| document.all("TagSet"))
            .flat_map(|set| &set.children)
            .map(tags::pair)
            .collect()
    }

    /// `None` if the source does not have such a thing.
    async fn subresource(&self, name: &str) -> S3Result<Option<Element>> {
        match self.source.document(&self.version.object.key, &[&self.version.query()[..], &[(name, "")]].concat()).await
        {
            Err(error) if matches!(error.status, Some(404 | 405 | 501)) => Ok(None),
            document => Ok(Some(document?)),
        }
    }
}

/// Why the source would refuse to delete the version whose response has these headers. A move never bypasses a retention.
pub(super) fn lock_in(head: &HeaderMap, now_ms: u64) -> Option<String> {
    let text = |name| head.get(name).and_then(|value| value.to_str().ok());
    if text("x-amz-object-lock-legal-hold").is_some_and(|state| state.eq_ignore_ascii_case("on")) {
        return Some("it has a legal hold".into());
    }
    let until_ms = text(RETAIN_UNTIL).and_then(dates::parse_rfc3339).filter(|until_ms| *until_ms > now_ms)?;
    Some(format!("it is locked until {}", dates::iso8601(until_ms)))
}

fn has_metadata_of(call: &Call, own: &ObjectInfo, head: &HeaderMap) -> S3Result<bool> {
    let described = head.iter().filter(|(name, _)| pull::is_descriptive(name.as_str()));
    let described = HeaderMap::from_iter(described.map(|(name, value)| (name.clone(), value.clone())));
    let there = headers::object_meta(
        &described,
        "",
        MetadataRules { dialect: call.metadata_dialect(), size_max: IMPORTED_METADATA_MAX },
    )?;
    Ok(there.content.iter().all(|(name, value)| own.meta.content.get(name) == Some(value))
        && there.user == own.meta.user
        && (!head.contains_key(ENCRYPTION) || !own.meta.encryption.is_empty()))
}

/// The first grantee of an ACL other than its owner.
pub fn foreign_grantee(acl: &Element) -> Option<&str> {
    let owner = acl.child("Owner").and_then(|owner| owner.child_text("ID")).unwrap_or("");
    let grantees =
        acl.all("AccessControlList").flat_map(|list| &list.children).filter_map(|grant| grant.child("Grantee"));
    let mut names = grantees
        .filter_map(|grantee| grantee.child_text("URI").or(grantee.child_text("ID").filter(|_| !owner.is_empty())));
    names.find(|name| !name.is_empty() && *name != owner)
}

fn differs() -> S3Error {
    S3Error::new(
        Code::BadDigest,
        "Its copy reads back otherwise than the original, which therefore stays. Run `bixi fsck`.",
    )
}
