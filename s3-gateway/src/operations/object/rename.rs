//! RenameObject. It takes the rights of a copy and of the deletion of its source, and does both in one step.

use bytes::Bytes;
use client::error::ObjectError;
use client::object::api::{BucketInfo, ObjectInfo, WriteConditions};
use client::object::edits::Renaming;
use crypto::hash::sha256;
use proto::level;
use proto::rows::{BucketKind, RenameToken};
use s3_client::{dates, uri};
use types::names::ObjectKey;

use super::resulting::{self, ResultingObject, WriteKind};
use super::write;
use crate::authorization::permissions;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::operations::encryption::{self, envelope};
use crate::protocol::conditions::ReadConditions;
use crate::protocol::headers::{self, RENAME_SOURCE};
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;

const CLIENT_TOKEN: &str = "x-amz-client-token";
const TOKEN_LEN_MAX: usize = 64;
/// How often a rename is decided again because one of its objects has changed meanwhile.
const ATTEMPTS_MAX: usize = 16;

struct RenameRequest {
    from: ObjectKey,
    to: ObjectKey,
    on_source: ReadConditions,
    on_destination: ReadConditions,
    token: Option<RenameToken>,
}

/// `PUT /BUCKET/KEY?renameObject`.
pub async fn object(call: &Call) -> S3Result<Reply> {
    let request = RenameRequest::read(call)?;
    let bucket = call.bucket().await?;
    call.gateway.objects.needs_level(level::OBJECT_EDITS, "renames of objects").await?;
    write::refuse_while_following(&bucket)?;
    if bucket.kind == BucketKind::Tree && [&request.from, &request.to].iter().any(|key| key.as_str().ends_with('/')) {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "In a tree, S3 renames only files. A mount renames directories.",
        ));
    }
    for _ in 0..ATTEMPTS_MAX {
        if let Some(renamed) = request.unless_changed(call, &bucket).await? {
            return Ok(write::created(Reply::ok(), call, &bucket, &renamed));
        }
    }
    Err(Code::ConditionalRequestConflict.into())
}

impl RenameRequest {
    fn read(call: &Call) -> S3Result<RenameRequest> {
        let mut request = RenameRequest {
            from: source_key(call.header(RENAME_SOURCE)?.unwrap_or(""), call.bucket_name()?.as_str())?,
            to: call.key()?,
            on_source: conditions(call, headers::RENAME_SOURCE_CONDITIONS)?,
            on_destination: conditions(call, headers::CONDITIONS)?,
            token: None,
        };
        request.token = call.header(CLIENT_TOKEN)?.map(|text| token(call, text, &request.from)).transpose()?;
        if let Some(tags) = request.on_destination.none_match.as_deref().filter(|tags| tags.trim() != "*") {
            return Err(invalid_argument("If-None-Match", tags, "A rename takes only * here."));
        }
        if request.from == request.to {
            return Err(S3Error::new(Code::InvalidRequest, "The source and the destination of a rename are the same."));
        }
        Ok(request)
    }

    /// Renames the object. Returns `None` if either key has changed after its conditions were checked.
    async fn unless_changed(&self, call: &Call, bucket: &BucketInfo) -> S3Result<Option<ObjectInfo>> {
        let objects = &call.gateway.objects;
        // The source is read first: if an earlier copy of this request has taken it away, the destination shows that.
        let source = self.source(call, bucket).await;
        let destination = objects.head_to_edit(bucket, &self.to).await?;
        match (&self.token, destination.as_ref().and_then(|object| object.rename.as_deref())) {
            (Some(own), Some(stored)) if own == stored => return Ok(destination),
            (Some(own), Some(stored)) if own.token == stored.token => {
                return Err(Code::IdempotencyParameterMismatch.into());
            }
            _ => {}
        }
        let mut source = source?;
        if !self.on_source.all_hold(&source.meta.etag, source.modified_ms) {
            return Err(Code::PreconditionFailed.into());
        }
        let conditions = self.check_destination(destination.as_ref())?;
        let bucket = &authorize_move(call, bucket, &source, self.to.as_str()).await?;
        let terms =
            Renaming { conditions, encryption: rewrapped(call, bucket, &mut source).await?, token: self.token.clone() };
        match objects.rename(bucket, &source, &self.to, terms).await {
            Err(ObjectError::Replaced | ObjectError::PreconditionFailed | ObjectError::NoSuchKey) => Ok(None),
            renamed => Ok(Some(renamed?)),
        }
    }

    async fn source(&self, call: &Call, bucket: &BucketInfo) -> S3Result<ObjectInfo> {
        let need = |operation| permissions::on_key(operation, Some(self.from.as_str()), None, &call.parts.headers);
        call.authorize_current(bucket.clone(), need(Operation::DeleteObject).into()).await?;
        let readable = call.authorize(bucket.clone(), need(Operation::GetObject).into()).await?;
        let found = call.gateway.objects.head_to_edit(&readable, &self.from).await?;
        found.ok_or_else(|| S3Error::from(Code::NoSuchKey).field("Key", self.from.as_str()))
    }

    /// Returns the conditions under which apply finds the destination as it was judged here.
    fn check_destination(&self, destination: Option<&ObjectInfo>) -> S3Result<WriteConditions> {
        let asked = &self.on_destination;
        let none = WriteConditions::default();
        match destination {
            _ if *asked == ReadConditions::default() => Ok(none),
            None if asked.matches.is_some() => Err(Code::NoSuchKey.into()),
            None if asked.modified_since.is_none() => Ok(WriteConditions { absent: true, ..none }),
            Some(old) if asked.all_hold(&old.meta.etag, old.modified_ms) => Ok(WriteConditions {
                etag: Some(old.meta.etag.clone()),
                modified_s: Some(old.modified_ms / 1000),
                ..none
            }),
            _ => Err(Code::PreconditionFailed.into()),
        }
    }
}

/// Reads `KEY`, `/KEY`, `BUCKET/KEY` or `/BUCKET/KEY`, percent-encoded. AWS's documents and SDKs use all of these.
fn source_key(text: &str, bucket: &str) -> S3Result<ObjectKey> {
    let bad = |why: &'static str| invalid_argument(RENAME_SOURCE, text, why);
    if text.contains("?versionId=") {
        return Err(bad("Only the current version of an object can be renamed."));
    }
    let path = uri::decode_text_path(text).ok_or_else(|| bad("The source must be percent-encoded UTF-8."))?;
    let path = path.strip_prefix('/').unwrap_or(&path);
    match path.strip_prefix(bucket).and_then(|rest| rest.strip_prefix('/')).unwrap_or(path) {
        "" => Err(bad("The source must name an object of this bucket.")),
        key => Ok(ObjectKey::new(key)?),
    }
}

/// A read ignores a date that it cannot parse. Here that could overwrite an object, so it is refused.
fn conditions(call: &Call, names: [&'static str; 4]) -> S3Result<ReadConditions> {
    for name in names.into_iter().filter(|name| name.ends_with("-since")) {
        headers::parsed(&call.parts.headers, name, dates::parse_http_date)?;
    }
    headers::conditions_named(&call.parts.headers, names)
}

fn token(call: &Call, text: &str, from: &ObjectKey) -> S3Result<RenameToken> {
    if !(1..=TOKEN_LEN_MAX).contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid_argument(CLIENT_TOKEN, text, "A client token has 1 to 64 visible ASCII characters."));
    }
    let mut parameters = from.as_str().to_owned();
    for name in headers::CONDITIONS.into_iter().chain(headers::RENAME_SOURCE_CONDITIONS) {
        parameters.extend(["\n", call.header(name)?.unwrap_or("")]);
    }
    let digest = |text: &str| Bytes::copy_from_slice(&sha256(text.as_bytes())[..16]);
    Ok(RenameToken { token: digest(text), parameters: digest(&parameters) })
}

/// The object keeps its tags, so the sender must be allowed to read them, as for a copy.
pub(crate) async fn authorize_move(
    call: &Call,
    bucket: &BucketInfo,
    source: &ObjectInfo,
    to: &str,
) -> S3Result<BucketInfo> {
    if !source.meta.tags.is_empty() {
        let reading = permissions::on_key(Operation::GetObjectTagging, Some(&source.key), None, &call.parts.headers);
        call.authorize_current(bucket.clone(), reading.into()).await?;
    }
    resulting::authorize(call, bucket, ResultingObject { key: to, meta: &source.meta, made_by: WriteKind::Edit }).await
}

/// A wrapped data key opens only under the object's key, so it is wrapped again.
async fn rewrapped(call: &Call, bucket: &BucketInfo, source: &mut ObjectInfo) -> S3Result<Bytes> {
    encryption::require_as_stored(call, &source.meta)?;
    // It refuses SSE-C where the bucket blocks that.
    encryption::method(call, bucket)?;
    encryption::unlock(call, bucket, source, &encryption::request::OWN).await?;
    match (envelope::stored(&source.meta)?, &source.data_key) {
        (Some(stored), Some(key)) => envelope::Envelope::of_target(call, bucket).wrap(stored.method, key).await,
        _ => Ok(Bytes::new()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_source_may_name_its_bucket() {
        let key = |text| super::source_key(text, "box").ok().map(|key| key.as_str().to_owned());
        for text in ["a%20b+c", "/a%20b+c", "box/a%20b+c", "/box/a%20b%2Bc"] {
            assert_eq!(key(text).as_deref(), Some("a b+c"), "{text}");
        }
        assert_eq!(key("/box/box/a").as_deref(), Some("box/a"));
        assert_eq!(key("boxes/a").as_deref(), Some("boxes/a"));
        assert_eq!(["", "/", "box/", "%ff", "a?versionId=1"].map(key), [None, None, None, None, None]);
    }
}
