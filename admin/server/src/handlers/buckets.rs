//! Handlers for unfinished uploads and for the bucket trash. Every change is logged with the user who requested it.

use admin_api::buckets::{
    self as api, BucketTrash, BucketUploads, ListBucketTrash, ListUploads, PurgeBucket, TrashBucket,
    TrashBucketPreview, TrashedBucketUsage, UploadList,
};
use admin_api::error::{ApiError, ApiResult};
use admin_api::outcome::{Disposition, Outcome};
use admin_api::routes::Handle;
use client::error::ObjectError;
use client::object::api::TrashedBucket;
use s3_client::dates;
use types::names::BucketName;

use super::AdminCall;
use super::errors::object_error;
use super::trash::{ambiguous_name, id, keep_time};

/// The log target for changes.
pub(super) const LOG: &str = "bixi::admin";

impl Handle<ListUploads> for AdminCall {
    async fn handle(&self, _: ListUploads) -> ApiResult<UploadList> {
        let owner = (!self.caller.is_root).then_some(self.caller.user.as_str());
        let found = self.objects().unfinished_uploads(owner).await.map_err(object_error)?;
        let buckets = found.into_iter().map(|sum| BucketUploads {
            bucket: sum.bucket,
            uploads: sum.uploads,
            bytes: sum.bytes,
            counted_all: Some(!sum.has_more),
        });
        Ok(UploadList { schema: 1, buckets: buckets.collect() })
    }
}

impl Handle<ListBucketTrash> for AdminCall {
    async fn handle(&self, _: ListBucketTrash) -> ApiResult<BucketTrash> {
        let trash = self.objects().list_trash().await.map_err(object_error)?;
        Ok(BucketTrash { schema: 1, buckets: trash.iter().map(with_usage).collect() })
    }
}

impl Handle<TrashBucket> for AdminCall {
    async fn handle(&self, request: TrashBucket) -> ApiResult<Outcome<TrashBucketPreview, api::TrashedBucket>> {
        let name = bucket_name(&request.bucket)?;
        let keep = match request.keep_days {
            None => self.parts.trash_keep,
            Some(days) => keep_time(days).ok_or_else(|| ApiError::invalid("a bucket is kept for 0 to 36525 days"))?,
        };
        if request.dry_run {
            let bucket = self.objects().bucket(&name).await.map_err(|error| refused(error, &request.bucket))?;
            return Ok(Outcome::Preview(TrashBucketPreview {
                id: id(bucket.id.0),
                name: bucket.name,
                keep_seconds: keep.as_secs(),
            }));
        }
        let done = self.objects().trash_bucket(&name, keep).await.map_err(|error| refused(error, &request.bucket))?;
        let bucket = &done.bucket;
        let by = &self.caller;
        let until = dates::iso8601(done.keep_until_ms);
        tracing::info!(target: LOG, user = %by.user, access_key = %by.access_key, bucket = %bucket.name,
            id = %id(bucket.id.0), kept_until = %until, "a bucket went to the trash with all it holds");
        Ok(Outcome::Done(describe_trashed(&done)))
    }
}

impl Handle<PurgeBucket> for AdminCall {
    async fn handle(&self, request: PurgeBucket) -> ApiResult<Outcome<TrashedBucketUsage, api::TrashedBucket>> {
        let found = select(self.objects().list_trash().await.map_err(object_error)?, &request.bucket)?;
        if request.dry_run {
            return Ok(Outcome::Preview(with_usage(&found)));
        }
        let done =
            self.objects().purge_bucket(found.bucket.id.0).await.map_err(|error| refused(error, &request.bucket))?;
        let id = id(found.bucket.id.0);
        let by = &self.caller;
        tracing::info!(target: LOG, user = %by.user, access_key = %by.access_key, bucket = %found.bucket.name, %id,
            objects = found.objects, "a bucket in the trash was given up");
        Ok(Outcome::Done(describe_trashed(&done)))
    }
}

/// Finds the trash entry with this name or id.
pub(super) fn select(trash: Vec<TrashedBucket>, wanted: &str) -> ApiResult<TrashedBucket> {
    let is_wanted = |one: &TrashedBucket| one.bucket.name == wanted || id(one.bucket.id.0) == wanted;
    // A bucket that is being purged matches only if no other does.
    let (purging, mut kept): (Vec<_>, Vec<_>) = trash.into_iter().filter(is_wanted).partition(|one| one.is_purging);
    if kept.len() > 1 {
        let kept: Vec<(u64, u64)> = kept.iter().map(|one| (one.bucket.id.0, one.trashed_ms)).collect();
        return Err(ApiError::conflict(ambiguous_name("buckets", wanted, &kept)));
    }
    let found = kept.pop().or_else(|| purging.into_iter().next());
    found.ok_or_else(|| {
        let text = format!("there is no bucket {wanted} in the trash; bixi bucket trash lists what is");
        ApiError::new(404, "NoSuchBucket", text)
    })
}

fn describe_trashed(one: &TrashedBucket) -> api::TrashedBucket {
    api::TrashedBucket {
        id: id(one.bucket.id.0),
        name: one.bucket.name.clone(),
        owner: one.bucket.owner.clone(),
        created_ms: one.bucket.created_ms,
        deleted_ms: one.trashed_ms,
        kept_until_ms: one.keep_until_ms,
        state: if one.is_purging { Disposition::Purging } else { Disposition::Kept },
    }
}

fn with_usage(one: &TrashedBucket) -> TrashedBucketUsage {
    TrashedBucketUsage {
        bucket: describe_trashed(one),
        objects: one.objects,
        bytes: one.bytes,
        counted_all: !one.has_more,
    }
}

pub(super) fn refused(error: ObjectError, name: &str) -> ApiError {
    match error {
        ObjectError::NoSuchBucket => ApiError::new(404, "NoSuchBucket", format!("there is no bucket {name}")),
        ObjectError::BucketAlreadyExists => {
            ApiError::conflict(format!("there is a bucket {name}; restore it under another name with --as"))
        }
        ObjectError::Trash(text) => ApiError::conflict(text),
        error => object_error(error),
    }
}

pub(super) fn bucket_name(name: &str) -> ApiResult<BucketName> {
    BucketName::new(name).map_err(|error| ApiError::invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use client::object::api::{BucketInfo, TrashedBucket};
    use types::ids::BucketId;

    use super::{id, select};

    fn trashed(number: u64, name: &str, is_purging: bool) -> TrashedBucket {
        let bucket = BucketInfo {
            kind: Default::default(),
            name: name.into(),
            id: BucketId(number),
            owner: "u".into(),
            created_ms: 1,
            ..BucketInfo::default()
        };
        TrashedBucket { bucket, trashed_ms: 2, keep_until_ms: 3, is_purging, objects: 0, bytes: 0, has_more: false }
    }

    #[test]
    fn a_name_that_two_had_is_asked_for_by_its_id() {
        let one = (5 << 48) | 3;
        let trash =
            || vec![trashed(one, "a", false), trashed(9, "a", false), trashed(10, "b", true), trashed(11, "b", false)];
        let number = |wanted: &str| select(trash(), wanted).ok().map(|found| found.bucket.id.0);
        assert_eq!(number("5:3"), Some(one));
        assert_eq!(number("0:9"), Some(9));
        let Err(error) = select(trash(), "a") else { panic!("two were called so") };
        assert_eq!(error.status, 409);
        assert!(error.message.contains(&id(one)) && error.message.contains("0:9"), "{}", error.message);
        assert_eq!(number("b"), Some(11), "the other one is being purged");
        assert_eq!(select(vec![trashed(10, "b", true)], "b").ok().map(|found| found.bucket.id.0), Some(10));
        let Err(error) = select(trash(), "c") else { panic!("nothing was called so") };
        assert_eq!(error.status, 404);
    }
}
