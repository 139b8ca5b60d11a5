//! The settings of a bucket: one table, which routing, permissions, the audit log and migration read, and a file for
//! each setting. A new setting is a row here and a file beside this one.
//!
//! A bucket's ACL is no row: the same operations serve buckets and objects.

pub mod cors;
mod encryption;
pub mod lifecycle;
pub mod lifecycle_rules;
mod logging;
mod notification;
pub mod object_lock;
pub mod ownership;
mod policy;
mod public_access_block;
pub mod replication;
pub mod tagging;
mod versioning;
pub mod website;

mod absent;
mod stored;

use client::object::api::BucketInfo;
use futures_util::future::LocalBoxFuture;
use http::Method;
use proto::bucket::SettingKind as Kind;
use s3_client::uri::Query;

use super::call::Call;
use crate::errors::{Code, S3Result};
use crate::protocol::operation::SettingOperation;
use crate::protocol::reply::Reply;

pub struct Setting {
    /// Its subresource: `cors` in `/BUCKET?cors`.
    pub query: &'static str,
    /// What `bixi migrate` does with it.
    pub migration: MigrationStage,
    /// The elements of its XML document that a migration keeps, the root first, each with the names of its children.
    elements: &'static [(&'static str, &'static str)],
    endpoints: &'static [Endpoint],
}

/// What becomes of a setting when its bucket is copied from another store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MigrationStage {
    /// It is copied before the objects, because clients need it from the start. A setting may depend on those of
    /// earlier steps.
    BeforeObjects { step: u8 },
    /// It is copied after the objects, because it would otherwise act on a half-copied bucket.
    AfterObjects,
    /// The operator is warned if the old store has it.
    Unsupported,
    /// The migration neither reads the setting nor mentions it.
    Ignored,
}

struct Endpoint {
    method: Method,
    operation: SettingOperation,
    handler: for<'a> fn(&'a mut Call, &'a BucketInfo) -> LocalBoxFuture<'a, S3Result<Reply>>,
}

/// A row is a subresource, and for each method the operation's name in S3's API, the action that a policy must allow,
/// and the handler. A handler gets the call, the opened bucket, and the arguments that the row gives it.
macro_rules! settings {
    ($($query:literal, migration: $migration:ident $({ step: $step:literal })? $(, elements: $elements:path)? => {
        $($method:ident $name:ident needs $action:literal => $file:ident::$handler:ident $(($($argument:expr),*))?,)*
    })*) => {
        /// Of several settings in one query, the first in this order counts.
        pub static SETTINGS: &[Setting] = &[$(Setting {
            query: $query,
            migration: MigrationStage::$migration $({ step: $step })?,
            elements: [$($elements,)? &[]][0],
            endpoints: &[$(Endpoint {
                method: Method::$method,
                operation: SettingOperation { api_name: stringify!($name), action: $action },
                handler: |call, bucket| Box::pin($file::$handler(call, bucket $($(, $argument)*)?)),
            }),*],
        }),*];
    };
}

settings! {
    "accelerate", migration: Ignored => {
        GET GetBucketAccelerateConfiguration needs "s3:GetAccelerateConfiguration" => absent::get_accelerate,
        PUT PutBucketAccelerateConfiguration needs "s3:PutAccelerateConfiguration" => absent::put_accelerate,
    }
    "cors", migration: BeforeObjects { step: 7 }, elements: cors::ELEMENTS => {
        GET GetBucketCors needs "s3:GetBucketCORS" => stored::get(Kind::Cors, Code::NoSuchCORSConfiguration),
        PUT PutBucketCors needs "s3:PutBucketCORS" => cors::put,
        DELETE DeleteBucketCors needs "s3:PutBucketCORS" => stored::delete(Kind::Cors),
    }
    "encryption", migration: BeforeObjects { step: 3 }, elements: encryption::ELEMENTS => {
        GET GetBucketEncryption needs "s3:GetEncryptionConfiguration" => encryption::get,
        PUT PutBucketEncryption needs "s3:PutEncryptionConfiguration" => encryption::put,
        DELETE DeleteBucketEncryption needs "s3:PutEncryptionConfiguration" => stored::delete(Kind::Encryption),
    }
    "lifecycle", migration: AfterObjects, elements: lifecycle::ELEMENTS => {
        GET GetBucketLifecycleConfiguration needs "s3:GetLifecycleConfiguration" => lifecycle::get,
        PUT PutBucketLifecycleConfiguration needs "s3:PutLifecycleConfiguration" => lifecycle::put,
        DELETE DeleteBucketLifecycle needs "s3:PutLifecycleConfiguration" => stored::delete(Kind::Lifecycle),
    }
    "logging", migration: AfterObjects, elements: logging::ELEMENTS => {
        GET GetBucketLogging needs "s3:GetBucketLogging" => logging::get,
        PUT PutBucketLogging needs "s3:PutBucketLogging" => logging::put,
    }
    "notification", migration: BeforeObjects { step: 8 }, elements: notification::ELEMENTS => {
        GET GetBucketNotificationConfiguration needs "s3:GetBucketNotification" => notification::get,
        PUT PutBucketNotificationConfiguration needs "s3:PutBucketNotification" => notification::put,
    }
    "object-lock", migration: BeforeObjects { step: 2 }, elements: object_lock::ELEMENTS => {
        GET GetObjectLockConfiguration needs "s3:GetBucketObjectLockConfiguration" => object_lock::get,
        PUT PutObjectLockConfiguration needs "s3:PutBucketObjectLockConfiguration" => object_lock::put,
    }
    "ownershipControls", migration: Ignored => {
        GET GetBucketOwnershipControls needs "s3:GetBucketOwnershipControls" => ownership::get,
        PUT PutBucketOwnershipControls needs "s3:PutBucketOwnershipControls" => ownership::put,
        DELETE DeleteBucketOwnershipControls needs "s3:PutBucketOwnershipControls" => ownership::delete,
    }
    "policy", migration: BeforeObjects { step: 4 } => {
        GET GetBucketPolicy needs "s3:GetBucketPolicy" => policy::get,
        PUT PutBucketPolicy needs "s3:PutBucketPolicy" => policy::put,
        DELETE DeleteBucketPolicy needs "s3:DeleteBucketPolicy" => policy::delete,
    }
    "policyStatus", migration: Ignored => {
        GET GetBucketPolicyStatus needs "s3:GetBucketPolicyStatus" => policy::status,
        PUT PutBucketPolicyStatus needs "s3:PutBucketPolicy" => absent::put("policyStatus"),
    }
    "publicAccessBlock", migration: BeforeObjects { step: 5 }, elements: public_access_block::ELEMENTS => {
        GET GetPublicAccessBlock needs "s3:GetBucketPublicAccessBlock" => public_access_block::get,
        PUT PutPublicAccessBlock needs "s3:PutBucketPublicAccessBlock" => public_access_block::put,
        DELETE DeletePublicAccessBlock needs "s3:PutBucketPublicAccessBlock" => stored::delete(Kind::PublicAccessBlock),
    }
    "replication", migration: Unsupported => {
        GET GetBucketReplication needs "s3:GetReplicationConfiguration" => replication::get,
        PUT PutBucketReplication needs "s3:PutReplicationConfiguration" => replication::put,
        DELETE DeleteBucketReplication needs "s3:PutReplicationConfiguration" => stored::delete(Kind::Replication),
    }
    "requestPayment", migration: Ignored => {
        GET GetBucketRequestPayment needs "s3:GetBucketRequestPayment" => absent::get_payment,
        PUT PutBucketRequestPayment needs "s3:PutBucketRequestPayment" => absent::put_payment,
    }
    "tagging", migration: BeforeObjects { step: 6 }, elements: tagging::ELEMENTS => {
        GET GetBucketTagging needs "s3:GetBucketTagging" => stored::get(Kind::Tagging, Code::NoSuchTagSet),
        PUT PutBucketTagging needs "s3:PutBucketTagging" => tagging::put,
        DELETE DeleteBucketTagging needs "s3:PutBucketTagging" => stored::delete(Kind::Tagging),
    }
    "versioning", migration: BeforeObjects { step: 1 }, elements: versioning::ELEMENTS => {
        GET GetBucketVersioning needs "s3:GetBucketVersioning" => versioning::get,
        PUT PutBucketVersioning needs "s3:PutBucketVersioning" => versioning::put,
    }
    "website", migration: BeforeObjects { step: 9 }, elements: website::ELEMENTS => {
        GET GetBucketWebsite needs "s3:GetBucketWebsite" => stored::get(Kind::Website, Code::NoSuchWebsiteConfiguration),
        PUT PutBucketWebsite needs "s3:PutBucketWebsite" => website::put,
        DELETE DeleteBucketWebsite needs "s3:DeleteBucketWebsite" => stored::delete(Kind::Website),
    }
}

impl Setting {
    pub fn of(query: &Query) -> Option<&'static Setting> {
        SETTINGS.iter().find(|setting| query.has(setting.query))
    }

    /// The name of its document's root, if a migration copies it as XML.
    pub fn root_element(&self) -> Option<&'static str> {
        self.elements.first().map(|(name, _)| *name)
    }

    /// The children that an element of its document may have; none if it holds only text.
    pub fn children_of(&self, element: &str) -> Vec<&'static str> {
        self.elements
            .iter()
            .filter(|(name, _)| *name == element)
            .flat_map(|(_, children)| children.split(' '))
            .collect()
    }

    /// What a request with this method does to it, if S3 has such an operation.
    pub fn operation(&self, method: &Method) -> Option<SettingOperation> {
        self.endpoints.iter().find(|endpoint| endpoint.method == method).map(|endpoint| endpoint.operation)
    }
}

impl MigrationStage {
    pub fn is_copied(self) -> bool {
        matches!(self, MigrationStage::BeforeObjects { .. } | MigrationStage::AfterObjects)
    }
}

/// The subresources of the settings whose migration `is_wanted`, in the order of their steps.
pub fn migrated(is_wanted: impl Fn(MigrationStage) -> bool) -> Vec<&'static str> {
    let mut settings: Vec<&Setting> = SETTINGS.iter().filter(|setting| is_wanted(setting.migration)).collect();
    settings.sort_by_key(|setting| setting.migration);
    settings.into_iter().map(|setting| setting.query).collect()
}

/// Opens the bucket, which authorizes the request, and runs the handler.
pub async fn run(call: &mut Call, operation: SettingOperation) -> S3Result<Reply> {
    let mut endpoints = SETTINGS.iter().flat_map(|setting| setting.endpoints);
    let endpoint = endpoints.find(|endpoint| endpoint.operation == operation).expect("routing took it from the table");
    // GET and DELETE may answer from the bucket alone, so it must not come from the cache.
    let bucket = if endpoint.method == Method::PUT { call.bucket().await? } else { call.fresh_bucket().await? };
    (endpoint.handler)(call, &bucket).await
}

#[cfg(test)]
mod tests {
    use super::{MigrationStage, migrated};

    #[test]
    fn settings_are_migrated_after_those_they_depend_on() {
        assert_eq!(
            migrated(MigrationStage::is_copied).join(" "),
            "versioning object-lock encryption policy publicAccessBlock tagging cors notification website lifecycle logging"
        );
    }
}
