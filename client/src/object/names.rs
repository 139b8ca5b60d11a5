//! From the name in a request to the row of a bucket.

use proto::query::AskBucket;
use proto::rows::BucketRow;
use proto::{ask, drill_names};

use super::api::BucketInfo;
use super::convert;
use super::settings::BucketSettings;
use crate::error::ObjectError;
use crate::meta::MetaClient;

/// Which buckets an object layer reaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Namespace {
    /// All buckets, under their stored names.
    Ordinary,
    /// Only the buckets of the drill, under their real names.
    Drill,
}

impl Namespace {
    /// Returns the bucket under the name that it has in this namespace, or `None` if it is not visible here.
    pub fn show(self, row: BucketRow) -> Option<BucketInfo> {
        let bucket = convert::bucket(row);
        match self {
            Namespace::Ordinary => Some(bucket),
            Namespace::Drill => Some(BucketInfo { name: bucket.drill_names.as_ref()?.real.clone(), ..bucket }),
        }
    }

    /// Asks the leader for a bucket and its settings.
    pub async fn find(self, meta: &MetaClient, name: &str) -> Result<Option<BucketInfo>, ObjectError> {
        let stored_names = match self {
            Namespace::Ordinary => vec![name.to_owned()],
            Namespace::Drill => drill_names::candidates(name).collect(),
        };
        for stored_name in stored_names {
            let found = meta.query(ask::Bucket(AskBucket { name: stored_name })).await?;
            if let Some(bucket) = found.bucket.and_then(|row| self.show(row)).filter(|bucket| bucket.name == name) {
                return Ok(Some(BucketInfo {
                    settings: BucketSettings::new(found.settings),
                    is_site_own: found.is_site_own,
                    ..bucket
                }));
            }
        }
        Ok(None)
    }

    /// The stored name for a bucket that is to be created. If the bucket exists already, this returns its stored name,
    /// so that the creation is refused.
    pub async fn name_for_new(self, meta: &MetaClient, name: &str) -> Result<String, ObjectError> {
        if self == Namespace::Ordinary {
            return Ok(name.to_owned());
        }
        if let Some(existing) = self.find(meta, name).await? {
            return Ok(existing.stored_name().to_owned());
        }
        for stored_name in drill_names::candidates(name) {
            if meta.query(ask::Bucket(AskBucket { name: stored_name.clone() })).await?.bucket.is_none() {
                return Ok(stored_name);
            }
        }
        Err(ObjectError::BucketAlreadyExists)
    }
}
