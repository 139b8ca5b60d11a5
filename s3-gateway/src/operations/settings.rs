//! Which module reads, stores and removes each setting of a bucket. Of those that are not implemented, reading says
//! truthfully that there is none, and storing is refused unless it asks for what applies anyway.

use client::object::api::BucketInfo;
use http::StatusCode;
use proto::bucket::{SettingEntry, SettingKind};

use super::{cors, lifecycle, object_lock, tagging, versioning};
use crate::body::receive;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Call;
use crate::http::reply::Reply;
use crate::uri::Query;
use crate::xml::read::{self, Element, Limits};
use crate::xml::write::Writer;

/// Bounds of an access list.
const ACL_DOCUMENT: Limits = Limits { bytes: 64 << 10, elements: 1_024 };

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
        Setting::Logging => empty("BucketLoggingStatus"),
        Setting::Notification => empty("NotificationConfiguration"),
        Setting::Versioning => Ok(versioning::get(&bucket)),
        Setting::RequestPayment => {
            let mut document = Writer::with_root("RequestPaymentConfiguration", 0);
            document.text("Payer", "BucketOwner");
            Ok(Reply::xml(document.finish("RequestPaymentConfiguration")))
        }
        Setting::Cors => stored(Code::NoSuchCORSConfiguration),
        Setting::Encryption => none(Code::ServerSideEncryptionConfigurationNotFoundError),
        Setting::Lifecycle => lifecycle::get(&bucket),
        Setting::ObjectLock => object_lock::get_configuration(&bucket),
        // The only kind of ownership there is, and AWS's default: access lists play no part.
        Setting::OwnershipControls => {
            let mut document = Writer::with_root("OwnershipControls", 0);
            document.open("Rule").text("ObjectOwnership", "BucketOwnerEnforced").close("Rule");
            Ok(Reply::xml(document.finish("OwnershipControls")))
        }
        Setting::Policy | Setting::PolicyStatus => none(Code::NoSuchBucketPolicy),
        Setting::PublicAccessBlock => none(Code::NoSuchPublicAccessBlockConfiguration),
        Setting::Replication => none(Code::ReplicationConfigurationNotFoundError),
        Setting::Tagging => stored(Code::NoSuchTagSet),
        Setting::Website => none(Code::NoSuchWebsiteConfiguration),
        Setting::Acl => acl(call).await,
    }
}

/// `PUT /BUCKET?SETTING`.
pub async fn put(call: &mut Call, setting: Setting) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    match setting {
        Setting::Accelerate => accept_only(call, "AccelerateConfiguration", "Status", "Suspended").await,
        Setting::Cors => cors::put(call, &bucket).await,
        Setting::Lifecycle => lifecycle::put(call, &bucket).await,
        Setting::ObjectLock => object_lock::put_configuration(call, &bucket).await,
        Setting::OwnershipControls => put_ownership(call).await,
        Setting::RequestPayment => accept_only(call, "RequestPaymentConfiguration", "Payer", "BucketOwner").await,
        Setting::Tagging => tagging::put_bucket(call, &bucket).await,
        Setting::Versioning => versioning::put(call, &bucket).await,
        _ => Err(S3Error::new(Code::NotImplemented, format!("{:?} is not implemented", setting.name()))),
    }
}

/// `DELETE /BUCKET?SETTING`: 204 whether it was there or not.
pub async fn remove(call: &Call, setting: Setting) -> S3Result<Reply> {
    let bucket = call.fresh_bucket().await?;
    if let Some(kind) = setting.kind().filter(|kind| bucket.settings.get(*kind).is_some()) {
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

/// Accepts the one supported ownership; the others are not implemented.
pub async fn put_ownership(call: &mut Call) -> S3Result<Reply> {
    call.bucket().await?;
    let payload = call.payload()?;
    let document = receive::document(payload, &call.parts.headers, ACL_DOCUMENT.bytes, false).await?;
    match ownership(&document)?.as_str() {
        "BucketOwnerEnforced" => Ok(Reply::ok()),
        other => {
            let why = format!("ObjectOwnership {other} is not implemented: buckets have BucketOwnerEnforced");
            Err(S3Error::new(Code::NotImplemented, why))
        }
    }
}

/// What OwnershipControls ask for: one rule with one of three words.
fn ownership(document: &[u8]) -> S3Result<String> {
    let malformed = || S3Error::from(Code::MalformedXML);
    let root = read::parse(document, &ACL_DOCUMENT).map_err(|_| malformed())?;
    let wanted = root.child("Rule").and_then(|rule| rule.child_text("ObjectOwnership"));
    let known = ["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"];
    let wanted = wanted.filter(|wanted| root.name == "OwnershipControls" && known.contains(wanted));
    wanted.filter(|_| root.children.len() == 1).map(str::to_owned).ok_or_else(malformed)
}

/// The access list every bucket and object has: its owner may do everything.
pub async fn acl(call: &Call) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    existing(call, &bucket).await?;
    let mut document = Writer::with_root("AccessControlPolicy", 512);
    document.owner("Owner", &bucket.owner);
    document.open("AccessControlList").open("Grant");
    document.open("Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"CanonicalUser\"");
    document.text("ID", &bucket.owner).text("DisplayName", &bucket.owner).close("Grantee");
    document.text("Permission", "FULL_CONTROL").close("Grant").close("AccessControlList");
    Ok(Reply::xml(document.finish("AccessControlPolicy")))
}

/// Accepts the default ACL, which s3cmd sets when it copies. Any other is not implemented.
pub async fn put_acl(call: &mut Call) -> S3Result<Reply> {
    let bucket = call.bucket().await?;
    existing(call, &bucket).await?;
    let canned = call.header("x-amz-acl")?.is_some_and(|value| !value.is_empty());
    let payload = call.payload_or_empty()?;
    let document = receive::document(payload, &call.parts.headers, ACL_DOCUMENT.bytes, false).await?;
    match (canned, document.is_empty()) {
        (true, true) => Ok(Reply::ok()),
        (false, false) if gives_all_to(&document, &bucket.owner)? => Ok(Reply::ok()),
        (true, false) => Err(S3Error::new(Code::InvalidRequest, "An ACL comes as a header or as a document, not both")),
        (false, _) => Err(Code::AccessControlListNotSupported.into()),
    }
}

/// Whether an AccessControlPolicy grants full control to `owner` and nothing else.
fn gives_all_to(document: &[u8], owner: &str) -> S3Result<bool> {
    let malformed = || S3Error::from(Code::MalformedACLError);
    let root = read::parse(document, &ACL_DOCUMENT).map_err(|_| malformed())?;
    let grants =
        root.child("AccessControlList").filter(|_| root.name == "AccessControlPolicy").ok_or_else(malformed)?;
    let right_owner = root.child("Owner").is_none_or(|found| found.child_text("ID") == Some(owner));
    let all = |grant: &Element| {
        let grantee = grant.child("Grantee").and_then(|grantee| grantee.child_text("ID"));
        grantee == Some(owner) && grant.child_text("Permission") == Some("FULL_CONTROL")
    };
    Ok(right_owner && !grants.children.is_empty() && grants.children.iter().all(all))
}

/// If the request names an object, it must exist.
async fn existing(call: &Call, bucket: &BucketInfo) -> S3Result<()> {
    if call.target.key.is_some() {
        versioning::target(call, bucket).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{gives_all_to, ownership};

    #[test]
    fn ownership_is_one_rule_with_a_known_word() {
        let of = |rules: &str| ownership(format!("<OwnershipControls>{rules}</OwnershipControls>").as_bytes()).ok();
        let rule = |word: &str| format!("<Rule><ObjectOwnership>{word}</ObjectOwnership></Rule>");
        assert_eq!(of(&rule("ObjectWriter")).as_deref(), Some("ObjectWriter"));
        for bad in [String::new(), rule("Mine"), rule("ObjectWriter").repeat(2), "<Rule/>".to_owned()] {
            assert_eq!(of(&bad), None, "{bad}");
        }
        assert!(ownership(b"").is_err());
    }

    #[test]
    fn only_the_access_list_there_is_can_be_set() {
        let of = |id: &str, permission: &str| {
            let grant = format!("<Grant><Grantee><ID>{id}</ID></Grantee><Permission>{permission}</Permission></Grant>");
            let list = format!("<AccessControlList>{grant}</AccessControlList>");
            let document = format!("<AccessControlPolicy><Owner><ID>u</ID></Owner>{list}</AccessControlPolicy>");
            gives_all_to(document.as_bytes(), "u").ok()
        };
        assert_eq!(of("u", "FULL_CONTROL"), Some(true));
        assert_eq!(of("u", "READ"), Some(false));
        assert_eq!(of("v", "FULL_CONTROL"), Some(false));
        assert!(gives_all_to(b"<AccessControlPolicy/>", "u").is_err());
    }
}
