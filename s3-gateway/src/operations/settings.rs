//! Which module reads, stores and removes each setting of a bucket. Of those that are not implemented, reading says
//! truthfully that there is none, and storing is refused unless it asks for what applies anyway.

use http::StatusCode;
use proto::bucket::{SettingEntry, SettingKind};
use s3_client::uri::Query;
use s3_client::xml::read::Limits;
use s3_client::xml::write::Writer;

use super::{
    acl, cors, encryption, lifecycle, logging, notification, object_lock, ownership, policy, tagging, versioning,
};
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Call;
use crate::http::reply::Reply;

/// A setting S3 has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum Setting {
    Acl,
    Accelerate,
    Cors,
    Encryption,
    Lifecycle,
    Logging,
    Notification,
    ObjectLock,
    OwnershipControls,
    Policy,
    PolicyStatus,
    PublicAccessBlock,
    Replication,
    RequestPayment,
    Tagging,
    Versioning,
    Website,
}

const BUCKET_SETTINGS: [Setting; 17] = [
    Setting::Acl,
    Setting::Accelerate,
    Setting::Cors,
    Setting::Encryption,
    Setting::Lifecycle,
    Setting::Logging,
    Setting::Notification,
    Setting::ObjectLock,
    Setting::OwnershipControls,
    Setting::Policy,
    Setting::PolicyStatus,
    Setting::PublicAccessBlock,
    Setting::Replication,
    Setting::RequestPayment,
    Setting::Tagging,
    Setting::Versioning,
    Setting::Website,
];

impl Setting {
    /// The bucket setting a query names.
    pub fn of(query: &Query) -> Option<Setting> {
        BUCKET_SETTINGS.into_iter().find(|setting| query.has(setting.name()))
    }

    /// Its subresource.
    pub fn name(self) -> &'static str {
        match self {
            Setting::Acl => "acl",
            Setting::Accelerate => "accelerate",
            Setting::Cors => "cors",
            Setting::Encryption => "encryption",
            Setting::Lifecycle => "lifecycle",
            Setting::Logging => "logging",
            Setting::Notification => "notification",
            Setting::ObjectLock => "object-lock",
            Setting::OwnershipControls => "ownershipControls",
            Setting::Policy => "policy",
            Setting::PolicyStatus => "policyStatus",
            Setting::PublicAccessBlock => "publicAccessBlock",
            Setting::Replication => "replication",
            Setting::RequestPayment => "requestPayment",
            Setting::Tagging => "tagging",
            Setting::Versioning => "versioning",
            Setting::Website => "website",
        }
    }

    /// What follows `Get`, `Put` and `Delete` in the names of its operations.
    pub fn api_name(self) -> &'static str {
        match self {
            Setting::Acl => "BucketAcl",
            Setting::Accelerate => "BucketAccelerateConfiguration",
            Setting::Cors => "BucketCors",
            Setting::Encryption => "BucketEncryption",
            Setting::Lifecycle => "BucketLifecycleConfiguration",
            Setting::Logging => "BucketLogging",
            Setting::Notification => "BucketNotificationConfiguration",
            Setting::ObjectLock => "ObjectLockConfiguration",
            Setting::OwnershipControls => "BucketOwnershipControls",
            Setting::Policy => "BucketPolicy",
            Setting::PolicyStatus => "BucketPolicyStatus",
            Setting::PublicAccessBlock => "PublicAccessBlock",
            Setting::Replication => "BucketReplication",
            Setting::RequestPayment => "BucketRequestPayment",
            Setting::Tagging => "BucketTagging",
            Setting::Versioning => "BucketVersioning",
            Setting::Website => "BucketWebsite",
        }
    }

    /// Where it is stored, if it is.
    fn kind(self) -> Option<SettingKind> {
        Some(match self {
            Setting::Acl => SettingKind::Acl,
            Setting::Cors => SettingKind::Cors,
            Setting::Encryption => SettingKind::Encryption,
            Setting::Lifecycle => SettingKind::Lifecycle,
            Setting::Logging => SettingKind::Logging,
            Setting::Notification => SettingKind::Notification,
            Setting::ObjectLock => SettingKind::ObjectLock,
            Setting::OwnershipControls => SettingKind::Ownership,
            Setting::Policy => SettingKind::Policy,
            Setting::PublicAccessBlock => SettingKind::PublicAccessBlock,
            Setting::Tagging => SettingKind::Tagging,
            _ => return None,
        })
    }

    /// Whether S3 has a DELETE for it.
    pub fn is_removable(self) -> bool {
        matches!(
            self,
            Setting::Cors
                | Setting::Encryption
                | Setting::Lifecycle
                | Setting::OwnershipControls
                | Setting::Policy
                | Setting::PublicAccessBlock
                | Setting::Replication
                | Setting::Tagging
                | Setting::Website
        )
    }
}

/// `GET /BUCKET?SETTING`.
pub async fn read(call: &Call, setting: Setting) -> S3Result<Reply> {
    let bucket = call.fresh_bucket().await?;
    // For settings that are stored as their document.
    let stored = |absent: Code| {
        let document = setting.kind().and_then(|kind| bucket.settings.get(kind)).ok_or(absent)?;
        Ok(Reply::xml(String::from_utf8_lossy(document).into_owned()))
    };
    let empty = |root: &str| Ok(Reply::xml(Writer::with_root(root, 0).finish(root)));
    let none = |code: Code| Err(S3Error::from(code));
    match setting {
        Setting::Accelerate => empty("AccelerateConfiguration"),
        Setting::Logging => Ok(logging::get(&bucket)),
        Setting::Notification => Ok(notification::get(&bucket)),
        Setting::Versioning => Ok(versioning::get(&bucket)),
        Setting::RequestPayment => {
            let mut document = Writer::with_root("RequestPaymentConfiguration", 0);
            document.text("Payer", "BucketOwner");
            Ok(Reply::xml(document.finish("RequestPaymentConfiguration")))
        }
        Setting::Cors => stored(Code::NoSuchCORSConfiguration),
        Setting::Encryption => encryption::get(&bucket),
        Setting::Lifecycle => lifecycle::get(&bucket),
        Setting::ObjectLock => object_lock::get_configuration(&bucket),
        Setting::OwnershipControls => ownership::get(&bucket),
        Setting::Policy => policy::get(call, &bucket).await,
        Setting::PolicyStatus => policy::status(&bucket),
        Setting::PublicAccessBlock => policy::get_block(&bucket),
        Setting::Replication => none(Code::ReplicationConfigurationNotFoundError),
        Setting::Tagging => stored(Code::NoSuchTagSet),
        Setting::Website => none(Code::NoSuchWebsiteConfiguration),
        Setting::Acl => acl::get(call).await,
    }
}

/// `PUT /BUCKET?SETTING`.
pub async fn put(call: &mut Call, setting: Setting) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    match setting {
        Setting::Accelerate => accept_only(call, "AccelerateConfiguration", "Status", "Suspended").await,
        Setting::Cors => cors::put(call, &bucket).await,
        Setting::Encryption => encryption::put(call, &bucket).await,
        Setting::Lifecycle => lifecycle::put(call, &bucket).await,
        Setting::Logging => logging::put(call, &bucket).await,
        Setting::Notification => notification::put(call, &bucket).await,
        Setting::ObjectLock => object_lock::put_configuration(call, &bucket).await,
        Setting::OwnershipControls => ownership::put(call).await,
        Setting::Policy => policy::put(call).await,
        Setting::PublicAccessBlock => policy::put_block(call, &bucket).await,
        Setting::RequestPayment => accept_only(call, "RequestPaymentConfiguration", "Payer", "BucketOwner").await,
        Setting::Tagging => tagging::put_bucket(call, &bucket).await,
        Setting::Versioning => versioning::put(call, &bucket).await,
        _ => Err(S3Error::new(Code::NotImplemented, format!("{:?} is not implemented", setting.name()))),
    }
}

/// `DELETE /BUCKET?SETTING`: 204 whether it was there or not.
pub async fn remove(call: &Call, setting: Setting) -> S3Result<Reply> {
    let bucket = call.fresh_bucket().await?;
    if setting == Setting::OwnershipControls {
        ownership::remove(call, &bucket).await?;
    } else if setting == Setting::Policy {
        policy::remove(call, &bucket).await?;
    } else if let Some(kind) = setting.kind().filter(|kind| bucket.settings.get(*kind).is_some()) {
        call.gateway.objects.configure(&bucket, vec![SettingEntry::removed(kind)]).await?;
    }
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

/// Accepts the one value of a setting that applies to every bucket.
async fn accept_only(call: &mut Call, root: &str, name: &str, value: &str) -> S3Result<Reply> {
    if call.document(root, &Limits { bytes: 4096, elements: 8 }).await?.required(name)?.text.trim() != value {
        return Err(S3Error::new(Code::NotImplemented, format!("Only {name} {value} is implemented")));
    }
    Ok(Reply::ok())
}
